//! The end of a transaction in a partition: a marker behind its last batch.
//!
//! Promise: asked for again, it is written once. An old copy of the question ends no later transaction. While a marker is on
//! its way nothing of its producer is written, so whatever comes later is judged by what is committed.
//! Not here: who decides how a transaction ends, and what readers make of markers (`committed`).

use super::append::{AppendError, OUTCOME_DEADLINE, not_leader};
use super::rounds::{Rounds, UNKNOWN};
use super::write_activity::WriteStage;
use super::{Leadership, Partition, Writer};
use crate::raft::{Pending, Proposal};
use logd_proto::record_batch::Marker;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// How a producer's transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ending {
    pub producer_id: i64,
    /// The producer's from now on.
    pub epoch: i16,
    /// That epoch is above the one of the transaction's records.
    pub raises_epoch: bool,
    pub commits: bool,
    /// Which leader of the coordinator's partition says so.
    pub coordinator_epoch: i32,
    /// The transaction's; 0 if an operator ends whichever is open.
    pub round: u64,
    /// Only the one that began there, if one is named.
    pub first_offset: Option<i64>,
    /// Of the marker, in milliseconds since the epoch.
    pub timestamp: i64,
}

/// What the end of a transaction needs.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    Write,
    /// None is open, or another one.
    Over,
    Fenced {
        current: i16,
    },
    Outdated {
        current: i32,
    },
}

/// `open`: the epoch of the records of the open transaction, if there is one.
pub fn decide(ending: &Ending, open: Option<i16>, writer: Writer, rounds: &Rounds) -> Decision {
    let Some(current) = open else {
        return Decision::Over;
    };
    let is_of_the_one_before = ending.raises_epoch && ending.epoch == current;
    let is_another = ending.first_offset.is_some() && ending.first_offset != writer.first_offset;
    if ending.coordinator_epoch < writer.coordinator_epoch {
        let current = writer.coordinator_epoch;
        Decision::Outdated { current }
    } else if ending.epoch < current {
        Decision::Fenced { current }
    } else if is_another
        || is_of_the_one_before
        || rounds.is_outdated(ending.producer_id, ending.round)
    {
        Decision::Over
    } else {
        Decision::Write
    }
}

/// Keeps a producer's batches back until it is dropped.
struct Closing(Arc<Partition>, i64);

impl Closing {
    /// `None` if another end is on its way.
    fn begin(partition: &Arc<Partition>, producer_id: i64) -> Option<Self> {
        let begun = partition.rounds.lock().close(producer_id);
        begun.then(|| Self(partition.clone(), producer_id))
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.rounds.lock().closed(self.1);
        self.0.lines.wake();
    }
}

impl Partition {
    /// Ends a producer's transaction here, if one is open. Returns when that is committed.
    ///
    /// # Errors
    /// If this replica does not lead in `term`, where one is given; if the producer or the coordinator was replaced; or if the
    /// outcome is unknown.
    pub async fn end_transaction(
        self: &Arc<Self>,
        ending: Ending,
        term: Option<u64>,
    ) -> Result<(), AppendError> {
        let deadline = Instant::now() + OUTCOME_DEADLINE;
        // On a task of its own: nobody may wait for the queue in a future that its owner might not poll. It goes on after the
        // deadline, to keep batches back that would land behind the marker.
        let ending = tokio::spawn(self.clone().end(ending, term, deadline));
        match timeout_at(deadline, ending).await {
            Ok(Ok(ended)) => ended,
            // The task only fails when the broker stops.
            Ok(Err(_)) | Err(_) => Err(AppendError::Unknown),
        }
    }

    async fn end(
        self: Arc<Self>,
        ending: Ending,
        term: Option<u64>,
        deadline: Instant,
    ) -> Result<(), AppendError> {
        let late = |_| AppendError::Unknown;
        let closing = timeout_at(deadline, self.begin_closing(ending.producer_id)).await;
        let closing = closing.map_err(late)?;
        let pending = timeout_at(deadline, self.write_end(&ending, term)).await;
        let Some(pending) = pending.map_err(late)?? else {
            return Ok(());
        };
        // That is known at the latest when the next leader's log is here, or the group stops.
        let _waiting = self.activity.waiting_write(WriteStage::Proposed);
        let ended = pending.await;
        drop(closing);
        ended.map(drop).map_err(|e| self.append_failed(e))
    }

    /// Waits until no other end of the producer's is on its way.
    async fn begin_closing(self: &Arc<Self>, producer_id: i64) -> Closing {
        loop {
            let moved = self.lines.moved();
            if let Some(closing) = Closing::begin(self, producer_id) {
                return closing;
            }
            moved.await;
        }
    }

    /// Proposes the marker when everything that its producer has in flight has landed. `None` if none is needed.
    async fn write_end(
        &self,
        ending: &Ending,
        term: Option<u64>,
    ) -> Result<Option<Pending>, AppendError> {
        let id = ending.producer_id;
        loop {
            let moved = self.lines.moved();
            let mut queue = self.queue.lock().await;
            let leadership = self.lead().await?;
            if term.is_some_and(|term| term != leadership.term) {
                return Err(not_leader(leadership));
            }
            let landed = self.group.with_owner(|replica| {
                let term = leadership.epoch as u64;
                queue.flights.has_landed(term, replica.producers(), id)
            });
            if !landed {
                drop(queue);
                moved.await;
                continue;
            }
            let Some(marker) = self.marker(ending, leadership)? else {
                drop(queue);
                // A leader of the past does not know of transactions that have begun since.
                return match self.is_current().await {
                    true => Ok(None),
                    false => Err(not_leader(leadership)),
                };
            };
            self.check_copies()?;
            let batch = marker.batch((id, ending.epoch), ending.timestamp);
            let batch = batch.map_err(|e| AppendError::Stopped(e.to_string()))?;
            let proposal = Proposal::data(batch, 1, ending.timestamp);
            let proposed = self.group.propose_in_term(proposal, leadership.term).await;
            return proposed.map(Some).map_err(|e| self.append_failed(e));
        }
    }

    /// `None` if none is needed.
    fn marker(
        &self,
        ending: &Ending,
        leadership: Leadership,
    ) -> Result<Option<Marker>, AppendError> {
        let (producer_id, mut rounds) = (ending.producer_id, self.rounds.lock());
        rounds.enter(leadership.term);
        let (open, writer) = self.group.with_owner(|replica| {
            let open = replica.open_epoch(producer_id);
            (open, replica.writer(producer_id))
        });
        match decide(ending, open, writer, &rounds) {
            Decision::Write => {
                rounds.ended(producer_id, ending.round, Instant::now());
                let coordinator_epoch = match ending.round {
                    // An operator may say any number, and coordinators with a lower one would end nothing here any more.
                    UNKNOWN => writer.coordinator_epoch.max(0),
                    _ => ending.coordinator_epoch,
                };
                Ok(Some(Marker {
                    commits: ending.commits,
                    coordinator_epoch,
                }))
            }
            // Whoever still waits for the coordinator's answer about this transaction comes too late.
            Decision::Over => {
                if open.is_none() && ending.round != UNKNOWN {
                    rounds.ended(producer_id, ending.round, Instant::now());
                }
                Ok(None)
            }
            Decision::Fenced { current } => Err(AppendError::InvalidProducerEpoch {
                producer_id,
                found: ending.epoch,
                current,
            }),
            Decision::Outdated { current } => Err(AppendError::OutdatedCoordinator {
                found: ending.coordinator_epoch,
                current,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITER: Writer = Writer {
        first_offset: Some(5),
        coordinator_epoch: 3,
    };

    fn ending(epoch: i16, raises_epoch: bool) -> Ending {
        Ending {
            producer_id: 7,
            epoch,
            raises_epoch,
            commits: true,
            coordinator_epoch: 3,
            round: 20,
            first_offset: None,
            timestamp: 0,
        }
    }

    #[test]
    fn trap_37_a_repeated_end_is_welcome_and_ends_nothing_else() {
        let mut rounds = Rounds::default();
        let decide = |ending, open, rounds: &Rounds| decide(&ending, open, WRITER, rounds);
        assert_eq!(decide(ending(1, false), Some(1), &rounds), Decision::Write);
        assert_eq!(decide(ending(2, true), Some(1), &rounds), Decision::Write);
        for repeated in [ending(1, false), ending(2, true)] {
            assert_eq!(decide(repeated, None, &rounds), Decision::Over);
        }
        rounds.began(7, 21);
        let by_round = decide(ending(1, false), Some(1), &rounds);
        let by_epoch = decide(ending(2, true), Some(2), &Rounds::default());
        assert_eq!([by_round, by_epoch], [Decision::Over, Decision::Over]);
        let first_offset = Some(4);
        let of_another = Ending {
            first_offset,
            ..ending(1, false)
        };
        let by_offset = decide(of_another, Some(1), &Rounds::default());
        assert_eq!(by_offset, Decision::Over);
    }

    #[tokio::test]
    async fn an_old_end_ends_no_transaction_whose_own_end_could_not_be_written() {
        let mut rounds = Rounds::default();
        rounds.began(7, 21);
        rounds.ended(7, 21, Instant::now());
        let decide = |round| {
            let ending = Ending {
                round,
                ..ending(1, false)
            };
            decide(&ending, Some(1), WRITER, &rounds)
        };
        assert_eq!([decide(20), decide(21)], [Decision::Over, Decision::Write]);
    }

    #[test]
    fn a_producer_or_a_coordinator_that_was_replaced_ends_nothing() {
        let rounds = Rounds::default();
        let current = 2;
        let fenced = decide(&ending(1, false), Some(2), WRITER, &rounds);
        assert_eq!(fenced, Decision::Fenced { current });
        let old = Ending {
            coordinator_epoch: 2,
            ..ending(1, false)
        };
        let current = 3;
        let outdated = decide(&old, Some(1), WRITER, &rounds);
        assert_eq!(outdated, Decision::Outdated { current });
    }
}
