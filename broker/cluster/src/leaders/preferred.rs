//! Gradually returns leadership to preferred leaders, the first of each partition's replicas.
//!
//! A broker leads nothing after an outage. Nothing waits for the return, so it proceeds a few partitions at a
//! time, and only to brokers that have stayed connected and have caught up everywhere.

use super::manager::LeadershipManager;
use super::policy::transfer::{TransferReason, preferred_transferee};
use logd_replication::raft::DiskId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, info};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

const TRANSFERS_PER_CHECK: usize = 16;

impl LeadershipManager {
    /// Runs until the metadata group stops.
    pub(crate) async fn restore_preferred_leaders(self: Arc<Self>) {
        let delay = self.metadata.leader_return_delay();
        // The connection to each live peer, and when it was first seen.
        let mut connections: BTreeMap<DiskId, (u64, Instant)> = BTreeMap::new();
        let mut has_transferred = false;
        loop {
            // Only the search for work gets rarer with the number of replicas. Otherwise the return would take quadratic time.
            let pause = match std::mem::take(&mut has_transferred) {
                true => CHECK_INTERVAL,
                false => self.registry.scan_interval(CHECK_INTERVAL),
            };
            tokio::time::sleep(pause).await;
            if self.metadata.watch().has_changed().is_err() {
                return;
            }
            let current = self
                .detector
                .states()
                .into_iter()
                .filter_map(|(disk, state)| {
                    let connection = state.connection()?;
                    let known = connections.get(&disk).filter(|(c, _)| *c == connection);
                    Some((disk, *known.unwrap_or(&(connection, Instant::now()))))
                });
            connections = current.collect();
            // A disk that is catching up is busy: partitions that it led would have to wait.
            let catching_up = self
                .leaders
                .catching_up(|topic, index| self.live_claim(topic, index).is_some());
            let is_eligible = |disk| {
                connections
                    .get(&disk)
                    .is_some_and(|(_, since)| since.elapsed() >= delay)
                    && !catching_up.contains(&disk)
                    && TransferReason::PreferredLeader.accepts(self.detector.health(disk))
            };
            let state = self.metadata.view();
            let due = self.registry.all().into_iter().filter_map(|p| {
                let topic = state
                    .topics
                    .get(&p.topic_id())
                    .filter(|_| p.leadership().serving)?;
                let transferee = preferred_transferee(
                    &state,
                    topic.target(p.index())?,
                    || p.raft().members(),
                    is_eligible,
                )?;
                Some((transferee, p))
            });
            for (transferee, replica) in due.take(TRANSFERS_PER_CHECK).collect::<Vec<_>>() {
                // An earlier transfer of this round may have waited through a network partition.
                if self.detector.connection(transferee)
                    != connections.get(&transferee).map(|(c, _)| *c)
                {
                    continue;
                }
                let (topic, partition) = (replica.topic(), replica.index());
                let is_preferred = |disk| disk == transferee;
                match self
                    .transfer_partition(&replica, TransferReason::PreferredLeader, is_preferred)
                    .await
                {
                    Ok(()) => {
                        info!(topic, partition, "led by its preferred leader again");
                        has_transferred = true;
                    }
                    Err(error) => debug!(topic, partition, %error, "leadership transfer failed"),
                }
            }
        }
    }
}
