//! Whether a batch belongs to its producer's transaction: the first one of each in a partition is let in when the
//! coordinator says so.
//!
//! Promise: no batch joins a transaction that it was not sent for. The coordinator's answer counts only for the transaction
//! that it names, and only while the same leader serves.
//! Not here: how a transaction ends (`ending`).

use super::joining::{Answered, InTransaction};
use super::producers::{Flights, Sequence, Verdict};
use super::{Leadership, Partition};

impl Partition {
    /// The verdict on a batch whose sequence fits.
    pub(super) fn admit(
        &self,
        flights: &Flights,
        leadership: Leadership,
        sequence: &Sequence,
        transaction: Option<&InTransaction>,
        answered: Option<Answered>,
    ) -> Verdict {
        if !sequence.transactional && !self.progress.has_transactions() {
            return Verdict::Append;
        }
        let mut rounds = self.rounds.lock();
        rounds.enter(leadership.term);
        let id = sequence.producer_id;
        if rounds.is_closing(id) {
            return Verdict::Wait;
        }
        let committed = self.group.with_owner(|replica| replica.open_epoch(id));
        let open = flights.transaction_of(id).or(committed);
        let Some(transaction) = transaction.filter(|_| sequence.transactional) else {
            return match sequence.transactional || open.is_none() {
                true => Verdict::Append,
                false => Verdict::Outside,
            };
        };
        if open == Some(sequence.epoch) {
            return Verdict::Append;
        }
        match answered.filter(|answered| answered.term == leadership.term) {
            _ if transaction.new_epochs && sequence.first != 0 => {
                Verdict::OutOfOrder { expected: 0 }
            }
            None => Verdict::Ask,
            Some(answered) if rounds.is_over(id, answered.round) => Verdict::Over,
            Some(answered) => {
                rounds.began(id, answered.round);
                Verdict::Append
            }
        }
    }
}
