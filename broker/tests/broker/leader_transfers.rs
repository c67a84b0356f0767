//! Leadership transfers that an operator requests, or causes by stopping a broker.

use crate::common::{Broker, PartitionView, until_seen};

/// A broker learns of a new leader a moment after the election. Until then it must not act on the previous one, or it
/// would answer that the previous leader "already leads".
#[tokio::test(flavor = "multi_thread")]
async fn transfers_in_quick_succession_all_take_effect_through_any_broker() {
    let members = Broker::cluster(4).start().await;
    // Through a replica that is never the target, a target, and a broker without a replica.
    for (topic, member) in [("a", &members[0]), ("b", &members[1]), ("c", &members[3])] {
        member.create(topic, &[&[1, 2, 3]]).await;
        let mut to = member.describe(topic).await[0].leader;
        for _ in 0..10 {
            to = if to == 2 { 3 } else { 2 };
            member.transfer_leader(topic, to).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_broker_takes_over_no_partition() {
    let members = Broker::cluster(3).start().await;
    for (topic, replicas) in [("leaving", [1, 2, 3]), ("staying", [2, 1, 3])] {
        members[1].create(topic, &[&replicas]).await;
        let is_ready = |all: &Vec<_>| matches!(&all[..], [p] if PartitionView::is_whole(p) && p.leader == replicas[0]);
        until_seen("all keep up", || members[1].describe(topic), is_ready).await;
    }
    // It prolongs the shutdown.
    let _idle = members[0].connect().await;
    members[0].signal("TERM");
    let has_left = |all: &Vec<PartitionView>| all[0].leader > 1;
    until_seen(
        "it is stopping",
        || members[1].describe("leaving"),
        has_left,
    )
    .await;
    let request = logd_proto::rpc::admin::TransferLeaderRequest {
        topic: "staying".into(),
        partition: 0,
        to: Some(1),
    };
    let transferred = members[1].operator().await.transfer_leader(request).await;
    assert!(transferred.is_err());
    assert_eq!(members[1].describe("staying").await[0].leader, 2);
}
