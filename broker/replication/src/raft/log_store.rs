//! A group's log and vote on the shared disk.
//!
//! Entries are readable when `append` returns, and durable when its callback fires. When
//! `save_vote` returns, the vote and all earlier entries are durable.
//!
//! Each entry's base offset is assigned here from the previous entry, so every replica derives the
//! same one. Payloads are opaque: the group's [`Stamp`] patches the offset into them.

use super::codec::{decode_membership, decode_vote, encode_membership, encode_vote};
use super::role::RoleTracker;
use super::runtime::ReadThreads;
use super::types::{
    ControlKind, EntryKind, LogId, Payload, Proposal, RaftEntry, RaftVote, Stamp, TypeConfig,
    log_id,
};
use crate::metrics;
use bytes::Bytes;
use futures_util::{Stream, stream};
use logd_storage::{Entry, EntryId, Log, LogEntryKind, ReadError};
use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::time::Instant;

pub(super) const BLANK: u8 = 0;
pub(super) const MEMBERSHIP: u8 = 1;

/// The most bytes of one read for replication: enough for a full batch, and small enough for one
/// frame between brokers.
const READ_BYTES_MAX: usize = 1 << 20;

pub(super) static REPLICATION_READS: ReadThreads = ReadThreads::new();

#[derive(Clone)]
pub(super) struct LogStore {
    log: Log,
    stamp: Stamp,
    role: Arc<RoleTracker>,
    skips_startup_lease: bool,
}

impl LogStore {
    pub fn new(log: Log, stamp: Stamp, role: Arc<RoleTracker>) -> io::Result<Self> {
        let store = Self {
            log,
            stamp,
            role,
            skips_startup_lease: false,
        };
        if let Some(vote) = store.vote()? {
            store.on_vote(&vote);
        }
        Ok(store)
    }

    /// openraft starts with a full lease for the leader of a committed vote. That protects lease reads, which logd does not use,
    /// and delays the first election after a cluster's restart. This presents the vote as uncommitted, as openraft does
    /// with a restarted leader's own. It still excludes every other candidate of its term.
    pub fn skip_startup_lease(&mut self) {
        self.skips_startup_lease = true;
    }

    fn on_vote(&self, vote: &RaftVote) {
        self.role.on_vote(vote);
        self.log
            .set_follower(!self.role.leads_in(vote.leader_id.term));
    }

    fn vote(&self) -> io::Result<Option<RaftVote>> {
        Ok(self.log.vote().map(decode_vote).transpose()?)
    }

    fn to_stored(&self, entry: RaftEntry, base_offset: i64) -> io::Result<Entry> {
        let id = EntryId {
            term: entry.log_id.committed_leader_id().term,
            index: entry.log_id.index(),
        };
        let control = |number: u8, body: Bytes| Entry {
            id,
            kind: LogEntryKind::Control(number),
            base_offset,
            records: 0,
            max_timestamp: -1,
            head: Bytes::new(),
            body,
        };
        Ok(match entry.payload {
            Payload::Blank => control(BLANK, Bytes::new()),
            Payload::Membership(m) => control(MEMBERSHIP, encode_membership(&m)?),
            // The proposal before it was rejected, or another came between them.
            Payload::Normal(p) if p.base_offset >= 0 && p.base_offset != base_offset => {
                control(ControlKind::MISPLACED.number(), Bytes::new())
            }
            Payload::Normal(p) => match p.kind {
                EntryKind::Control(kind) => Entry {
                    records: p.records,
                    ..control(kind.number(), p.body)
                },
                EntryKind::Data => {
                    let (head, body) = match p.is_stamped {
                        true => (p.head, p.body),
                        false => (self.stamp)(&p.body, base_offset, id.term),
                    };
                    Entry {
                        id,
                        kind: LogEntryKind::Data,
                        base_offset,
                        records: p.records,
                        max_timestamp: p.max_timestamp,
                        head,
                        body,
                    }
                }
            },
        })
    }

    /// Reads entries from memory directly, or from the disk on the blocking pool.
    async fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<RaftEntry>> {
        let read = move |log: &Log| -> io::Result<Vec<RaftEntry>> {
            let stored = log.entries(from, to, max_bytes).map_err(io::Error::other)?;
            stored.into_iter().map(from_stored).collect()
        };
        if self.log.is_in_memory(from) {
            return read(&self.log);
        }
        let log = self.log.clone();
        Box::pin(REPLICATION_READS.run(move || read(&log))).await?
    }
}

fn is_purged(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|e| e.downcast_ref::<ReadError>());
    matches!(cause, Some(ReadError::Purged { .. }))
}

pub(super) fn from_stored(e: Entry) -> io::Result<RaftEntry> {
    let id = to_log_id(e.id);
    let payload = match e.kind {
        LogEntryKind::Control(BLANK) => Payload::Blank,
        LogEntryKind::Control(MEMBERSHIP) => Payload::Membership(decode_membership(&e.body)?),
        LogEntryKind::Control(number) => normal(EntryKind::Control(ControlKind::new(number)), e),
        LogEntryKind::Data => normal(EntryKind::Data, e),
    };
    Ok(RaftEntry::new(id, payload))
}

fn normal(kind: EntryKind, e: Entry) -> Payload {
    Payload::Normal(Proposal {
        kind,
        head: e.head,
        body: e.body,
        records: e.records,
        max_timestamp: e.max_timestamp,
        base_offset: e.base_offset,
        is_stamped: true,
    })
}

fn to_log_id(id: EntryId) -> LogId {
    log_id(id.term, id.index)
}

/// Waits until storage says that the operation is durable.
pub(super) async fn durable(
    start: impl FnOnce(logd_storage::DoneCallback) -> io::Result<()>,
) -> io::Result<()> {
    let (tx, rx) = tokio::sync::oneshot::channel();
    start(Box::new(move |result| {
        // The waiter may be gone when the group is being shut down.
        let _ = tx.send(result);
    }))?;
    rx.await
        .unwrap_or_else(|_| Err(io::Error::other("the disk's committer stopped")))
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<RaftEntry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let bounds = self.log.bounds();
        let from = match range.start_bound() {
            Bound::Included(i) => *i,
            Bound::Excluded(i) => i + 1,
            Bound::Unbounded => 0,
        }
        .max(bounds.first_index);
        let end = bounds.last.map_or(0, |id| id.index + 1);
        let to = match range.end_bound() {
            Bound::Included(i) => i + 1,
            Bound::Excluded(i) => *i,
            Bound::Unbounded => end,
        }
        .min(end);
        if from >= to {
            Ok(Vec::new())
        } else {
            self.read(from, to, usize::MAX).await
        }
    }

    /// As openraft's own, without its box for every apply.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<RaftEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (entries, error) = match self.try_get_log_entries(range).await {
            Ok(entries) => (entries, None),
            Err(error) => (Vec::new(), Some(Err::<RaftEntry, io::Error>(error))),
        };
        stream::iter(
            entries
                .into_iter()
                .map(Ok::<RaftEntry, io::Error>)
                .chain(error),
        )
    }

    /// A replication task may start with outdated instructions, from a former term or from before a
    /// snapshot, and its entries may be purged by then. Reporting that as a storage error would
    /// stop the group. With no entries to send, the task detects the purge itself (see `network`).
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<RaftEntry>, io::Error> {
        match self.read(start, end, READ_BYTES_MAX).await {
            Err(error) if is_purged(&error) => Ok(Vec::new()),
            read => read,
        }
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(self.vote()?.map(|vote| RaftVote {
            committed: vote.committed && !self.skips_startup_lease,
            ..vote
        }))
    }

    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<LogId>,
    ) -> Result<Vec<LogId>, io::Error> {
        let (first, last) = range.into_inner();
        let starts = self.log.terms();
        // The last id of each term.
        let lasts = starts
            .iter()
            .zip(starts.iter().skip(1))
            .map(|(term, next)| log_id(term.term, next.index - 1));
        let mut ids: Vec<LogId> = lasts.filter(|id| *id >= first && *id < last).collect();
        ids.push(last);
        Ok(ids)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let bounds = self.log.bounds();
        Ok(LogState {
            last_purged_log_id: bounds.purged.map(to_log_id),
            last_log_id: bounds.last.map(to_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        // Only the first reader serves the startup.
        let reader = self.clone();
        self.skips_startup_lease = false;
        reader
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let bytes = encode_vote(vote);
        durable(|done| self.log.save_vote(bytes, done).map_err(io::Error::other)).await?;
        self.on_vote(vote);
        Ok(())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut end_offset = self.log.bounds().end_offset;
        let entries = entries.into_iter();
        let mut stored = Vec::with_capacity(entries.size_hint().0);
        for entry in entries {
            let entry = self.to_stored(entry, end_offset)?;
            end_offset += i64::from(entry.records);
            stored.push(entry);
        }
        let started = Instant::now();
        let done = move |result| {
            metrics::storage_committed(started.elapsed());
            callback.io_completed(result);
        };
        self.log
            .append(stored, Box::new(done))
            .map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let keep = last_log_id.map(|id| id.index());
        // The truncation reads these index entries under the log's lock.
        if let Some(index) = keep.filter(|index| !self.log.is_index_cached(*index)) {
            let log = self.log.clone();
            Box::pin(REPLICATION_READS.run(move || log.prefetch_index(index))).await?;
        }
        durable(|done| {
            self.log
                .truncate_after(keep, done)
                .map_err(io::Error::other)
        })
        .await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let upto = EntryId {
            term: upto.committed_leader_id().term,
            index: upto.index(),
        };
        durable(|done| self.log.purge_to(upto, done).map_err(io::Error::other)).await
    }
}
