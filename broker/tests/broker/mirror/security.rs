//! A source with SASL_SSL and ACLs, and a target with mutual TLS and ACLs.

use super::fixture::*;
use crate::common::pki::{ADMIN, Pki, connect};
use crate::common::requests::*;
use crate::secure_cluster::{channel, client, code};
use logd_client::{Acl, CommittedOffset, Operation, ResourceKind};
use logd_proto::rpc::mirror::mirror_client::MirrorClient;
use std::process::Command;
use tonic::Code;

const PASSWORD: &str = "s3cret-of-the-link";

fn borrowed<'a>(settings: &'a [(&str, String)]) -> Vec<(&'a str, &'a str)> {
    settings
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_needs_only_read_access_and_reveals_no_password() {
    let pki = Pki::new();
    let root = pki.user(ADMIN);
    let mut settings = pki.closed(&pki.broker("source"));
    settings.push(("LOGD_AUTH__MECHANISMS", "SCRAM-SHA-256".into()));
    let mut source = start("", &borrowed(&settings));
    let there = client(&[source.kafka], Some(&root)).admin();
    let mut socket = connect(&root, source.kafka).await;
    create(&mut socket, "t", 1, &[]).await;
    let request = produce("t", -1, 30_000, vec![fresh_batch()]);
    assert_eq!(produced(&mut socket, &request).await[0].error_code, 0);
    let offsets = [CommittedOffset {
        topic: "t".into(),
        partition: 0,
        offset: 1,
        metadata: String::new(),
    }];
    there.alter_group_offsets("g", &offsets).await.unwrap();
    there
        .upsert_user("link", PASSWORD.as_bytes())
        .await
        .unwrap();
    let allow = async |operation, kind| {
        there
            .create_acls(&[Acl::allow("User:link", operation, kind, "*")])
            .await
            .unwrap()
    };
    allow(Operation::Describe, ResourceKind::Group).await;
    allow(Operation::Describe, ResourceKind::Topic).await;
    allow(Operation::DescribeConfigs, ResourceKind::Topic).await;

    let mut target = Target::start(
        source.kafka,
        "",
        &borrowed(&pki.closed(&pki.broker("target"))),
    );
    target.channel = channel(&root, target.broker.rpc).await;
    let here = client(&[target.broker.kafka], Some(&root)).admin();
    let login = |password: &str| {
        format!(
            "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=link\nsasl.password={password}\n",
            root.join("ca.crt").display()
        )
    };
    target.write_file(source.kafka, &login(PASSWORD));
    let findings = target
        .rpc()
        .check(everything())
        .await
        .unwrap()
        .into_inner()
        .findings;
    assert!(
        findings
            .iter()
            .any(|finding| finding.is_blocker && finding.message.contains("allow Read")),
        "{findings:?}"
    );
    target.create(everything()).await;
    assert_eq!(
        target.until_error("t", "allow Read").await.end_offset,
        Some(0)
    );
    allow(Operation::Read, ResourceKind::Topic).await;
    until_seen(
        "the offsets",
        async || here.list_group_offsets("g").await.unwrap(),
        |copied| *copied == offsets,
    )
    .await;
    assert_eq!(target.verify("t", 1).await.equal_records, 1);

    let rotated = format!("{PASSWORD}-2");
    there.upsert_user("link", rotated.as_bytes()).await.unwrap();
    source.kill();
    source.restart();
    assert!(
        !target
            .until_error("t", "password")
            .await
            .error
            .contains(PASSWORD)
    );
    target.write_file(source.kafka, &login(&rotated));
    target.until_end("t", 1).await;

    let mut ann = MirrorClient::new(channel(&pki.user("ann"), target.broker.rpc).await);
    let allow = async |operation| {
        here.create_acls(&[Acl::allow(
            "User:CN=ann",
            operation,
            ResourceKind::Cluster,
            "kafka-cluster",
        )])
        .await
        .unwrap()
    };
    assert_eq!(
        code(ann.status(status_request()).await),
        Code::PermissionDenied
    );
    allow(Operation::Describe).await;
    assert_eq!(code(ann.status(status_request()).await), Code::Ok);
    let codes = [
        code(ann.check(everything()).await),
        code(ann.create(everything()).await),
        code(ann.probe(everything()).await),
        code(ann.alter(AlterRequest::default()).await),
        code(ann.verify(VerifyRequest::default()).await),
        code(ann.compare_keys(VerifyRequest::default()).await),
        code(ann.refresh(TopicSelection::default()).await),
        code(
            ann.acknowledge_losses(AcknowledgeLossesRequest::default())
                .await,
        ),
        code(ann.change(change_request(Action::Pause, &[])).await),
    ];
    assert_eq!(codes, [Code::PermissionDenied; 9]);
    allow(Operation::Alter).await;
    assert_eq!(
        code(ann.change(change_request(Action::Pause, &[])).await),
        Code::Ok
    );

    target.broker.kill();
    let search = Command::new("grep")
        .args(["-rlF", PASSWORD])
        .args([target.broker.data.path(), &pki.log()])
        .output()
        .unwrap();
    assert_eq!(search.status.code(), Some(1), "{search:?}");
}
