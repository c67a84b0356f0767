//! Sources that fail or change their history, and failures of the mirror's own brokers.

use super::fixture::*;
use super::proxy::{FRAGILE, Fault, Proxy};
use crate::common::requests::*;
use crate::secure_cluster::code;
use logd_proto::ErrorCode;
use logd_proto::record_batch::BatchBuilder;
use std::process::Command;
use tonic::Code;

/// Puts a new cluster behind the proxy.
async fn source_behind(proxy: &Proxy) -> Broker {
    let source = source_with(
        &["t", "other"],
        &[("LOGD_KAFKA__ADVERTISE", &proxy.address.to_string())],
    )
    .await;
    proxy.upstream.send_replace(source.kafka);
    source
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_damaged_batch_nor_another_cluster_gets_into_the_mirror() {
    let proxy = Proxy::start().await;
    let source = source_behind(&proxy).await;
    let mut fragile = BatchBuilder::new();
    fragile.push(now_ms(), None, Some(FRAGILE), &[]).unwrap();
    write(&source, "t", [fragile.build().unwrap(), fresh_batch()]).await;
    proxy.fault.send_replace(Some(Fault::Damage));
    let target = Target::linked(proxy.address, everything()).await;
    assert_eq!(
        target
            .until_error("t", "damaged batch at offset 5")
            .await
            .end_offset,
        Some(5)
    );
    target.until_metric("failing_partitions", 1.0).await;
    target.until_metric("lag_records", 2.0).await;
    write(&source, "other", batches(1)).await;
    target.assert_mirrors(&source, "other").await;
    proxy.fault.send_replace(None);
    target.assert_mirrors(&source, "t").await;

    let stranger = source_behind(&proxy).await;
    stranger.create("strange", &[&[1]]).await;
    write(&stranger, "t", batches(10)).await;
    assert_eq!(
        target.until_error("t", "another cluster").await.end_offset,
        Some(7)
    );
    target
        .until_link("the controller's error", |link| {
            link.errors.concat().contains("another cluster")
        })
        .await;
    proxy.upstream.send_replace(source.kafka);
    write(&source, "t", batches(1)).await;
    target.assert_mirrors(&source, "t").await;
    assert_eq!(
        target
            .until_link("the recovery", |link| link.errors.is_empty())
            .await
            .topics
            .len(),
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_source_is_reported_and_does_not_block_a_failover() {
    let proxy = Proxy::start().await;
    let source = source_behind(&proxy).await;
    let target = Target::linked(proxy.address, everything()).await;
    target.until_end("t", 5).await;
    target.until_end("other", 5).await;
    proxy.fault.send_replace(Some(Fault::Hang));
    for topic in ["t", "other"] {
        write(&source, topic, batches(2)).await;
    }
    let verifications = (0..5).map(|_| {
        let request = VerifyRequest {
            link: LINK.into(),
            topic: "t".into(),
            end_offset: 5,
            ..VerifyRequest::default()
        };
        Box::pin(async { target.rpc().verify(request).await })
    });
    assert_eq!(
        code(futures_util::future::select_all(verifications).await.0),
        Code::ResourceExhausted
    );
    target.change(Action::Failover, &["other"]).await;
    assert_eq!(write(&target.broker, "other", batches(1)).await, 5);
    assert!(
        !target
            .try_change(Action::Promote, &["t"])
            .await
            .unwrap()
            .waiting
            .is_empty()
    );
    assert!(target.until_error("t", "within").await.lag_ms > 0);

    proxy.fault.send_replace(None);
    target.assert_mirrors(&source, "t").await;
    target
        .until_topic("other", "the lost records", |topic| {
            topic.stranded_records == 2
        })
        .await;
    assert_eq!(offset_at(&target.broker, "other", LATEST).await, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_or_recreated_source_topic_fails_its_mirror_until_a_resync() {
    let failing = [
        ("shorter", "diverged"),
        ("rewritten", "diverged"),
        ("recreated", "recreated"),
    ];
    let mut source = source_with(&["shorter", "rewritten", "recreated", "intact"], &[]).await;
    source.kill();
    let old_disk = tempfile::tempdir().unwrap();
    let copied = Command::new("cp")
        .arg("-aT")
        .args([source.data.path(), old_disk.path()])
        .status();
    assert!(copied.unwrap().success());
    source.restart();
    let mut target = Target::linked(source.kafka, everything()).await;
    for (topic, _) in failing {
        write(&source, topic, batches(2)).await;
        target.until_end(topic, 7).await;
    }
    delete(&mut source.connect().await, "recreated").await;
    target.until_error("recreated", "no such topic").await;

    target.change(Action::Pause, &[]).await;
    source.kill();
    source.data = old_disk;
    source.restart();
    delete(&mut source.connect().await, "recreated").await;
    source.create("recreated", &[&[1]]).await;
    for topic in ["rewritten", "recreated", "intact"] {
        write(&source, topic, batches(10)).await;
    }
    assert_eq!(
        target.verify("rewritten", 7).await.difference,
        "offset 5: the records differ"
    );
    assert_eq!(
        target.verify("shorter", 7).await.difference,
        "offset 5: the source's log ends here"
    );
    target.change(Action::Resume, &[]).await;
    for (topic, cause) in failing {
        target
            .until_topic(topic, cause, |topic| {
                topic.state() == TopicState::Failed && topic.error.contains(cause)
            })
            .await;
    }
    target.broker.kill();
    target.broker.restart();
    target.assert_mirrors(&source, "intact").await;
    for (topic, _) in failing {
        assert_eq!(offset_at(&target.broker, topic, LATEST).await, 7);
        assert_eq!(
            produce_error(&target.broker, topic).await,
            ErrorCode::PolicyViolation
        );
        assert_eq!(
            code(target.try_change(Action::Resume, &[topic]).await),
            Code::FailedPrecondition
        );
    }
    assert_eq!(
        target.change(Action::Resync, &[]).await.topics.len(),
        failing.len()
    );
    for (topic, _) in failing {
        target.assert_mirrors(&source, topic).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_survives_the_loss_of_the_leader_the_controller_and_the_source() {
    let mut source = source_with(&["t"], &[]).await;
    let mut cluster = vec![Target::start(source.kafka, "", &[])];
    let seed = cluster[0].broker.rpc.to_string();
    cluster.extend((1..4).map(|_| Target::start(source.kafka, &seed, &[])));
    until_seen(
        "all brokers",
        || cluster[0].broker.brokers(),
        |all| all.len() == 4,
    )
    .await;
    cluster[0].broker.until_formed().await;
    let spec = LinkSpec {
        replication_factor: 3,
        ..everything()
    };
    cluster[3].write_file(cluster[3].broker.kafka, "");
    let create = async || cluster[0].rpc().create(spec.clone()).await.unwrap_err();
    until_seen("the broker with a wrong file", create, |refused| {
        refused.message().contains("broker 4")
    })
    .await;
    cluster[3].write_file(source.kafka, "");
    cluster[0].create(spec).await;
    cluster[0].until_end("t", 5).await;
    commit(&source, "g", 5).await;
    until_committed(&cluster[0].broker, "g", 5).await;

    let partition = async |at: &Target| {
        let describe = async || at.broker.describe("t").await.pop();
        until_seen("all replicas", describe, |p| {
            p.as_ref().is_some_and(|p| p.is_whole())
        })
        .await
        .unwrap()
    };
    for kills_leader in [false, true] {
        let leader = partition(&cluster[0]).await.leader as usize - 1;
        // The founder is the first controller.
        let victim = if kills_leader { leader } else { 0 };
        write(&source, "t", batches(5)).await;
        cluster[victim].broker.kill();
        source.kill();
        source.restart();
        let end = write(&source, "t", batches(5)).await + 1;
        commit(&source, "g", end).await;
        let survivor = &cluster[(victim + 1) % 4];
        survivor.until_end("t", end).await;
        until_committed(&survivor.broker, "g", end).await;
        cluster[victim].broker.restart();
    }

    let replicas = partition(&cluster[0]).await.replicas;
    let outsider = (1..=4).find(|node| !replicas.contains(node)).unwrap();
    let target = &cluster[outsider as usize - 1];
    target.change(Action::Promote, &[]).await;
    // The new replica learns of the mirror's end from the log.
    assert_eq!(target.broker.reassign("t", 0, Some(&[outsider])).await, 0);
    assert_has(&target.broker, "t", &read_all(&source, "t", 1 << 20).await).await;
    assert_eq!(write(&target.broker, "t", batches(1)).await, 25);
    assert_eq!(
        cluster[replicas[0] as usize - 1]
            .verify("t", 25)
            .await
            .equal_records,
        25
    );
}
