use super::*;
use crate::partition::AppendError;
use crate::raft::{ProposalStatus, Role};
use proptest::prelude::*;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Lower producer IDs are possibly forgotten.
const TRACKED: i64 = 10_000;

struct TestLeader {
    sequencer: ProducerSequencer,
    producers: ProducerStates,
    retry_behavior: RetryBehavior,
    term: u64,
    now: Instant,
    proposed: VecDeque<(BatchSequence, ProposalStatus)>,
    deferred: Vec<SequenceRequest>,
    log: Vec<i32>,
}

impl TestLeader {
    fn new() -> Self {
        Self {
            sequencer: ProducerSequencer::default(),
            producers: ProducerStates::default(),
            retry_behavior: RetryBehavior::Standard,
            term: 1,
            now: Instant::now(),
            proposed: VecDeque::new(),
            deferred: Vec::new(),
            log: Vec::new(),
        }
    }

    fn send(&mut self, producer_id: i64, first: i32) -> SequenceCheck {
        self.check(SequenceRequest {
            sequence: BatchSequence::new(producer_id, 0, first, 1),
            retry_behavior: self.retry_behavior,
            verification: None,
            ticket: None,
        })
    }

    fn check(&mut self, mut request: SequenceRequest) -> SequenceCheck {
        let committed = CommittedState {
            producers: &self.producers,
            transactions: &TransactionStates::default(),
            tracked_ids: &|| TRACKED..i64::MAX,
        };
        let check = self
            .sequencer
            .check(&request, self.term, committed, self.now);
        match &check {
            SequenceCheck::Append => {
                let status = ProposalStatus::default();
                self.sequencer.on_proposed(request.sequence, status.clone());
                self.proposed.push_back((request.sequence, status));
            }
            SequenceCheck::Defer { ticket, .. } => {
                request.ticket = Some(*ticket);
                self.deferred.push(request);
                return check;
            }
            SequenceCheck::Reject(AppendError::TooManyProducers) => self.reject(request.sequence),
            _ => {}
        }
        if let Some(ticket) = request.ticket {
            self.sequencer.release(ticket);
        }
        check
    }

    fn reject(&mut self, batch: BatchSequence) {
        self.sequencer
            .on_rejected(BatchSource::Idempotent(batch), self.now);
    }

    fn win_election(&mut self) {
        self.term += 1;
        for leader in [2, 1] {
            let role = Role {
                term: self.term,
                leader: Some(leader),
                expected: None,
                serving: leader == 1,
            };
            self.sequencer.on_role_change(1, role, self.now);
        }
    }

    /// Sends each batch after the previous response. A number is the delay of a retriable error, in seconds.
    fn responses(&mut self, producer_id: i64, batches: &[i32]) -> String {
        let responses = batches
            .iter()
            .map(|first| match self.send(producer_id, *first) {
                SequenceCheck::Append => {
                    self.commit();
                    "ok".into()
                }
                SequenceCheck::RejectAt(at, _) => (at - std::mem::replace(&mut self.now, at))
                    .as_secs()
                    .to_string(),
                SequenceCheck::Reject(AppendError::RetryInOrder { .. }) => "0".into(),
                SequenceCheck::Reject(AppendError::OutOfOrderSequence { .. }) => "gap".into(),
                other => format!("{other:?}"),
            });
        responses.collect::<Vec<String>>().join(" ")
    }

    fn recheck(&mut self) -> Vec<SequenceCheck> {
        let deferred = std::mem::take(&mut self.deferred);
        deferred.into_iter().map(|r| self.check(r)).collect()
    }

    fn cancel(&mut self, at: usize) {
        self.sequencer
            .release(self.deferred.remove(at).ticket.unwrap());
    }

    fn commit(&mut self) {
        if let Some((batch, _)) = self.proposed.pop_front() {
            self.producers.record(batch, self.log.len() as i64, 0, 0);
            self.log.push(batch.first);
        }
    }
}

#[test]
fn a_deferred_batch_holds_back_its_own_producer_until_it_is_released() {
    let mut leader = TestLeader::new();
    leader.send(9, 0);
    for first in [0, 0, 1] {
        assert!(matches!(leader.send(9, first), SequenceCheck::Defer { .. }));
    }
    for other in [8, 10] {
        assert_eq!(leader.send(other, 0), SequenceCheck::Append);
    }
    leader.cancel(1);
    assert!(!leader.recheck().contains(&SequenceCheck::Append));
    leader.cancel(0);
    assert_eq!(leader.recheck(), [SequenceCheck::Append]);
    assert_eq!(leader.send(9, 2), SequenceCheck::Append);
}

#[test]
fn a_full_partition_refuses_new_producers_then_growth_until_others_expire() {
    let mut leader = TestLeader::new();
    leader.producers.limits.admission = 1;
    leader.send(9, 0);
    leader.commit();
    assert_eq!(
        leader.send(8, 0),
        SequenceCheck::Reject(AppendError::TooManyProducers)
    );
    assert!(matches!(leader.send(9, 0), SequenceCheck::Duplicate(_)));
    assert_eq!(leader.send(9, 1), SequenceCheck::Append);
    leader.commit();
    leader.producers.limits.growth = 1;
    assert_eq!(
        leader.send(9, 2),
        SequenceCheck::Reject(AppendError::TooManyProducers)
    );
    assert!(matches!(leader.send(9, 1), SequenceCheck::Duplicate(_)));
    leader.producers.expire(1, 1, &TransactionStates::default());
    assert!(matches!(
        leader.send(8, 1),
        SequenceCheck::Reject(AppendError::RetryInOrder { .. })
    ));
    assert_eq!(leader.send(8, 0), SequenceCheck::Append);
}

fn is_retriable(check: &SequenceCheck) -> bool {
    matches!(check, SequenceCheck::Reject(error) if error.is_retriable())
}

/// librdkafka would report batch 0, which went to another broker, as delivered when batch 1 succeeds.
#[test]
fn a_new_producers_batches_wait_for_a_first_one_that_this_leader_never_saw() {
    let mut leader = TestLeader::new();
    for first in [1, 2] {
        assert!(is_retriable(&leader.send(TRACKED, first)));
    }
    // A rejection that has timed out does not make a batch a retry.
    leader.now += Duration::from_secs(60);
    assert!(is_retriable(&leader.send(TRACKED, 1)));
    for first in [0, 1, 2] {
        assert_eq!(leader.send(TRACKED, first), SequenceCheck::Append);
    }
}

#[test]
fn forgotten_producers_continue_at_once_under_a_steady_leader() {
    let mut leader = TestLeader::new();
    leader.win_election();
    leader.now += Duration::from_secs(60);
    for producer_id in 0..1_500 {
        assert_eq!(leader.responses(producer_id, &[5, 6]), "ok ok");
    }
}

#[test]
fn a_forgotten_producers_batch_does_not_overtake_one_that_failed_here() {
    let mut leader = TestLeader::new();
    leader.reject(BatchSequence::new(9, 0, 4, 1));
    assert_eq!(leader.responses(9, &[5, 6, 4, 5, 6]), "0 0 ok ok ok");
}

#[test]
fn a_failed_batch_that_did_not_fit_into_the_table_is_not_overtaken() {
    let mut leader = TestLeader::new();
    (0..1_024).for_each(|id| leader.reject(BatchSequence::new(id, 0, 4, 1)));
    leader.now += Duration::from_secs(59);
    leader.reject(BatchSequence::new(2_000, 0, 4, 1));
    leader.now += Duration::from_secs(2);
    assert_eq!(leader.responses(2_000, &[5, 4, 4, 5]), "0 0 ok ok");
}

#[test]
fn a_client_that_renumbers_is_not_refused_for_a_leader_change() {
    let mut leader = TestLeader::new();
    leader.retry_behavior = RetryBehavior::Renumbers;
    leader.win_election();
    leader.reject(BatchSequence::new(8, 0, 4, 1));
    assert_eq!(leader.responses(9, &[5, 6, 8]), "ok ok 0");
    assert_eq!(leader.responses(8, &[5, 4, 5]), "0 ok ok");
    assert_eq!(leader.responses(TRACKED, &[5]), "0");
}

/// The producer's previous batch may have gone to the leader of the deleted topic.
#[test]
fn a_recreated_topic_asks_earlier_producers_for_one_retry() {
    let mut leader = TestLeader::new();
    leader.sequencer.on_created(leader.now);
    assert_eq!(leader.responses(9, &[5, 4, 4, 5]), "0 0 ok ok");
    assert_eq!(leader.responses(TRACKED, &[0]), "ok");
    leader.producers.remove(TRACKED);
    assert_eq!(leader.responses(TRACKED, &[1]), "ok");
    leader.now += Duration::from_secs(60);
    assert_eq!(leader.responses(8, &[5]), "ok");
}

/// Its first batch was refused for good where this leader cannot know it: by an ACL, or by another broker.
#[test]
fn a_client_that_keeps_its_epoch_may_begin_at_any_sequence() {
    let mut leader = TestLeader::new();
    leader.retry_behavior = RetryBehavior::KeepsEpoch;
    assert_eq!(leader.responses(TRACKED, &[1]), "ok");
    leader.win_election();
    assert_eq!(leader.responses(TRACKED + 1, &[1, 1]), "3 ok");
}

/// Java splits a batch that is too large, and its parts must come first.
#[test]
fn an_unknown_producer_continues_after_an_invalid_batch_with_one_retry() {
    for (producer_id, first) in [(TRACKED, 0), (9, 4)] {
        let invalid = BatchSequence::new(producer_id, 0, first, 2);
        let after_invalid = |batches: &[i32]| {
            let mut leader = TestLeader::new();
            leader.sequencer.on_invalid(&invalid);
            leader.reject(BatchSequence::new(producer_id, 0, first + 2, 1));
            let batches = Vec::from_iter(batches.iter().map(|n| first + n));
            leader.responses(producer_id, &batches)
        };
        assert_eq!(after_invalid(&[2, 2, 3]), "0 ok ok");
        assert_eq!(after_invalid(&[2, 0, 1, 2]), "0 ok ok ok");
    }
}

/// Their state expired under another leader, or the topic was deleted and created again.
#[test]
fn forgotten_producers_continue_after_a_leader_change_when_they_retry() {
    let mut leader = TestLeader::new();
    leader.win_election();
    leader.now += Duration::from_secs(3);
    let mut waiting = Vec::from_iter(0..1_500);
    for &producer_id in &waiting {
        for first in [5, 6] {
            assert!(is_retriable(&leader.send(producer_id, first)));
        }
    }
    // The leader remembers the rejections of 1,024 producers, so the others need a second retry.
    for left in [476, 0] {
        waiting.retain(|&id| [5, 6].map(|first| is_retriable(&leader.send(id, first)))[0]);
        assert_eq!(waiting.len(), left);
    }
    assert_eq!(leader.proposed.len(), 3_000);
}

#[test]
fn a_gap_is_reported_at_the_fifth_retry_of_any_batches() {
    let mut leader = TestLeader::new();
    assert_eq!(
        leader.responses(TRACKED, &[1, 2, 3, 4, 5, 6, 7, 0]),
        "0 0 0 0 0 0 0 ok"
    );
    assert_eq!(leader.responses(TRACKED, &[2, 2, 2, 2]), "0 0 0 0");
    leader.now += Duration::from_secs(3_600);
    assert_eq!(leader.responses(TRACKED, &[3, 3, 3, 4, 3]), "0 0 gap 0 gap");
}

#[test]
fn a_failure_a_success_and_a_new_term_restart_the_count() {
    let mut leader = TestLeader::new();
    let events: [fn(&mut TestLeader); 4] = [
        |_| {},
        |leader| leader.reject(BatchSequence::new(TRACKED, 0, 0, 1)),
        |leader| assert_eq!(leader.responses(TRACKED, &[0]), "ok"),
        |leader| leader.term += 1,
    ];
    for (event, delay) in events.into_iter().zip([0, 6, 6, 6]) {
        event(&mut leader);
        assert_eq!(
            leader.responses(TRACKED, &[5; 6]),
            format!("0 0 0 0 {delay} gap")
        );
    }
}

#[test]
fn the_gap_after_an_invalid_batch_is_reported_at_once() {
    let mut leader = TestLeader::new();
    assert_eq!(leader.responses(TRACKED, &[0]), "ok");
    for first in [1, 3] {
        leader
            .sequencer
            .on_invalid(&BatchSequence::new(TRACKED, 0, first, 2));
    }
    assert_eq!(leader.responses(TRACKED, &[5, 1, 5]), "gap ok 0");
    leader
        .sequencer
        .on_invalid(&BatchSequence::new(TRACKED, 0, 3, 2));
    assert_eq!(
        leader.responses(TRACKED, &[5]),
        "0",
        "batch 2 may still come"
    );
}

/// Requests to the previous leader fail when they time out, so the delay counts from the batch's arrival.
#[test]
fn the_last_retriable_error_is_delayed_for_a_minute_after_a_leader_change() {
    let mut leader = TestLeader::new();
    leader.win_election();
    for (n, delay) in [(0, 3), (1, 3), (2, 0)] {
        assert_eq!(
            leader.responses(TRACKED + n, &[5; 6]),
            format!("0 0 0 0 {delay} gap")
        );
        leader.now += Duration::from_secs(30);
    }
}

/// One client's partitions are refused one after the other, so delays that count from each batch would add up.
#[test]
fn the_wait_of_forgotten_producers_counts_from_the_election() {
    let mut leader = TestLeader::new();
    leader.win_election();
    leader.now += Duration::from_secs(1);
    for (n, responses) in [(0, "2 ok"), (1, "0 ok"), (2, "0 ok")] {
        assert_eq!(leader.responses(n, &[5, 5]), responses);
    }
}

#[test]
fn the_waits_for_abandoned_batches_overlap() {
    let mut leader = TestLeader::new();
    for n in 0..3 {
        leader.reject(BatchSequence::new(n, 0, 4, 1));
        assert_eq!(leader.responses(n, &[5]), "0");
    }
    for (n, responses) in [(0, "6 ok"), (1, "0 ok"), (2, "0 ok")] {
        assert_eq!(leader.responses(n, &[5, 5]), responses);
    }
}

#[test]
fn retries_after_short_request_timeouts_do_not_shorten_the_delay() {
    let mut leader = TestLeader::new();
    leader.win_election();
    for (producer_id, responses) in [(9, "3 ok"), (TRACKED, "3 gap")] {
        (0..20).for_each(|_| _ = leader.send(producer_id, 5));
        assert_eq!(leader.responses(producer_id, &[5, 5]), responses);
    }
}

#[test]
fn a_forgotten_producer_gets_time_to_resend_a_batch_that_failed_here() {
    for (failed, next) in [(4, 5), (i32::MAX - 1, 1)] {
        let mut leader = TestLeader::new();
        for _ in 0..3 {
            leader.reject(BatchSequence::new(9, 0, failed, 1));
            assert_eq!(leader.responses(9, &[next, next]), "0 6");
        }
        leader.win_election();
        assert_eq!(leader.responses(9, &[next; 3]), "0 6 ok");
    }
}

#[test]
fn a_producer_with_an_epoch_for_each_transaction_never_resumes() {
    let mut leader = TestLeader::new();
    let request = SequenceRequest {
        sequence: BatchSequence::new(9, 0, 5, 1),
        retry_behavior: RetryBehavior::Standard,
        verification: Some(VerificationState {
            bumps_epoch: true,
            verified: None,
        }),
        ticket: None,
    };
    assert!((0..5).all(|_| is_retriable(&leader.check(request))));
    assert!(matches!(
        leader.check(request),
        SequenceCheck::Reject(AppendError::OutOfOrderSequence { .. })
    ));
}

proptest! {
    /// The producer has up to five batches outstanding, and retries from the first uncommitted one at any time.
    #[test]
    fn a_producer_that_skips_nothing_sees_no_gap_and_makes_progress(steps in prop::collection::vec(0..12, 1..200)) {
        let (mut leader, mut next) = (TestLeader::new(), 0);
        for step in steps {
            let (committed, mut checks) = (leader.log.len() as i32, Vec::new());
            next = next.max(committed - 1);
            match step {
                0 => next = next.min(committed),
                1 => leader.proposed.drain(..).for_each(|(_, status)| status.set_rejected()),
                2 => (leader.term, leader.proposed) = (leader.term + 1, VecDeque::new()),
                3 if !leader.deferred.is_empty() => leader.cancel(0),
                4 if next < committed + 5 => {
                    leader.reject(BatchSequence::new(9, 0, next, 1));
                    next += 1;
                }
                5..=9 if next < committed + 5 => {
                    checks.push(leader.send(9, next));
                    next += 1;
                }
                _ => leader.commit(),
            }
            checks.extend(leader.recheck());
            for check in checks {
                if let SequenceCheck::Reject(AppendError::OutOfOrderSequence { found, expected, .. }) = check {
                    prop_assert!(found < expected, "a gap before {found}");
                }
            }
        }
        while !leader.proposed.is_empty() {
            leader.commit();
            leader.recheck();
        }
        let committed = leader.log.len() as i32;
        prop_assert_eq!(leader.send(9, committed), SequenceCheck::Append);
        prop_assert_eq!(leader.log, Vec::from_iter(0..committed));
    }
}
