//! An operator's commands, from the check to the link's deletion.

use super::fixture::*;
use crate::common::requests::*;
use crate::common::transactional::{self, Hand, Rules};
use crate::secure_cluster::code;
use logd_proto::messages::OffsetForLeaderEpochRequest;
use logd_proto::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use logd_proto::record_batch::BatchBuilder;
use logd_proto::{ErrorCode, message};
use tonic::Code;

async fn has_topic(broker: &Broker, name: &str) -> bool {
    let topics = admin(broker).list_topics().await.expect("the topics");
    topics.iter().any(|topic| topic.name == name)
}

#[tokio::test(flavor = "multi_thread")]
async fn check_and_create_name_what_is_in_the_way() {
    let source = source_with(&["t", "taken"], &[]).await;
    commit(&source, "g", 1).await;
    let target = Target::start(source.kafka, "", &[]);
    target.broker.create("taken", &[&[1]]).await;
    let checked = target.rpc().check(everything()).await.unwrap().into_inner();
    assert_eq!(
        (checked.topics, checked.partitions, checked.groups),
        (2, 2, 1)
    );
    assert!(
        checked.needed_bytes > Some(5_000) && checked.free_bytes > 0,
        "{checked:?}"
    );
    let blockers = checked.findings.iter().filter(|finding| finding.is_blocker);
    assert_eq!(
        blockers.map(|finding| &finding.subject).collect::<Vec<_>>(),
        ["topic taken"]
    );
    assert_eq!(
        code(target.rpc().status(status_request()).await),
        Code::NotFound
    );
    assert!(!has_topic(&target.broker, "t").await);
    target.create(everything()).await;
    for (name, topics, expected) in [
        (LINK, ".*", Code::Ok),
        (LINK, "t", Code::AlreadyExists),
        (LINK, "(", Code::InvalidArgument),
        ("a/b", ".*", Code::InvalidArgument),
        ("no-file", ".*", Code::FailedPrecondition),
    ] {
        let spec = LinkSpec {
            name: name.into(),
            topics: topics.into(),
            ..everything()
        };
        assert_eq!(
            code(target.rpc().create(spec).await),
            expected,
            "{name} {topics}"
        );
    }
    let promote = async || {
        target
            .try_change(Action::Promote, &[])
            .await
            .map(|response| response.waiting.concat())
    };
    until_seen("the name conflict", promote, |waiting| {
        waiting
            .as_ref()
            .is_ok_and(|why| why.contains("taken: not mirrored"))
    })
    .await
    .unwrap();
    let refused = target.try_change(Action::Prepare, &[]).await.unwrap_err();
    assert!(
        refused.message().contains("taken: not mirrored"),
        "{refused}"
    );
    assert_eq!(write(&target.broker, "taken", batches(1)).await, 0);
    target.write_file(target.broker.kafka, "");
    let refused = target.rpc().check(everything()).await.unwrap_err();
    assert!(
        refused.message().contains("this cluster itself"),
        "{refused}"
    );
}

#[cfg(feature = "tiered")]
#[tokio::test(flavor = "multi_thread")]
async fn check_warns_that_tiered_records_are_not_counted() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let source = source_with(&["t", "local"], &[("LOGD_REMOTE__URL", &url)]).await;
    let enable = || alter(&source, "t", &[("remote.storage.enable", "true")]);
    until_seen("tiering", enable, Result::is_ok).await.unwrap();
    let target = Target::start(source.kafka, "", &[]);
    let mut findings = target
        .rpc()
        .check(everything())
        .await
        .unwrap()
        .into_inner()
        .findings;
    findings.retain(|finding| finding.message.contains("bucket"));
    assert_eq!(
        Vec::from_iter(findings.iter().map(|f| &f.subject)),
        ["topic t"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_joins_a_prepared_link_is_prepared() {
    let source = source_with(&["t"], &[]).await;
    let target = Target::linked(source.kafka, everything()).await;
    target.until_end("t", 5).await;
    target.change(Action::Prepare, &[]).await;
    source.create("late", &[&[1]]).await;
    write(&source, "late", batches(1)).await;
    target.until_end("late", 1).await;
    assert_eq!(
        produce_error(&target.broker, "late").await,
        ErrorCode::NotEnoughReplicas
    );
}

async fn epoch_end(leader: &Broker, leader_epoch: i32) -> (i32, i64) {
    let partitions = vec![message!(OffsetForLeaderPartition { leader_epoch })];
    let topics = vec![message!(OffsetForLeaderTopic {
        topic: "t".into(),
        partitions
    })];
    let response = ask(
        &mut leader.connect().await,
        &message!(OffsetForLeaderEpochRequest { topics }),
        4,
    )
    .await;
    let found = &response.topics[0].partitions[0];
    (found.leader_epoch, found.end_offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_topic_continues_at_the_end_of_the_source() {
    let idempotent = |sequence| {
        let mut batch = BatchBuilder::new().producer(0, 0, sequence);
        batch.push(now_ms(), None, Some(b"value"), &[]).unwrap();
        batch.build().unwrap()
    };
    let source = source_with(&["t", "later"], &[]).await;
    let mut target = Target::linked(source.kafka, everything()).await;
    target.until_end("t", 5).await;
    target.until_end("later", 5).await;
    for (action, error) in [
        (Action::Prepare, ErrorCode::NotEnoughReplicas),
        (Action::Resume, ErrorCode::PolicyViolation),
        (Action::Pause, ErrorCode::PolicyViolation),
        (Action::Prepare, ErrorCode::NotEnoughReplicas),
    ] {
        target.change(action, &["t"]).await;
        assert_eq!(
            produce_error(&target.broker, "t").await,
            error,
            "{action:?}"
        );
    }
    let request = ChangeRequest {
        quiet_ms: 3_600_000,
        ..change_request(Action::Promote, &["t"])
    };
    let waiting = target
        .rpc()
        .change(request)
        .await
        .unwrap()
        .into_inner()
        .waiting;
    assert!(waiting.concat().contains("quiet"), "{waiting:?}");

    write(&source, "t", [idempotent(0)]).await;
    target.change(Action::Promote, &["t"]).await;
    assert_eq!(write(&target.broker, "t", [idempotent(1)]).await, 6);
    assert_eq!(
        produce_error(&target.broker, "later").await,
        ErrorCode::PolicyViolation
    );
    for action in [Action::Resume, Action::Resync, Action::Delete] {
        assert_eq!(
            code(target.try_change(action, &["t"]).await),
            Code::FailedPrecondition
        );
    }
    write(&source, "t", batches(3)).await;
    target.until_metric("stranded_records", 3.0).await;
    assert_eq!(
        code(target.try_change(Action::Promote, &["t"]).await),
        Code::FailedPrecondition
    );
    let refused = target.try_change(Action::Prepare, &[]).await.unwrap_err();
    assert!(
        refused.message().contains("3 records stranded"),
        "{refused}"
    );
    assert_eq!(target.verify("t", 6).await.equal_records, 6);

    assert_eq!(
        code(target.try_change(Action::Delete, &[]).await),
        Code::FailedPrecondition
    );
    let request = ChangeRequest {
        delete_topics: true,
        ..change_request(Action::Delete, &[])
    };
    target.rpc().change(request).await.unwrap();
    assert_eq!(
        code(target.rpc().status(status_request()).await),
        Code::NotFound
    );
    assert!(!has_topic(&target.broker, "later").await);
    target.broker.kill();
    target.broker.restart();
    assert_eq!(write(&target.broker, "t", [idempotent(2)]).await, 7);
    let read = read_all(&target.broker, "t", 1 << 20).await;
    let [theirs, ours] = [5, 6].map(|offset| read[offset].0.partition_leader_epoch);
    assert!(theirs < ours);
    assert_eq!(epoch_end(&target.broker, theirs).await, (theirs, 6));
    assert_eq!(epoch_end(&target.broker, ours).await, (ours, 7));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_aborts_the_transaction_that_a_promotion_waits_for() {
    let mut source = start("", &[]);
    source.create("t", &[&[1]]).await;
    let target = Target::linked(source.kafka, everything()).await;
    let mut open = Hand::begin(source.kafka, "open", Rules::New).await;
    let mut done = Hand::begin(source.kafka, "done", Rules::Old).await;
    assert_eq!(
        (open.write("t", "open").await, done.write("t", "done").await),
        (0, 0)
    );
    done.complete(true).await;
    assert!(target.until_end("t", 3).await.has_open_transaction);
    assert_has(&target.broker, "t", &[]).await;
    assert_eq!(
        target
            .try_change(Action::Promote, &[])
            .await
            .unwrap()
            .waiting,
        ["t-0: has an open transaction"]
    );

    // A local transaction's marker must not take one of the source's offsets.
    let mut local = Hand::begin(target.broker.kafka, "open", Rules::Old).await;
    assert!(local.producer.0 >= 1 << 40);
    assert_eq!(
        local.write("t", "early").await,
        ErrorCode::PolicyViolation.code()
    );
    local.complete(false).await;
    local.sequence = 0; // clients leave no gap after a refused batch

    source.kill();
    let before = target.change(Action::Failover, &[]).await;
    assert_eq!(before.topics[0].partitions[0].source_end_offset, Some(3));
    until_seen(
        "the abort",
        || fetch_at(&target.broker, "t", 0, 1),
        |read| read.last_stable_offset == 4,
    )
    .await;
    assert_eq!(local.write("t", "local").await, 0);
    local.complete(true).await;
    assert_eq!(
        transactional::committed(&[target.broker.kafka], "t", 1),
        ["done", "local"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_topic_counts_what_it_missed_and_a_deleted_one_waits_for_a_resync() {
    let source = source_with(&["t", "other"], &[]).await;
    let mut producer = Hand::begin(source.kafka, "id", Rules::New).await;
    assert_eq!(producer.write("t", "its marker will be missed").await, 0);
    let target = Target::linked(source.kafka, everything()).await;
    target.until_end("t", 6).await;
    assert_eq!(
        code(target.try_change(Action::Pause, &["t", "unknown"]).await),
        Code::NotFound
    );
    target.change(Action::Pause, &["t"]).await;
    assert_eq!(
        code(target.try_change(Action::Promote, &[]).await),
        Code::FailedPrecondition
    );
    producer.complete(true).await;
    write(&source, "t", batches(5)).await;
    write(&source, "other", batches(1)).await;
    target.assert_mirrors(&source, "other").await;
    assert_eq!(offset_at(&target.broker, "t", LATEST).await, 6);
    delete_records(&source, "t", 10).await;
    target.change(Action::Resume, &[]).await;
    target.assert_mirrors(&source, "t").await;
    target.until_metric("missed_records_total", 4.0).await;

    target.change(Action::Delete, &["t"]).await;
    delete(&mut target.broker.connect().await, "other").await;
    let link = target
        .until_link("both deletions", |link| link.findings.len() == 2)
        .await;
    assert_eq!(link.topics, []);
    target.change(Action::Resync, &["t"]).await;
    target.assert_mirrors(&source, "t").await;
    assert!(!has_topic(&target.broker, "other").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_kafka_3_are_copied() {
    const NAME: &str = "message.timestamp.difference.max.ms";
    let source = start("", &[]);
    source.create_with("t", &[&[1]], &[(NAME, "7200000")]).await;
    let target = Target::start(source.kafka, "", &[]);
    let checked = target.rpc().check(everything()).await.unwrap().into_inner();
    let has = |words: &str| checked.findings.iter().any(|f| f.message.contains(words));
    assert!(!has(NAME) && !has("Fetch 0"), "{checked:?}");
    target.create(everything()).await;
    target.until_end("t", 0).await;

    let settings = async || {
        admin(&target.broker)
            .describe_topic_configs("t")
            .await
            .unwrap_or_default()
    };
    crate::common::until_seen("the setting", settings, |all| {
        all.iter().any(|s| s.name == NAME)
    })
    .await;
}
