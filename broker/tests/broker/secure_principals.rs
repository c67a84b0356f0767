//! A certificate whose subject has two spellings: Kafka's, and that of logd up to 7423c59.

use crate::common::pki::{ADMIN, Pki, about, connect};
use crate::common::requests::{create, fresh_batch, produce, produced};
use crate::common::{Broker, free_addresses};
use crate::secure_cluster::{client, code, operator, set};
use logd_client::{Acl, Operation, ResourceKind};
use logd_proto::ErrorCode;
use logd_proto::rpc::admin::RecoverPartitionRequest;
use rcgen::{DnType, DnValue};
use std::path::PathBuf;
use tonic::Code;

const KAFKA: &str = "User:CN=a_b";
const LEGACY: &str = "User:CN=#1403615f62";

fn t61_user(pki: &Pki) -> PathBuf {
    let mut params = about("", &[]);
    let name = DnValue::TeletexString("a_b".try_into().expect("ASCII"));
    params.distinguished_name.push(DnType::CommonName, name);
    pki.sign("t61", &params)
}

#[tokio::test]
async fn acls_match_either_spelling_and_a_deny_wins() {
    let pki = Pki::new();
    let broker = Broker::spawn_with(free_addresses(), "", &pki.closed(&pki.broker("kafka-1")));
    broker.wait();
    let admin = pki.user(ADMIN);
    let mut user = connect(&t61_user(&pki), broker.kafka).await;
    for (topic, allow, deny, expected) in [
        ("a", KAFKA, "User:other", ErrorCode::None),
        ("b", LEGACY, "User:other", ErrorCode::None),
        ("c", KAFKA, LEGACY, ErrorCode::TopicAuthorizationFailed),
        ("d", LEGACY, KAFKA, ErrorCode::TopicAuthorizationFailed),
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
async fn super_users_match_either_spelling_on_both_ports() {
    for spelling in [KAFKA, LEGACY] {
        let pki = Pki::new();
        let mut settings = pki.closed(&pki.broker("kafka-1"));
        settings.push(("LOGD_AUTH__SUPER_USERS", spelling.into()));
        let broker = Broker::spawn_with(free_addresses(), "", &settings);
        broker.wait();
        let user = t61_user(&pki);
        set(&user, broker.kafka, "logd.auth.acls", "on")
            .await
            .expect(spelling);
        let request = RecoverPartitionRequest {
            topic: "missing".into(),
            dry_run: true,
            ..RecoverPartitionRequest::default()
        };
        let response = operator(&user, broker.rpc)
            .await
            .recover_partition(request)
            .await;
        assert_eq!(code(response), Code::NotFound, "{spelling}");
    }
}
