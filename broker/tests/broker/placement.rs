//! Operations that are refused or wait for a stated reason, and the controller's repairs of replica placement.

use crate::common::requests::ask;
use crate::common::{Broker, free_addresses, metric, until, until_seen};
use logd_proto::messages::{CreateTopicsRequest, create_topics_request};
use logd_proto::rpc::admin::*;
use logd_proto::{ErrorCode, message};
use tonic::Code;

const OFFSETS: &str = "__consumer_offsets";

/// Adds one broker for each rack. Repairs start after a second.
async fn grow(members: &mut Vec<Broker>, racks: &[&str], settings: &[(&str, &str)]) {
    let settings = [settings, &[("LOGD_BALANCE__INTERVAL_MS", "1000")]].concat();
    for rack in racks {
        let seeds = members
            .first()
            .map_or(String::new(), |first| first.rpc.to_string());
        let member = Broker::spawn_in_rack(free_addresses(), &seeds, rack, &settings);
        member.wait();
        members.push(member);
    }
    for member in &*members {
        until_seen(
            "all have joined",
            || member.brokers(),
            |all| all.len() == members.len(),
        )
        .await;
        member.until_formed().await;
    }
}

/// Creates a topic of one partition that the broker places. Returns the error code and message.
async fn create(
    at: &Broker,
    name: &str,
    replication_factor: i16,
    timeout_ms: i32,
) -> (i16, String) {
    let topic = message!(create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor
    });
    let request = message!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms
    });
    let result = ask(&mut at.connect().await, &request, 5)
        .await
        .topics
        .remove(0);
    (
        result.error_code,
        result.error_message.unwrap_or_default().to_string(),
    )
}

async fn problems(at: &Broker) -> Vec<PlacementProblem> {
    let request = ListPlacementProblemsRequest { local: false };
    let response = at.operator().await.list_placement_problems(request).await;
    response.expect("a response").into_inner().problems
}

async fn until_reported(at: &Broker, text: &str) {
    until_seen(
        text,
        || problems(at),
        |all| all.iter().any(|problem| problem.detail.contains(text)),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_third_rack_repairs_all_but_the_manual_placements() {
    let mut members = Vec::new();
    grow(&mut members, &["a", "a", "b"], &[]).await;
    assert_eq!(create(&members[0], "automatic", 3, 30_000).await.0, 0);
    assert_eq!(create(&members[0], "moved", 3, 30_000).await.0, 0);
    assert_eq!(members[0].reassign("moved", 0, Some(&[1, 2, 3])).await, 0);
    members[0].create("assigned", &[&[1, 2, 3]]).await;
    assert_eq!(problems(&members[0]).await, [], "two racks allow no better");

    grow(&mut members, &["c"], &[]).await;
    let at = &members[1];
    let left = until_seen("the repair", || problems(at), |all| all.len() == 2).await;
    for (problem, topic) in left.iter().zip(["assigned", "moved"]) {
        assert_eq!(
            (&*problem.kind, problem.topic(), problem.manual),
            ("racks", topic, true)
        );
    }
    until("the gauge counts them", || {
        metric(
            at.admin,
            r#"logd_partitions_misplaced{problem="racks",repair="manual"}"#,
        ) == 2.0
    });
    until_seen(
        "they are only a warning",
        || at.health(),
        |health| {
            let mut findings = health.findings.iter();
            health.healthy && findings.any(|f| f.kind == "rack_exposure" && f.count == 2)
        },
    )
    .await;
    assert!(at.describe("automatic").await[0].replicas.contains(&4));
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_replicated_when_a_cluster_grows() {
    let mut members = Vec::new();
    grow(&mut members, &[""], &[]).await;
    assert_eq!(create(&members[0], OFFSETS, -1, 30_000).await.0, 0);
    grow(&mut members, &["", ""], &[]).await;
    let at = &members[1];
    until_seen(
        "three copies",
        || at.describe(OFFSETS),
        |all| all[0].in_sync == [1, 2, 3],
    )
    .await;
    until_seen("no problem is left", || problems(at), Vec::is_empty).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decommissioning_says_what_it_waits_for() {
    let mut members = Vec::new();
    grow(&mut members, &["a", "a", "b", "b"], &[]).await;
    members[0].create("spread", &[&[1, 3]]).await;
    members[0].create("offline", &[&[4, 3]]).await;
    members[3].kill();
    for member in &members[..3] {
        until_seen(
            "broker 4 is down",
            || member.health(),
            |health| health.dead_brokers == [4],
        )
        .await;
    }
    let started = members[0]
        .operator()
        .await
        .decommission(NodeRequest { node_id: 3 })
        .await;
    started.expect("it is accepted");
    until_reported(&members[1], "offline/0: there is no leader").await;
    until_reported(&members[1], "start, resume or decommission broker 4").await;

    members[3].restart();
    until("broker 3 exits", || !members[2].is_running());
    until_seen(
        "the rack keeps its replica",
        || members[0].describe("spread"),
        |all| all[0].replicas == [1, 4],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_space_and_a_missing_leader_are_named() {
    let mut members = Vec::new();
    grow(&mut members, &[""], &[]).await;
    members[0].create("orders", &[&[1]]).await;
    grow(
        &mut members,
        &[""],
        &[("LOGD_STORAGE__RESERVE_BYTES", &(1_u64 << 60).to_string())],
    )
    .await;
    let refused = members[0]
        .operator()
        .await
        .decommission(NodeRequest { node_id: 1 })
        .await;
    let refused = refused.expect_err("broker 2 has no space above its reserve");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(
        refused.message().contains("do not fit on broker 2"),
        "{refused}"
    );

    members[1].kill();
    let (code, message) = create(&members[0], "pair", 2, 100).await;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
    assert!(
        message.contains("1 partition without a leader"),
        "{message}"
    );
}
