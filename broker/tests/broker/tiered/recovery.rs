//! New replicas and forced recovery of tiered partitions.

use super::fixture::*;
use super::restore::{markers, write_overlapping_transactions};
use crate::common::requests::{ask, listed};
use crate::common::{Broker, metric, until_seen};
use logd_proto::message;
use logd_proto::messages::FindCoordinatorRequest;
use logd_proto::rpc::admin::RecoverPartitionRequest;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_the_local_part_without_the_bucket() {
    let bucket = Bucket::new();
    let cluster = bucket.cluster(2, &[]).await;
    cluster[0].create_with("t", &[&[1]], &TIERED).await;
    write(&cluster[0], "t", batches(50)).await;
    let written = read_all(&cluster[0], "t", 1 << 20).await;
    until_offloaded(&cluster[0], "t").await;
    bucket.set_mounted(false);
    assert_eq!(cluster[0].reassign("t", 0, Some(&[2])).await, 0);
    let moved = until_partition(&cluster[1], "t", "the move", |p| p.leader == Some(2)).await;
    assert!(
        moved.local_bytes <= 16_384 && moved.log_start == 0,
        "{moved:?}"
    );
    bucket.set_mounted(true);
    assert_has(&cluster[1], "t", &written).await;
    write(&cluster[1], "t", batches(20)).await;
    until_offloaded(&cluster[1], "t").await;
    assert_eq!(read_all(&cluster[1], "t", 1 << 20).await.len(), 70);
}

/// Makes broker 1 the transaction coordinator, with replicas that outlive brokers 2 and 3.
async fn pin_coordinator(broker: &Broker) {
    const TOPIC: &str = "__transaction_state";
    let find = message!(FindCoordinatorRequest {
        key_type: 1,
        coordinator_keys: vec!["any".into()]
    });
    let coordinator = async || {
        ask(&mut broker.connect().await, &find, 4)
            .await
            .coordinators[0]
            .error_code
    };
    until_seen("a coordinator", coordinator, |code| *code == 0).await;
    assert_eq!(broker.reassign(TOPIC, 0, Some(&[1, 4, 5])).await, 0);
    until_seen("the move", || broker.reassignments(), Vec::is_empty).await;
    let elect = async || {
        broker.elect(Some((TOPIC, 0))).await;
        broker.describe(TOPIC).await[0].leader
    };
    until_seen("the preferred leader", elect, |leader| *leader == 1).await;
}

async fn recover(broker: &Broker, topic: &str) -> Result<(), String> {
    let request = RecoverPartitionRequest {
        topic: topic.into(),
        accept_data_loss: true,
        ..RecoverPartitionRequest::default()
    };
    let response = broker.operator().await.recover_partition(request).await;
    response
        .map(drop)
        .map_err(|status| status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_recovery_keeps_what_the_bucket_or_the_survivor_has() {
    let bucket = Bucket::new();
    let mut cluster = bucket.cluster(5, &ON_REQUEST).await;
    until_seen(
        "five voters",
        || cluster[0].quorum(),
        |(voters, _)| voters.len() == 5,
    )
    .await;
    pin_coordinator(&cluster[0]).await;
    for topic in ["behind", "current", "given-up", "open", "backed-up"] {
        let config = if topic == "backed-up" {
            &[BACKUP][..]
        } else {
            &TIERED
        };
        cluster[0]
            .create_with(
                topic,
                &[&[1, 2, 3]],
                &[config, &[("min.insync.replicas", "3")]].concat(),
            )
            .await;
        write(&cluster[0], topic, batches(20)).await;
        alter(&cluster[0], topic, &[("min.insync.replicas", "1")])
            .await
            .unwrap();
    }
    let survivor = 2;
    until_offloaded(&cluster[survivor], "given-up").await;
    cluster[survivor].kill();
    for topic in ["behind", "backed-up"] {
        write(&cluster[0], topic, batches(20)).await;
    }
    write_overlapping_transactions(&cluster[0], "open").await;
    until_partition(&cluster[0], "open", "the markers", |p| p.last_stable == 22).await;
    back_up(&cluster[0]).await;
    let behind = read_all(&cluster[0], "behind", 1 << 20).await;
    let current = read_all(&cluster[0], "current", 1 << 20).await;
    cluster[..2].iter_mut().for_each(Broker::kill);
    bucket.set_mounted(false);
    cluster[survivor].restart();
    let survivor = &cluster[survivor];

    let refusal = async || recover(survivor, "given-up").await.unwrap_err();
    until_seen("a refusal", refusal, |why| {
        why.contains("bucket cannot be read")
    })
    .await;
    alter(
        survivor,
        "given-up",
        &[
            ("remote.storage.enable", "false"),
            ("remote.log.delete.on.disable", "true"),
        ],
    )
    .await
    .unwrap();
    recover(survivor, "given-up").await.unwrap();
    let left = read_all(survivor, "given-up", 1 << 20).await;
    assert!(left.len() < 20 && left.last().unwrap().0.base_offset == 19);

    bucket.set_mounted(true);
    for (topic, expected) in [("behind", &behind), ("current", &current)] {
        recover(survivor, topic).await.unwrap();
        assert_has(survivor, topic, expected).await;
        let local_start = listed(&mut survivor.connect().await, topic, -4, 8)
            .await
            .offset;
        assert_eq!(
            local_start == expected.len() as i64,
            topic == "behind",
            "{topic} is local from {local_start}"
        );
        assert_eq!(
            write(survivor, topic, batches(1)).await,
            expected.len() as i64
        );
    }
    recover(survivor, "open").await.unwrap();
    let mut outcomes = markers(&read_all(survivor, "open", 1 << 20).await);
    outcomes.sort_unstable();
    assert_eq!(outcomes, [false, true]);
    assert_eq!(write(survivor, "open", batches(1)).await, 24);
    // A mere backup follows the survivor, once the operator agrees.
    assert!(
        recover(survivor, "backed-up")
            .await
            .unwrap_err()
            .contains("ends at offset 40")
    );
    alter(survivor, "backed-up", &[(BACKUP.0, "false")])
        .await
        .unwrap();
    recover(survivor, "backed-up").await.unwrap();
    alter(survivor, "backed-up", &[BACKUP]).await.unwrap();
    assert_eq!(write(survivor, "backed-up", batches(1)).await, 20);
    until_seen("new replicas", || survivor.reassignments(), Vec::is_empty).await;
    back_up(survivor).await;
    let other = bucket.broker(&[]).await;
    for topic in ["behind", "backed-up"] {
        restore(&other, "", topic, "").await.unwrap();
        assert_has(&other, topic, &read_all(survivor, topic, 1 << 20).await).await;
    }
    assert_eq!(
        metric(other.admin, "logd_partition_forced_recoveries_total"),
        0.0
    );
}
