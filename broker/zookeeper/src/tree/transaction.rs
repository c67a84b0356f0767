//! Write requests: validates them in ZooKeeper's order and applies them to the store at once.
//!
//! The resulting [`Transaction`] holds what to append, what to notify, and how to undo it.

use super::acl::{Credentials, NodeAcl};
use super::client::PathOperation;
use super::node::{Node, NodeKind, SessionId, Zxid};
use super::records::{RECORD_OVERHEAD, TOMBSTONE_OVERHEAD, size_bound};
use super::store::{Change, Store, is_built_in};
use bytes::Bytes;
use logd_coordinator::{Millis, WriteClass};
use logd_proto::zookeeper::{
    Acl, Create, CreateMode, CreateVariant, ErrorCode, EventType, Permissions, Reply, Request,
    Stat, opcode, split_path, validate_path,
};
use std::sync::Arc;

/// A transaction never spans batches, and the topic's `max.message.bytes` is 48 MiB.
pub(super) const TRANSACTION_BYTES_MAX: usize = 32 << 20;

/// ZooKeeper's limit: 40 bits.
const TTL_MS_MAX: Millis = (1 << 40) - 1;

/// A change that watches may report to clients that can read the node.
#[derive(Debug)]
pub(super) struct Event {
    pub event_type: EventType,
    pub path: Arc<str>,
    pub acl: Arc<NodeAcl>,
}

#[derive(Debug)]
pub(super) struct Transaction {
    pub zxid: Zxid,
    pub changes: Vec<Change>,
    pub events: Vec<Event>,
    /// An upper bound of the size of `changes` in a batch.
    pub size: usize,
    pub class: WriteClass,
    pub changes_acl: bool,
    undo: Vec<Change>,
}

impl Transaction {
    /// Restores the store. Later transactions must have been rolled back.
    pub(super) fn roll_back(&mut self, store: &mut Store) {
        for change in self.undo.drain(..).rev() {
            store.apply(change);
        }
        self.changes.clear();
        self.events.clear();
    }
}

/// Who writes, and how much they may add.
#[derive(Clone, Copy)]
pub(super) struct Author<'a> {
    pub session: SessionId,
    pub credentials: &'a Credentials,
    /// `None` refuses creates and sets even if they free memory: the partition accepts no user data.
    pub memory_max: Option<usize>,
}

pub(super) struct TransactionBuilder<'a> {
    store: &'a mut Store,
    time: Millis,
    transaction: Transaction,
}

impl<'a> TransactionBuilder<'a> {
    pub(super) fn new(store: &'a mut Store, zxid: Zxid, time: Millis) -> Self {
        let transaction = Transaction {
            zxid,
            changes: Vec::new(),
            events: Vec::new(),
            size: 0,
            class: WriteClass::Essential,
            changes_acl: false,
            undo: Vec::new(),
        };
        Self {
            store,
            time,
            transaction,
        }
    }

    /// `None` if nothing changed.
    pub(super) fn finish(self) -> Option<Transaction> {
        Some(self.transaction).filter(|transaction| !transaction.changes.is_empty())
    }

    pub(super) fn put(&mut self, change: Change) {
        self.transaction.size += size_bound(&change);
        self.transaction.undo.push(self.store.apply(change.clone()));
        self.transaction.changes.push(change);
    }

    /// Executes a write request. A failed `multi` is a successful reply that lists its errors.
    pub(super) fn execute(
        &mut self,
        request: &Request,
        author: Author,
    ) -> Result<Reply, ErrorCode> {
        let Request::Multi(operations) = request else {
            return self.operation(request, author).map(|(_, reply)| reply);
        };
        let is_allowed = |operation: &Request| {
            matches!(
                operation,
                Request::Create(_)
                    | Request::Delete { .. }
                    | Request::SetData { .. }
                    | Request::Check { .. }
            )
        };
        if !operations.iter().all(is_allowed) {
            return Err(ErrorCode::MARSHALLING_ERROR);
        }
        let mut results = Vec::with_capacity(operations.len());
        for operation in operations {
            let result = self.operation(operation, author);
            if result.is_err() {
                results.fill(Err(ErrorCode::OK));
                results.push(result);
                results.resize(operations.len(), Err(ErrorCode::RUNTIME_INCONSISTENCY));
                break;
            }
            results.push(result);
        }
        Ok(Reply::Multi(results))
    }

    /// Executes one operation. An error rolls back the whole transaction.
    fn operation(&mut self, request: &Request, author: Author) -> Result<(i32, Reply), ErrorCode> {
        let memory_before = self.store.usage().memory;
        let result = self.apply(request, author).and_then(|reply| {
            if !matches!(request, Request::Delete { .. } | Request::Check { .. }) {
                self.transaction.class = WriteClass::UserData;
                let limit = author.memory_max.ok_or(ErrorCode::QUOTA_EXCEEDED)?;
                require(
                    self.store.usage().memory <= limit.max(memory_before),
                    ErrorCode::QUOTA_EXCEEDED,
                )?;
            }
            require(
                self.transaction.size <= TRANSACTION_BYTES_MAX,
                ErrorCode::QUOTA_EXCEEDED,
            )?;
            Ok(reply)
        });
        if result.is_err() {
            self.transaction.roll_back(self.store);
        }
        result
    }

    /// The reply, with the opcode that names its form in a `multi`.
    fn apply(&mut self, request: &Request, author: Author) -> Result<(i32, Reply), ErrorCode> {
        let credentials = author.credentials;
        let reply = match request {
            Request::Create(create) => {
                let (path, stat) = self.create(create, author)?;
                if create.variant != CreateVariant::Plain {
                    return Ok((opcode::CREATE2, Reply::Created { path, stat }));
                }
                Reply::Path(path)
            }
            Request::Delete { path, version } => {
                self.delete(path, *version, credentials)?;
                Reply::Empty
            }
            Request::SetData {
                path,
                data,
                version,
            } => Reply::Stat(self.set_data(path, data.as_ref(), *version, credentials)?),
            Request::SetAcl { path, acl, version } => {
                Reply::Stat(self.set_acl(path, acl, *version, credentials)?)
            }
            Request::Check { path, version } => {
                validate(path, PathOperation::Read, credentials)?;
                let node = self.node(path)?;
                credentials.check(&node.acl, Permissions::READ)?;
                check_version(node.version, *version)?;
                Reply::Empty
            }
            _ => return Err(ErrorCode::UNIMPLEMENTED),
        };
        Ok((request.opcode(), reply))
    }

    fn node(&self, path: &str) -> Result<&Node, ErrorCode> {
        self.store.node(path).ok_or(ErrorCode::NO_NODE)
    }

    fn create(&mut self, create: &Create, author: Author) -> Result<(String, Stat), ErrorCode> {
        let credentials = author.credentials;
        let kind = node_kind(create, author.session)?;
        let parent_path = parent_of(&create.path)?;
        let acl = Arc::new(credentials.resolve(&create.acl)?);
        let mut path = create.path.clone();
        if create.mode.is_sequential() {
            let number = self.store.counters(parent_path).map_or(0, |c| c.created);
            path = format!("{path}{number:010}");
        }
        let exists = self.store.node(&path).is_some();
        // Many programs create each ancestor of their own path, and expect this error.
        if exists && credentials.sees_only_as_ancestor(PathOperation::Create, &path) {
            return Err(ErrorCode::NODE_EXISTS);
        }
        credentials.authorize(PathOperation::Create, &path)?;
        let parent = self.node(parent_path)?;
        credentials.check(&parent.acl, Permissions::CREATE)?;
        require(validate_path(&path).is_ok(), ErrorCode::BAD_ARGUMENTS)?;
        require(!exists, ErrorCode::NODE_EXISTS)?;
        require(
            !matches!(parent.kind, NodeKind::Ephemeral(_)),
            ErrorCode::NO_CHILDREN_FOR_EPHEMERALS,
        )?;

        let zxid = self.transaction.zxid;
        let node = Node {
            data: create.data.as_deref().map(Arc::from),
            acl: acl.clone(),
            kind,
            czxid: zxid,
            mzxid: zxid,
            ctime: self.time,
            mtime: self.time,
            version: 0,
            aversion: 0,
        };
        let (stat, key) = (node.stat(None), Arc::<str>::from(path.as_str()));
        self.put(Change::Node(key.clone(), Some(Box::new(node))));
        self.notify(EventType::NODE_CREATED, key, acl);
        self.count_child(parent_path, true);
        if let NodeKind::Ephemeral(owner) = kind {
            require(
                self.session_end_size(owner) <= TRANSACTION_BYTES_MAX,
                ErrorCode::QUOTA_EXCEEDED,
            )?;
        }
        Ok((path, stat))
    }

    /// An upper bound of the batch that ends a session: a tombstone and a parent's counters per node.
    fn session_end_size(&self, session: SessionId) -> usize {
        self.store.ephemerals(session).map_or(0, |owned| {
            2 * owned.path_bytes + owned.paths.len() * (RECORD_OVERHEAD + TOMBSTONE_OVERHEAD)
        })
    }

    fn delete(
        &mut self,
        path: &str,
        version: i32,
        credentials: &Credentials,
    ) -> Result<(), ErrorCode> {
        let parent_path = parent_of(path)?;
        require(!is_built_in(path), ErrorCode::BAD_ARGUMENTS)?;
        credentials.authorize(PathOperation::Delete, path)?;
        credentials.check(&self.node(parent_path)?.acl, Permissions::DELETE)?;
        check_version(self.node(path)?.version, version)?;
        let is_empty = self.store.counters(path).is_none_or(|c| c.present == 0);
        require(is_empty, ErrorCode::NOT_EMPTY)?;
        self.remove(path.into());
        Ok(())
    }

    /// Deletes a node that has no children, without any check.
    pub(super) fn remove(&mut self, path: Arc<str>) {
        let (Some(node), Some((parent_path, _))) = (self.store.node(&path), split_path(&path))
        else {
            return;
        };
        let acl = node.acl.clone();
        self.put(Change::Node(path.clone(), None));
        if self.store.counters(&path).is_some() {
            self.put(Change::Counters(path.clone(), None));
        }
        self.notify(EventType::NODE_DELETED, path.clone(), acl);
        self.count_child(parent_path, false);
    }

    /// Deletes a session and its ephemeral nodes.
    pub(super) fn end_session(&mut self, session: SessionId) {
        let paths: Vec<Arc<str>> = self.store.ephemeral_paths(session).map(Arc::from).collect();
        paths.into_iter().for_each(|path| self.remove(path));
        if self.store.session(session).is_some() {
            self.put(Change::Session(session, None));
        }
    }

    fn count_child(&mut self, parent_path: &str, is_created: bool) {
        let mut counters = self.store.counters(parent_path).unwrap_or_default();
        counters.created = counters.created.wrapping_add(is_created.into());
        counters.present += if is_created { 1 } else { -1 };
        counters.pzxid = self.transaction.zxid;
        let path = Arc::<str>::from(parent_path);
        self.put(Change::Counters(path.clone(), Some(counters)));
        if let Some(acl) = self
            .store
            .node(parent_path)
            .map(|parent| parent.acl.clone())
        {
            self.notify(EventType::NODE_CHILDREN_CHANGED, path, acl);
        }
    }

    fn set_data(
        &mut self,
        path: &str,
        data: Option<&Bytes>,
        version: i32,
        credentials: &Credentials,
    ) -> Result<Stat, ErrorCode> {
        validate(path, PathOperation::Write, credentials)?;
        let old = self.node(path)?;
        credentials.check(&old.acl, Permissions::WRITE)?;
        let node = Node {
            version: check_version(old.version, version)?,
            data: data.map(|data| Arc::from(&**data)),
            mzxid: self.transaction.zxid,
            mtime: self.time,
            ..old.clone()
        };
        let path = Arc::<str>::from(path);
        self.notify(EventType::NODE_DATA_CHANGED, path.clone(), node.acl.clone());
        Ok(self.replace(path, node))
    }

    fn set_acl(
        &mut self,
        path: &str,
        acl: &[Acl],
        version: i32,
        credentials: &Credentials,
    ) -> Result<Stat, ErrorCode> {
        validate(path, PathOperation::Alter, credentials)?;
        let acl = Arc::new(credentials.resolve(acl)?);
        let old = self.node(path)?;
        credentials.check(&old.acl, Permissions::ADMIN)?;
        let node = Node {
            aversion: check_version(old.aversion, version)?,
            acl,
            ..old.clone()
        };
        self.transaction.changes_acl = true;
        Ok(self.replace(path.into(), node))
    }

    fn replace(&mut self, path: Arc<str>, node: Node) -> Stat {
        let stat = self.store.stat(&path, &node);
        self.put(Change::Node(path, Some(Box::new(node))));
        stat
    }

    fn notify(&mut self, event_type: EventType, path: Arc<str>, acl: Arc<NodeAcl>) {
        self.transaction.events.push(Event {
            event_type,
            path,
            acl,
        });
    }
}

fn require(condition: bool, error: ErrorCode) -> Result<(), ErrorCode> {
    condition.then_some(()).ok_or(error)
}

fn validate(
    path: &str,
    operation: PathOperation,
    credentials: &Credentials,
) -> Result<(), ErrorCode> {
    require(validate_path(path).is_ok(), ErrorCode::BAD_ARGUMENTS)?;
    credentials.authorize(operation, path)
}

/// Returns the next version. After an overflow it skips -1, which matches any version.
fn check_version(current: i32, expected: i32) -> Result<i32, ErrorCode> {
    require(
        expected == -1 || expected == current,
        ErrorCode::BAD_VERSION,
    )?;
    Ok(if current == -2 {
        0
    } else {
        current.wrapping_add(1)
    })
}

/// The parent of a path that is not validated yet: a sequential node's may end in a slash.
fn parent_of(path: &str) -> Result<&str, ErrorCode> {
    match path.rsplit_once('/').filter(|_| !path.contains('\0')) {
        Some(("", _)) => Ok("/"),
        Some((parent, _)) => Ok(parent),
        None => Err(ErrorCode::BAD_ARGUMENTS),
    }
}

fn node_kind(create: &Create, session: SessionId) -> Result<NodeKind, ErrorCode> {
    let mode = create.mode;
    require(mode.name().is_some(), ErrorCode::BAD_ARGUMENTS)?;
    match create.variant {
        CreateVariant::Ttl {
            ttl_ms: ttl_ms @ 1..=TTL_MS_MAX,
        } if mode.has_ttl() => Ok(NodeKind::Ttl(ttl_ms)),
        CreateVariant::Ttl { .. } => Err(ErrorCode::BAD_ARGUMENTS),
        _ if mode.has_ttl() => Err(ErrorCode::BAD_ARGUMENTS),
        CreateVariant::Container => Ok(NodeKind::Container),
        _ if mode == CreateMode::CONTAINER => Ok(NodeKind::Container),
        _ if mode.is_ephemeral() => Ok(NodeKind::Ephemeral(session)),
        _ => Ok(NodeKind::Persistent),
    }
}

/// Whether a container or TTL node is due for deletion. A container that never had a child stays.
pub(super) fn has_expired(store: &Store, path: &str, time: Millis) -> bool {
    let (Some(node), counters) = (store.node(path), store.counters(path)) else {
        return false;
    };
    counters.is_none_or(|counters| counters.present == 0)
        && match node.kind {
            NodeKind::Container => counters.is_some(),
            NodeKind::Ttl(ttl_ms) => time.saturating_sub(node.mtime) > ttl_ms,
            NodeKind::Persistent | NodeKind::Ephemeral(_) => false,
        }
}
