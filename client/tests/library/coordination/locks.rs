//! Locks and elections.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use logd_client::coordination::{CreateMode, ErrorKind, LockLoss, NewNode, Operation};

use crate::coordination::proxy::Mode;
use crate::coordination::{Fixture, within};

#[tokio::test]
async fn holders_never_overlap_and_their_tokens_grow() {
    let fixture = Fixture::new().await;
    let path = &fixture.path("missing/parents/lock");
    let tokens = Mutex::new(Vec::new());
    let contend = |_| async {
        let session = fixture.connect().await;
        for _ in 0..10 {
            let lock = session.lock(path, "").await.unwrap();
            tokens.lock().unwrap().push(lock.token());
            // An overlapping holder would make the version stale.
            let version = session.get(&fixture.root).await.unwrap().stat.version;
            let write = Operation::set(&fixture.root, "", Some(version));
            session.multi(vec![lock.check(), write]).await.unwrap();
            lock.release().await.unwrap();
        }
    };
    within(join_all((0..5).map(contend))).await;
    let tokens = tokens.into_inner().unwrap();
    assert!(
        tokens.len() == 50 && tokens.is_sorted_by(|a, b| a < b),
        "{tokens:?}"
    );
}

#[tokio::test]
async fn a_create_whose_response_is_lost_leaves_no_second_node() {
    let fixture = Fixture::new().await;
    let path = &fixture.create("lock").await;
    let (session, proxy) = fixture.connect_through_proxy(40).await;
    proxy.set(Mode::DropResponses).await;
    let (lock, first) = tokio::join!(within(session.lock(path, "")), async {
        let children = fixture.wait_for_children(path, 1).await;
        proxy.cut().await;
        children
    });
    let lock = lock.unwrap();
    assert_eq!(fixture.session.children(path).await.unwrap(), first);
    assert_eq!(
        fixture.session.contenders(path).await.unwrap()[0].token,
        lock.token()
    );
    lock.release().await.unwrap();
    assert_eq!(fixture.session.contenders(path).await.unwrap(), []);
}

#[tokio::test]
async fn a_cancelled_acquire_leaves_no_node() {
    let fixture = Fixture::new().await;
    let path = &fixture.create("lock").await;
    let _held = fixture.session.lock(path, "").await.unwrap();
    let (session, proxy) = fixture.connect_through_proxy(40).await;
    for mode in [Mode::Forward, Mode::DropResponses] {
        proxy.set(mode).await;
        tokio::select! {
            lock = session.lock(path, "") => panic!("{lock:?}"),
            _ = fixture.wait_for_children(path, 2) => {}
        }
        proxy.cut().await;
        fixture.wait_for_children(path, 1).await;
        // The node did not merely expire with the session.
        session.sync(path).await.unwrap();
    }
    assert!(session.try_lock(path, "").await.unwrap().is_none());
    assert_eq!(fixture.session.children(path).await.unwrap().len(), 1);
}

#[tokio::test]
async fn an_isolated_holder_has_lost_the_lock_before_it_passes_on() {
    let fixture = Fixture::new().await;
    let path = &fixture.path("lock");
    let (session, proxy) = fixture.connect_through_proxy(6).await;
    let old = session.lock(path, "").await.unwrap();
    proxy.set(Mode::Down).await;
    let new = within(fixture.session.lock(path, "")).await.unwrap();
    assert_eq!(old.valid_for(), Duration::ZERO);
    assert_eq!(within(old.lost()).await, LockLoss::Disconnected);
    assert!(new.token() > old.token());
    let fenced = fixture.session.multi(vec![old.check()]).await;
    assert_eq!(fenced.unwrap_err().kind(), ErrorKind::NoNode);

    proxy.set(Mode::Forward).await;
    assert_eq!(
        within(session.ended()).await.kind(),
        ErrorKind::SessionExpired
    );
    old.release().await.unwrap();
}

#[tokio::test]
async fn a_holder_learns_of_a_revocation_and_of_a_deletion() {
    let fixture = Fixture::new().await;
    let path = &fixture.path("lock");
    let (session, other) = (fixture.connect().await, &fixture.session);
    let lock = session.lock(path, "me").await.unwrap();
    let holder = other.contenders(path).await.unwrap().remove(0);
    assert_eq!(
        (holder.session_id, &holder.data[..]),
        (session.id(), &b"me"[..])
    );
    other.revoke(&holder).await.unwrap();
    assert_eq!(within(lock.lost()).await, LockLoss::Revoked);
    assert!(other.contenders(path).await.unwrap()[0].revoked);
    assert!(
        other.try_lock(path, "").await.unwrap().is_none(),
        "held until dropped"
    );
    drop(lock);

    let lock = within(session.lock(path, "")).await.unwrap();
    let holder = other.contenders(path).await.unwrap().remove(0);
    other.delete(&holder.path, None).await.unwrap();
    assert_eq!(within(lock.lost()).await, LockLoss::Deleted);
    assert_eq!(lock.valid_for(), Duration::ZERO);
}

#[tokio::test]
async fn the_nodes_of_curator_and_kazoo_are_respected() {
    let fixture = Fixture::new().await;
    let (session, path) = (&fixture.session, &fixture.create("lock").await);
    fixture.create("lock/unrelated").await;
    for prefix in ["_c_0a1b-lock-", "0a1b__lock__", "0a1b__rlock__"] {
        let node = NewNode::new(format!("{path}/{prefix}")).mode(CreateMode::EphemeralSequential);
        let node = session.create(node).await.unwrap();
        assert!(
            session.try_lock(path, "").await.unwrap().is_none(),
            "{prefix}"
        );
        session.delete(&node.path, None).await.unwrap();
    }
    assert!(session.try_lock(path, "").await.unwrap().is_some());
}

#[tokio::test]
async fn an_observer_follows_the_leader() {
    let fixture = Fixture::new().await;
    let path = fixture.path("election");
    let observer = fixture.session.election(&path);
    let candidate = fixture.connect().await.election(&path);
    assert_eq!(observer.leader().await.unwrap(), None);
    let (first, a) = tokio::join!(within(observer.next_leader(None)), candidate.campaign("a"));
    let first = first.unwrap();
    assert_eq!(first.as_ref().unwrap().data, "a");

    let (second, b, ()) = tokio::join!(
        within(observer.next_leader(first.as_ref())),
        candidate.campaign("b"),
        async {
            fixture.wait_for_children(&path, 2).await;
            a.unwrap().release().await.unwrap();
        }
    );
    let second = second.unwrap();
    assert_eq!(second.as_ref().unwrap().data, "b");
    drop(b);
    assert_eq!(
        within(observer.next_leader(second.as_ref())).await.unwrap(),
        None
    );
}

#[tokio::test]
async fn a_close_that_is_cancelled_in_an_outage_still_releases_the_lock() {
    let fixture = Fixture::new().await;
    let path = &fixture.path("lock");
    let (session, proxy) = fixture.connect_through_proxy(40).await;
    let lock = session.lock(path, "").await.unwrap();
    proxy.set(Mode::Down).await;
    assert!(session.close().now_or_never().is_none());
    assert_eq!(within(lock.lost()).await, LockLoss::SessionEnded);
    proxy.set(Mode::Forward).await;
    fixture.wait_for_children(path, 0).await;
}
