//! Seeded interleavings of pipelining clients, commits, refused appends and failovers.
//!
//! All replies, ordered by their zxids, must be those of a simple map that executes one request at a
//! time, and a recursive watch must report exactly that map's changes.

use super::harness::*;
use bytes::Bytes;
use logd_coordinator::WriteClass;
use logd_proto::zookeeper::*;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::{BTreeMap, VecDeque};

const CLIENTS: usize = 3;

#[derive(Clone, Debug)]
enum Action {
    Send(usize, Request),
    StartAppend,
    Commit,
    FullDisk,
    RefuseAll,
    FailOver,
}

fn write() -> impl Strategy<Value = Request> {
    ("(/[ab]){1,2}", 0..5, any::<u8>()).prop_map(|(path, kind, byte)| match kind {
        0 | 1 => create(&path),
        2 => delete(&path),
        _ => set(&path, vec![byte]),
    })
}

fn action() -> impl Strategy<Value = Action> {
    let read = ("(/[ab]){1,2}", any::<bool>()).prop_map(|(path, lists)| {
        if lists {
            children(&path, false)
        } else {
            get(&path, false)
        }
    });
    let request =
        prop_oneof![4 => write(), 4 => read, 1 => vec(write(), 1..4).prop_map(Request::Multi)];
    prop_oneof![
        30 => (0..CLIENTS, request).prop_map(|(client, request)| Action::Send(client, request)),
        3 => Just(Action::StartAppend),
        6 => Just(Action::Commit),
        2 => Just(Action::FullDisk),
        1 => Just(Action::RefuseAll),
        1 => Just(Action::FailOver),
    ]
}

#[derive(Clone, Default)]
struct Model {
    nodes: BTreeMap<String, Option<Bytes>>,
    events: Vec<Frame>,
}

/// A reply without its `Stat`: the data and the names, or the error.
type Observed = Result<(Option<Bytes>, Vec<String>), ErrorCode>;

impl Model {
    fn children(&self, parent: &str) -> Vec<String> {
        let split = self.nodes.keys().filter_map(|path| split_path(path));
        split
            .filter(|(above, _)| *above == parent)
            .map(|(_, name)| name.to_owned())
            .collect()
    }

    fn execute(&mut self, request: &Request) -> Observed {
        let data =
            |model: &Self, path: &str| model.nodes.get(path).cloned().ok_or(ErrorCode::NO_NODE);
        let (event_type, path) = match request {
            Request::GetData { path, .. } => return Ok((data(self, path)?, Vec::new())),
            Request::GetChildren { path, .. } => {
                return data(self, path).map(|_| (None, self.children(path)));
            }
            Request::Multi(operations) => {
                let mut next = self.clone();
                operations
                    .iter()
                    .try_for_each(|operation| next.execute(operation).map(drop))?;
                *self = next;
                return Ok(Default::default());
            }
            Request::Create(Create { path, .. }) => {
                match split_path(path) {
                    Some(("/", _)) | None => {}
                    Some((parent, _)) => drop(data(self, parent)?),
                }
                if self.nodes.contains_key(path) {
                    return Err(ErrorCode::NODE_EXISTS);
                }
                self.nodes.insert(path.clone(), None);
                (EventType::NODE_CREATED, path)
            }
            Request::Delete { path, .. } => {
                if !self.children(path).is_empty() {
                    return Err(ErrorCode::NOT_EMPTY);
                }
                self.nodes.remove(path).ok_or(ErrorCode::NO_NODE)?;
                (EventType::NODE_DELETED, path)
            }
            Request::SetData { path, data, .. } => {
                *self.nodes.get_mut(path).ok_or(ErrorCode::NO_NODE)? = data.clone();
                (EventType::NODE_DATA_CHANGED, path)
            }
            other => panic!("{other:?} is not modelled"),
        };
        self.events.push(event(event_type, path));
        Ok(Default::default())
    }
}

fn observe(result: Result<Reply, ErrorCode>) -> Observed {
    match result? {
        Reply::Data { data, .. } => Ok((data, Vec::new())),
        Reply::Names(names) => Ok((None, names)),
        Reply::Multi(results) => {
            let failure = results
                .into_iter()
                .filter_map(Result::err)
                .find(|error| *error != ErrorCode::OK);
            failure.map_or(Ok(Default::default()), Err)
        }
        _ => Ok(Default::default()),
    }
}

fn watcher(tree: &mut Harness) -> TestClient {
    let mut client = tree.connect();
    tree.call(&mut client, watch_recursively("/")).unwrap();
    client
}

proptest! {
    #[test]
    fn replies_and_notifications_are_those_of_one_serial_order(actions in vec(action(), 0..150)) {
        let mut tree = Harness::new();
        let mut watching = watcher(&mut tree);
        let mut clients: Vec<_> = (0..CLIENTS).map(|_| (tree.connect(), VecDeque::new(), 0)).collect();
        let (mut history, mut events) = (Vec::new(), Vec::new());
        for action in actions {
            match action {
                Action::Send(client, request) => {
                    clients[client].1.push_back(request.clone());
                    tree.send(&mut clients[client].0, request);
                }
                Action::StartAppend => tree.start_append(),
                Action::Commit => drop(tree.finish_append(|_| true)),
                Action::FullDisk => drop(tree.finish_append(|class| class == WriteClass::Essential)),
                Action::RefuseAll => drop(tree.finish_append(|_| false)),
                Action::FailOver => {
                    tree.fail_over(0);
                    watching = watcher(&mut tree);
                }
            }
            events.extend(tree.receive(&mut watching));
            for (client, sent, last_zxid) in &mut clients {
                for frame in tree.receive(client) {
                    let Frame::Reply(header, result) = frame else { panic!("{frame:?}") };
                    prop_assert!(std::mem::replace(last_zxid, header.zxid) <= header.zxid);
                    history.push((header.zxid, sent.pop_front().unwrap(), observe(result)));
                }
                if client.is_closed {
                    // Whatever closed it has rolled back all pending writes.
                    *client = tree.resume(client);
                    sent.clear();
                }
            }
        }

        let is_write = |request: &Request| !matches!(request, Request::GetData { .. } | Request::GetChildren { .. });
        history.sort_by_key(|(zxid, request, observed)| (*zxid, !(is_write(request) && observed.is_ok())));
        let mut model = Model::default();
        for (zxid, request, observed) in history {
            if observed != Err(ErrorCode::QUOTA_EXCEEDED) {
                prop_assert_eq!(model.execute(&request), observed, "{:?} at {:#x}", request, zxid);
            }
        }
        prop_assert_eq!(events, model.events);

        tree.fail_over(0);
        prop_assert_eq!(&tree.replay(&tree.log).store, &tree.shard.store);
        prop_assert_eq!(tree.shard.store.node_count(), 4 + model.nodes.len());
        for (path, data) in model.nodes {
            prop_assert_eq!(tree.shard.store.node(&path).map(|node| node.data()), Some(data));
        }
    }
}
