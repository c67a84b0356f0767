//! Loads a group's state of a partition from its coordinator, or chooses where the group starts.

use super::SharePartition;
use crate::delivery::DeliveryState;
use crate::error::ShareError;
use crate::format::{PartitionValue, Snapshot};
use logd_base::config::start::OffsetReset;
use logd_proto::ErrorCode;
use logd_replication::partition::LeaderWait;
use logd_replication::partition::TimeQuery;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RETRY: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl SharePartition {
    /// Returns the token that permits saving.
    pub(super) async fn load(&self) -> Result<Option<u64>, ShareError> {
        // Records that arrive during the waits below are newer than the group's first fetch.
        let latest = self.source()?.offsets().high_watermark;
        let (stored, is_added) = self.stored_state().await?;
        let snapshot = match stored.snapshot {
            Some(snapshot) => snapshot,
            None if is_added => Snapshot::default(),
            None => Snapshot {
                end_offset: self.initial_offset(latest).await?,
                ..Snapshot::default()
            },
        };
        let source = self.source()?;
        let records = match snapshot.leader_epoch {
            // A reset can name any offset.
            None => {
                let offsets = source.offsets();
                let mut records = DeliveryState::restore(&snapshot, offsets.high_watermark);
                records.skip(0..offsets.log_start);
                records
            }
            Some(epoch) => {
                let end = source.reader().epoch_end(epoch).await?.end_offset;
                DeliveryState::restore(&snapshot, if end < 0 { i64::MAX } else { end })
            }
        };
        self.state.lock().records = Some(records);
        Ok(stored.token)
    }

    async fn stored_state(&self) -> Result<(PartitionValue, bool), ShareError> {
        let (coordinator, mut warn_at) = (&self.services.coordinator, Instant::now());
        loop {
            let loading = coordinator.load(&self.group, self.id, self.leader_epoch);
            match loading.await {
                Ok(loaded) => return Ok(loaded),
                Err(error) if error.code == ErrorCode::FencedLeaderEpoch => {
                    let source = self.source()?;
                    source
                        .reader()
                        .check_epoch(self.leader_epoch, &LeaderWait::default())
                        .await?;
                    // No later leader exists, so the state belongs to another log.
                    if Instant::now() >= warn_at {
                        warn_at = Instant::now() + WARNING_INTERVAL;
                        tracing::warn!(
                            group = ?self.group, topic = source.topic(), partition = source.index(),
                            "a share group gets no records, because its state is newer than the partition, as after a restore \
                             by logd 0.1.1; stop its consumers and run `logctl group seek`"
                        );
                    }
                    sleep(RETRY).await;
                }
                Err(error) => self.back_off(error).await?,
            }
        }
    }

    /// The choice is final, so it waits until this broker has the group's current settings.
    async fn initial_offset(&self, latest: i64) -> Result<i64, ShareError> {
        let (broker, mut has_warned) = (&self.services.broker, false);
        let source = self.source()?;
        self.state.lock().chooses_start = true;
        while let Err(error) = broker.read_barrier().await {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    group = ?self.group, topic = source.topic(), partition = source.index(), %error,
                    "a share group waits for current metadata to choose its start offset"
                );
            }
            sleep(RETRY).await;
        }
        Ok(match self.settings().offset_reset {
            OffsetReset::Earliest => source.offsets().log_start,
            OffsetReset::Latest => latest,
            OffsetReset::ByDuration(ms) => {
                let since = TimeQuery::At(broker.wall_time().saturating_sub(ms).max(0));
                let found = source.reader().offset_for_time(since).await?;
                found.map_or(latest, |found| found.offset)
            }
        })
    }
}
