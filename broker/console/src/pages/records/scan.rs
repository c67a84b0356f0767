//! Reads one page of records within a budget of time and bytes.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::{Duration, Instant};

use logd_client_core::error::AdminError;
use logd_client_core::{Admin, TopicInfo};
use logd_client_tools::inspect::records::{FetchedBatches, TopicReader};
use logd_proto::record_batch::Record;
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::merge::{Order, PartitionScan, merge};
use crate::render::SOURCE_TIMEOUT;

pub(super) const TIME_MAX: Duration = Duration::from_secs(2);
pub(super) const BYTES_MAX: usize = 64 << 20;

/// A reader holds one fetch response and one decompressed batch, so this bounds the memory of all viewers together.
static READERS: Semaphore = Semaphore::const_new(3);

/// Waits for a turn to fetch records. `None` if other viewers take too long.
pub(crate) async fn reader_permit() -> Option<SemaphorePermit<'static>> {
    let permit = tokio::time::timeout(SOURCE_TIMEOUT, READERS.acquire());
    permit.await.ok()?.ok()
}

/// Returns what a page keeps of a partition's record, or `None` if the record does not match.
pub(super) type Select<T> = Arc<dyn Fn(i32, &Record<'_>) -> Option<T> + Send + Sync>;

pub(super) struct Request<'a, T> {
    pub topic: &'a TopicInfo,
    pub ranges: &'a BTreeMap<i32, Range<i64>>,
    pub order: Order,
    pub committed_only: bool,
    pub limit: usize,
    pub select: Select<T>,
}

/// Why a scan ended before its page was full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stop {
    Time,
    Bytes,
    Busy,
}

pub(super) struct Outcome<T> {
    pub records: Vec<T>,
    /// The offsets of each partition that are left for later pages.
    pub remaining: BTreeMap<i32, Range<i64>>,
    pub stop: Option<Stop>,
    pub bytes: usize,
    pub failures: Vec<(i32, AdminError)>,
    /// Describes the batches that could not be decoded.
    pub skipped: Vec<String>,
}

/// Moves to a blocking thread and back, with its permit, so the bound holds even if the request is cancelled.
struct Scan<T> {
    partitions: Vec<PartitionScan<T>>,
    select: Select<T>,
    deadline: Instant,
    settled_offsets: i64,
    outcome: Outcome<T>,
    _permit: SemaphorePermit<'static>,
}

pub(super) async fn scan<T: Send + 'static>(admin: &Admin, request: Request<'_, T>) -> Outcome<T> {
    let Request { ranges, limit, .. } = request;
    let unread = |stop| Outcome {
        records: Vec::new(),
        remaining: ranges.clone(),
        stop,
        bytes: 0,
        failures: Vec::new(),
        skipped: Vec::new(),
    };
    let with_records = ranges.values().filter(|range| !range.is_empty()).count();
    if with_records == 0 {
        return unread(None);
    }
    let Some(permit) = reader_permit().await else {
        return unread(Some(Stop::Busy));
    };
    let share = (2 * limit).div_ceil(with_records).min(limit);
    let partitions = ranges
        .iter()
        .map(|(index, range)| PartitionScan::new(*index, range.clone(), request.order, share));
    let mut scan = Scan {
        partitions: partitions.collect(),
        select: request.select,
        deadline: Instant::now() + TIME_MAX,
        settled_offsets: 0,
        outcome: unread(None),
        _permit: permit,
    };
    let leaders = request.topic.partitions.iter();
    let leaders: BTreeMap<i32, i32> = leaders.filter_map(|p| Some((p.index, p.leader?))).collect();
    let reader = TopicReader::new(admin, &request.topic.name, request.committed_only);
    let mut last_leader = None;
    while scan.outcome.records.len() < limit && scan.outcome.stop.is_none() {
        let Some((leader, indexes)) = scan.next_fetch(&leaders, last_leader) else {
            break;
        };
        last_leader = Some(leader);
        let positions = indexes.iter().map(|&index| {
            let partition = &mut scan.partitions[index];
            (partition.partition, partition.next_read().start)
        });
        let positions: Vec<_> = positions.collect();
        let fetched = reader.fetch(leader, &positions, SOURCE_TIMEOUT).await;
        let absorbing = tokio::task::spawn_blocking(move || {
            scan.absorb(indexes, fetched, limit);
            scan
        });
        match absorbing.await {
            Ok(absorbed) => scan = absorbed,
            Err(_) => return unread(Some(Stop::Busy)),
        }
    }
    let remaining = scan.partitions.iter();
    scan.outcome.remaining = remaining.map(|p| (p.partition, p.remaining())).collect();
    scan.outcome
}

impl<T> Scan<T> {
    /// The next leader in turn, and the indexes of its partitions that need a fetch.
    fn next_fetch(
        &self,
        leaders: &BTreeMap<i32, i32>,
        last_leader: Option<i32>,
    ) -> Option<(i32, Vec<usize>)> {
        let mut by_leader: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        for (index, scan) in self.partitions.iter().enumerate() {
            if let Some(leader) = leaders.get(&scan.partition).filter(|_| scan.needs_fetch()) {
                by_leader.entry(*leader).or_default().push(index);
            }
        }
        let in_turn = |(leader, _): &(i32, _)| (Some(*leader) <= last_leader, *leader);
        by_leader.into_iter().min_by_key(in_turn)
    }

    fn absorb(
        &mut self,
        indexes: Vec<usize>,
        fetched: Vec<Result<FetchedBatches, AdminError>>,
        limit: usize,
    ) {
        let mut has_progressed = false;
        for (&index, batches) in indexes.iter().zip(fetched) {
            if has_progressed && Instant::now() >= self.deadline {
                break;
            }
            has_progressed |= self.absorb_partition(index, batches);
        }
        if !has_progressed {
            for index in indexes {
                let partition = &mut self.partitions[index];
                partition.fail();
                let subject = "the records; a quota may be throttling you".to_owned();
                let error = AdminError::Missing { subject };
                self.outcome.failures.push((partition.partition, error));
            }
        }
        merge(
            &mut self.partitions,
            &mut self.outcome.records,
            limit,
            false,
        );
        let is_complete = self.outcome.records.len() == limit
            || !self.partitions.iter().any(PartitionScan::needs_fetch);
        // A scan that has settled nothing goes on, because the next page would start at the same place.
        let is_too_large = self.outcome.bytes >= BYTES_MAX && self.settled_offsets > 0;
        if !is_complete && (is_too_large || Instant::now() >= self.deadline) {
            self.outcome.stop = Some(if is_too_large {
                Stop::Bytes
            } else {
                Stop::Time
            });
            merge(&mut self.partitions, &mut self.outcome.records, limit, true);
        }
    }

    /// Returns false if the response had nothing for this partition.
    fn absorb_partition(
        &mut self,
        index: usize,
        batches: Result<FetchedBatches, AdminError>,
    ) -> bool {
        let scan = &mut self.partitions[index];
        let (partition, read) = (scan.partition, scan.next_read());
        let batches = match batches {
            Ok(batches) => batches,
            Err(error) => {
                scan.fail();
                self.outcome.failures.push((partition, error));
                return true;
            }
        };
        let visited = batches.visit(read.end, self.deadline, &mut |record| match (self.select)(
            partition, record,
        ) {
            Some(item) => scan.offer(record.offset, record.timestamp, item),
            None => ControlFlow::Continue(()),
        });
        self.settled_offsets += scan.advance(visited.next_offset);
        self.outcome.bytes += visited.bytes;
        if let Some((offsets, error)) = visited.skipped.first() {
            let (first, last) = (offsets.start, offsets.end - 1);
            let text = format!("offsets {first} to {last} of partition {partition}: {error}");
            self.outcome.skipped.push(text);
        }
        visited.next_offset > read.start
    }
}
