//! No command succeeds while the mirror lacks something, and nothing is deleted or overwritten on stale knowledge.

use super::fixture::*;
use crate::common::requests::*;
use logd_proto::ErrorCode;
use logd_proto::completeness::mirror::{ObstacleKind, link_obstacles};

async fn linked(source: &Broker) -> Target {
    let settings = [("LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS", "100")];
    let target = Target::start(source.kafka, "", &settings);
    target.create(everything()).await;
    target
}

async fn until_kinds(target: &Target, expected: &[ObstacleKind]) -> LinkStatus {
    let holds = |link: &LinkStatus| {
        link_obstacles(link)
            .iter()
            .map(|obstacle| &obstacle.kind)
            .eq(expected)
    };
    target.until_link(&format!("{expected:?}"), holds).await
}

async fn assert_refused(target: &Target, action: Action, topics: &[&str], why: &str) {
    let refused = target
        .try_change(action, topics)
        .await
        .expect_err("a refusal");
    assert!(refused.message().contains(why), "{refused}");
}

async fn accept_data_loss(target: &Target, action: Action) {
    let request = ChangeRequest {
        accept_data_loss: true,
        ..change_request(action, &["t"])
    };
    target.rpc().change(request).await.expect("a change");
}

#[tokio::test(flavor = "multi_thread")]
async fn losses_are_reported_until_they_are_acknowledged() {
    let source = start("", &[]);
    source.create("t", &[&[1]]).await;
    let mut target = linked(&source).await;
    until_kinds(&target, &[]).await;
    assert_eq!(
        produce_error(&target.broker, "t").await,
        ErrorCode::PolicyViolation
    );
    target.until_metric("refused_records_total", 1.0).await;
    let restart = |target: &mut Target| {
        target.broker.kill();
        target.broker.restart();
    };
    target.change(Action::Pause, &[]).await;
    write(&source, "t", batches(5)).await;
    delete_records(&source, "t", 3).await;
    restart(&mut target);
    target.change(Action::Resume, &[]).await;
    assert_eq!(target.until_end("t", 5).await.missed_records, 3);
    restart(&mut target);
    let link = until_kinds(&target, &[ObstacleKind::Missed, ObstacleKind::Refused]).await;
    assert!(
        link.findings[0].message.contains("User:ANONYMOUS at 127."),
        "{link:?}"
    );
    for action in [Action::Prepare, Action::Promote] {
        assert_refused(&target, action, &[], "missed 3 records").await;
    }
    accept_data_loss(&target, Action::Prepare).await;

    let selection = Some(TopicSelection {
        link: LINK.into(),
        topics: Vec::new(),
    });
    let response = target
        .rpc()
        .acknowledge_losses(AcknowledgeLossesRequest {
            selection,
            local: false,
        })
        .await;
    assert_eq!(response.unwrap().into_inner().losses.len(), 2);
    target.change(Action::Promote, &[]).await;
    until_kinds(&target, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_forgets_neither_whose_offsets_are_whose_nor_a_rewind() {
    let source = source_with(&["t"], &[]).await;
    commit(&source, "rewound", 4).await;
    commit(&source, "moved", 5_000).await;
    let mut target = linked(&source).await;
    until_committed(&target.broker, "rewound", 4).await;
    until_committed(&target.broker, "moved", 5).await;
    let client = crate::secure_cluster::client(&[target.broker.kafka], None);
    assert_eq!(
        logd_client::raw::group_offsets(&client, "moved")
            .await
            .unwrap()[0]
            .1,
        -1
    );
    commit(&target.broker, "moved", 2).await;
    target.broker.kill();
    commit(&source, "rewound", 1).await;
    target.broker.restart();
    target.change(Action::Promote, &[]).await;
    assert_eq!(committed(&target.broker, "rewound").await, Some(1));
    assert_eq!(committed(&target.broker, "moved").await, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_name_the_groups_and_topics_that_are_in_their_way() {
    let source = source_with(&["t", "scratch"], &[]).await;
    let target = linked(&source).await;
    until_kinds(&target, &[]).await;
    commit(&source, "g", 1).await;
    target
        .until_link("the group's offset is copied", |link| {
            link.groups.iter().any(|group| {
                group.behind_records == 0 && group.error.is_empty() && link.findings.is_empty()
            })
        })
        .await;
    target.change(Action::Pause, &["t"]).await;
    target
        .until_link("a round without the topic", |link| link.groups.is_empty())
        .await;
    commit(&source, "g", 3).await;
    let link = until_kinds(&target, &[ObstacleKind::Unknown, ObstacleKind::Waiting]).await;
    assert_eq!(
        (&*link.findings[0].subject, link.groups[0].behind_records),
        ("group g", 2)
    );

    commit(&target.broker, "native", 4).await;
    assert_refused(
        &target,
        Action::Resync,
        &["t"],
        "group native is at offset 4 of t-0",
    )
    .await;
    accept_data_loss(&target, Action::Resync).await;
    until_kinds(&target, &[]).await;

    delete(&mut source.connect().await, "scratch").await;
    assert_refused(&target, Action::Prepare, &[], "scratch-0: the source").await;
    target.change(Action::Prepare, &["t"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_applies_only_after_the_promotion() {
    let source = start("", &[]);
    for topic in ["t", "promoted"] {
        source
            .create_with(topic, &[&[1]], &[("segment.bytes", "16384")])
            .await;
        write(&source, topic, (0..3).map(|_| batch_of(now_ms(), 16_000))).await;
    }
    let target = linked(&source).await;
    for topic in ["t", "promoted"] {
        target.until_end(topic, 3).await;
        alter(&target.broker, topic, &[("retention.bytes", "1")])
            .await
            .unwrap();
    }
    target.change(Action::Promote, &["promoted"]).await;
    // A whole round of retention lies between these two.
    for _ in 0..2 {
        let last = write(&target.broker, "promoted", [batch_of(now_ms(), 16_000)]).await;
        until_seen(
            "retention",
            || offset_at(&target.broker, "promoted", EARLIEST),
            |start| *start >= last,
        )
        .await;
    }
    assert_eq!(offset_at(&target.broker, "t", EARLIEST).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_conflict_blocks_exactly_its_topics() {
    let source = source_with(&["t", "t-eu", "t-us"], &[]).await;
    let target = linked(&source).await;
    let commit = async |broker: &Broker, offset| {
        let offsets = ["t-eu", "t-us"].map(|topic| logd_client::CommittedOffset {
            topic: topic.into(),
            partition: 0,
            offset,
            metadata: String::new(),
        });
        admin(broker)
            .alter_group_offsets("g", &offsets)
            .await
            .expect("a commit");
    };
    for topic in ["t", "t-eu", "t-us"] {
        target.until_end(topic, 5).await;
    }
    commit(&target.broker, 4).await;
    commit(&source, 1).await;
    target
        .until_link("both sides' commits", |link| {
            link.groups.iter().any(|group| group.ahead_records == 6)
        })
        .await;
    // The round that reported this may have begun before the topics existed, so the source keeps changing.
    let mut offsets = [2, 1].into_iter().cycle();
    let conflicts = async || {
        commit(&source, offsets.next().expect("endless")).await;
        target.until_link("a status", |_| true).await.findings
    };
    until_seen("the conflicts", conflicts, |all| {
        all.iter()
            .filter(|f| f.cause() == FindingCause::OffsetConflict)
            .count()
            == 2
    })
    .await;
    for topic in ["t-eu", "t-us"] {
        assert_refused(&target, Action::Prepare, &[topic], "changed on the source").await;
    }
    target.change(Action::Promote, &["t"]).await;
}
