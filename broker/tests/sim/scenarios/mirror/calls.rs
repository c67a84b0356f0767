//! What fetchers, producers and consumers ask of one replica. Each call is a task on its broker, and they overlap freely.

use super::consumer::check_read;
use super::source::Source;
use crate::harness::BROKERS;
use crate::harness::rng::Rng;
use logd::partition::{AppendError, Partition, ReadFrom, ReadRequest, ValidBatch};
use logd_proto::record_batch::{BatchBuilder, BatchHeader};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// What a set of seeds must exercise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coverage {
    Misplaced,
    Rejected,
    Cancelled,
    Overtaken,
    StartInsideBatch,
    OpenAtPromotion,
    SnapshotInstalled,
}

impl Coverage {
    pub const ALL: [(Self, &'static str); 7] = [
        (Self::Misplaced, "misplaced appends"),
        (Self::Rejected, "rejected appends"),
        (Self::Cancelled, "cancelled appends"),
        (Self::Overtaken, "overtaken appends"),
        (Self::StartInsideBatch, "log starts inside a batch"),
        (Self::OpenAtPromotion, "open transactions at promotion"),
        (Self::SnapshotInstalled, "installed snapshots"),
    ];
}

/// What was observed of one partition.
#[derive(Default)]
pub struct History {
    /// The end of the acknowledged mirrored batches.
    pub mirrored: i64,
    /// The end of the mirrored data, once any replica has applied the promotion.
    pub end: Option<i64>,
    /// Offsets acknowledged to producers.
    pub produced: BTreeSet<i64>,
    /// The brokers that, as leaders, refused to mirror after the end.
    pub refused: [bool; BROKERS],
    /// How far each replica was read from its log start, by isolation level.
    pub scanned: [[i64; 2]; BROKERS],
    pub coverage: BTreeSet<Coverage>,
    pub violation: Option<String>,
}

pub struct Model {
    pub source: Mutex<Source>,
    pub history: Mutex<History>,
}

pub struct Call {
    pub broker: usize,
    pub replica: Arc<Partition>,
    pub model: Arc<Model>,
    pub rng: Rng,
}

impl Call {
    fn cover(&self, case: Coverage) {
        self.model.history.lock().coverage.insert(case);
    }

    /// With `ignores_position`, batches are appended wherever the log ends, as if no expected offset were checked.
    pub async fn mirror(mut self, ignores_position: bool) -> Result<(), String> {
        let log = self.replica.mirror();
        let mut from = self
            .rng
            .pick(&[log.end_offset(), self.replica.offsets().log_end]);
        let (log_start, mut batches) = {
            let source = self.model.source.lock();
            let fetched = source
                .batches_from(from)
                .iter()
                .take(1 + self.rng.index(12));
            (source.log_start, fetched.cloned().collect::<Vec<_>>())
        };
        if self.rng.chance(200) {
            sleep(Duration::from_millis(self.rng.range(1..1_500))).await;
        }
        if from < log_start {
            if log.skip_deleted(from..log_start).await.is_ok() && from > 0 {
                self.cover(Coverage::Overtaken);
            }
            return Ok(());
        }
        // As if Raft had rejected only the first proposal.
        if batches.len() > 1 && self.rng.chance(200) {
            let lost = batches.remove(0).0;
            if !ignores_position {
                from = lost.next_offset();
            }
        }
        let Some(end) = batches.last().map(|(header, _)| header.next_offset()) else {
            return Ok(());
        };
        let starts_inside = batches[0].0.base_offset < from;
        let append_timeout = Duration::from_millis(self.rng.pick(&[0, 2, 5_000, 5_000]));
        match timeout(append_timeout, log.append(from, batches)).await {
            Ok(Ok(())) if log.end_offset() < end => {
                return Err(format!(
                    "{from}..{end} was acknowledged, but is not mirrored"
                ));
            }
            Ok(Ok(())) => {
                let mut history = self.model.history.lock();
                history.mirrored = history.mirrored.max(end);
                history
                    .coverage
                    .extend(starts_inside.then_some(Coverage::StartInsideBatch));
            }
            Ok(Err(AppendError::MirrorMoved)) if log.is_mirroring() => {
                self.cover(Coverage::Misplaced)
            }
            Ok(Err(AppendError::MirrorMoved)) => {
                self.model.history.lock().refused[self.broker] = true
            }
            Ok(Err(_)) => self.cover(Coverage::Rejected),
            Err(_) => self.cover(Coverage::Cancelled),
        }
        // A later call repeats it.
        let _ = log.follow_log_start(log_start).await;
        Ok(())
    }

    /// The first write to a promoted mirror also finishes it.
    pub async fn produce(mut self) -> Result<(), String> {
        let mut batch = BatchBuilder::new();
        let key = format!("local-{}", self.rng.next());
        batch
            .push(0, Some(key.as_bytes()), Some(&[0; 700]), &[])
            .expect("a record");
        let bytes = batch.build().expect("a batch");
        let header = BatchHeader::parse(&bytes).expect("a header");
        let had_open = self.replica.first_open().is_some();
        let appended = async {
            self.replica
                .writer()
                .append(ValidBatch { bytes, header })
                .await?
                .await
        };
        let Ok(offset) = appended.await.map(|appended| appended.base_offset) else {
            return Ok(());
        };
        if had_open {
            self.cover(Coverage::OpenAtPromotion);
        }
        if offset < self.replica.mirror().end_offset()
            || !self.model.history.lock().produced.insert(offset)
        {
            return Err(format!("a producer was given the used offset {offset}"));
        }
        Ok(())
    }

    /// Reads the whole log unless that was done up to `scan_end`, and else its last batches. Stops at the first error.
    pub async fn consume(mut self, scan_end: i64) -> Result<(), String> {
        let (offsets, committed_only) = (self.replica.offsets(), self.rng.chance(500));
        let scanned = self.model.history.lock().scanned[self.broker][usize::from(committed_only)];
        let is_whole = scanned < scan_end && offsets.last_stable >= scan_end;
        let mut offset = offsets.log_start;
        if !is_whole {
            let source = self.model.source.lock();
            let starts = source
                .batches_from(offset)
                .iter()
                .rev()
                .map(|(header, _)| header.base_offset);
            let recent = starts
                .filter(|start| *start < offsets.high_watermark)
                .nth(self.rng.index(30));
            offset = offset.max(recent.unwrap_or(0) - self.rng.pick(&[-1, 0, 1]));
        }
        loop {
            let request = ReadRequest {
                offset,
                max_bytes: self.rng.pick(&[1, 4 << 10, 64 << 10]),
                at_least_one: true,
                current_leader_epoch: -1,
                from: ReadFrom::AnyReplica,
                committed_only,
            };
            let Ok(read) = self
                .replica
                .reader()
                .read(request, &Default::default())
                .await
            else {
                return Ok(());
            };
            let next = check_read(
                &self.model.source.lock(),
                &self.replica,
                offset,
                &read,
                committed_only,
            )?;
            if next == offset {
                break;
            }
            offset = next;
        }
        if is_whole {
            self.model.history.lock().scanned[self.broker][usize::from(committed_only)] = offset;
        }
        Ok(())
    }
}
