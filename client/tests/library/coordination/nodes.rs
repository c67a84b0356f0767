//! Sessions, nodes, watches and the cache.

use std::time::Duration;

use futures_util::future::try_join_all;
use logd_client::Login;
use logd_client::coordination::{
    Cache, CreateMode, Error, ErrorKind, EventKind, NewNode, NodeAcl, Operation, OperationResult,
    Session,
};

use crate::coordination::proxy::{Mode, Proxy};
use crate::coordination::{Fixture, within};

fn kind<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorKind {
    result.unwrap_err().kind()
}

#[tokio::test]
async fn nodes_have_data_versions_and_children() {
    let fixture = Fixture::new().await;
    let (session, path) = (&fixture.session, &fixture.path("a"));
    assert_eq!(session.stat(path).await.unwrap(), None);
    assert_eq!(kind(session.get(path).await), ErrorKind::NoNode);
    session
        .create(NewNode::new(path).null_data())
        .await
        .unwrap();
    assert_eq!(
        kind(session.create(NewNode::new(path)).await),
        ErrorKind::NodeExists
    );
    assert_eq!(session.get(path).await.unwrap().data, None);
    assert_eq!(session.set(path, "", Some(0)).await.unwrap().version, 1);
    assert_eq!(session.get(path).await.unwrap().data.unwrap(), "");
    assert_eq!(
        kind(session.set(path, "x", Some(0)).await),
        ErrorKind::BadVersion
    );

    let mode = CreateMode::TtlSequential(Duration::from_secs(3600));
    let child = session
        .create(NewNode::new(format!("{path}/")).mode(mode))
        .await
        .unwrap();
    assert_eq!(session.children(path).await.unwrap(), ["0000000000"]);
    assert_eq!(kind(session.delete(path, None).await), ErrorKind::NotEmpty);
    session.delete(&child.path, Some(0)).await.unwrap();

    assert_eq!(kind(session.get("a//b").await), ErrorKind::InvalidRequest);
    assert_eq!(
        kind(session.set(path, vec![0; 1 << 20], None).await),
        ErrorKind::InvalidRequest
    );
    session.set(path, vec![7; 1_000_000], None).await.unwrap();
    assert_eq!(
        session.get(path).await.unwrap().data.unwrap(),
        vec![7; 1_000_000]
    );
}

#[tokio::test]
async fn a_multi_applies_all_or_nothing_and_names_the_failed_operation() {
    let fixture = Fixture::new().await;
    let (session, path) = (&fixture.session, &fixture.path("a"));
    let operations = |version| {
        vec![
            Operation::create(NewNode::new(path)),
            Operation::check(&fixture.root, Some(version)),
            Operation::set(path, "x", Some(0)),
        ]
    };
    let error = session.multi(operations(9)).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.failed_operation()),
        (ErrorKind::BadVersion, Some(1))
    );
    assert_eq!(session.stat(path).await.unwrap(), None);
    let results = session.multi(operations(0)).await.unwrap();
    let stat = session.stat(path).await.unwrap().unwrap();
    assert!(
        matches!(&results[0], OperationResult::Created { path: created, .. } if created == path)
    );
    assert_eq!(
        results[1..],
        [OperationResult::Done, OperationResult::Set(stat)]
    );
}

#[tokio::test]
async fn more_concurrent_calls_than_the_queues_hold_get_their_own_responses() {
    let fixture = Fixture::new().await;
    let paths: Vec<_> = (0..3000).map(|n| fixture.path(&n.to_string())).collect();
    let creates = paths
        .iter()
        .map(|path| fixture.session.create(NewNode::new(path)));
    let created = try_join_all(creates).await.unwrap();
    assert!(created.iter().map(|node| &node.path).eq(&paths));
}

#[tokio::test]
async fn errors_tell_a_write_that_was_not_sent_from_one_without_a_response() {
    let fixture = Fixture::new().await;
    let proxy = Proxy::start(&fixture.address).await;
    let builder = Session::builder([&proxy.address]).request_timeout(Duration::from_secs(5));
    let session = builder.connect().await.unwrap();

    proxy.set(Mode::DropResponses).await;
    let (sent, ()) = tokio::join!(session.create(NewNode::new(fixture.path("sent"))), async {
        fixture.wait_for_children(&fixture.root, 1).await;
        proxy.set(Mode::Down).await;
    });
    assert_eq!(kind(sent), ErrorKind::OutcomeUnknown);
    let unsent = session.create(NewNode::new(fixture.path("unsent"))).await;
    assert_eq!(kind(unsent), ErrorKind::Unavailable);

    proxy.set(Mode::Forward).await;
    assert_eq!(session.children(&fixture.root).await.unwrap(), ["sent"]);
}

#[tokio::test]
async fn watches_report_what_changed_during_an_outage() {
    let fixture = Fixture::new().await;
    let (session, proxy) = fixture.connect_through_proxy(40).await;
    let (old, quiet, new) = (
        fixture.create("old").await,
        fixture.create("quiet").await,
        fixture.path("new"),
    );
    let (_, data) = session.get_and_watch(&old).await.unwrap();
    let (_, untouched) = session.get_and_watch(&quiet).await.unwrap();
    let (_, existence) = session.stat_and_watch(&new).await.unwrap();
    let (_, children) = session.children_and_watch(&fixture.root).await.unwrap();
    let mut tree = session.watch_tree(&fixture.root).await.unwrap();
    // Dropping a second watch on the same node must not remove the first.
    drop(session.get_and_watch(&quiet).await.unwrap());

    proxy.set(Mode::Down).await;
    fixture.session.set(&old, "x", None).await.unwrap();
    fixture.create("new").await;
    proxy.set(Mode::Forward).await;
    assert_eq!(
        within(data.changed()).await.unwrap().kind,
        EventKind::DataChanged
    );
    assert_eq!(
        within(existence.changed()).await.unwrap().kind,
        EventKind::Created
    );
    assert_eq!(
        within(children.changed()).await.unwrap().kind,
        EventKind::ChildrenChanged
    );
    assert_eq!(within(tree.next()).await.unwrap().kind, EventKind::Missed);

    session.delete(&quiet, None).await.unwrap();
    assert_eq!(
        within(untouched.changed()).await.unwrap().kind,
        EventKind::Deleted
    );
    while within(tree.next()).await.unwrap().path != quiet {}
}

#[tokio::test]
async fn closing_or_dropping_a_session_deletes_its_ephemeral_nodes() {
    let fixture = Fixture::new().await;
    let (closed, dropped) = (fixture.connect().await, fixture.connect().await);
    for session in [&closed, &dropped] {
        let node = NewNode::new(fixture.path("e")).mode(CreateMode::EphemeralSequential);
        assert_eq!(
            session.create(node).await.unwrap().stat.ephemeral_owner,
            session.id()
        );
    }
    let (_, watch) = closed.get_and_watch(&fixture.root).await.unwrap();
    closed.close().await.unwrap();
    assert_eq!(
        fixture.session.children(&fixture.root).await.unwrap().len(),
        1
    );
    assert_eq!(
        kind(within(watch.changed()).await),
        ErrorKind::SessionClosed
    );
    assert_eq!(kind(closed.get("/").await), ErrorKind::SessionClosed);
    drop(dropped);
    fixture.wait_for_children(&fixture.root, 0).await;
}

#[tokio::test]
async fn a_digest_identity_survives_a_reconnect() {
    let fixture = Fixture::new().await;
    let proxy = Proxy::start(&fixture.address).await;
    let builder = Session::builder([&proxy.address]);
    let session = builder
        .clone()
        .digest("ann", "secret")
        .connect()
        .await
        .unwrap();
    let path = &fixture.path("private");
    let acl = vec![NodeAcl::new("auth", "", NodeAcl::ALL)];
    session.create(NewNode::new(path).acl(acl)).await.unwrap();
    assert_eq!(
        kind(fixture.session.get(path).await),
        ErrorKind::NotAuthorized
    );
    proxy.cut().await;
    let acl = session.acl(path).await.unwrap()[0].to_string();
    assert!(
        acl.starts_with("digest:ann:") && acl.ends_with(":cdrwa"),
        "{acl}"
    );

    let builder = builder
        .digest("ann", "secret")
        .login(Login::new("ann", "secret"));
    assert!(!format!("{builder:?}").contains("secret"));
    let error = builder.connect().await.unwrap_err();
    assert!(error.to_string().contains("requires TLS"), "{error}");
}

async fn wait_for_contents(cache: &mut Cache, root: &str, expected: &[&str]) {
    let contents = |cache: &Cache| {
        let nodes = cache.snapshot().unwrap().into_iter();
        let line = |path: &str, data: &[u8]| {
            format!("{}={}", &path[root.len()..], String::from_utf8_lossy(data))
        };
        nodes
            .map(|(path, node)| line(&path, &node.data.unwrap()))
            .collect::<Vec<_>>()
    };
    while contents(cache) != expected {
        within(cache.changed()).await.unwrap();
    }
}

#[tokio::test]
async fn a_cache_follows_changes_and_is_read_again_after_an_outage() {
    let fixture = Fixture::new().await;
    let (session, proxy) = fixture.connect_through_proxy(40).await;
    let (a, b) = (fixture.create("a").await, fixture.create("a/b").await);
    let mut cache = session.cache(&fixture.root, 10_000).await.unwrap();
    assert!(cache.get(&b).unwrap().is_some());
    fixture.session.set(&b, "1", None).await.unwrap();
    wait_for_contents(&mut cache, &fixture.root, &["=", "/a=", "/a/b=1"]).await;

    proxy.set(Mode::Down).await;
    fixture.session.delete(&b, None).await.unwrap();
    fixture.create("c").await;
    proxy.set(Mode::Forward).await;
    wait_for_contents(&mut cache, &fixture.root, &["=", "/a=", "/c="]).await;

    fixture
        .session
        .set(&a, vec![0; 10_000], None)
        .await
        .unwrap();
    while within(cache.changed()).await.is_ok() {}
    assert_eq!(kind(cache.changed().await), ErrorKind::QuotaExceeded);
    assert_eq!(kind(cache.get(&a)), ErrorKind::QuotaExceeded);
    assert_eq!(
        kind(session.cache(&fixture.root, 10_000).await),
        ErrorKind::QuotaExceeded
    );
}
