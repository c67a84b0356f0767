//! A certificate whose subject has two spellings: Kafka's, and that of release 0.1.0.

use crate::common::pki::{ADMIN, Pki, about, connect};
use crate::common::requests::{create, fresh_batch, produce, produced};
use crate::common::{Broker, free_addresses};
use crate::secure_cluster::{client, code, operator, set};
use logd_client::{Acl, Operation, ResourceKind};
use logd_proto::ErrorCode;
use logd_proto::rpc::admin::RecoverPartitionRequest;
use rcgen::{DnType, DnValue};
use std::path::PathBuf;
use std::process::Command;
use tonic::Code;

const KAFKA: &str = "User:CN=a_b";
const FORMER: &str = "User:CN=#1403615f62";

fn t61_user(pki: &Pki) -> PathBuf {
    let mut params = about("", &[]);
    let name = DnValue::TeletexString("a_b".try_into().expect("ASCII"));
    params.distinguished_name.push(DnType::CommonName, name);
    pki.sign("t61", &params)
}

#[tokio::test]
async fn acls_match_only_kafkas_spelling() {
    let pki = Pki::new();
    let broker = Broker::spawn_with(free_addresses(), "", &pki.closed(&pki.broker("kafka-1")));
    broker.wait();
    let admin = pki.user(ADMIN);
    let mut user = connect(&t61_user(&pki), broker.kafka).await;
    for (topic, allow, deny, expected) in [
        ("a", KAFKA, "User:other", ErrorCode::None),
        (
            "b",
            FORMER,
            "User:other",
            ErrorCode::TopicAuthorizationFailed,
        ),
        ("c", KAFKA, FORMER, ErrorCode::None),
        ("d", "User:*", KAFKA, ErrorCode::TopicAuthorizationFailed),
    ] {
        let acls = [
            Acl::allow(allow, Operation::Write, ResourceKind::Topic, topic),
            Acl::allow(deny, Operation::Write, ResourceKind::Topic, topic).denied(),
        ];
        client(&[broker.kafka], Some(&admin))
            .admin()
            .create_acls(&acls)
            .await
            .expect("ACLs");
        create(&mut connect(&admin, broker.kafka).await, topic, 1, &[]).await;
        let response = produced(&mut user, &produce(topic, -1, 30_000, vec![fresh_batch()])).await;
        assert_eq!(
            response[0].error_code,
            expected.code(),
            "allow {allow}, deny {deny}"
        );
    }
}

#[tokio::test]
async fn a_super_user_in_kafkas_spelling_counts_on_both_ports() {
    let pki = Pki::new();
    let mut settings = pki.closed(&pki.broker("kafka-1"));
    settings.push(("LOGD_AUTH__SUPER_USERS", KAFKA.into()));
    let broker = Broker::spawn_with(free_addresses(), "", &settings);
    broker.wait();
    let user = t61_user(&pki);
    set(&user, broker.kafka, "logd.auth.acls", "on")
        .await
        .expect("permitted");
    let request = RecoverPartitionRequest {
        topic: "missing".into(),
        dry_run: true,
        ..RecoverPartitionRequest::default()
    };
    let response = operator(&user, broker.rpc)
        .await
        .recover_partition(request)
        .await;
    assert_eq!(code(response), Code::NotFound);
}

const WITH_ACLS: [(&str, &str); 2] = [
    ("LOGD_AUTH__ACLS", "on"),
    ("LOGD_AUTH__SUPER_USERS", "User:ANONYMOUS"),
];

async fn broker_that_denies(principal: &str) -> Broker {
    let broker = Broker::spawn_with(free_addresses(), "", &WITH_ACLS);
    broker.wait();
    let deny = Acl::allow(principal, Operation::Read, ResourceKind::Topic, "secret").denied();
    let admin = client(&[broker.kafka], None).admin();
    admin.create_acls(&[deny]).await.expect("an ACL");
    broker
}

/// Makes the data directory look like one that only earlier releases have used.
fn forget_check(broker: &Broker) {
    std::fs::remove_file(broker.data.path().join("principals-checked")).expect("the marker");
}

fn accept_principals(data_dir: &std::path::Path) -> bool {
    let mut command = Command::new(env!("CARGO_BIN_EXE_logd"));
    command
        .arg("accept-principals")
        .arg("--data-dir")
        .arg(data_dir);
    command.output().expect("logd runs").status.success()
}

#[tokio::test]
async fn a_stored_deny_in_the_former_spelling_stops_the_start_until_it_is_confirmed() {
    let mut broker = broker_that_denies(FORMER).await;
    broker.terminate();
    forget_check(&broker);
    let checked = broker.config_check();
    assert!(!checked.status.success());
    for said in [
        String::from_utf8_lossy(&checked.stderr).into_owned(),
        broker.refused_start(),
        broker.refused_start(),
    ] {
        for words in [FORMER, "\"secret\"", "logd accept-principals"] {
            assert!(said.contains(words), "{said}");
        }
    }
    assert!(!accept_principals(tempfile::tempdir().unwrap().path()));
    assert!(accept_principals(broker.data.path()));
    assert!(broker.config_check().status.success());
    broker.restart();
    broker.kill_and_restart();
}

#[tokio::test]
async fn an_ordinary_deny_needs_no_confirmation() {
    let mut broker = broker_that_denies(KAFKA).await;
    broker.terminate();
    forget_check(&broker);
    assert!(broker.config_check().status.success());
    broker.restart();
}

#[tokio::test]
async fn acls_created_after_the_check_stop_no_broker_that_has_the_same_rules() {
    let mut first = broker_that_denies(FORMER).await;
    first.kill_and_restart();
    let seed = first.rpc.to_string();
    let mut second = Broker::spawn_with(free_addresses(), &seed, &WITH_ACLS);
    second.wait();

    // No peer has made the check with these rules, so the broker judges the cluster's ACLs itself.
    second.terminate();
    forget_check(&second);
    second.set("LOGD_AUTH__CERTIFICATE_RULES", "RULE:^CN=(.*)$/$1/");
    let said = second.refused_start();
    assert!(said.contains(FORMER), "{said}");
}
