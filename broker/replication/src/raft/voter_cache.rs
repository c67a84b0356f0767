//! An inline copy of a group's voters. Every batch needs them, and openraft keeps them behind three pointers.

use super::types::{DiskId, StoredMembership};
use parking_lot::Mutex;
use std::sync::Arc;

const INLINE_VOTERS_MAX: usize = 5;

#[derive(Default)]
pub(super) struct VoterCache(Mutex<CachedVoters>);

#[derive(Default)]
struct CachedVoters {
    /// Kept alive, so that no other membership can have its address.
    source: Option<Arc<StoredMembership>>,
    /// `None` for a joint, empty or large configuration.
    voters: Option<InlineVoters>,
}

#[derive(Clone, Copy)]
pub(super) struct InlineVoters {
    ids: [DiskId; INLINE_VOTERS_MAX],
    count: usize,
}

impl InlineVoters {
    pub fn has_majority(&self, passes: impl Fn(DiskId) -> bool) -> bool {
        let voters = &self.ids[..self.count];
        2 * voters.iter().filter(|v| passes(**v)).count() > self.count
    }

    pub fn of(stored: &StoredMembership) -> Option<Self> {
        let [voters] = &stored.membership().get_joint_config()[..] else {
            return None;
        };
        let (mut ids, count) = ([0; INLINE_VOTERS_MAX], voters.len());
        for (slot, voter) in ids.iter_mut().zip(voters) {
            *slot = *voter;
        }
        (count <= INLINE_VOTERS_MAX).then_some(Self { ids, count })
    }
}

impl VoterCache {
    /// Whether a majority of each configuration in `current` passes.
    pub fn has_majority(
        &self,
        current: &Arc<StoredMembership>,
        passes: impl Fn(DiskId) -> bool,
    ) -> bool {
        if let Some(voters) = self.get(current) {
            return voters.has_majority(passes);
        }
        let configs = current.membership().get_joint_config();
        configs
            .iter()
            .all(|voters| 2 * voters.iter().filter(|v| passes(**v)).count() > voters.len())
    }

    /// Whether `replica` is the only voter in `current`.
    pub fn is_only_voter(&self, current: &Arc<StoredMembership>, replica: DiskId) -> bool {
        if let Some(voters) = self.get(current) {
            return voters.ids[..voters.count] == [replica];
        }
        let configs = current.membership().get_joint_config();
        !configs.is_empty() && configs.iter().all(|voters| voters.iter().eq([&replica]))
    }

    fn get(&self, current: &Arc<StoredMembership>) -> Option<InlineVoters> {
        let mut cached = self.0.lock();
        if cached
            .source
            .as_ref()
            .is_none_or(|source| !Arc::ptr_eq(source, current))
        {
            cached.source = Some(current.clone());
            cached.voters = InlineVoters::of(current);
        }
        cached.voters
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::Membership;
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_majority_follows_every_change_of_the_voters() {
        let cache = VoterCache::default();
        for (configs, expected) in [
            (vec![vec![1, 2, 7]], true),
            (vec![vec![1, 2, 7], vec![1, 7, 8]], false),
            (vec![vec![1]], true),
            (vec![vec![1, 7]], false),
            (vec![vec![1, 2, 3, 7, 8]], true),
            (vec![vec![1, 2, 3, 7, 8, 9]], false),
        ] {
            let is_alone = configs == [[1]];
            let configs: Vec<BTreeSet<DiskId>> =
                configs.into_iter().map(BTreeSet::from_iter).collect();
            let membership = Membership::new_with_defaults(configs, []);
            let current = Arc::new(StoredMembership::new(None, membership));
            for _ in 0..2 {
                assert_eq!(cache.has_majority(&current, |voter| voter <= 3), expected);
                assert_eq!(cache.is_only_voter(&current, 1), is_alone);
                assert!(!cache.is_only_voter(&current, 7));
            }
        }
    }
}
