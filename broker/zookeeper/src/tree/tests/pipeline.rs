//! What waits for a commit, what a refused append does, and flow control.

use super::harness::*;
use crate::tree::overload::OVERLOAD_MS_MAX;
use crate::tree::transaction::TRANSACTION_BYTES_MAX;
use logd_coordinator::{WriteClass, WriteError};
use logd_proto::zookeeper::*;

#[test]
fn only_responses_that_depend_on_a_pending_write_wait_for_it() {
    let mut tree = Harness::new();
    let writer = &mut tree.connect();
    for path in ["/a", "/a/old", "/b", "/c"] {
        tree.call(writer, create(path)).unwrap();
    }
    let acl = vec![Acl {
        permissions: Permissions::WRITE,
        id: Id::anyone(),
    }];
    let cases = [
        (set("/b", "x"), get("/b", false), true),
        (set("/b", "y"), get("/c", false), false),
        (set("/b", "z"), exists("/a/none", false), false),
        (set("/b", "z"), Request::Ping, false),
        (create("/a/new"), create("/a/new"), true),
        (create("/a/newer"), children("/a", false), true),
        (delete("/a/old"), exists("/a/old", false), true),
        (
            Request::SetAcl {
                path: "/c".into(),
                acl,
                version: -1,
            },
            get("/c", false),
            true,
        ),
    ];
    for (write, other, waits) in cases {
        let reader = &mut tree.connect();
        tree.send(writer, write);
        tree.send(writer, Request::Ping);
        tree.send(reader, other.clone());
        assert_eq!(
            tree.receive(writer),
            [],
            "a connection's replies keep their order"
        );
        assert_eq!(tree.receive(reader).is_empty(), waits, "{other:?}");
        tree.commit();
        assert_eq!(tree.receive(reader).len(), usize::from(waits));
        assert_eq!(tree.errors(writer), [ErrorCode::OK; 2]);
    }
}

#[test]
fn on_a_full_disk_reads_deletes_and_sessions_continue() {
    let mut tree = Harness::new();
    let (client, leaving) = (&mut tree.connect(), &mut tree.connect());
    tree.call(client, create("/old")).unwrap();
    tree.call(leaving, ephemeral("/lock")).unwrap();

    for request in [
        create("/new"),
        get("/new", false),
        delete("/old"),
        create("/new/child"),
        set("/", ""),
    ] {
        tree.send(client, request);
    }
    tree.send(leaving, Request::CloseSession);
    let request = ConnectRequest {
        timeout_ms: 5_000,
        ..ConnectRequest::default()
    };
    let joining = &mut tree.open(request, crate::tree::Login::Done(user("a")));
    while tree.finish_append(|class| class == WriteClass::Essential) {}

    use ErrorCode as E;
    assert_eq!(
        tree.errors(client),
        [
            E::QUOTA_EXCEEDED,
            E::NO_NODE,
            E::OK,
            E::NO_NODE,
            E::QUOTA_EXCEEDED
        ]
    );
    assert_eq!(tree.errors(leaving), [E::OK]);
    tree.receive(joining);
    assert!(joining.handshake.is_some() && !joining.is_closed);
    assert_eq!(
        ["/old", "/new", "/lock"].map(|path| tree.has(path)),
        [false; 3]
    );
    tree.fail_over(0);
}

#[test]
fn an_overloaded_partition_causes_a_reconnect_not_the_quota_error() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    tree.send(client, create("/new"));
    tree.fail_append(WriteError::Overloaded);
    assert_eq!(tree.receive(client), []);
    assert!(client.is_closed && !tree.has("/new"));
    let resumed = &mut tree.resume(client);
    tree.call(resumed, create("/new")).unwrap();
}

#[test]
fn a_client_that_reads_nothing_holds_little_memory() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    tree.call(client, set("/", vec![0; 600_000])).unwrap();
    (0..100).for_each(|_| tree.send(client, get("/", false)));
    assert_eq!(tree.receive(client).len(), 2);
    assert_eq!(
        tree.receive(client).len(),
        2,
        "reading resumes the requests"
    );

    tree.pass(TIMEOUT_MS - 1);
    tree.send(client, Request::Ping);
    tree.expire_after(1);
    assert_eq!(
        tree.shard.leader.sessions.len(),
        1,
        "a ping counts while it waits"
    );
    tree.expire_after(TIMEOUT_MS);
    tree.commit();
    assert!(tree.resume(client).is_expired());
}

#[test]
fn pipelined_writes_pause_while_the_log_is_slow() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    (0..50).for_each(|_| tree.send(client, set("/", vec![0; 100_000])));
    assert!(tree.shard.queue.len() < 10);
    tree.commit();
    assert_eq!(tree.errors(client), [ErrorCode::OK; 50]);
}

#[test]
fn a_session_gets_no_more_ephemeral_nodes_than_one_batch_can_delete() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    let long = "x".repeat(500_000);
    let created = (0..40).take_while(|n| {
        let parent = format!("/{n}{long}");
        tree.call(client, create(&parent)).unwrap();
        tree.call(client, ephemeral(&format!("{parent}/e"))).is_ok()
    });
    assert_eq!(created.count(), 33);
    tree.send(client, Request::CloseSession);
    tree.start_append();
    let records = &tree.in_flight.as_ref().unwrap().1;
    let size: usize = records
        .iter()
        .map(|(key, value)| key.len() + value.as_ref().map_or(0, |v| v.len()))
        .sum();
    assert!((30 << 20..TRANSACTION_BYTES_MAX).contains(&size), "{size}");
    tree.finish_append(|_| true);
    assert_eq!(tree.shard.store.usage().ephemerals, 0);
}

#[test]
fn bad_frames_get_an_error_or_a_disconnect() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    tree.send_frame(
        client,
        opcode::CREATE,
        b"\0\0\0\x01\0\0\0\x01\x7f\xff\xff\xff"[..].into(),
    );
    tree.send(client, Request::Multi(vec![create("/a"), get("/", false)]));
    tree.send(client, Request::MultiRead(vec![create("/a")]));
    tree.send(client, Request::Unsupported { opcode: 999 });
    tree.send(
        client,
        Request::Unsupported {
            opcode: opcode::RECONFIG,
        },
    );
    use ErrorCode as E;
    assert_eq!(
        tree.errors(client),
        [
            E::MARSHALLING_ERROR,
            E::MARSHALLING_ERROR,
            E::MARSHALLING_ERROR,
            E::UNIMPLEMENTED,
            E::RECONFIG_DISABLED
        ]
    );
    assert!(!client.is_closed && !tree.has("/a"));
    tree.send_frame(client, 0, b"short"[..].into());
    assert!(tree.receive(client).is_empty() && client.is_closed);
}

/// Ten clients each ask for a node of 100 KB, and three replies exceed the limit.
fn overload() -> (Harness, Vec<TestClient>) {
    let mut tree = Harness::new();
    let mut clients: Vec<_> = (0..10).map(|_| tree.connect()).collect();
    tree.call(&mut clients[0], set("/", vec![0; 100_000]))
        .unwrap();
    tree.limits.lock().max_unread_bytes = 250_000;
    clients
        .iter_mut()
        .for_each(|client| tree.send(client, get("/", false)));
    assert_eq!(tree.shard.unread.get() / 100_000, 3);
    (tree, clients)
}

#[test]
fn clients_that_read_a_large_node_at_once_take_turns() {
    let (mut tree, clients) = overload();
    let pinging = &mut tree.connect();
    tree.call(pinging, Request::Ping).unwrap();
    let stranger = &tree.connect_as(Some(pinging), crate::tree::Login::Done(user("other")));
    assert!(stranger.is_expired(), "a last reply is not discarded");
    for mut client in clients {
        assert_eq!(tree.errors(&mut client), [ErrorCode::OK]);
        tree.pass(OVERLOAD_MS_MAX / 2);
    }
    assert_eq!(tree.shard.unread.get(), 0);
}

#[test]
fn clients_that_hold_all_output_memory_for_a_second_are_shed() {
    let (mut tree, mut clients) = overload();
    tree.pass(10);
    tree.pass(OVERLOAD_MS_MAX - 10);
    assert_eq!(tree.shard.leader.connections.len(), 10);
    tree.pass(10);
    assert_eq!(tree.shard.published.lock().slow_clients_total, 2);
    assert_eq!(tree.errors(&mut clients[3]), [ErrorCode::OK]);
    drop(clients);
    tree.fail_over(0);
    assert_eq!(tree.shard.unread.get(), 0);
}

#[test]
fn a_connections_latency_includes_the_wait_for_its_commit() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    for (path, commit_ms) in [("/a", 30), ("/b", 10)] {
        tree.send(client, create(path));
        tree.pass(commit_ms);
        tree.commit();
    }
    let a = tree.shard.leader.connections[&client.id].activity;
    assert_eq!(
        [
            a.last_latency_ms,
            a.min_latency_ms,
            a.mean_latency_ms(),
            a.max_latency_ms
        ],
        [10, 10, 20, 30]
    );
}
