//! Replays a partition into a shard: up to the high watermark for a leader, continuously for a standby.
//!
//! Invariant: while the cursor has a position, the shard holds exactly the records below it. That
//! is true at every await, so a replay can be cancelled and resumed.

use crate::log::{Lease, ReadError, StateLog};
use crate::shard::{LogPosition, LogRecord, Shard};
use crate::spec::{ServiceSpec, StandbyPolicy};
use bytes::Bytes;
use logd_base::blocking::run_blocking;
use logd_proto::record_batch::{BatchHeader, Marker, Records, verify_checksum};
use logd_replication::partition::ReplayCursor;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// How far one compressed batch may expand. The runtime does not compress, but other writers may.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Reads from the page cache never wait, and a long replay must not delay heartbeats.
const RECORDS_PER_YIELD: usize = 1024;

/// A standby applies the commits of this interval together.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(20);

/// Clearing a cursor sends no notification, so an idle standby also polls.
const CURSOR_POLL: Duration = Duration::from_secs(5);

/// The pause after a failed read.
pub(super) const READ_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("replay stopped at offset {reached}, below the high watermark {high_watermark}")]
    Incomplete { reached: i64, high_watermark: i64 },
    #[error("the record at offset {offset} is unreadable: {why}")]
    Corrupt { offset: i64, why: String },
    #[error("the records contradict each other: {0}")]
    Inconsistent(String),
    #[error("a snapshot or a deletion has replaced the records that were replayed")]
    Superseded,
}

impl LoadError {
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Inconsistent(_))
    }
}

/// The shard of one replica, if there is one, and its position in the log.
pub(super) struct ShardSlot<S> {
    spec: ServiceSpec,
    log: Arc<dyn StateLog>,
    cursor: ReplayCursor,
    shard: Option<S>,
}

impl<S: Shard> ShardSlot<S> {
    pub fn new(spec: ServiceSpec, log: Arc<dyn StateLog>) -> Self {
        Self {
            spec,
            cursor: log.cursors().open(spec.standby == StandbyPolicy::Warm),
            log,
            shard: None,
        }
    }

    /// Continues with the shard if possible, otherwise with an empty one from `create`.
    pub fn resume(&mut self, create: impl FnOnce() -> S) -> Replay<'_, S> {
        if self.cursor.position().is_none() {
            self.discard();
            self.cursor.rewind();
        }
        Replay {
            spec: &self.spec,
            log: &*self.log,
            cursor: &self.cursor,
            shard: self.shard.get_or_insert_with(create),
        }
    }

    pub fn discard(&mut self) {
        self.cursor.clear();
        // Freeing a state that is large enough for a standby would stall a runtime thread.
        if let (Some(shard), StandbyPolicy::Warm) = (self.shard.take(), self.spec.standby) {
            tokio::spawn(run_blocking(move || drop(shard)));
        }
    }
}

pub(super) struct Replay<'a, S> {
    spec: &'a ServiceSpec,
    log: &'a dyn StateLog,
    pub cursor: &'a ReplayCursor,
    pub shard: &'a mut S,
}

impl<S: Shard> Replay<'_, S> {
    /// Replays what a new leader lacks. After success the shard must be activated at once.
    pub async fn load(&mut self, lease: &Lease) -> Result<(), LoadError> {
        if !lease.is_held().await {
            return Err(ReadError::NotLeader.into());
        }
        let high_watermark = self.log.settled_end().await?;
        while self.position()? < high_watermark {
            if !lease.is_held().await {
                return Err(ReadError::NotLeader.into());
            }
            self.replay_chunk(high_watermark).await?;
        }
        let generation = self.log.generation();
        let loaded = self.shard.on_loaded(generation);
        loaded.map_err(LoadError::Inconsistent)
    }

    /// Replays records as they are committed, until the shard has to be discarded.
    pub async fn follow(&mut self) -> LoadError {
        let mut is_failing = false;
        loop {
            match self.catch_up().await {
                Ok(()) => {
                    is_failing = false;
                    sleep(FOLLOW_INTERVAL).await;
                }
                Err(why @ (LoadError::Read(_) | LoadError::Incomplete { .. })) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(topic = self.spec.topic, %why, "a standby cannot read its log");
                    }
                    sleep(READ_RETRY).await;
                }
                Err(why) => return why,
            }
        }
    }

    async fn catch_up(&mut self) -> Result<(), LoadError> {
        let committed = self.log.committed_beyond(self.position()?);
        let high_watermark = timeout(CURSOR_POLL, committed).await.unwrap_or(0);
        while self.position()? < high_watermark {
            self.replay_chunk(high_watermark).await?;
        }
        Ok(())
    }

    fn position(&self) -> Result<i64, LoadError> {
        self.cursor.position().ok_or(LoadError::Superseded)
    }

    async fn replay_chunk(&mut self, high_watermark: i64) -> Result<(), LoadError> {
        let reached = self.position()?;
        let chunk = self.log.read(reached).await?;
        if chunk.next_offset <= reached {
            return Err(LoadError::Incomplete {
                reached,
                high_watermark,
            });
        }
        let mut replayed = 0;
        for (header, batch) in &chunk.batches {
            self.replay_batch(header, batch, reached, &mut replayed)
                .await?;
        }
        self.cursor.advance(chunk.next_offset);
        yield_now().await;
        Ok(())
    }

    /// Applies a batch's records from offset `from` on, and counts them in `replayed`. An unreadable
    /// record fails the load: without it, a committed offset or a transaction's outcome would revert.
    async fn replay_batch(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        from: i64,
        replayed: &mut usize,
    ) -> Result<(), LoadError> {
        let offset = header.base_offset;
        let broken = |why: String| LoadError::Corrupt { offset, why };
        verify_checksum(batch, header).map_err(|why| broken(why.to_string()))?;
        // Compaction keeps the header of a producer's last batch, which may have been a marker.
        if header.record_count == 0 {
            return Ok(());
        }
        if header.attributes.is_control() {
            let marker = Marker::read(batch);
            let marker = marker.ok_or_else(|| broken("it is not a transaction marker".into()))?;
            self.shard.replay_marker(header.producer_id, marker.commits);
            return Ok(());
        }
        let producer = (header.producer_id, header.producer_epoch);
        let records = Records::open(batch, BATCH_BYTES_MAX);
        let records = records.map_err(|why| broken(why.to_string()))?;
        for record in &records {
            let record = record.map_err(|why| broken(why.to_string()))?;
            if record.offset < from {
                continue;
            }
            let outcome = match record.key {
                None => Err("it has no key".into()),
                Some(key) => self.shard.replay(LogRecord {
                    key: Bytes::copy_from_slice(key),
                    value: record.value.map(Bytes::copy_from_slice),
                    position: LogPosition {
                        offset: record.offset,
                        leader_epoch: header.partition_leader_epoch,
                    },
                    transaction: header.attributes.is_transactional().then_some(producer),
                }),
            };
            let offset = record.offset;
            outcome.map_err(|why| LoadError::Corrupt { offset, why })?;
            *replayed += 1;
            if replayed.is_multiple_of(RECORDS_PER_YIELD) {
                self.cursor.advance(record.offset + 1);
                yield_now().await;
            }
        }
        Ok(())
    }
}
