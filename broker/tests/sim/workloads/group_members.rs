//! Members of the consumer protocol that come and go while their coordinator suffers faults.
//! No partition may have two owners, and in the end each must have one.

use crate::harness::FAULTS_END_MS;
use crate::harness::rng::Rng;
use crate::workloads::service_client::ServiceClient;
use futures_util::future::join_all;
use logd::consumer_groups::consumer::{ConsumerHeartbeat, JOIN_EPOCH, LEAVE_EPOCH};
use logd_proto::consumer_group_records::Partitions;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

pub const SESSION_TIMEOUT_MS: u64 = 4_000;

/// What each client consumes, and until when it may do so without another response.
type Owners = RefCell<BTreeMap<usize, (Partitions, u64)>>;

pub async fn run_group(clients: Vec<(ServiceClient<'_>, Rng)>, partitions: usize) {
    let owners = Owners::default();
    join_all(
        clients
            .into_iter()
            .map(|(client, rng)| run_member(client, rng, &owners, partitions)),
    )
    .await;
}

async fn run_member(
    mut client: ServiceClient<'_>,
    mut rng: Rng,
    owners: &Owners,
    partitions: usize,
) {
    let (world, number) = (client.world, client.number);
    let (mut incarnation, mut epoch, mut owned) = (0, JOIN_EPOCH, Partitions::new());
    loop {
        let sent_at = world.borrow().now;
        if sent_at < FAULTS_END_MS && rng.chance(40) {
            owners.borrow_mut().remove(&number);
            epoch = LEAVE_EPOCH;
        }
        let request = ConsumerHeartbeat {
            member_id: format!("{number}-{incarnation}").into(),
            member_epoch: epoch,
            rebalance_timeout_ms: Some(i32::MAX),
            topics: Some(Arc::new([client.topic.clone()].into())),
            owned: Some(owned),
            ..ConsumerHeartbeat::default()
        };
        (epoch, owned) = match client.consumer_heartbeat("members", request).await {
            Ok(response) if epoch != LEAVE_EPOCH => (
                response.member_epoch,
                response.assignment.expect("a full request"),
            ),
            _ => {
                incarnation += 1;
                (JOIN_EPOCH, Partitions::new())
            }
        };
        {
            // Half a session, because brokers' clocks run fast.
            let (now, mut owners) = (world.borrow().now, owners.borrow_mut());
            owners.insert(number, (owned.clone(), sent_at + SESSION_TIMEOUT_MS / 2));
            owners.retain(|_, (_, until)| *until > now);
            let all = owners.values().flat_map(|(owned, _)| owned);
            let distinct = all.clone().copied().collect::<Partitions>().len();
            assert_eq!(
                all.count(),
                distinct,
                "a partition has two owners: {owners:?}"
            );
            if now > FAULTS_END_MS && distinct == partitions {
                return;
            }
        }
        client.sleep(rng.range(20..300)).await;
    }
}
