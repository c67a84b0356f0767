//! The stored state in memory: one map for each kind of record, and indexes derived from them.
//!
//! Each [`Change`] replaces one entry and nothing else. So the state is the same in any order of
//! keys, which compaction requires, and the replaced entries undo a transaction.

use super::acl::NodeAcl;
use super::node::{ChildCounters, Node, NodeKind, Session, SessionId};
use bytes::Bytes;
use logd_proto::zookeeper::{Acl, Id, Permissions, Stat, split_path};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{self, Included, Unbounded};
use std::sync::Arc;

pub(super) const CONFIG_PATH: &str = "/zookeeper/config";

/// The nodes that always exist, with their numbers of children.
const BUILT_IN: [(&str, i32); 4] = [
    ("/", 1),
    ("/zookeeper", 2),
    ("/zookeeper/quota", 0),
    (CONFIG_PATH, 0),
];

/// The estimated memory of a node and of any other map entry, besides paths and data.
const NODE_OVERHEAD: usize = 170;
const ENTRY_OVERHEAD: usize = 100;

/// The new value of one key. `None` removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Node(Arc<str>, Option<Box<Node>>),
    Counters(Arc<str>, Option<ChildCounters>),
    Session(SessionId, Option<Session>),
    /// The partition's generation, as of the last recovery that the tree has completed.
    Generation(u64),
}

/// The ephemeral nodes of one session.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ephemerals {
    pub paths: BTreeSet<Box<str>>,
    pub path_bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub memory: usize,
    /// Paths and data alone.
    pub data: usize,
    pub ephemerals: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Store {
    /// By [`node_key`].
    nodes: BTreeMap<Box<str>, Box<Node>>,
    counters: BTreeMap<Box<str>, ChildCounters>,
    sessions: HashMap<SessionId, Session>,
    generation: u64,

    ephemerals: HashMap<SessionId, Ephemerals>,
    /// Containers and TTL nodes.
    expiring: BTreeSet<Box<str>>,
    /// Each distinct ACL by its stored form, with the number of nodes that have it.
    acls: HashMap<Bytes, (Arc<NodeAcl>, usize)>,
    /// The sum of all `ChildCounters::present`.
    children_present: i64,
    usage: Usage,
}

pub(super) fn is_built_in(path: &str) -> bool {
    BUILT_IN.iter().any(|(built_in, _)| *built_in == path)
}

/// The path with NUL for its last slash, which sorts the children of a node next to each other.
/// That saves a set of children in each node, and linking them after a load.
fn node_key(path: &str) -> String {
    match path.rsplit_once('/') {
        Some((parent, name)) if path != "/" => [parent, name].join("\0"),
        _ => "/".repeat(usize::from(path == "/")),
    }
}

fn starting_at(key: &str) -> (Bound<&str>, Bound<&str>) {
    (Included(key), Unbounded)
}

impl Store {
    pub(super) fn new() -> Self {
        let mut store = Self::default();
        for (path, present) in BUILT_IN {
            let permissions = match path {
                CONFIG_PATH => Permissions::READ,
                _ => Permissions::ALL,
            };
            let node = Node {
                data: Some(Arc::default()),
                acl: Arc::new(NodeAcl::new(vec![Acl {
                    permissions,
                    id: Id::anyone(),
                }])),
                kind: NodeKind::Persistent,
                czxid: 0,
                mzxid: 0,
                ctime: 0,
                mtime: 0,
                version: 0,
                aversion: if path == CONFIG_PATH { -1 } else { 0 },
            };
            store.put_node(path, Some(Box::new(node)));
            store.put_counters(
                path,
                Some(ChildCounters {
                    present,
                    ..ChildCounters::default()
                }),
            );
        }
        store
    }

    /// Applies a change, and returns the change that undoes it.
    pub(super) fn apply(&mut self, change: Change) -> Change {
        match change {
            Change::Node(path, node) => {
                let old = self.put_node(&path, node);
                Change::Node(path, old)
            }
            Change::Counters(path, counters) => {
                let old = self.put_counters(&path, counters);
                Change::Counters(path, old)
            }
            Change::Session(id, Some(session)) => {
                Change::Session(id, self.sessions.insert(id, session))
            }
            Change::Session(id, None) => Change::Session(id, self.sessions.remove(&id)),
            Change::Generation(new) => {
                Change::Generation(std::mem::replace(&mut self.generation, new))
            }
        }
    }

    fn put_node(&mut self, path: &str, node: Option<Box<Node>>) -> Option<Box<Node>> {
        let key = node_key(path);
        let Some(mut node) = node else {
            let old = self.nodes.remove(key.as_str())?;
            self.release(path, &old);
            self.unindex(path, old.kind);
            return Some(old);
        };
        self.retain(path, &mut node);
        let kind = node.kind;
        let old = self.nodes.insert(key.into(), node);
        if let Some(old) = &old {
            self.release(path, old);
            self.unindex(path, old.kind);
        }
        self.index(path, kind);
        old
    }

    /// Accounts for a node's memory, and makes it share its ACL.
    fn retain(&mut self, path: &str, node: &mut Node) {
        self.usage.data += path.len() + node.data_len();
        self.usage.memory += node_memory(path, node);
        if let Some((shared, users)) = self.acls.get_mut(&node.acl.encoded) {
            node.acl = shared.clone();
            *users += 1;
        } else {
            self.usage.memory += acl_memory(&node.acl);
            self.acls
                .insert(node.acl.encoded.clone(), (node.acl.clone(), 1));
        }
    }

    fn release(&mut self, path: &str, node: &Node) {
        self.usage.data -= path.len() + node.data_len();
        self.usage.memory -= node_memory(path, node);
        if let Some((_, users)) = self.acls.get_mut(&node.acl.encoded) {
            *users -= 1;
            if *users == 0 {
                self.usage.memory -= acl_memory(&node.acl);
                self.acls.remove(&node.acl.encoded);
            }
        }
    }

    fn index(&mut self, path: &str, kind: NodeKind) {
        match kind {
            NodeKind::Persistent => {}
            NodeKind::Container | NodeKind::Ttl(_) => {
                self.expiring.insert(path.into());
            }
            NodeKind::Ephemeral(owner) => {
                let owned = self.ephemerals.entry(owner).or_default();
                owned.paths.insert(path.into());
                owned.path_bytes += path.len();
                self.usage.ephemerals += 1;
            }
        }
    }

    fn unindex(&mut self, path: &str, kind: NodeKind) {
        match kind {
            NodeKind::Persistent => {}
            NodeKind::Container | NodeKind::Ttl(_) => {
                self.expiring.remove(path);
            }
            NodeKind::Ephemeral(owner) => {
                let owned = self.ephemerals.entry(owner).or_default();
                owned.paths.remove(path);
                owned.path_bytes -= path.len();
                self.usage.ephemerals -= 1;
                if owned.paths.is_empty() {
                    self.ephemerals.remove(&owner);
                }
            }
        }
    }

    fn put_counters(&mut self, path: &str, new: Option<ChildCounters>) -> Option<ChildCounters> {
        let old = match (new, self.counters.get_mut(path)) {
            (Some(new), Some(old)) => Some(std::mem::replace(old, new)),
            (Some(new), None) => {
                self.usage.memory += ENTRY_OVERHEAD + path.len();
                self.counters.insert(path.into(), new)
            }
            (None, Some(_)) => {
                self.usage.memory -= ENTRY_OVERHEAD + path.len();
                self.counters.remove(path)
            }
            (None, None) => None,
        };
        let present =
            |counters: Option<ChildCounters>| i64::from(counters.map_or(0, |c| c.present));
        self.children_present += present(new) - present(old);
        old
    }

    /// Accepts any text: an invalid path names no node.
    pub(super) fn node(&self, path: &str) -> Option<&Node> {
        self.nodes.get(node_key(path).as_str()).map(|node| &**node)
    }

    pub(super) fn counters(&self, path: &str) -> Option<ChildCounters> {
        self.counters.get(path).copied()
    }

    pub(super) fn stat(&self, path: &str, node: &Node) -> Stat {
        node.stat(self.counters(path))
    }

    /// The names of a node's children, in byte order.
    pub(super) fn children(&self, path: &str) -> Vec<String> {
        let prefix = [path.trim_end_matches('/'), "\0"].concat();
        let keys = self.nodes.range::<str, _>(starting_at(&prefix));
        keys.map_while(|(key, _)| key.strip_prefix(&prefix).map(str::to_owned))
            .collect()
    }

    pub(super) fn count_descendants(&self, path: &str) -> i64 {
        if path == "/" {
            return self.children_present;
        }
        let prefix = [path, "/"].concat();
        let below = self.counters.range::<str, _>(starting_at(&prefix));
        let below =
            below.map_while(|(key, counters)| key.starts_with(&prefix).then_some(*counters));
        below
            .chain(self.counters(path))
            .map(|counters| i64::from(counters.present))
            .sum()
    }

    /// Whether no transaction after `zxid` changed the node at `path`, its children or its absence.
    /// Changes of ACLs leave no zxid, so the caller must track them.
    pub(super) fn is_unchanged_since(&self, path: &str, zxid: i64) -> bool {
        let unchanged = |path| {
            let stat = self.stat(path, self.node(path)?);
            Some(stat.mzxid <= zxid && stat.pzxid <= zxid)
        };
        unchanged(path)
            .or_else(|| unchanged(split_path(path)?.0))
            .unwrap_or(false)
    }

    pub(super) fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id)
    }

    pub(super) fn sessions(&self) -> impl ExactSizeIterator<Item = (&SessionId, &Session)> {
        self.sessions.iter()
    }

    pub(super) fn ephemerals(&self, owner: SessionId) -> Option<&Ephemerals> {
        self.ephemerals.get(&owner)
    }

    pub(super) fn ephemeral_paths(&self, owner: SessionId) -> impl Iterator<Item = &str> {
        let owned = self.ephemerals(owner).into_iter();
        owned.flat_map(|owned| &owned.paths).map(|path| &**path)
    }

    /// The containers and TTL nodes from `first` on, in byte order.
    pub(super) fn expiring_from<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        self.expiring
            .range::<str, _>(starting_at(first))
            .map(|path| &**path)
    }

    pub(super) fn shared_acl(&self, encoded: &[u8]) -> Option<Arc<NodeAcl>> {
        self.acls.get(encoded).map(|(acl, _)| acl.clone())
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn usage(&self) -> Usage {
        self.usage
    }

    /// Detects a record that is missing from a complete replay.
    pub(super) fn verify(&self) -> Result<(), String> {
        let (counted, found) = (self.children_present + 1, self.nodes.len());
        if usize::try_from(counted) != Ok(found) {
            return Err(format!(
                "the tree has {found} nodes, but their parents count {counted}"
            ));
        }
        match self
            .ephemerals
            .keys()
            .find(|owner| !self.sessions.contains_key(owner))
        {
            Some(owner) => Err(format!("session {owner:#x} owns nodes but does not exist")),
            None => Ok(()),
        }
    }
}

fn node_memory(path: &str, node: &Node) -> usize {
    let index = match node.kind {
        NodeKind::Persistent => 0,
        _ => ENTRY_OVERHEAD + path.len(),
    };
    NODE_OVERHEAD + path.len() + node.data_len() + index
}

fn acl_memory(acl: &NodeAcl) -> usize {
    ENTRY_OVERHEAD * (acl.entries.len() + 2) + 2 * acl.encoded.len()
}
