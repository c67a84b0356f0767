//! Shows the invariants what every broker holds: periodically during a run, and completely at its end.

use super::broker::Broker;
use super::topics::is_compacted;
use super::world::World;
use crate::invariants::{Seen, Settled, one_piece, parse};
use bytes::Bytes;
use logd::partition::Partition;
use logd_storage::{Log, ReadError};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

const AT_ONCE_BYTES: usize = 256 << 10;
/// The dynamic setting that holds the feature level.
pub const LEVEL_HOLD: &str = "logd.node.feature_level_max";

/// What the invariants have already seen.
#[derive(Default)]
pub struct ObservedState {
    /// By broker and partition.
    replicas: BTreeMap<(usize, u32), ObservedReplica>,
    /// Each broker's process, and its metadata index.
    metadata: BTreeMap<usize, (u64, u64)>,
}

#[derive(Default)]
struct ObservedReplica {
    replica: Weak<Partition>,
    opened_at: u64,
    log_start: i64,
    high_watermark: i64,
    read_to: i64,
}

impl World {
    /// # Errors
    /// The first violation of an invariant.
    pub fn observe(&mut self) -> Result<(), String> {
        if self.has_fixed_replicas && self.now.is_multiple_of(10) {
            self.tracked()
                .into_iter()
                .try_for_each(|partition| self.observe_syncs(partition))?;
        }
        if self.now.is_multiple_of(if self.has_fixed_replicas {
            1_000
        } else {
            3_000
        }) {
            self.scan_replicas()?;
        }
        if self.now.is_multiple_of(100) {
            for broker in 0..self.brokers.len() {
                self.observe_metadata(broker)?;
                self.tracked()
                    .into_iter()
                    .try_for_each(|partition| self.observe_replica(broker, partition))?;
            }
        }
        Ok(())
    }

    fn observe_syncs(&mut self, partition: u32) -> Result<(), String> {
        let of = |broker: &Broker| {
            // A replica that is being rebuilt has lost what it had synced.
            let replica = broker
                .partition(partition)
                .filter(|replica| replica.has_reached_floor())?;
            Some((
                synced(&broker.log(partition)?),
                replica.offsets().high_watermark,
            ))
        };
        let replicas: Vec<_> = self.brokers.iter().map(of).collect();
        self.invariants.see(&Seen::Synced {
            partition,
            replicas: &replicas,
        })
    }

    fn observe_metadata(&mut self, broker: usize) -> Result<(), String> {
        let machine = &self.brokers[broker];
        let Some(member) = machine.member() else {
            return Ok(());
        };
        self.trace
            .detail(|| format!("{broker} did {} operations", machine.fs.operations()));
        let metadata = &member.cluster.metadata;
        if let Some(why) = metadata.failure() {
            return Err(format!("broker {broker}'s metadata group ended: {why}"));
        }
        if metadata.is_controller() {
            self.invariants.see(&Seen::Serves {
                broker,
                partition: None,
                term: metadata.term() as i64,
                high_watermark: 0,
            })?;
        }
        let state = metadata.view();
        let version = (machine.pid, state.applied);
        if self.observed.metadata.insert(broker, version) == Some(version) {
            return Ok(());
        }
        let held = state
            .settings
            .all
            .get(LEVEL_HOLD)
            .map(|level| level.parse().expect("a level"));
        self.invariants.see(&Seen::Metadata {
            broker,
            applied: state.applied,
            state: &state.encode().map_err(|e| e.to_string())?,
            level: state.features,
            oldest: state.brokers.values().map(|b| b.features).min(),
            held_at: held.unwrap_or(member.config.node.feature_level_max),
        })
    }

    fn observe_replica(&mut self, broker: usize, partition: u32) -> Result<(), String> {
        let machine = &self.brokers[broker];
        let Some((replica, log)) = machine
            .partition(partition)
            .and_then(|replica| Some((replica, machine.log(partition)?)))
        else {
            return Ok(());
        };
        if let Some(why) = replica.raft().failure() {
            return Err(format!("p{partition} ended on broker {broker}: {why}"));
        }
        let (leadership, offsets) = (replica.leadership(), replica.offsets());
        if leadership.serving {
            self.invariants.see(&Seen::Serves {
                broker,
                partition: Some(partition),
                term: i64::from(leadership.epoch),
                high_watermark: offsets.high_watermark,
            })?;
        }
        let seen = self
            .observed
            .replicas
            .entry((broker, partition))
            .or_default();
        if seen.replica.as_ptr() != Arc::as_ptr(&replica) {
            *seen = ObservedReplica {
                replica: Arc::downgrade(&replica),
                opened_at: self.now,
                ..ObservedReplica::default()
            };
        }
        if (seen.log_start, seen.high_watermark) == (offsets.log_start, offsets.high_watermark) {
            return Ok(());
        }
        let there = read(&log, partition, seen.read_to, offsets.high_watermark)
            .map_err(|e| format!("broker {broker}, p{partition}: {e}"))?;
        let Some((from, bytes)) = there else {
            return Ok(());
        };
        let batches =
            parse(partition, &bytes).map_err(|e| format!("broker {broker}, p{partition}: {e}"))?;
        seen.read_to = batches.last().map_or(seen.read_to, |b| b.end());
        (seen.log_start, seen.high_watermark) = (offsets.log_start, offsets.high_watermark);
        self.trace
            .detail(|| format!("{broker} holds p{partition} up to {}", seen.read_to));
        self.invariants.see(&Seen::Held {
            broker,
            opened_at: seen.opened_at,
            partition,
            log_start: offsets.log_start,
            high_watermark: offsets.high_watermark,
            from,
            batches: &batches,
        })
    }

    pub fn compare_replicas(&mut self, partition: u32) -> Result<(), String> {
        let mut replicas = Vec::new();
        for (broker, process) in self.brokers.iter().enumerate() {
            let (Some(replica), Some(log)) = (process.partition(partition), process.log(partition))
            else {
                continue;
            };
            let offsets = replica.offsets();
            let there = read(&log, partition, offsets.log_start, offsets.high_watermark)?;
            let (_, bytes) = there.ok_or("what there is room for is not in its files")?;
            replicas.push(Settled {
                broker,
                log_start: offsets.log_start,
                high_watermark: offsets.high_watermark,
                batches: parse(partition, &bytes)?,
                bytes,
            });
        }
        self.trace.log(format_args!(
            "p{partition} rests at {}..{}",
            replicas[0].log_start, replicas[0].high_watermark
        ));
        self.invariants.see(&Seen::Settled {
            partition,
            replicas: &replicas,
        })
    }
}

/// The offset behind the last entry that is synced.
fn synced(log: &Log) -> i64 {
    let bounds = log.bounds();
    let Some(durable) = bounds.durable else {
        return bounds.start_offset;
    };
    if let Some(row) = log.index_entry(durable.index) {
        return row.end_offset();
    }
    // It is no entry any more, but of what was compacted or came as files.
    let base = log.base_segments();
    let base = base.iter().map(|s| s.info());
    let synced = base.take_while(|s| s.last.index <= durable.index);
    synced.last().map_or(bounds.start_offset, |s| s.next_offset)
}

/// Whole batches from an offset, or from where the log begins, up to another; `None` as long as some of them are in
/// the write-ahead log alone, for want of room.
///
/// # Errors
/// If they cannot be read, or are not all there and may not be gone.
pub fn read(log: &Log, partition: u32, from: i64, to: i64) -> Result<Option<(i64, Bytes)>, String> {
    let mut at = from.max(log.bounds().start_offset);
    let (begin, mut slices) = (at, Vec::new());
    while at < to {
        let plan = match log.read(at, to, AT_ONCE_BYTES, true) {
            Err(ReadError::Moved { .. }) if is_compacted(partition) => return Ok(None),
            plan => plan.map_err(|e| e.to_string())?,
        };
        plan.warm().map_err(|e| e.to_string())?;
        let piece = one_piece(plan.slices);
        let batches = parse(partition, &piece)?;
        let Some(last) = batches.last() else {
            if is_compacted(partition) {
                break;
            }
            return Err(format!("nothing at {at}, below the high watermark {to}"));
        };
        at = last.end();
        slices.push(piece);
    }
    Ok(Some((begin, one_piece(slices))))
}
