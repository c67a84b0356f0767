//! What operators and rollouts see of a broker that is catching up.

use crate::common::traffic::produce_all;
use crate::common::{Broker, page, until, until_seen};
use logd_proto::rpc::admin::{CopyProgress, ListCopiesRequest};

async fn copies(at: &Broker) -> Vec<CopyProgress> {
    let request = ListCopiesRequest { local: false };
    let response = at.operator().await.list_copies(request).await;
    response.expect("a response").into_inner().copies
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_lacks_records_holds_up_a_rollout_and_status_says_why() {
    let mut members = Broker::cluster(3).start().await;
    members[0].create("orders", &[&[1, 2, 3]]).await;
    let admin = members[2].admin;
    let passes = |path| page(admin, path).starts_with("HTTP/1.1 200");
    let is_blocked_by = |cause: &'static str| move |copies: &Vec<CopyProgress>| matches!(&copies[..], [copy] if copy.node_id == 3 && copy.remaining_bytes > 0 && copy.blocked_by == cause);
    members[2].kill();
    produce_all(&[members[0].kafka], "orders", 0..100);
    until_seen(
        "it is away",
        || copies(&members[1]),
        is_blocked_by("unreachable"),
    )
    .await;

    members[2].set_all(&[("LOGD_STORAGE__RESERVE_BYTES", (1u64 << 50).to_string())]);
    members[2].restart();
    until_seen(
        "it is full",
        || copies(&members[1]),
        is_blocked_by("disk_space"),
    )
    .await;
    until("it has started", || passes("/readyz"));
    assert!(!passes("/readyz?in_sync"));
    assert!(!members[0].describe("orders").await[0].in_sync.contains(&3));

    members[2].kill();
    members[2].set_all(&[("LOGD_STORAGE__RESERVE_BYTES", "1048576")]);
    members[2].restart();
    until("it is in sync", || passes("/readyz?in_sync"));
    until_seen("nothing remains", || copies(&members[1]), Vec::is_empty).await;
}
