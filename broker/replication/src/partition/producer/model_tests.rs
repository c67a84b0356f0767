//! Explores every interleaving of a modelled client and the real [`ProducerSequencer`].
//!
//! The faults: a batch fails at the leader; the leader changes, and the open requests fail; the application abandons a
//! batch; the client numbers from 0 again in the same epoch. Batches commit at once, and the search of the log is ideal.
//! A stalled client thread can stall for any time, so the delays of responses prevent nothing here.

use super::*;
use crate::partition::AppendError;
use crate::raft::{ProposalStatus, Role};
use std::collections::{BTreeSet, HashMap};
use tokio::time::Instant;

const PRODUCER: i64 = 9;
const BATCHES: usize = 4;
const IN_FLIGHT_MAX: usize = 2;
const FAULTS: u8 = 2;

/// Instead of five, so that four batches reach beyond them.
const REMEMBERED: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Client {
    Java,
    /// As Java, and numbers from 0 again as franz-go can.
    Renumbering,
    Librdkafka,
    /// Retries later batches while the thread that holds a failed one is stalled.
    StalledLibrdkafka,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum History {
    New,
    Known,
    Forgotten,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Violation {
    Lost,
    Duplicated,
    Reordered,
    Fatal,
    Stuck,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Batch {
    epoch: i16,
    sequence: i32,
    number: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Event {
    Check(Batch),
    Fail(Batch),
    LeaderChange,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Response {
    Success,
    Retry,
    OutOfOrder,
}

#[derive(Debug)]
struct Leader {
    sequencer: ProducerSequencer,
    producers: ProducerStates,
    log: Vec<Batch>,
    term_start: usize,
    now: Instant,
}

impl Leader {
    fn new(history: History, now: Instant) -> Self {
        let mut producers = ProducerStates::default();
        if history != History::New {
            producers.record(BatchSequence::new(PRODUCER, 0, 0, 1), 0, 0, 0);
        }
        producers.retain(|_| history == History::Known);
        Self {
            sequencer: ProducerSequencer::default(),
            producers,
            log: Vec::new(),
            term_start: 0,
            now,
        }
    }

    fn handle(&mut self, event: Event) -> Response {
        let sequence = |batch: Batch| BatchSequence::new(PRODUCER, batch.epoch, batch.sequence, 1);
        match event {
            Event::Check(batch) => return self.check(batch, sequence(batch)),
            Event::Fail(batch) => self
                .sequencer
                .on_rejected(BatchSource::Idempotent(sequence(batch)), self.now),
            Event::LeaderChange => {
                (self.sequencer, self.term_start) = (ProducerSequencer::default(), self.log.len());
                for leader in [2, 1] {
                    let role = Role {
                        term: 1,
                        leader: Some(leader),
                        expected: None,
                        serving: leader == 1,
                    };
                    self.sequencer.on_role_change(1, role, self.now);
                }
            }
        }
        Response::Retry
    }

    fn check(&mut self, batch: Batch, sequence: BatchSequence) -> Response {
        let request = SequenceRequest {
            sequence,
            retry_behavior: RetryBehavior::Standard,
            verification: None,
            ticket: None,
        };
        let committed = CommittedState {
            producers: &self.producers,
            transactions: &TransactionStates::default(),
            tracked_ids: &|| 0..i64::MAX,
        };
        match self.sequencer.check(&request, 1, committed, self.now) {
            SequenceCheck::Append => {
                self.sequencer
                    .on_proposed(sequence, ProposalStatus::default());
                self.producers.record(sequence, 0, 0, 0);
                self.producers.retain_states(|_, producer| {
                    let surplus = producer.batches.len().saturating_sub(REMEMBERED);
                    producer.batches.drain(..surplus);
                    true
                });
                self.log.push(batch);
                Response::Success
            }
            SequenceCheck::Duplicate(_) => Response::Success,
            SequenceCheck::SearchLog(_) if self.log[..self.term_start].contains(&batch) => {
                Response::Success
            }
            SequenceCheck::SearchLog(_)
            | SequenceCheck::Reject(AppendError::OutOfOrderSequence { .. }) => Response::OutOfOrder,
            SequenceCheck::RejectAt(at, _) => {
                self.now = at;
                Response::Retry
            }
            SequenceCheck::Reject(AppendError::RetryInOrder { .. }) => Response::Retry,
            other => panic!("{other:?}"),
        }
    }
}

/// Numbers the leader's states. A sequencer can be neither cloned nor compared, so each state is reached by replaying its
/// events, and is recognized by its `Debug` output.
struct LeaderStates {
    history: History,
    start: Instant,
    /// The events that lead to each state, and its log.
    states: Vec<(Vec<Event>, Vec<Batch>)>,
    numbers: HashMap<String, usize>,
    transitions: HashMap<(usize, Event), (usize, Response)>,
}

impl LeaderStates {
    fn handle(&mut self, state: &mut usize, event: Event) -> Response {
        let (next, response) = *self.transitions.entry((*state, event)).or_insert_with(|| {
            let mut leader = Leader::new(self.history, self.start);
            let mut events = self.states[*state].0.clone();
            events.iter().for_each(|event| _ = leader.handle(*event));
            let response = leader.handle(event);
            events.push(event);
            let next = self
                .numbers
                .entry(format!("{leader:?}"))
                .or_insert_with(|| {
                    self.states.push((events, leader.log));
                    self.states.len() - 1
                });
            (*next, response)
        });
        *state = next;
        response
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Status {
    #[default]
    Unsent,
    Sent,
    /// Its request to the previous leader is lost, and the client has not queued it again yet.
    Stalled,
    Requeued,
    Delivered,
    Abandoned,
}
use Status::{Abandoned, Delivered, Requeued, Sent, Stalled, Unsent};

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct World {
    status: [Status; BATCHES],
    epoch: i16,
    /// A batch's sequence is its number plus this.
    shift: i32,
    needs_epoch: bool,
    is_fatal: bool,
    requests: Vec<Batch>,
    responses: Vec<(usize, Response)>,
    leader: usize,
    faults: u8,
}

impl World {
    fn with_status(&self, statuses: &[Status]) -> Vec<usize> {
        (0..BATCHES)
            .filter(|n| statuses.contains(&self.status[*n]))
            .collect()
    }

    fn set(&mut self, batches: &[usize], status: Status) {
        batches.iter().for_each(|n| self.status[*n] = status);
    }

    fn receive(&mut self, is_java: bool) {
        let (n, response) = self.responses.remove(0);
        let is_overtaken = self.status[n..].contains(&Delivered);
        let before = n.checked_sub(1).map_or(Delivered, |m| self.status[m]);
        self.status[n] = Requeued;
        match response {
            Response::Retry => {}
            Response::Success if is_java => self.status[n] = Delivered,
            Response::Success => {
                let implied = self.status[..=n].iter_mut().filter(|s| **s == Requeued);
                implied.for_each(|status| *status = Delivered);
            }
            Response::OutOfOrder if is_java => {
                self.needs_epoch |= !is_overtaken && matches!(before, Delivered | Abandoned)
            }
            Response::OutOfOrder => {
                (self.needs_epoch, self.is_fatal) = (true, is_overtaken || before == Delivered)
            }
        }
    }

    fn successors(&self, client: Client, leaders: &mut LeaderStates) -> Vec<Self> {
        let is_java = matches!(client, Client::Java | Client::Renumbering);
        let (sent, stalled) = (self.with_status(&[Sent]), self.with_status(&[Stalled]));
        let is_drained = sent.is_empty() && stalled.is_empty();
        let mut all = Vec::new();
        let mut step = |is_possible: bool, faults: u8, change: &mut dyn FnMut(&mut Self)| {
            if is_possible && self.faults + faults <= FAULTS {
                let mut next = self.clone();
                next.faults += faults;
                change(&mut next);
                all.push(next);
            }
        };
        step(!stalled.is_empty(), 0, &mut |w| w.set(&stalled, Requeued));
        step(!self.responses.is_empty(), 0, &mut |w| w.receive(is_java));
        if let Some(&n) = self.with_status(&[Unsent, Requeued]).first() {
            // Java retries only its earliest open batch. librdkafka first waits for the later ones.
            let may_retry = match is_java {
                true => sent.iter().chain(&stalled).all(|m| *m > n),
                false => {
                    sent.iter().all(|m| *m < n)
                        && (stalled.is_empty() || client == Client::StalledLibrdkafka)
                }
            };
            let may_send = sent.len() < IN_FLIGHT_MAX && (self.status[n] == Unsent || may_retry);
            step(may_send && !self.needs_epoch, 0, &mut |w| {
                w.status[n] = Sent;
                w.requests.push(Batch {
                    epoch: w.epoch,
                    sequence: n as i32 + w.shift,
                    number: n,
                });
            });
            step(self.needs_epoch && is_drained, 0, &mut |w| {
                (w.epoch, w.shift, w.needs_epoch) = (w.epoch + 1, -(n as i32), false);
            });
            step(self.status[n] == Requeued && is_drained, 1, &mut |w| {
                w.status[n] = Abandoned
            });
            // A remembered sequence is taken for a duplicate without a comparison, as in Kafka.
            let renumbers = client == Client::Renumbering
                && self.status == [Delivered, Delivered, Delivered, Unsent]
                && n as i32 + self.shift > REMEMBERED as i32;
            step(renumbers, 1, &mut |w| w.shift = -(n as i32));
        }
        if let Some(&batch) = self.requests.first() {
            for (faults, event) in [(0, Event::Check(batch)), (1, Event::Fail(batch))] {
                step(true, faults, &mut |w| {
                    w.requests.remove(0);
                    w.responses
                        .push((batch.number, leaders.handle(&mut w.leader, event)));
                });
            }
        }
        step(true, 1, &mut |w| {
            leaders.handle(&mut w.leader, Event::LeaderChange);
            (w.requests, w.responses) = (Vec::new(), Vec::new());
            w.set(&sent, Stalled);
            if !is_java {
                w.set(&sent[..sent.len().saturating_sub(1)], Requeued);
            }
        });
        all
    }

    fn violation(&self, log: &[Batch]) -> Option<Violation> {
        let copies = |n: usize| log.iter().filter(|batch| batch.number == n).count();
        let checks = [
            (self.is_fatal, Violation::Fatal),
            (
                (0..BATCHES).any(|n| self.status[n] == Delivered && copies(n) == 0),
                Violation::Lost,
            ),
            ((0..BATCHES).any(|n| copies(n) > 1), Violation::Duplicated),
            (
                !log.is_sorted_by_key(|batch| batch.number),
                Violation::Reordered,
            ),
        ];
        checks
            .into_iter()
            .find_map(|(found, violation)| found.then_some(violation))
    }
}

fn explore(client: Client, history: History) -> Vec<Violation> {
    let mut leaders = LeaderStates {
        history,
        start: Instant::now(),
        states: vec![(Vec::new(), Vec::new())],
        numbers: HashMap::new(),
        transitions: HashMap::new(),
    };
    let start = World {
        shift: i32::from(history != History::New),
        ..World::default()
    };
    let (mut numbers, mut unexplored) = (HashMap::from([(start.clone(), 0)]), vec![(start, 0)]);
    let (mut predecessors, mut ends, mut found) = (vec![Vec::new()], Vec::new(), BTreeSet::new());
    while let Some((world, number)) = unexplored.pop() {
        assert!(numbers.len() < 1_000_000, "the states are unbounded");
        let violation = world.violation(&leaders.states[world.leader].1);
        if violation.is_some() || world.with_status(&[Delivered, Abandoned]).len() == BATCHES {
            found.extend(violation);
            ends.push(number);
            continue;
        }
        for next in world.successors(client, &mut leaders) {
            let next = *numbers.entry(next).or_insert_with_key(|next| {
                unexplored.push((next.clone(), predecessors.len()));
                predecessors.push(Vec::new());
                predecessors.len() - 1
            });
            predecessors[next].push(number);
        }
    }
    let mut can_end = vec![false; numbers.len()];
    while let Some(number) = ends.pop() {
        can_end[number] = true;
        ends.append(&mut predecessors[number]);
    }
    found.extend(can_end.contains(&false).then_some(Violation::Stuck));
    println!(
        "{client:?}, {history:?}: {} states, {found:?}",
        numbers.len()
    );
    Vec::from_iter(found)
}

#[test]
fn clients_that_retry_in_order_store_each_batch_once() {
    for client in [Client::Java, Client::Renumbering, Client::Librdkafka] {
        for history in [History::New, History::Known, History::Forgotten] {
            assert_eq!(explore(client, history), [], "{client:?}, {history:?}");
        }
    }
}

/// It sends the same requests as one that has abandoned a batch. `docs/delivery-guarantees.md` states these limits.
#[test]
fn a_stalled_client_loses_a_batch_only_if_it_is_forgotten() {
    use Violation::{Duplicated, Fatal, Lost, Reordered};
    let violations = |history| explore(Client::StalledLibrdkafka, history);
    assert_eq!(violations(History::New), [Duplicated]);
    assert_eq!(violations(History::Known), [Duplicated]);
    assert_eq!(
        violations(History::Forgotten),
        [Lost, Duplicated, Reordered, Fatal]
    );
}
