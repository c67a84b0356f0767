//! Requests that change no node. Pure: a watch that a request sets is part of its [`Outcome`].

use super::acl::{Credentials, NodeAcl};
use super::client::PathOperation;
use super::node::{Node, SessionId};
use super::store::{CONFIG_PATH, Store};
use super::watches::WatchKinds;
use logd_proto::zookeeper::{
    AddWatchMode, ErrorCode, EventType, Permissions, Reply, Request, WatchEvent, WatchLists, opcode,
};

/// Once the results of a `multiRead` are this large, its remaining operations fail.
const MULTI_READ_BYTES_MAX: usize = 16 << 20;

/// The memory of a string in a list besides its bytes, and of a reply besides its lists and data.
const ELEMENT_OVERHEAD: usize = 32;
const REPLY_OVERHEAD: usize = 128;

/// What a request does to its connection's watches when its reply is released. Watches fire when a
/// transaction commits, so setting them earlier would report writes that the reply already shows.
#[derive(Debug, Default)]
pub(super) enum WatchAction {
    #[default]
    None,
    Add(String, WatchKinds),
    Check(String, WatchKinds),
    Remove(String, WatchKinds),
    /// After a reconnect: the changes that the client missed, and the watches that stay.
    Restore(Vec<WatchEvent>, Vec<(String, WatchKinds)>),
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub error: ErrorCode,
    pub reply: Reply,
    pub watch: WatchAction,
}

impl From<Result<Reply, ErrorCode>> for Outcome {
    fn from(result: Result<Reply, ErrorCode>) -> Self {
        let (error, reply) = match result {
            Ok(reply) => (ErrorCode::OK, reply),
            Err(error) => (error, Reply::Empty),
        };
        Self {
            error,
            reply,
            watch: WatchAction::None,
        }
    }
}

/// The estimated memory of a reply.
pub(super) fn reply_size(reply: &Reply) -> usize {
    REPLY_OVERHEAD
        + match reply {
            Reply::Data { data, .. } => data.as_ref().map_or(0, |data| data.len()),
            Reply::Names(names) | Reply::Children { names, .. } => {
                names.iter().map(|name| ELEMENT_OVERHEAD + name.len()).sum()
            }
            Reply::Acl { acl, .. } => acl
                .iter()
                .map(|entry| 2 * ELEMENT_OVERHEAD + entry.id.id.len())
                .sum(),
            Reply::Identities(ids) => ids
                .iter()
                .map(|id| 2 * ELEMENT_OVERHEAD + id.id.len())
                .sum(),
            Reply::Multi(results) => results
                .iter()
                .map(|result| {
                    result
                        .as_ref()
                        .map_or(REPLY_OVERHEAD, |(_, reply)| reply_size(reply))
                })
                .sum(),
            _ => 0,
        }
}

/// Whether a client may be told of a change. `acl` is the node's, unless it no longer exists.
pub(super) fn may_notify(
    credentials: &Credentials,
    event_type: EventType,
    path: &str,
    acl: Option<&NodeAcl>,
) -> bool {
    let authorizer = &credentials.identity.authorizer;
    let concerns_existence = matches!(
        event_type,
        EventType::NODE_CREATED | EventType::NODE_DELETED
    );
    let is_authorized = authorizer.permits(PathOperation::Read, path)
        || concerns_existence && authorizer.can_see(path);
    is_authorized && acl.is_none_or(|acl| credentials.check(acl, Permissions::READ).is_ok())
}

pub(super) struct Reader<'a> {
    pub store: &'a Store,
    pub session: SessionId,
    pub credentials: &'a Credentials,
}

impl Reader<'_> {
    pub(super) fn execute(&self, request: Request) -> Outcome {
        let mut outcome = Outcome::from(self.reply(&request));
        let is_absent =
            outcome.error == ErrorCode::NO_NODE && matches!(request, Request::Exists { .. });
        if outcome.error != ErrorCode::OK && !is_absent {
            return outcome;
        }
        let watch = match request {
            Request::Exists { path, watch: true } | Request::GetData { path, watch: true } => {
                Some(WatchAction::Add(path, WatchKinds::DATA))
            }
            Request::GetChildren {
                path, watch: true, ..
            } => Some(WatchAction::Add(path, WatchKinds::CHILDREN)),
            Request::AddWatch { path, mode } => match mode {
                AddWatchMode::PERSISTENT => Some(WatchAction::Add(path, WatchKinds::PERSISTENT)),
                AddWatchMode::PERSISTENT_RECURSIVE => {
                    Some(WatchAction::Add(path, WatchKinds::RECURSIVE))
                }
                _ => None,
            },
            Request::CheckWatches { path, watcher_type } => {
                WatchKinds::of(watcher_type).map(|kinds| WatchAction::Check(path, kinds))
            }
            Request::RemoveWatches { path, watcher_type } => {
                WatchKinds::of(watcher_type).map(|kinds| WatchAction::Remove(path, kinds))
            }
            Request::SetWatches(lists) => Some(self.restore_watches(lists)),
            _ => Some(WatchAction::None),
        };
        match watch {
            Some(watch) => outcome.watch = watch,
            None => outcome = Err(ErrorCode::MARSHALLING_ERROR).into(),
        }
        outcome
    }

    fn reply(&self, request: &Request) -> Result<Reply, ErrorCode> {
        let store = self.store;
        Ok(match request {
            Request::Exists { path, .. } => {
                if path.contains('\0') {
                    return Err(ErrorCode::BAD_ARGUMENTS);
                }
                self.authorize_existence(path)?;
                Reply::Stat(store.stat(path, self.node(path, Permissions::READ)?))
            }
            Request::GetData { path, .. } => {
                let node = self.readable(path, Permissions::READ)?;
                Reply::Data {
                    data: node.data(),
                    stat: store.stat(path, node),
                }
            }
            Request::GetChildren {
                path, with_stat, ..
            } => {
                let node = self.readable(path, Permissions::READ)?;
                let names = store.children(path);
                match with_stat {
                    true => Reply::Children {
                        names,
                        stat: store.stat(path, node),
                    },
                    false => Reply::Names(names),
                }
            }
            Request::GetAcl { path } => {
                let node = self.readable(path, Permissions::READ | Permissions::ADMIN)?;
                let may_alter = self
                    .credentials
                    .identity
                    .authorizer
                    .permits(PathOperation::Alter, path)
                    && self
                        .credentials
                        .check(&node.acl, Permissions::ADMIN)
                        .is_ok();
                let acl = if may_alter {
                    node.acl.entries.clone()
                } else {
                    node.acl.redacted()
                };
                Reply::Acl {
                    acl,
                    stat: store.stat(path, node),
                }
            }
            Request::GetAllChildrenNumber { path } => {
                self.readable(path, Permissions::READ)?;
                Reply::Number(i32::try_from(store.count_descendants(path)).unwrap_or(i32::MAX))
            }
            Request::GetEphemerals { prefix } => {
                let matches =
                    |path: &&str| matches!(prefix.trim(), "" | "/") || path.starts_with(prefix);
                let paths = store.ephemeral_paths(self.session).filter(matches);
                Reply::Names(paths.map(str::to_owned).collect())
            }
            Request::MultiRead(operations) => self.multi_read(operations)?,
            Request::AddWatch { path, .. } => {
                self.authorize_existence(path)?;
                Reply::Number(0)
            }
            // Every read is linearizable, so there is nothing to wait for.
            Request::Sync { path } => Reply::Path(path.clone()),
            Request::WhoAmI => Reply::Identities(self.credentials.describe()),
            Request::CheckWatches { .. }
            | Request::RemoveWatches { .. }
            | Request::SetWatches(_) => Reply::Empty,
            _ if request.opcode() == opcode::RECONFIG => return Err(ErrorCode::RECONFIG_DISABLED),
            _ => return Err(ErrorCode::UNIMPLEMENTED),
        })
    }

    fn authorize_existence(&self, path: &str) -> Result<(), ErrorCode> {
        match self.credentials.identity.authorizer.can_see(path) {
            true => Ok(()),
            false => self.authorize(path),
        }
    }

    /// Curator reads the configuration node in every session. It is empty.
    fn authorize(&self, path: &str) -> Result<(), ErrorCode> {
        match path {
            CONFIG_PATH => Ok(()),
            _ => self.credentials.authorize(PathOperation::Read, path),
        }
    }

    fn readable(&self, path: &str, wanted: Permissions) -> Result<&Node, ErrorCode> {
        self.authorize(path)?;
        self.node(path, wanted)
    }

    fn node(&self, path: &str, wanted: Permissions) -> Result<&Node, ErrorCode> {
        let node = self.store.node(path).ok_or(ErrorCode::NO_NODE)?;
        self.credentials.check(&node.acl, wanted)?;
        Ok(node)
    }

    fn multi_read(&self, operations: &[Request]) -> Result<Reply, ErrorCode> {
        let mut size = 0;
        let results = operations.iter().map(|operation| {
            if !matches!(operation.opcode(), opcode::GET_DATA | opcode::GET_CHILDREN) {
                return Err(ErrorCode::MARSHALLING_ERROR);
            }
            if size > MULTI_READ_BYTES_MAX {
                return Ok(Err(ErrorCode::QUOTA_EXCEEDED));
            }
            let result = self.reply(operation);
            size += result.as_ref().map_or(0, reply_size);
            Ok(result.map(|reply| (operation.opcode(), reply)))
        });
        results.collect::<Result<_, _>>().map(Reply::Multi)
    }

    /// Drops the paths that `exists` would refuse. Only the first of them is audited: a request can name thousands.
    fn retain_authorized(&self, lists: &mut WatchLists) {
        let (authorizer, mut is_audited) = (&self.credentials.identity.authorizer, false);
        let mut is_authorized = |path: &String| {
            path == CONFIG_PATH
                || authorizer.can_see(path)
                || match std::mem::replace(&mut is_audited, true) {
                    true => authorizer.permits(PathOperation::Read, path),
                    false => authorizer.allows(PathOperation::Read, path),
                }
        };
        for paths in [
            &mut lists.data,
            &mut lists.exists,
            &mut lists.children,
            &mut lists.persistent,
            &mut lists.persistent_recursive,
        ] {
            paths.retain(&mut is_authorized);
        }
    }

    /// The request succeeds without the unauthorized watches: clients ignore its error, and need their other watches.
    fn restore_watches(&self, mut lists: WatchLists) -> WatchAction {
        self.retain_authorized(&mut lists);
        let since = lists.relative_zxid;
        let (mut missed, mut watches) = (Vec::new(), Vec::new());
        let one_time = [
            (lists.data, WatchKinds::DATA, true),
            (lists.exists, WatchKinds::DATA, false),
            (lists.children, WatchKinds::CHILDREN, true),
        ];
        for (paths, kind, existed) in one_time {
            for path in paths {
                let node = self.store.node(&path);
                let event_type = match node.map(|node| self.store.stat(&path, node)) {
                    None => existed.then_some(EventType::NODE_DELETED),
                    Some(_) if !existed => Some(EventType::NODE_CREATED),
                    Some(stat) if kind == WatchKinds::DATA => {
                        (stat.mzxid > since).then_some(EventType::NODE_DATA_CHANGED)
                    }
                    Some(stat) => (stat.pzxid > since).then_some(EventType::NODE_CHILDREN_CHANGED),
                };
                let acl = node.map(|node| &*node.acl);
                match event_type
                    .filter(|event_type| may_notify(self.credentials, *event_type, &path, acl))
                {
                    Some(event_type) => missed.push(WatchEvent { event_type, path }),
                    None => watches.push((path, kind)),
                }
            }
        }
        watches.extend(
            lists
                .persistent
                .into_iter()
                .map(|path| (path, WatchKinds::PERSISTENT)),
        );
        watches.extend(
            lists
                .persistent_recursive
                .into_iter()
                .map(|path| (path, WatchKinds::RECURSIVE)),
        );
        WatchAction::Restore(missed, watches)
    }
}
