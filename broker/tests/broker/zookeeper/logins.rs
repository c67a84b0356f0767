//! Logins on a secured cluster, at the tree's leader and through a relay.

use super::client::{Client, command, create, get, new_session};
use super::secured::{SecuredEnsemble, auth, password, subtree};
use crate::acls_and_users::upsertion;
use crate::common::pki::ADMIN;
use crate::common::requests::{SET, alter_or_try, ask};
use crate::common::{metric, until_seen};
use logd::access::Operation;
use logd_proto::message;
use logd_proto::messages::AlterUserScramCredentialsRequest;
use logd_proto::scram::Mechanism;
use logd_proto::zookeeper::{CreateMode, ErrorCode, Id, Reply, Request, opcode};
use tokio::net::TcpStream;

const BROKERS: (i8, &str) = (4, "");

async fn identities(client: &mut Client) -> Vec<Id> {
    match client.call(&Request::WhoAmI).await {
        Ok(Reply::Identities(ids)) => ids,
        other => panic!("whoAmI answered {other:?}"),
    }
}

#[tokio::test]
async fn only_a_certificate_or_a_users_password_over_tls_logs_in() {
    let ensemble = SecuredEnsemble::start(&["ann"], &[("LOGD_TLS__MODE", "optional")]).await;
    let (leader, relay) = ensemble.leader_and_relay().await;
    for index in [leader, relay] {
        let mut certified = ensemble.by_certificate(index, "bob").await;
        assert!(
            identities(&mut certified)
                .await
                .contains(&Id::new("x509", "CN=bob"))
        );
        let mut ann = ensemble.by_password(index, "ann").await;
        // After a login, a digest only adds an identity for node ACLs.
        for credentials in [password("ann"), "other:anything".into()] {
            ann.call(&auth("digest", &credentials))
                .await
                .expect("accepted");
        }
        let ids = identities(&mut ann).await;
        assert!(
            ids.contains(&Id::new("sasl", "ann")) && ids.contains(&Id::new("digest", "other")),
            "{ids:?}"
        );

        for credentials in ["ann:s3cret-typo", "nobody:s3cret", "s3cret"] {
            let refused = ensemble.log_in(index, credentials, &new_session()).await;
            assert_eq!(
                refused.unwrap_err(),
                ErrorCode::AUTH_FAILED,
                "{credentials}"
            );
        }
        let sasl = Request::Unsupported {
            opcode: opcode::SASL,
        };
        for request in [
            get("/", false),
            Request::WhoAmI,
            auth("sasl", "ann"),
            auth("x509", "CN=admin"),
            sasl,
        ] {
            let mut stranger = ensemble.handshake(index, None, &new_session()).await;
            stranger.call(&Request::Ping).await.expect("a ping");
            assert!(stranger.call(&request).await.is_err(), "{request:?}");
            assert_eq!(stranger.replies_until_closed().await, 0);
        }

        let plaintext = TcpStream::connect(ensemble.ports[index])
            .await
            .expect("the port accepts");
        assert!(Client::handshake(plaintext, &new_session()).await.is_none());
        assert_eq!(command(ensemble.ports[index], "ruok").await, "imok");

        ensemble.until_audited(
            index,
            &[("message", "logged in"), ("principal", "User:ann")],
        );
        for reason in [
            "\"ann\" did not log in: user or password",
            "\"nobody\" did not log in: user or password",
            "SASL",
            "requires a login",
        ] {
            ensemble.until_audited(
                index,
                &[
                    ("message", "not let in"),
                    ("listener", "zookeeper"),
                    ("reason", reason),
                ],
            );
        }
        assert!(!ensemble.audit_log(index).contains("s3cret"));
        let logins = |outcome| {
            let series = format!(
                "logd_logins_total{{mechanism=\"zookeeper-digest\",outcome=\"{outcome}\"}}"
            );
            metric(ensemble.members[index].admin, &series)
        };
        assert_eq!((logins("good"), logins("failed")), (1.0, 3.0));
    }
    assert!(!ensemble.pki.was_said("s3cret"));
}

#[tokio::test]
async fn a_session_belongs_to_its_user_across_a_leader_change_and_ends_with_that_user() {
    let mut ensemble = SecuredEnsemble::start(&["ann", "bob"], &[]).await;
    ensemble
        .add_acls(subtree("*", Operation::All, "/lock"))
        .await;
    let (leader, relay) = ensemble.leader_and_relay().await;
    let mut ann = ensemble.by_password(relay, "ann").await;
    ann.create("/lock", b"ann", CreateMode::EPHEMERAL).await;

    // The session's id and password are not enough, and trying them does not displace its connection.
    let takeovers_fail = async |ensemble: &SecuredEnsemble, index, ann: &mut Client| {
        let resumption = ann.resumption();
        assert!(
            ensemble
                .log_in(index, &password("bob"), &resumption)
                .await
                .is_err()
        );
        let certified = ensemble.handshake(index, Some("bob"), &resumption).await;
        assert_eq!(certified.session.timeout_ms, 0, "told that it has expired");
        let mut anonymous = ensemble.handshake(index, None, &resumption).await;
        anonymous.send(&Request::CloseSession).await;
        anonymous.replies_until_closed().await;
        assert_eq!(ann.data("/lock").await.expect("the node"), "ann");
    };
    takeovers_fail(&ensemble, leader, &mut ann).await;

    ensemble.kill(leader);
    let (leader, relay) = ensemble.leader_and_relay().await;
    let resumed = ensemble
        .log_in(relay, &password("ann"), &ann.resumption())
        .await;
    let mut resumed = resumed.expect("the session resumes");
    assert_eq!(resumed.session, ann.session);
    takeovers_fail(&ensemble, leader, &mut resumed).await;
    let denied = resumed
        .call(&create("/other", b"", CreateMode::PERSISTENT))
        .await;
    assert_eq!(denied, Err(ErrorCode::NO_AUTH));

    // The session's timeout is an hour, so only the deletion can end it.
    let mut bob = ensemble.by_password(leader, "bob").await;
    ensemble.admin().delete_user("ann").await.expect("deleted");
    let lock = async || bob.data("/lock").await;
    until_seen("the session's end", lock, |data| {
        *data == Err(ErrorCode::NO_NODE)
    })
    .await
    .unwrap_err();
    assert_eq!(resumed.replies_until_closed().await, 0);
    ensemble.until_audited(leader, &[("reason", "\"ann\" was deleted")]);
    let again = ensemble
        .log_in(leader, &password("ann"), &new_session())
        .await;
    assert_eq!(again.unwrap_err(), ErrorCode::AUTH_FAILED);
}

#[tokio::test]
async fn a_running_tree_is_secured_step_by_step() {
    let lenient = [("LOGD_AUTH__REQUIRED", "false"), ("LOGD_AUTH__ACLS", "log")];
    let ensemble = SecuredEnsemble::start(&["ann"], &lenient).await;
    ensemble
        .add_acls(subtree("ann", Operation::All, "/app"))
        .await;
    let (leader, relay) = ensemble.leader_and_relay().await;
    let legacy = ensemble
        .log_in(relay, "app:own-digest", &new_session())
        .await;
    let mut legacy = legacy.expect("a digest that is no login");
    legacy.create("/app", b"", CreateMode::PERSISTENT).await;
    ensemble.until_audited(
        leader,
        &[
            ("message", "not allowed"),
            ("principal", "User:ANONYMOUS"),
            ("name", "tree:/app"),
        ],
    );
    let mut ann = ensemble.by_password(relay, "ann").await;
    ann.create("/app/ann", b"", CreateMode::EPHEMERAL).await;
    // Only what enforcement would deny is counted, and an ancestor of a grant is visible.
    let root = Request::Exists {
        path: "/".into(),
        watch: false,
    };
    ann.call(&root).await.expect("the root");
    let series = "logd_access_denied_total{api=\"ZooKeeper\",outcome=\"logged\"}";
    assert_eq!(metric(ensemble.members[leader].admin, series), 1.0);

    // The login has changed the session's principal, which a new connection must prove again.
    let mut anonymous = ensemble.handshake(leader, None, &ann.resumption()).await;
    assert!(anonymous.data("/app").await.is_err());
    let resumed = ensemble
        .log_in(relay, &password("ann"), &ann.resumption())
        .await;
    let mut ann = resumed.expect("the session resumes");

    let mut admin = ensemble.kafka(leader, ADMIN).await;
    let mut set = async |key, value| {
        let (code, why) =
            alter_or_try(&mut admin, BROKERS, &[(key, SET, Some(value))], false).await;
        assert_eq!(code, 0, "{why}");
    };
    set("logd.auth.acls", "on").await;
    let read = async || legacy.data("/app").await;
    until_seen("a denial", read, |data| *data == Err(ErrorCode::NO_AUTH))
        .await
        .unwrap_err();
    set("logd.auth.required", "true").await;
    assert_eq!(legacy.replies_until_closed().await, 0);
    ann.data("/app/ann")
        .await
        .expect("the user stays connected");
}

#[tokio::test]
async fn the_password_of_each_enabled_scram_mechanism_logs_in() {
    let ensemble = SecuredEnsemble::start(&["ann"], &[]).await;
    let upsertions = vec![upsertion("ann", Mechanism::Sha256)];
    let request = message!(AlterUserScramCredentialsRequest { upsertions });
    let altered = ask(&mut ensemble.kafka(0, ADMIN).await, &request, 0).await;
    assert_eq!(altered.results[0].error_code, 0);
    for credentials in [password("ann"), "ann:secret".into()] {
        let login = ensemble.log_in(0, &credentials, &new_session()).await;
        assert!(login.is_ok(), "{credentials}");
    }
}
