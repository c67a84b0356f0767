//! What decides whether a batch may be proposed: the term, the serving flag, the voters and the sequencer, under one lock.
//!
//! That lock follows the state machine's, under which a role change may be reported, and precedes those of the role, the
//! leases and the proposal queue. Its holder must not change the role: the report takes the lock again.

use crate::partition::producer::ProducerSequencer;
use crate::raft::{DiskId, LeaderView, RaftGroup, Role, StateMachine};
use tokio::time::Instant;

#[derive(Default)]
pub struct WriteState {
    leader: Option<LeaderView>,
    pub sequencer: ProducerSequencer,
}

impl WriteState {
    pub fn on_role_change(&mut self, replica: DiskId, role: Role, now: Instant) {
        // Not copied from `role`: the reports of two threads can overtake each other.
        self.leader = None;
        self.sequencer.on_role_change(replica, role, now);
    }

    /// The term in which this replica serves and `reaches` a majority. `None` is no refusal: the lease decides then.
    pub fn active_term<A: StateMachine>(
        &mut self,
        group: &RaftGroup<A>,
        reaches: impl Fn(DiskId) -> bool,
    ) -> Option<u64> {
        if self
            .leader
            .as_ref()
            .is_none_or(|view| view.is_outdated(group))
        {
            self.leader = LeaderView::of(group);
        }
        self.leader.as_ref()?.active_term(reaches)
    }
}

#[cfg(test)]
mod tests {
    use crate::raft::DiskId;
    use crate::test_support::trio::Trio;
    use std::time::Duration;

    #[tokio::test]
    async fn the_active_term_follows_the_voters_and_the_role() {
        let trio = Trio::open().await;
        let (raft, writer) = (trio.leader.raft(), trio.leader.writer());
        let term_with = |peer: DiskId| {
            let mut state = writer.state.lock();
            state.active_term(raft, |voter| voter == 1 || voter == peer)
        };
        let term = Some(raft.role().term);
        assert_eq!([1, 2, 3].map(term_with), [None, term, term]);
        while raft.members().matched.get(&2) <= Some(&0) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        raft.set_voters([1, 2].into()).await.unwrap();
        assert_eq!([1, 2, 3].map(term_with), [None, term, None]);
        raft.role.resign(raft.role().term);
        assert_eq!(term_with(2), None);
    }
}
