//! When watches fire, and their limits.

use super::harness::*;
use crate::tree::pipeline::NOTIFICATION_BYTES_MAX;
use crate::tree::{Identity, Login};
use logd_proto::zookeeper::{EventType as E, *};

#[test]
fn each_kind_reports_its_own_changes_once_or_always() {
    let persistent = Request::AddWatch {
        path: "/a".into(),
        mode: AddWatchMode::PERSISTENT,
    };
    let (data, child, gone) = (
        event(E::NODE_DATA_CHANGED, "/a"),
        event(E::NODE_CHILDREN_CHANGED, "/a"),
        event(E::NODE_DELETED, "/a"),
    );
    let below = [
        event(E::NODE_CREATED, "/a/b"),
        event(E::NODE_DELETED, "/a/b"),
    ];
    let cases = [
        (
            vec![get("/a", true), exists("/a", true)],
            vec![data.clone()],
        ),
        (vec![children("/a", true)], vec![child.clone()]),
        (vec![exists("/a/b", true)], vec![below[0].clone()]),
        (vec![get("/a/b", true)], vec![]),
        (
            vec![persistent],
            vec![data.clone(), child.clone(), child, gone.clone()],
        ),
        (
            vec![
                watch_recursively("/"),
                watch_recursively("/a"),
                get("/a", true),
            ],
            [&[data][..], &below, &[gone]].concat(),
        ),
    ];
    for (watches, expected) in cases {
        let mut tree = Harness::new();
        let (writer, watcher) = (&mut tree.connect(), &mut tree.connect());
        tree.call(writer, create("/a")).unwrap();
        watches
            .iter()
            .for_each(|request| drop(tree.call(watcher, request.clone())));
        for request in [set("/a", "x"), create("/a/b"), delete("/a/b"), delete("/a")] {
            tree.send(writer, request);
        }
        assert_eq!(tree.receive(watcher), [], "nothing is committed");
        tree.commit();
        assert_eq!(tree.receive(watcher), expected, "{watches:?}");
        tree.call(watcher, Request::CloseSession).unwrap();
        assert_eq!(tree.shard.leader.watches.memory(), 0);
    }
}

#[test]
fn a_watch_reports_the_first_write_that_its_reply_does_not_show() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    for request in [
        set("/", "1"),
        get("/", true),
        set("/", "2"),
        get("/", false),
    ] {
        tree.send(client, request);
    }
    tree.commit();
    let frames = tree.receive(client);
    assert_eq!(
        frames
            .iter()
            .position(|frame| matches!(frame, Frame::Event(..))),
        Some(2)
    );
    assert_eq!(frames.len(), 5);
}

#[test]
fn set_watches_reports_what_a_client_missed_across_a_failover() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    for path in ["/set", "/gone", "/same"] {
        tree.call(client, create(path)).unwrap();
    }
    let relative_zxid = tree.shard.queue.committed();
    for request in [set("/set", "x"), delete("/gone"), create("/new")] {
        tree.call(client, request).unwrap();
    }
    tree.fail_over(0);
    let client = &mut tree.resume(client);
    let paths = |paths: &[&str]| paths.iter().map(|path| (*path).to_owned()).collect();
    let lists = WatchLists {
        relative_zxid,
        data: paths(&["/set", "/gone", "/same"]),
        exists: paths(&["/new"]),
        children: paths(&["/", "/set"]),
        ..WatchLists::default()
    };
    tree.send(client, Request::SetWatches(lists));
    let missed = [
        event(E::NODE_DATA_CHANGED, "/set"),
        event(E::NODE_DELETED, "/gone"),
        event(E::NODE_CREATED, "/new"),
        event(E::NODE_CHILDREN_CHANGED, "/"),
    ];
    assert_eq!(tree.receive(client)[..4], missed);

    let remove = |watcher_type| Request::RemoveWatches {
        path: "/same".into(),
        watcher_type,
    };
    assert_eq!(
        tree.call(client, remove(WatcherType::CHILDREN)),
        Err(ErrorCode::NO_WATCHER)
    );
    tree.call(client, remove(WatcherType::DATA)).unwrap();
    tree.call(client, delete("/same")).unwrap();
}

#[test]
fn a_watch_beyond_the_memory_limit_fails_its_request_or_its_connection() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    tree.limits.lock().max_watch_bytes = 200;
    tree.call(client, get("/", true)).unwrap();
    tree.call(client, children("/", true)).unwrap();
    assert_eq!(
        tree.call(client, exists("/a", true)),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    tree.send(
        client,
        Request::SetWatches(WatchLists {
            exists: vec!["/a".into()],
            ..WatchLists::default()
        }),
    );
    assert!(tree.receive(client).is_empty() && client.is_closed);
}

#[test]
fn a_client_that_leaves_too_many_notifications_unread_is_disconnected() {
    let mut tree = Harness::new();
    let (writer, slow, quick) = (
        &mut tree.connect(),
        &mut tree.connect(),
        &mut tree.connect(),
    );
    let path = format!("/{}", "x".repeat(500_000));
    tree.call(writer, create(&path)).unwrap();
    tree.call(slow, watch_recursively("/")).unwrap();
    tree.call(quick, watch_recursively("/")).unwrap();
    for _ in 0..=NOTIFICATION_BYTES_MAX / path.len() {
        tree.call(writer, set(&path, "")).unwrap();
        assert_eq!(tree.receive(quick).len(), 1);
    }
    assert!(tree.receive(slow).is_empty() && slow.is_closed && !quick.is_closed);
    assert!(!tree.resume(slow).is_closed, "its session lives on");
}

#[test]
fn a_closed_connections_watches_go_in_slices_and_make_way_for_its_successor() {
    let mut tree = Harness::new();
    let exists: Vec<String> = (0..12_000).map(|n| format!("/{n}")).collect();
    let restore = Request::SetWatches(WatchLists {
        exists,
        ..WatchLists::default()
    });
    let first = &mut tree.connect();
    tree.call(first, restore.clone()).unwrap();
    tree.limits.lock().max_watch_bytes = tree.shard.leader.watches.memory() as u64;

    let second = &mut tree.resume(first);
    assert_eq!(tree.shard.leader.watches.iter().len(), 7_000);
    tree.call(second, restore).unwrap();
    tree.call(second, Request::CloseSession).unwrap();
    (0..3).for_each(|_| tree.pass(1));
    assert_eq!(tree.shard.leader.watches.memory(), 0);
}

#[test]
fn set_watches_keeps_only_what_the_client_may_watch() {
    let mut tree = Harness::new();
    let guest = Login::Done(Identity::unauthenticated());
    let guest = &mut tree.connect_as(None, guest);
    let paths = |name: &str| vec![format!("/{name}"), "/zookeeper/config".to_owned()];
    let restore = Request::SetWatches(WatchLists {
        relative_zxid: i64::MAX,
        data: paths("a"),
        exists: paths("b"),
        children: paths("c"),
        persistent: paths("d"),
        persistent_recursive: paths("e"),
    });
    tree.call(guest, restore).unwrap();
    let watched = tree.shard.leader.watches.iter().map(|(path, _)| path);
    assert_eq!(Vec::from_iter(watched), ["/zookeeper/config"]);
}
