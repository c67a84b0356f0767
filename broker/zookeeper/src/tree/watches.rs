//! The watches of all connections. They live only on the leader; clients set them again when they
//! reconnect.

use super::message::ConnectionId;
use logd_proto::zookeeper::{EventType, WatcherType, split_path};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The estimated memory of a watch besides its path.
const WATCH_OVERHEAD: usize = 120;

/// The kinds of watch that one connection has on one path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WatchKinds(u8);

impl WatchKinds {
    pub(super) const DATA: Self = Self(1);
    pub(super) const CHILDREN: Self = Self(2);
    pub(super) const PERSISTENT: Self = Self(4);
    pub(super) const RECURSIVE: Self = Self(8);
    const ONE_TIME: Self = Self(1 | 2);
    const ALL: Self = Self(15);

    pub(super) fn of(watcher_type: WatcherType) -> Option<Self> {
        match watcher_type {
            WatcherType::CHILDREN => Some(Self::CHILDREN),
            WatcherType::DATA => Some(Self::DATA),
            WatcherType::ANY => Some(Self::ALL),
            WatcherType::PERSISTENT => Some(Self::PERSISTENT),
            WatcherType::PERSISTENT_RECURSIVE => Some(Self::RECURSIVE),
            _ => None,
        }
    }

    fn triggered_by(event_type: EventType) -> Self {
        match event_type {
            EventType::NODE_CHILDREN_CHANGED => Self(Self::CHILDREN.0 | Self::PERSISTENT.0),
            EventType::NODE_DELETED => Self::ALL,
            _ => Self(Self::ALL.0 & !Self::CHILDREN.0),
        }
    }

    fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The watches would exceed their memory limit.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WatchLimitReached;

#[derive(Debug, Default)]
pub(super) struct Watches {
    by_path: BTreeMap<(Arc<str>, ConnectionId), WatchKinds>,
    by_connection: HashMap<ConnectionId, BTreeSet<Arc<str>>>,
    /// The recursive watches again: every change looks up each of its ancestors.
    recursive: BTreeMap<Arc<str>, BTreeSet<ConnectionId>>,
    /// The paths of closed connections whose watches are still in the maps.
    orphans: Vec<(ConnectionId, BTreeSet<Arc<str>>)>,
    memory: usize,
}

impl Watches {
    pub(super) fn add(
        &mut self,
        connection: ConnectionId,
        path: &str,
        kind: WatchKinds,
        memory_max: usize,
    ) -> Result<(), WatchLimitReached> {
        let key = (Arc::<str>::from(path), connection);
        let old = self.by_path.get(&key).copied().unwrap_or_default();
        let new = WatchKinds(old.0 | kind.0);
        let added = memory(path, new) - memory(path, old);
        while self.memory + added > memory_max && self.free_orphans(1) {}
        if added > 0 && self.memory + added > memory_max {
            return Err(WatchLimitReached);
        }
        self.memory += added;
        self.by_connection
            .entry(connection)
            .or_default()
            .insert(key.0.clone());
        if kind == WatchKinds::RECURSIVE {
            self.recursive
                .entry(key.0.clone())
                .or_default()
                .insert(connection);
        }
        self.by_path.insert(key, new);
        Ok(())
    }

    pub(super) fn contains(&self, connection: ConnectionId, path: &str, kinds: WatchKinds) -> bool {
        let held = self.by_path.get(&(path.into(), connection));
        held.is_some_and(|held| held.intersects(kinds))
    }

    /// Returns whether the connection had any of `kinds` on the path.
    pub(super) fn remove(
        &mut self,
        connection: ConnectionId,
        path: Arc<str>,
        kinds: WatchKinds,
    ) -> bool {
        let std::collections::btree_map::Entry::Occupied(mut entry) =
            self.by_path.entry((path.clone(), connection))
        else {
            return false;
        };
        let old = *entry.get();
        let new = WatchKinds(old.0 & !kinds.0);
        self.memory -= memory(&path, old) - memory(&path, new);
        entry.insert(new);
        if new == WatchKinds::default() {
            entry.remove();
            if let Some(paths) = self.by_connection.get_mut(&connection) {
                paths.remove(&path);
            }
        }
        if kinds.intersects(WatchKinds::RECURSIVE)
            && let Some(connections) = self.recursive.get_mut(&path)
            && connections.remove(&connection)
            && connections.is_empty()
        {
            self.recursive.remove(&path);
        }
        old != new
    }

    pub(super) fn remove_connection(&mut self, connection: ConnectionId) {
        if let Some(paths) = self.by_connection.remove(&connection) {
            self.orphans.push((connection, paths));
        }
    }

    /// Removes up to `count` watches of closed connections. Returns whether more may remain.
    pub(super) fn free_orphans(&mut self, count: usize) -> bool {
        for _ in 0..count {
            let Some((connection, paths)) = self.orphans.last_mut() else {
                return false;
            };
            match (*connection, paths.pop_first()) {
                (connection, Some(path)) => _ = self.remove(connection, path, WatchKinds::ALL),
                (_, None) => drop(self.orphans.pop()),
            }
        }
        true
    }

    /// The connections to notify of a change, each once. Removes their one-time watches.
    pub(super) fn trigger(&mut self, event_type: EventType, path: &Arc<str>) -> Vec<ConnectionId> {
        let kinds = WatchKinds::triggered_by(event_type);
        let on_path = (path.clone(), ConnectionId(0))..=(path.clone(), ConnectionId(u64::MAX));
        let watching = self
            .by_path
            .range(on_path)
            .filter(|(_, held)| held.intersects(kinds));
        let mut connections: Vec<_> = watching.map(|((_, connection), _)| *connection).collect();
        for connection in &connections {
            self.remove(
                *connection,
                path.clone(),
                WatchKinds(kinds.0 & WatchKinds::ONE_TIME.0),
            );
        }
        if kinds.intersects(WatchKinds::RECURSIVE) && !self.recursive.is_empty() {
            let mut below = &**path;
            while let Some((ancestor, _)) = split_path(below) {
                connections.extend(self.recursive.get(ancestor).into_iter().flatten());
                below = ancestor;
            }
            connections.sort_unstable();
            connections.dedup();
        }
        connections
    }

    /// Sorted by path.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&str, ConnectionId)> {
        self.by_path
            .keys()
            .map(|(path, connection)| (&**path, *connection))
    }

    pub(super) fn count_of(&self, connection: ConnectionId) -> usize {
        self.by_connection.get(&connection).map_or(0, BTreeSet::len)
    }

    pub(super) fn memory(&self) -> usize {
        self.memory
    }
}

fn memory(path: &str, kinds: WatchKinds) -> usize {
    let entry = WATCH_OVERHEAD + path.len();
    match kinds {
        WatchKinds(0) => 0,
        _ if kinds.intersects(WatchKinds::RECURSIVE) => 3 * entry,
        _ => entry,
    }
}
