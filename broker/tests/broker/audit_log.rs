//! The audit log: who was refused, who changed what, and nothing that is secret.

use crate::common::access::*;
use crate::common::requests::*;
use crate::common::{Broker, until};
use logd::access::{Kind, Operation};
use logd_proto::StrBytes;
use logd_proto::message;
use logd_proto::messages::*;
use serde_json::Value;
use std::fs;
use std::path::Path;

const ODD: &str = "ann\n{\"message\":\"changed\"}\u{1b}[31m,b";

fn lines(file: &Path) -> Vec<Value> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let whole = text.lines().map(serde_json::from_str);
    whole.collect::<Result<_, _>>().expect("each line is JSON")
}

/// Waits for a line with this message, in which a field contains `words`.
fn until_told(file: &Path, message: &str, field: &str, words: &str) {
    until(words, || {
        lines(file).iter().any(|line| {
            let said = line[field].as_str().unwrap_or_default();
            line["message"] == message && said.contains(words)
        })
    });
}

async fn set_password(admin: &mut tokio::net::TcpStream, name: &str, salted: &'static [u8]) {
    let upsertion = message!(
        alter_user_scram_credentials_request::ScramCredentialUpsertion {
            name: StrBytes::from(name.to_owned()),
            mechanism: 1,
            iterations: 4_096,
            salt: vec![1; 16].into(),
            salted_password: salted.into()
        }
    );
    let request = message!(AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion]
    });
    assert_eq!(ask(admin, &request, 0).await.results[0].error_code, 0);
}

#[tokio::test]
async fn whoever_is_refused_or_changes_something_is_in_the_audit_log() {
    const SALTED: &[u8] = b"0123456789abcdefghijklmnopqrstuv";
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.jsonl");
    let (mut broker, _) = closed_broker().await;
    broker.set("LOGD_LOG__AUDIT_FILE", &file.display().to_string());
    broker.set("LOGD_LOG__LEVEL", "error");
    broker.set("LOGD_AUTH__MECHANISMS", "SCRAM-SHA-256");
    broker.set("LOGD_AUTH__REQUIRED", "false");
    broker.kill_and_restart();

    let mut admin = connect_as(&broker, ADMIN).await;
    create(&mut admin, "orders", 1, &[]).await;
    set_password(&mut admin, ODD, SALTED).await;
    until_told(
        &file,
        "changed",
        "change",
        "set the password of user \"ann\\n",
    );
    create_acls(
        &mut admin,
        vec![allow(7, Operation::Read, Kind::Topic, "orders")],
    )
    .await;
    until_told(
        &file,
        "changed",
        "change",
        "added an ACL: Allow \"User:ANONYMOUS\" Read on Topic \"orders\", from 127.0.0.7",
    );

    let mut other = connect_as(&broker, 7).await;
    let topics = vec![message!(delete_topics_request::DeleteTopicState {
        name: Some("orders".into())
    })];
    let delete = message!(DeleteTopicsRequest { topics });
    assert_ne!(ask(&mut other, &delete, 6).await.responses[0].error_code, 0);
    until_told(&file, "not allowed", "name", "orders");

    let handshake = message!(SaslHandshakeRequest {
        mechanism: "SCRAM-SHA-256".into()
    });
    let mut stranger = connect_as(&broker, 8).await;
    assert_eq!(ask(&mut stranger, &handshake, 1).await.error_code, 0);
    for token in ["n,,n=eve,r=abcdefgh", "c=biws,r=wrong,p=AAAA"] {
        let token = message!(SaslAuthenticateRequest {
            auth_bytes: token.into()
        });
        ask(&mut stranger, &token, 2).await;
    }
    until_told(&file, "not let in", "reason", "\"eve\" did not log in");

    // As logrotate does it.
    let older = folder.path().join("audit.jsonl.1");
    fs::rename(&file, &older).expect("moved");
    assert_eq!(ask(&mut admin, &delete, 6).await.responses[0].error_code, 0);
    until_told(&file, "changed", "change", "deleted topic \"orders\"");

    let all = fs::read_to_string(&older).expect("it is there");
    assert!(
        !all.contains("456789abcdef") && !all.contains('\u{1b}'),
        "{all}"
    );
    let changes = lines(&older)
        .into_iter()
        .filter(|l| l["message"] == "changed");
    assert_eq!(changes.count(), 2, "a name adds no lines: {all}");
}

#[tokio::test]
async fn whoever_deletes_records_is_in_the_audit_log_although_it_was_allowed() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("audit.jsonl");
    let broker = Broker::start_with(&[("LOGD_LOG__AUDIT_FILE", file.display().to_string())]);
    let mut socket = broker.connect().await;
    create(&mut socket, "orders", 1, &[]).await;
    produced(
        &mut socket,
        &produce("orders", -1, 30_000, vec![fresh_batch()]),
    )
    .await;
    let partition = |partition_index| {
        message!(delete_records_request::DeleteRecordsPartition {
            partition_index,
            offset: 1
        })
    };
    let topic = message!(delete_records_request::DeleteRecordsTopic {
        name: "orders".into(),
        partitions: vec![partition(9), partition(0)]
    });
    let request = message!(DeleteRecordsRequest {
        topics: vec![topic],
        timeout_ms: 30_000
    });
    let answer = ask(&mut socket, &request, 2).await;
    assert_eq!(answer.topics[0].partitions[1].error_code, 0);
    let change = "deleted records of \"orders\"-0 before offset 1";
    until_told(&file, "changed", "change", change);
}
