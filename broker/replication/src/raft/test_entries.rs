//! For tests that need a log: something in it, and an owner for groups that need any.

use super::state_machine::{Apply, Committed};
use bytes::Bytes;
use logd_storage::{Entry, EntryId, Kind};
use std::io;
use std::ops::Range;

/// One record each, at the offset that is the entry's index.
pub(crate) fn records(term: u64, indexes: Range<u64>) -> Vec<Entry> {
    let record = |index| Entry {
        id: EntryId { term, index },
        kind: Kind::Data,
        base_offset: index as i64,
        records: 1,
        max_timestamp: -1,
        head: Bytes::new(),
        body: Bytes::from_static(b"record"),
    };
    indexes.map(record).collect()
}

/// Ignores everything.
pub(crate) struct Deaf;

impl Apply for Deaf {
    fn apply(&mut self, _: Committed<'_>) -> io::Result<Bytes> {
        Ok(Bytes::new())
    }

    fn term_began(&mut self, _: u64, _: i64) {}

    fn capture(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Bytes, _: Option<EntryId>) -> io::Result<()> {
        Ok(())
    }

    fn snapshot_point(&self) -> Option<EntryId> {
        None
    }

    fn snapshot_at(&self, _: EntryId) -> Bytes {
        Bytes::new()
    }
}
