//! Watches: the handles that callers hold, and the registry that routes notifications to them.

use std::collections::HashMap;

use logd_proto::zookeeper::{EventType, WatchEvent, WatchLists, WatcherType};
use tokio::sync::{mpsc, oneshot, watch};

use super::error::{Error, ErrorKind};
use super::node::parent_path;

/// The events that a [`TreeWatch`] buffers.
const QUEUED_EVENTS: usize = 16 << 10;

/// The paths in one `setWatches` request, well below the request limit.
const RESTORE_BATCH_BYTES: usize = 128 << 10;

/// A change that a watch reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// The node to which it happened.
    pub path: String,
}

/// The kind of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The node was created.
    Created,
    /// The node was deleted.
    Deleted,
    /// The node's data was set.
    DataChanged,
    /// A child was created or deleted. A [`TreeWatch`] reports the child instead.
    ChildrenChanged,
    /// A [`TreeWatch`] may have missed changes, because the session reconnected or 16,384 events were waiting. Read
    /// the subtree again. The watch continues.
    Missed,
}

/// Waits for the first change after a read, also across reconnects. Dropping it removes the watch.
#[derive(Debug)]
#[must_use]
pub struct Watch {
    event: oneshot::Receiver<Event>,
    guard: WatchGuard,
}

impl Watch {
    pub(super) fn new(guard: WatchGuard) -> (Watch, EventSink) {
        let (sender, event) = oneshot::channel();
        (Watch { event, guard }, EventSink::Once(sender))
    }

    /// Returns the change. To wait in a loop with `select!`, pin the returned future outside the loop.
    ///
    /// # Errors
    /// Fails if the session ends first, or the server refuses to restore the watch after a reconnect.
    pub async fn changed(mut self) -> Result<Event, Error> {
        (&mut self.event).await.map_err(|_| self.guard.failure())
    }
}

/// Reports every change to a node and its descendants, in order. Dropping it removes the watch.
#[derive(Debug)]
#[must_use]
pub struct TreeWatch {
    events: mpsc::Receiver<Event>,
    guard: WatchGuard,
}

impl TreeWatch {
    pub(super) fn new(guard: WatchGuard) -> (TreeWatch, EventSink) {
        let (sender, events) = mpsc::channel(QUEUED_EVENTS);
        (TreeWatch { events, guard }, EventSink::Stream(sender))
    }

    /// Returns the next change. Cancel safe.
    ///
    /// # Errors
    /// As [`Watch::changed`].
    pub async fn next(&mut self) -> Result<Event, Error> {
        let event = self
            .events
            .recv()
            .await
            .ok_or_else(|| self.guard.failure())?;
        if event.kind == EventKind::Missed {
            // The caller's new read covers the waiting events, and a full queue would report `Missed` again and again.
            for _ in 0..self.events.len() {
                self.events.try_recv().ok();
            }
        }
        Ok(event)
    }
}

/// Reports a watch's path to the driver when the watch is dropped. It must be declared after the receiver, so that
/// the driver finds the sink closed.
#[derive(Debug)]
pub(super) struct WatchGuard {
    pub path: String,
    /// Holds at most one message per watch.
    pub dropped: mpsc::UnboundedSender<String>,
    pub session_end: watch::Receiver<Option<Error>>,
}

impl WatchGuard {
    fn failure(&self) -> Error {
        let refused = || {
            Error::new(
                ErrorKind::Other,
                format!("{}: the server did not restore the watch", self.path),
            )
        };
        self.session_end.borrow().clone().unwrap_or_else(refused)
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        self.dropped.send(std::mem::take(&mut self.path)).ok();
    }
}

#[derive(Debug)]
pub(super) enum EventSink {
    Once(oneshot::Sender<Event>),
    Stream(mpsc::Sender<Event>),
}

impl EventSink {
    pub fn is_closed(&self) -> bool {
        match self {
            EventSink::Once(sender) => sender.is_closed(),
            EventSink::Stream(sender) => sender.is_closed(),
        }
    }

    /// The last free slot gets `Missed`, which then also stands for the events that find no slot.
    fn stream(&self, root: &str, kind: EventKind, path: &str) {
        if let EventSink::Stream(sender) = self {
            let (kind, path) = match sender.capacity() {
                0 | 1 => (EventKind::Missed, root.to_owned()),
                _ => (kind, path.to_owned()),
            };
            sender.try_send(Event { kind, path }).ok();
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WatchKind {
    Data,
    /// A data watch on a node that does not exist.
    Exists,
    Children,
    Recursive,
}

impl WatchKind {
    fn watcher_type(self) -> WatcherType {
        match self {
            WatchKind::Data | WatchKind::Exists => WatcherType::DATA,
            WatchKind::Children => WatcherType::CHILDREN,
            WatchKind::Recursive => WatcherType::PERSISTENT_RECURSIVE,
        }
    }

    fn is_consumed_by(self, event: EventKind) -> bool {
        match self {
            WatchKind::Data | WatchKind::Exists => event != EventKind::ChildrenChanged,
            WatchKind::Children => matches!(event, EventKind::ChildrenChanged | EventKind::Deleted),
            WatchKind::Recursive => false,
        }
    }
}

/// The watches that the server has confirmed, by path.
#[derive(Debug, Default)]
pub(super) struct WatchRegistry(HashMap<String, Vec<(WatchKind, EventSink)>>);

impl WatchRegistry {
    pub fn add(&mut self, path: String, kind: WatchKind, sink: EventSink) {
        self.0.entry(path).or_default().push((kind, sink));
    }

    /// Forgets the dropped watches of a path. Returns the types that the server no longer needs to keep.
    pub fn prune(&mut self, path: &str) -> Vec<WatcherType> {
        let Some(watches) = self.0.get_mut(path) else {
            return Vec::new();
        };
        let dropped = watches.extract_if(.., |(_, sink)| sink.is_closed());
        let mut unused: Vec<_> = dropped.map(|(kind, _)| kind.watcher_type()).collect();
        unused.sort_unstable();
        unused.dedup();
        unused.retain(|unused| {
            watches
                .iter()
                .all(|(kind, _)| kind.watcher_type() != *unused)
        });
        if watches.is_empty() {
            self.0.remove(path);
        }
        unused
    }

    pub fn notify(&mut self, WatchEvent { event_type, path }: WatchEvent) {
        let kind = match event_type {
            EventType::NODE_CREATED => EventKind::Created,
            EventType::NODE_DELETED => EventKind::Deleted,
            EventType::NODE_DATA_CHANGED => EventKind::DataChanged,
            EventType::NODE_CHILDREN_CHANGED => EventKind::ChildrenChanged,
            _ => return,
        };
        if let Some(watches) = self.0.get_mut(&path) {
            for (_, sink) in watches.extract_if(.., |(watch, _)| watch.is_consumed_by(kind)) {
                if let EventSink::Once(sender) = sink {
                    let path = path.clone();
                    sender.send(Event { kind, path }).ok();
                }
            }
            if watches.is_empty() {
                self.0.remove(&path);
            }
        }
        if kind != EventKind::ChildrenChanged {
            for root in std::iter::successors(Some(path.as_str()), |path| parent_path(path)) {
                for (_, sink) in self.0.get(root).into_iter().flatten() {
                    sink.stream(root, kind, &path);
                }
            }
        }
    }

    /// Returns the `setWatches` requests for a new connection. The server replays missed changes only for one-time
    /// watches, so recursive ones get `Missed`.
    pub fn restore(&mut self, relative_zxid: i64) -> Vec<WatchLists> {
        let (mut batches, mut bytes) = (Vec::new(), RESTORE_BATCH_BYTES);
        for (path, watches) in &self.0 {
            let mut kinds: Vec<_> = watches.iter().map(|(kind, _)| *kind).collect();
            kinds.sort_unstable();
            kinds.dedup();
            for kind in kinds {
                bytes += path.len() + 4;
                if bytes > RESTORE_BATCH_BYTES {
                    bytes = path.len() + 4;
                    batches.push(WatchLists {
                        relative_zxid,
                        ..WatchLists::default()
                    });
                }
                if let Some(lists) = batches.last_mut() {
                    let list = match kind {
                        WatchKind::Data => &mut lists.data,
                        WatchKind::Exists => &mut lists.exists,
                        WatchKind::Children => &mut lists.children,
                        WatchKind::Recursive => &mut lists.persistent_recursive,
                    };
                    list.push(path.clone());
                }
            }
            for (_, sink) in watches {
                sink.stream(path, EventKind::Missed, path);
            }
        }
        batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn created(path: &str) -> WatchEvent {
        WatchEvent {
            event_type: EventType::NODE_CREATED,
            path: path.to_owned(),
        }
    }

    #[test]
    fn a_full_queue_ends_with_missed_and_then_continues() {
        let (sender, mut events) = mpsc::channel(3);
        let mut registry = WatchRegistry::default();
        registry.add(
            "/a".to_owned(),
            WatchKind::Recursive,
            EventSink::Stream(sender),
        );
        let mut received = || {
            let events = std::iter::from_fn(|| events.try_recv().ok());
            events
                .map(|event| format!("{:?} {}", event.kind, event.path))
                .collect::<Vec<_>>()
        };
        for path in ["/a", "/ab", "/a/1", "/a/2", "/a/3"] {
            registry.notify(created(path));
        }
        assert_eq!(received(), ["Created /a", "Created /a/1", "Missed /a"]);
        registry.notify(created("/a/4/x"));
        assert_eq!(received(), ["Created /a/4/x"]);
    }

    #[test]
    fn the_server_keeps_a_watch_until_its_last_user_is_dropped() {
        let mut registry = WatchRegistry::default();
        let [first, second] = [(); 2].map(|()| {
            let (sender, receiver) = oneshot::channel();
            registry.add("/a".to_owned(), WatchKind::Data, EventSink::Once(sender));
            receiver
        });
        drop(first);
        assert_eq!(registry.prune("/a"), []);
        drop(second);
        assert_eq!(registry.prune("/a"), [WatcherType::DATA]);
        assert!(registry.restore(0).is_empty());
    }

    #[test]
    fn many_watches_are_restored_in_several_requests() {
        let mut registry = WatchRegistry::default();
        for n in 0..3000 {
            registry.add(
                format!("/{n:0100}"),
                WatchKind::Exists,
                EventSink::Once(oneshot::channel().0),
            );
        }
        let batches = registry.restore(7);
        assert_eq!(batches.len(), 3);
        assert_eq!(
            batches
                .iter()
                .map(|lists| lists.exists.len())
                .sum::<usize>(),
            3000
        );
        assert!(batches.iter().all(|lists| lists.relative_zxid == 7));
    }
}
