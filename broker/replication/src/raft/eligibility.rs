//! Whether a replica may take part in elections, with its vote or as a candidate.
//!
//! Raft relies on voters to keep what they have acknowledged, so a replica that may have lost
//! entries neither votes nor campaigns. That applies to an older copy of a disk, to a replica that
//! is being rebuilt after damage, and to one that starts again after a forced recovery. The
//! survivor's log still names that last kind as voters, up to the entry that makes the survivor the
//! only one.
//!
//! `logd_cluster::replicas::stale_disk` and `logd_cluster::replicas::rebuild` detect these cases.

use super::role::RoleTracker;
use logd_storage::Log;
use std::sync::Arc;

pub(super) const FENCED: &str = "this replica is fenced until the controller decides its failover";

/// Returns whether this broker's disk has passed the stale-disk check, which it needs in order to
/// vote.
pub type StaleDiskCheck = Arc<dyn Fn() -> bool + Send + Sync>;

#[derive(Clone)]
pub(super) struct ElectionEligibility {
    pub passed_disk_check: StaleDiskCheck,
    pub role: Arc<RoleTracker>,
    pub log: Log,
}

impl ElectionEligibility {
    /// Why this replica may not take part in elections now, if it may not.
    pub fn ineligibility(&self) -> Option<&'static str> {
        if !(self.passed_disk_check)() {
            Some("this broker has just started, and waits for what others know of its disk")
        } else if self.role.is_fenced() {
            Some(FENCED)
        } else if self.has_required_entries() {
            None
        } else {
            Some(
                "this replica is not refilled yet: it was damaged, or its group went on without it",
            )
        }
    }

    fn has_required_entries(&self) -> bool {
        let last = self.log.bounds().last;
        self.role
            .may_vote(last.map_or((0, 0), |id| (id.term, id.index)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::disk_options;
    use logd_storage::vfs::SimFs;
    use logd_storage::{Disk, LogKey, LogOptions};
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn a_disk_that_may_have_lost_what_it_had_takes_no_part() {
        let (root, options) = (std::path::Path::new("/data"), disk_options());
        let disk = Disk::open(Arc::new(SimFs::new(1)), root, options, &|_| {}).unwrap();
        let key = LogKey {
            topic: [7; 16],
            partition: 0,
        };
        let passed_disk_check = Arc::new(AtomicBool::new(false));
        let flag = passed_disk_check.clone();
        let role = Arc::new(RoleTracker::new(1, 3, 0, Arc::new(|_| {})));
        let mut eligibility = ElectionEligibility {
            passed_disk_check: Arc::new(move || flag.load(Ordering::Relaxed)),
            role,
            log: disk.open_log(key, LogOptions::default()).unwrap(),
        };
        assert!(
            eligibility
                .ineligibility()
                .unwrap()
                .contains("just started")
        );
        passed_disk_check.store(true, Ordering::Relaxed);
        // It had acknowledged index 3, and the log is empty.
        assert!(eligibility.ineligibility().unwrap().contains("damaged"));
        eligibility.role = Arc::new(RoleTracker::new(1, 0, 0, Arc::new(|_| {})));
        assert_eq!(eligibility.ineligibility(), None);
    }

    #[test]
    fn a_replica_without_an_entry_of_the_recovery_term_does_not_vote() {
        let role = RoleTracker::new(1, 0, 1_007, Arc::new(|_| {}));
        assert!(!role.may_vote((0, 0)), "nothing has come yet");
        assert!(!role.may_vote((7, 500)), "what the survivor had before");
        assert!(role.may_vote((1_007, 501)), "it is alone");
    }
}
