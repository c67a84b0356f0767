//! Handshakes, logins, expiry and recovery.

use super::harness::*;
use crate::tree::message::Message;
use crate::tree::{Identity, Login};
use logd_coordinator::Shard;
use logd_proto::zookeeper::*;

#[test]
fn a_session_expires_a_timeout_after_its_last_request_or_a_failover() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    tree.call(client, ephemeral("/e")).unwrap();
    tree.pass(TIMEOUT_MS - 1);
    tree.call(client, Request::Ping).unwrap();
    tree.pass(TIMEOUT_MS - 1);
    tree.fail_over(0);
    tree.pass(TIMEOUT_MS - 1);
    assert!(tree.has("/e"));
    tree.expire_after(1);
    tree.commit();
    assert!(!tree.has("/e") && tree.resume(client).is_expired());
}

#[test]
fn the_timeout_is_clamped_and_a_zxid_from_the_future_is_refused() {
    let mut tree = Harness::new();
    for (timeout_ms, last_zxid_seen, granted) in [
        (-5, 0, Some(4_000)),
        (i32::MAX, 0, Some(40_000)),
        (5_000, 2 << 32, None),
    ] {
        let request = ConnectRequest {
            timeout_ms,
            last_zxid_seen,
            ..ConnectRequest::default()
        };
        let client = &mut tree.open(request, Login::Done(user("a")));
        tree.commit();
        tree.receive(client);
        assert_eq!(client.handshake.as_ref().map(|h| h.timeout_ms), granted);
    }
}

#[test]
fn resuming_needs_the_password_and_the_principal_and_displaces_the_old_connection() {
    let mut tree = Harness::new();
    let first = &mut tree.connect_as(None, Login::Done(user("alice")));
    assert!(
        tree.connect_as(Some(first), Login::Done(user("bob")))
            .is_expired()
    );
    let guess = ConnectRequest {
        session_id: first.session(),
        password: vec![0; 16].into(),
        ..ConnectRequest::default()
    };
    let guessing = &mut tree.open(guess, Login::Done(user("alice")));
    tree.receive(guessing);
    assert!(guessing.is_expired());
    tree.call(first, Request::Ping).unwrap();

    let second = tree.connect_as(Some(first), Login::Done(user("alice")));
    tree.receive(first);
    assert!(first.is_closed && second.session() == first.session());
}

#[test]
fn before_its_password_a_client_stores_nothing_and_may_only_ping() {
    let mut tree = Harness::new();
    let (eager, silent) = (
        &mut tree.connect_as(None, Login::Required),
        &mut tree.connect_as(None, Login::Required),
    );
    tree.call(eager, Request::Ping).unwrap();
    assert_eq!(
        tree.call(eager, get("/", false)),
        Err(ErrorCode::SESSION_CLOSED_REQUIRE_AUTH)
    );
    tree.pass(TIMEOUT_MS - 1);
    tree.call(silent, Request::Ping).unwrap();
    tree.pass(1);
    tree.receive(silent);
    assert!(eager.is_closed && silent.is_closed && tree.log.is_empty());
}

#[test]
fn a_password_session_changes_its_connection_only_after_the_same_user_logs_in() {
    for login in [Login::Required, Login::Optional(Identity::unrestricted())] {
        let mut tree = Harness::new();
        let first = &mut tree.connect_as(None, login.clone());
        assert_eq!(tree.log_in(first, user("alice"))[0].error(), ErrorCode::OK);

        let other = &mut tree.connect_as(Some(first), login.clone());
        assert_eq!(
            tree.log_in(other, user("bob"))[0].error(),
            ErrorCode::AUTH_FAILED
        );
        let unknown = &mut tree.connect_as(Some(first), login.clone());
        tree.shard.handle(Message::EndSession(unknown.id));
        tree.call(first, ephemeral("/e")).unwrap();

        let second = &mut tree.connect_as(Some(first), login);
        assert_eq!(tree.log_in(second, user("alice"))[0].error(), ErrorCode::OK);
        tree.receive(first);
        assert!(first.is_closed);
        tree.shard.handle(Message::EndSession(second.id));
        assert!(!tree.has("/e"));
    }
}

#[test]
fn a_refused_expiry_is_repeated_and_not_reported_before() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    tree.call(client, ephemeral("/e")).unwrap();
    tree.expire_after(TIMEOUT_MS);
    tree.finish_append(|_| false);
    let refused = tree.resume(client);
    assert!(tree.has("/e") && refused.is_closed && refused.handshake.is_none());
    tree.pass(100);
    assert!(tree.resume(client).is_expired() && !tree.has("/e"));
}

#[test]
fn after_a_forced_recovery_nobody_gets_a_session_for_the_longest_timeout() {
    let mut tree = Harness::new();
    let holder = &mut tree.connect();
    tree.call(holder, ephemeral("/lock")).unwrap();
    // The second leader does not know how long the first has waited.
    for _ in 0..2 {
        tree.fail_over(1);
        tree.pass(39_999);
        assert!(tree.resume(holder).is_expired());
        assert!(tree.connect().handshake.is_none());
    }
    tree.pass(1);
    let next = &mut tree.connect();
    tree.call(next, ephemeral("/lock")).unwrap();
    tree.fail_over(1);
    assert!(!tree.resume(next).is_closed, "the recovery is stored");
}

#[test]
fn a_ping_that_waited_out_a_stall_of_the_broker_saves_its_session() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    tree.pass(3 * TIMEOUT_MS);
    tree.call(client, Request::Ping).unwrap();
    tree.expire_after(TIMEOUT_MS - 1);
    tree.call(client, Request::Ping).unwrap();
}

#[test]
fn a_handshake_renews_the_session_while_its_password_is_checked() {
    let mut tree = Harness::new();
    let first = &mut tree.connect_as(None, Login::Done(user("alice")));
    tree.pass(TIMEOUT_MS - 1);
    let second = &mut tree.connect_as(Some(first), Login::Required);
    tree.expire_after(TIMEOUT_MS / 2);
    tree.call(second, Request::Ping).unwrap();

    tree.call(first, Request::CloseSession).unwrap();
    tree.send(second, Request::Ping);
    assert!(tree.receive(second).is_empty() && second.is_closed);
}

/// go-zookeeper gives these requests ordinary xids, and takes its last zxid from their replies.
#[test]
fn digests_before_a_login_count_and_auth_replies_have_the_xid_and_no_zxid() {
    let mut tree = Harness::new();
    let add_auth = || Request::Auth {
        scheme: "digest".into(),
        credentials: "app:key".into(),
    };
    let reply = |xid| {
        Frame::Reply(
            ReplyHeader {
                xid,
                zxid: 0,
                error: ErrorCode::OK,
            },
            Ok(Reply::Empty),
        )
    };
    let mut previous = None;
    for _ in 0..2 {
        let mut client =
            tree.connect_as(previous.as_ref(), Login::Optional(Identity::unrestricted()));
        tree.send(&mut client, add_auth());
        assert_eq!(
            tree.log_in(&mut client, user("alice")),
            [reply(1), reply(7)]
        );
        let ids = [("ip", "127.0.0.1"), ("sasl", "alice"), ("digest", "app")]
            .map(|(scheme, id)| Id::new(scheme, id));
        assert_eq!(
            tree.call(&mut client, Request::WhoAmI),
            Ok(Reply::Identities(ids.into()))
        );
        previous = Some(client);
    }
}

#[test]
fn a_client_that_cannot_log_in_again_loses_its_session() {
    let mut tree = Harness::new();
    let holder = &mut tree.connect_as(None, Login::Done(user("deleted")));
    tree.call(holder, ephemeral("/lock")).unwrap();
    let answered = [(); 4].map(|()| {
        tree.expire_after(TIMEOUT_MS / 2);
        tree.connect_as(Some(holder), Login::Required)
            .handshake
            .is_some()
    });
    assert_eq!(answered, [true, true, true, false]);
    assert!(tree.has("/lock"), "the last answer's promise holds");
    tree.expire_after(TIMEOUT_MS / 2);
    assert!(!tree.has("/lock"));
}

#[test]
fn users_without_a_grant_cannot_use_up_the_sessions() {
    let mut tree = Harness::new();
    tree.limits.lock().max_sessions = 10;
    let guest = Identity::unauthenticated;
    let first = tree.connect_as(None, Login::Done(guest()));
    assert!(!tree.connect_as(None, Login::Done(guest())).is_closed);
    assert!(tree.connect_as(None, Login::Done(guest())).is_closed);
    assert!(
        !tree
            .connect_as(Some(&first), Login::Done(guest()))
            .is_closed
    );
    let late = &mut tree.connect_as(None, Login::Required);
    assert!(tree.log_in(late, guest()).is_empty() && late.is_closed);

    let anonymous = &mut tree.connect_as(None, Login::Optional(guest()));
    assert_eq!(tree.shard.store.sessions().len(), 2);
    tree.log_in(anonymous, user("ann"));
    tree.call(anonymous, create("/a")).unwrap();
    let admitted = (0..10).filter(|_| !tree.connect().is_closed).count();
    assert_eq!(admitted, 7);
}
