//! Disks that have no room for clients' records: what they take all the same, and who has one.
//!
//! All else goes on, as it may be what gives room back. A leader takes no records while a majority of its group would
//! refuse them: they would only stand before what is still taken. Those that it had taken by then are let through.
//! Not here: how much room there is (storage).

use bytes::Bytes;
use logd_proto::record_batch::Marker;
use logd_proto::rpc::v1::append_response::Outcome;
use logd_proto::rpc::v1::group_message::Kind;
use logd_proto::rpc::v1::{self as rpc};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The kind of entries with records on the wire: it takes no byte there, as it is the common case.
pub(super) const DATA: u32 = 0;

/// The answer of a disk without room. Leaders recognise it.
pub(super) const NO_ROOM: &str = "the disk has no room for more records";

/// The answer of a disk that keeps its remaining space for other groups. Leaders do not take it for a full disk.
pub(super) const NO_HEADROOM: &str = "the remaining disk space is kept for other partitions";

/// The answer of a disk that writes records so much slower than they come that memory fills up.
pub(super) const TOO_FAST: &str = "the disk does not keep up";

/// By then the pings of a disk that is full say so.
const TOLD_AFTER: Duration = Duration::from_secs(2);

/// A disk whose pings say nothing better is tried again after this: it may only be slow by now.
const TRY_AGAIN: Duration = Duration::from_secs(60);

/// Disks that have refused records for want of room, and when. Clones share them.
#[derive(Clone, Default)]
pub(super) struct FullDisks(Arc<RwLock<HashMap<u64, Instant>>>);

impl FullDisks {
    pub fn note(&self, disk: u64) {
        self.0.write().insert(disk, Instant::now());
    }

    /// A disk's ping says that it is neither full nor slow.
    pub fn keeps_up(&self, disk: u64) {
        let is_news = |since: &Instant| since.elapsed() >= TOLD_AFTER;
        if self.0.read().get(&disk).is_some_and(is_news) {
            self.0.write().remove(&disk);
        }
    }

    pub fn has(&self, disk: u64) -> bool {
        let full = self.0.read();
        full.get(&disk).is_some_and(|at| at.elapsed() < TRY_AGAIN)
    }

    pub fn is_empty(&self) -> bool {
        self.0.read().is_empty()
    }
}

/// Whether an entry is clients' records. What Raft and the partition write themselves is not: a new leader, other members
/// or a later log start may be what gives room back. Neither is the end of a transaction: what was aborted can be
/// compacted, and readers go on.
pub(super) fn needs_room(entry: &rpc::Entry) -> bool {
    let bytes = entry.head.len() + entry.body.len();
    let whole = || Bytes::from([&entry.head[..], &entry.body[..]].concat());
    let is_marker = || bytes == Marker::BYTES && Marker::read(&whole()).is_some();
    entry.kind == DATA && !is_marker()
}

pub(super) fn id_of(entry: &rpc::Entry) -> rpc::LogId {
    rpc::LogId {
        term: entry.term,
        index: entry.index,
    }
}

/// What a replica on a disk without room lets through.
#[derive(Default)]
pub(super) struct Gate {
    /// The last record that was refused.
    refused: AtomicU64,
}

impl Gate {
    /// Leaves of an append what comes before the first record that `is_new`. If that was refused before, and something
    /// stands behind it that needs no room, both are let through: its leader knows by now, and takes no more. A disk that
    /// cannot `spare` that room refuses it again. Returns the last entry that is left, if there is one.
    pub fn cut(
        &self,
        request: &mut rpc::AppendRequest,
        is_new: impl Fn(&rpc::Entry) -> bool,
        spare: impl FnOnce() -> bool,
    ) -> Option<rpc::LogId> {
        let entries = &mut request.entries;
        if let Some(first) = entries.iter().position(&is_new) {
            let index = entries[first].index;
            let again = self.refused.fetch_max(index, Ordering::AcqRel) >= index;
            let behind = entries.iter().rposition(|e| !is_new(e));
            let behind = behind.filter(|last| *last > first && again && spare());
            entries.truncate(behind.map_or(first, |last| last + 1));
        }
        entries.last().map(id_of)
    }
}

/// The answer to an append that was cut behind an entry.
pub(super) fn taken_up_to(last: rpc::LogId, answer: Kind) -> Kind {
    match answer {
        Kind::Appended(rpc::AppendResponse {
            outcome: Some(Outcome::Success(_)),
        }) => Kind::Appended(rpc::AppendResponse {
            outcome: Some(Outcome::Partial(last)),
        }),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::record_batch::BatchBuilder;

    #[test]
    fn a_disk_without_room_takes_what_comes_before_the_first_record() {
        let batch = |index, batch: Bytes| {
            let (head, body) = (batch.slice(..21), batch.slice(21..));
            rpc::Entry {
                index,
                head,
                body,
                ..rpc::Entry::default()
            }
        };
        let marker = Marker {
            commits: true,
            coordinator_epoch: 3,
        };
        let marker = batch(1, marker.batch((7, 0), 0).unwrap());
        // Raft's own and the log's start.
        let control = |index, kind| rpc::Entry {
            index,
            kind,
            ..rpc::Entry::default()
        };
        let mut record = BatchBuilder::new();
        record.push(0, None, Some(&[0; 8]), &[]).unwrap();
        let record = batch(5, record.build().unwrap());
        let others = [marker, control(2, 1), control(3, 2), control(4, 3)];
        assert!(!others.iter().any(needs_room) && needs_room(&record));

        let append = |entries: &[&[rpc::Entry]]| rpc::AppendRequest {
            entries: entries.concat(),
            ..rpc::AppendRequest::default()
        };
        let (gate, records) = (Gate::default(), [record]);
        let up_to = |index| Some(rpc::LogId { term: 0, index });
        let mut request = append(&[&others, &records, &others]);
        assert_eq!(gate.cut(&mut request, needs_room, || true), up_to(4));
        assert_eq!(request.entries, others);
        // Again, alone and with something behind it.
        assert_eq!(
            gate.cut(&mut append(&[&records]), needs_room, || true),
            None
        );
        let both = || append(&[&records, &others, &records]);
        assert_eq!(gate.cut(&mut both(), needs_room, || false), None);
        let mut request = both();
        assert_eq!(gate.cut(&mut request, needs_room, || true), up_to(4));
        assert_eq!(request.entries.len(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_counts_as_full_until_its_pings_say_otherwise() {
        let full = FullDisks::default();
        full.note(7);
        full.keeps_up(7);
        assert!(full.has(7) && !full.has(8), "that ping was older");
        tokio::time::advance(TOLD_AFTER).await;
        assert!(full.has(7));
        full.keeps_up(7);
        assert!(!full.has(7) && full.is_empty());
        full.note(7);
        tokio::time::advance(TRY_AGAIN).await;
        assert!(!full.has(7), "it may only be slow");
    }
}
