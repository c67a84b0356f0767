//! What every change of a [`TransactionMetadata`] preserves. Only builds with debug assertions have this module.
//!
//! A loaded record is input, and may hold any values. So these facts compare a state with its predecessor.

use crate::metadata::TransactionState::{
    CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit,
};
use crate::metadata::{EPOCH_MAX, TransactionMetadata};

impl TransactionMetadata {
    /// `self` replaces `previous`.
    pub(super) fn check_invariants(&self, previous: &Self) {
        let invariant = |fact: bool, sentence: &str| {
            assert!(fact, "{sentence}: {previous:?} became {self:?}");
        };
        match previous.state {
            Ongoing => {
                invariant(
                    self.state == Ongoing || self.state.is_preparing(),
                    "an open transaction ends only by a recorded decision",
                );
                invariant(
                    self.producer_id == previous.producer_id
                        && self.round == previous.round
                        && self.has(&previous.partitions),
                    "a transaction keeps its producer, number and partitions until its markers are written",
                );
            }
            PrepareCommit | PrepareAbort => {
                invariant(
                    self.state.is_complete(previous.state == PrepareCommit),
                    "a decided transaction completes with its outcome before anything else happens",
                );
                invariant(
                    self.partitions.is_empty(),
                    "a completed transaction leaves no partition to the next",
                );
            }
            Empty | CompleteCommit | CompleteAbort => {
                invariant(
                    !self.state.is_preparing()
                        && (self.state != CompleteCommit || previous.state == CompleteCommit),
                    "only an open transaction is decided",
                );
                invariant(
                    self.state != Ongoing || self.round > previous.round && self.epoch <= EPOCH_MAX,
                    "a transaction begins with a higher number, and with an epoch that can be fenced",
                );
            }
        }
        invariant(
            self.producer_id != previous.producer_id
                || self.previous_id == previous.producer_id
                || self.epoch >= previous.epoch,
            "the epoch of a producer ID never falls",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::TransactionState;
    use std::panic::catch_unwind;

    #[test]
    fn each_invariant_detects_a_bug() {
        type Bug = fn(&mut TransactionMetadata);
        let bugs: [(TransactionState, Bug, &str); 8] = [
            (Ongoing, |m| m.state = CompleteCommit, "a recorded decision"),
            (Ongoing, |m| m.partitions.clear(), "number and partitions"),
            (PrepareCommit, |m| m.state = CompleteAbort, "its outcome"),
            (PrepareCommit, |m| m.state = Ongoing, "its outcome"),
            (PrepareAbort, |m| m.state = CompleteAbort, "no partition"),
            (CompleteAbort, |m| m.state = PrepareCommit, "only an open"),
            (Empty, |m| m.state = Ongoing, "a higher number"),
            (Empty, |m| m.epoch -= 1, "never falls"),
        ];
        for (state, bug, expected) in bugs {
            let previous = TransactionMetadata {
                state,
                epoch: 3,
                partitions: [("orders".into(), [0].into())].into(),
                ..TransactionMetadata::new(7, 0, 1_000)
            };
            let mut next = previous.clone();
            bug(&mut next);
            let failure = catch_unwind(|| next.check_invariants(&previous)).unwrap_err();
            let failure: &String = failure.downcast_ref().unwrap();
            assert!(failure.contains(expected), "{expected}: {failure}");
        }
    }
}
