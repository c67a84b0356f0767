//! Decides from the state of a follower's disk which entries it accepts. Pure.

use super::reject_reason::RejectReason;
use crate::raft::wire::DATA;
use bytes::Bytes;
use logd_proto::record_batch::Marker;
use logd_proto::rpc::peer::Entry;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, Default)]
pub struct DiskSpace {
    /// The disk accepts no new client data.
    pub is_full: bool,
    /// What is left is kept from the groups that [yield space](crate::raft::GroupRouter::yielding_space).
    pub is_low: bool,
    /// Records may still be written if they block an entry that needs no space.
    pub has_reserve: bool,
}

pub type SpaceProbe = Arc<dyn Fn() -> DiskSpace + Send + Sync>;

/// The disk, as far as its limits apply to one group.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::raft) struct DiskState {
    pub space: DiskSpace,
    pub is_overloaded: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::raft) enum Admission {
    Accept,
    /// Only the first `count` entries. The leader sends the others again.
    Prefix {
        count: usize,
    },
    Reject(RejectReason),
}

impl DiskState {
    /// Why the disk accepts no new records.
    pub fn reject_reason(self) -> Option<RejectReason> {
        let applies = |reason: &RejectReason| match reason {
            RejectReason::DiskFull => self.space.is_full,
            RejectReason::LowSpace => self.space.is_low,
            RejectReason::Overloaded => self.is_overloaded,
        };
        RejectReason::ALL.into_iter().find(applies)
    }

    /// Decides about an append that has records. `is_new` is true for those that the log lacks.
    ///
    /// The reserve is used only if the first of them `was_rejected` before. Its leader then knows, and accepts no more.
    pub fn admit(
        self,
        entries: &[Entry],
        is_new: impl Fn(&Entry) -> bool,
        was_rejected: impl FnOnce(&Entry) -> bool,
    ) -> Admission {
        let Some(reason) = self.reject_reason() else {
            return Admission::Accept;
        };
        let has_reserve = self.space.has_reserve && reason != RejectReason::Overloaded;
        match accepted_prefix(entries, is_new, |first| was_rejected(first) && has_reserve) {
            0 => Admission::Reject(reason),
            count => Admission::Prefix { count },
        }
    }
}

/// How many entries a disk without space accepts: those before the first new record. If the reserve may be used from that
/// record on, they extend to the last entry that needs no space.
pub(in crate::raft) fn accepted_prefix(
    entries: &[Entry],
    is_new: impl Fn(&Entry) -> bool,
    may_use_reserve: impl FnOnce(&Entry) -> bool,
) -> usize {
    match entries.iter().position(&is_new) {
        None => entries.len(),
        Some(first) if !may_use_reserve(&entries[first]) => first,
        Some(_) => entries
            .iter()
            .rposition(|entry| !is_new(entry))
            .map_or(0, |last| last + 1),
    }
}

/// Whether an entry holds clients' records. A new leader, a membership change or a later log start may free space. So may a
/// transaction marker, because aborted records can then be compacted.
pub(in crate::raft) fn needs_space(entry: &Entry) -> bool {
    let bytes = entry.head.len() + entry.body.len();
    let whole = || Bytes::from([&entry.head[..], &entry.body[..]].concat());
    let is_marker = || bytes == Marker::BYTES && Marker::read(&whole()).is_some();
    entry.kind == DATA && !is_marker()
}

#[cfg(test)]
mod tests {
    use super::Admission::{Accept, Prefix, Reject};
    use super::RejectReason::{DiskFull, LowSpace, Overloaded};
    use super::*;

    /// `r` is a record, `m` a transaction marker, and `c` a control entry.
    fn entry(letter: char) -> Entry {
        let marker = Marker {
            commits: true,
            coordinator_epoch: 3,
        };
        let body = match letter {
            'm' => marker.batch((7, 0), 0).unwrap(),
            _ => vec![0; Marker::BYTES].into(),
        };
        Entry {
            kind: (letter == 'c').into(),
            head: body.slice(..21),
            body: body.slice(21..),
            ..Entry::default()
        }
    }

    #[test]
    fn a_disk_without_space_accepts_records_only_to_reach_other_entries() {
        for (reason, has_reserve, was_rejected, letters, expected) in [
            (None, false, false, "rr", Accept),
            (Some(DiskFull), true, false, "mcrc", Prefix { count: 2 }),
            (Some(DiskFull), true, true, "r", Reject(DiskFull)),
            (Some(DiskFull), false, true, "rmr", Reject(DiskFull)),
            (Some(DiskFull), true, true, "rmrcr", Prefix { count: 4 }),
            (Some(LowSpace), true, false, "rc", Reject(LowSpace)),
            (Some(Overloaded), true, true, "rc", Reject(Overloaded)),
        ] {
            let [is_full, is_low, is_overloaded] = RejectReason::ALL.map(|r| Some(r) == reason);
            let space = DiskSpace {
                is_full,
                is_low,
                has_reserve,
            };
            let entries: Vec<_> = letters.chars().map(entry).collect();
            let admission = DiskState {
                space,
                is_overloaded,
            }
            .admit(&entries, needs_space, |_| was_rejected);
            assert_eq!(admission, expected, "{reason:?}, {letters}");
        }
    }
}
