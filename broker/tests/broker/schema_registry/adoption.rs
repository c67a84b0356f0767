//! A cluster on whose `_schemas` another registry runs.

use super::client::*;
use crate::common::partition::write;
use crate::common::requests::{ask, fresh_batch, now_ms, produce, produced};
use crate::common::{Broker, until_seen};
use bytes::Bytes;
use logd_proto::messages::DeleteTopicsRequest;
use logd_proto::record_batch::BatchBuilder;
use logd_proto::{ErrorCode, message};
use serde_json::{Value, json};

fn batch(key: Value, value: Value) -> Bytes {
    let mut batch = BatchBuilder::with_buffer(Vec::new());
    let value = (!value.is_null()).then(|| value.to_string().into_bytes());
    batch
        .push(
            now_ms(),
            Some(key.to_string().as_bytes()),
            value.as_deref(),
            &[],
        )
        .expect("a record");
    batch.build().expect("a batch")
}

fn first_version(subject: &str, value: Value) -> Bytes {
    batch(
        json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}),
        value,
    )
}

/// Whether it adopted the topic, and the kinds of its findings.
async fn adopt(registry: &Registry, query: &str) -> (bool, String) {
    let report = registry
        .until_answered(&format!("POST /logd/adopt?{query}"), &json!({}))
        .await;
    let findings = report["findings"]
        .as_array()
        .unwrap_or_else(|| panic!("{report}"));
    let mut kinds: Vec<_> = findings
        .iter()
        .filter_map(|finding| finding["kind"].as_str())
        .collect();
    kinds.sort_unstable();
    kinds.dedup();
    (report["adopted"] == true, kinds.join(" "))
}

#[tokio::test]
async fn another_registry_keeps_its_topic_until_that_is_adopted_with_its_ids() {
    let mut brokers = Broker::cluster(3).start().await;
    let (mut with_port, registry) = (brokers.pop().unwrap(), Registry::on_free_port());
    with_port.kill();
    let leader = &brokers[0];
    until_seen("two brokers", || leader.brokers(), |all| all.len() == 2).await;
    leader
        .create_with(TOPIC, &[&[1]], &[("cleanup.policy", "compact")])
        .await;
    with_port.set(LISTEN, &registry.address);
    with_port.restart();
    until_seen(
        "the topic",
        || registry.call("GET /subjects"),
        |response| code_of(response) == 50301,
    )
    .await;

    let respelled = r#"{"type": "record", "name": "R", "fields": [{"type": "int", "name": "x"}]}"#;
    write(
        leader,
        TOPIC,
        [
            batch(json!({"keytype": "NOOP", "magic": 0}), Value::Null),
            first_version("a", json!({"id": 40, "schema": respelled})),
            first_version("same", with(record(&["x"]), "id", json!(40))),
            first_version("odd", json!({"id": 41, "schema": "no schema"})),
            first_version(":.prod:a", json!({"id": 40, "schema": "\"long\""})),
            first_version("rival", json!({"id": 40, "schema": "\"int\""})),
            first_version("broken", json!([])),
        ],
    )
    .await;
    let all = "conflicting_id context corrupt_record unparsable_schema writable";
    assert_eq!(
        adopt(&registry, "execute=true&force=true").await,
        (false, all.into())
    );
    let read_only = batch(
        json!({"keytype": "MODE", "subject": null, "magic": 0}),
        json!({"mode": "READONLY"}),
    );
    write(
        leader,
        TOPIC,
        [
            first_version("rival", Value::Null),
            first_version("broken", Value::Null),
            read_only,
        ],
    )
    .await;
    for (query, adopts) in [
        ("force=true", false),
        ("execute=true", false),
        ("execute=true&force=true", true),
    ] {
        assert_eq!(
            adopt(&registry, query).await,
            (adopts, "context unparsable_schema".into())
        );
    }

    let mut socket = leader.connect().await;
    let refused = produced(
        &mut socket,
        &produce(TOPIC, -1, 30_000, vec![fresh_batch()]),
    )
    .await;
    let deletion = message!(DeleteTopicsRequest {
        topic_names: vec![TOPIC.into()],
        timeout_ms: 30_000
    });
    let kept = ask(&mut socket, &deletion, 5).await.responses;
    assert_eq!(
        [refused[0].error_code, kept[0].error_code],
        [ErrorCode::InvalidTopic.code(); 2]
    );

    assert_eq!(registry.register("a", &record(&["x"])).await, 40);
    assert_eq!(
        registry
            .register("odd", &json!({"schema": "no schema"}))
            .await,
        41
    );
    assert_eq!(
        registry.call("GET /schemas/ids/40").await["schema"],
        respelled
    );
    registry.put("/mode", json!({"mode": "READWRITE"})).await;
    assert_eq!(
        registry
            .code("POST /subjects/odd/versions", &record(&[]))
            .await,
        40901
    );
    assert_eq!(registry.register("a", &record(&["x", "y?"])).await, 10_042);
}

/// One broker whose `_schemas` has these records of another registry.
async fn with_foreign_topic(
    records: Vec<Bytes>,
    settings: &[(&'static str, &str)],
) -> (Broker, Registry) {
    let (mut broker, registry) = (Broker::start_with(settings), Registry::on_free_port());
    broker
        .create_with(TOPIC, &[&[1]], &[("cleanup.policy", "compact")])
        .await;
    write(&broker, TOPIC, records).await;
    broker.set(LISTEN, &registry.address);
    broker.kill_and_restart();
    (broker, registry)
}

#[tokio::test]
async fn karapaces_deletions_and_confluents_stored_guids_apply() {
    let mut deletion = BatchBuilder::with_buffer(Vec::new());
    let key = br#"{"subject":"gone","version":1,"magic":1,"keytype":"SCHEMA"}"#;
    deletion.push(now_ms(), Some(key), Some(b""), &[]).unwrap();
    let encrypted = json!({"id": 2, "schema": "\"int\"", "md5": "AAAAAAAAAAAAAAAAAAAAAQ=="});
    let records = vec![
        first_version("gone", json!({"id": 1, "schema": "\"long\""})),
        first_version("kept", encrypted),
        deletion.build().unwrap(),
    ];
    let (_broker, registry) = with_foreign_topic(records, &[]).await;
    let execute = "execute=true&force=true";
    until_seen(
        "the adoption",
        || adopt(&registry, execute),
        |(adopted, _)| *adopted,
    )
    .await;
    assert_eq!(
        registry
            .until_answered("GET /subjects?deleted=true", &Value::Null)
            .await,
        json!(["kept"])
    );
    let stored = "00000000-0000-0000-0000-000000000001";
    // The second is the one that 0.1.4 served.
    for guid in [stored, "ef524ea1-b91e-7317-3d93-8ade36c1db32"] {
        assert_eq!(
            registry.call(&format!("GET /schemas/guids/{guid}")).await["guid"],
            stored
        );
    }
}

#[tokio::test]
async fn what_other_clients_cannot_read_is_adopted_with_a_warning_and_keeps_its_id() {
    let source =
        json!({"schemaType": "PROTOBUF", "schema": "enum E { A = 0; /* first */ B = 1; }"});
    let rules = with(
        record(&[]),
        "ruleSet",
        json!({"domainRules": [{"kind": "condition"}]}),
    );
    let records = vec![
        first_version("source", with(source.clone(), "id", json!(1))),
        first_version("rules", with(rules.clone(), "id", json!(2))),
    ];
    let (_broker, registry) = with_foreign_topic(records, &[]).await;
    let adopted = adopt(&registry, "execute=true&force=true").await;
    assert_eq!(adopted, (true, "unreadable_by_clients writable".into()));
    for (subject, schema, id) in [
        ("source", &source, 1),
        ("other", &source, 1),
        ("rules", &rules, 2),
        ("rules", &record(&[]), 2),
    ] {
        assert_eq!(registry.register(subject, schema).await, id);
    }
    assert_eq!(
        registry.call("GET /logd/status").await["unreadable_versions"],
        3
    );
    let (register, next) = ("POST /subjects/rules/versions", record(&["x?"]));
    assert_eq!(
        registry.code(register, &next).await,
        42201,
        "it would inherit the rules"
    );
    assert_eq!(
        registry
            .code("POST /compatibility/subjects/rules/versions", &next)
            .await,
        42201
    );
    assert_eq!(
        registry
            .code(register, &with(next, "ruleSet", json!({})))
            .await,
        200
    );

    // The corrected source is the same schema, so it replaces the version only once that is deleted.
    let corrected =
        json!({"schemaType": "PROTOBUF", "schema": "enum E { A = 0; /* first */\nB = 1; }"});
    assert_eq!(registry.register("other", &corrected).await, 1);
    registry.call("DELETE /subjects/other/versions/1").await;
    let id = registry.register("other", &corrected).await;
    assert_eq!(
        registry.call(&format!("GET /schemas/ids/{id}")).await["schema"],
        corrected["schema"]
    );
}

#[tokio::test]
async fn a_text_that_java_prints_differently_keeps_its_id_in_other_subjects() {
    let [python, java] = ["1e-05", "0.000010"].map(
        |number| json!({"schemaType": "JSON", "schema": format!(r#"{{"minimum":{number}}}"#)}),
    );
    let records = vec![
        first_version("java", with(java.clone(), "id", json!(1))),
        first_version("python", with(python.clone(), "id", json!(2))),
    ];
    let (_broker, registry) = with_foreign_topic(records, &[]).await;
    assert!(adopt(&registry, "execute=true&force=true").await.0);
    assert_eq!(registry.register("a", &python).await, 2);
    assert_eq!(registry.register("b", &java).await, 1);
}
