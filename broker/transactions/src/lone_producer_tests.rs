//! A producer that is alone, and ends its transactions in time, by the rules of KIP-890: whatever becomes of its requests, of their
//! answers and of its coordinator, nobody tells it that it was replaced, or that there is nothing to end. If it is late, it
//! aborts its transaction, and goes on.

use crate::codec;
use crate::metadata::{TransactionMetadata, TxnError};
use crate::random_tests::{TIMEOUT, World};
use logd_coordinator::{Millis, Producer, WriteError};
use proptest::prelude::*;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;

/// Its epochs are used up after a few transactions.
const FIRST_EPOCH: i16 = i16::MAX - 6;

#[derive(Debug, Clone, Copy)]
enum Act {
    /// It looks for its answer, and asks on. If it is impatient, it asks again.
    Ask {
        is_impatient: bool,
    },
    /// A copy of what it asked so many questions ago arrives.
    Again(usize),
    Write,
    Refuse,
    /// The coordinator is lost with a write on its way, which the log has taken or not.
    Lose {
        is_written: bool,
    },
    Mark,
    Pass(Millis),
    /// Nobody has ended the transaction in time.
    BeLate,
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let act = prop_oneof![
        8 => any::<bool>().prop_map(|is_impatient| Act::Ask { is_impatient }),
        2 => (0..5_usize).prop_map(Act::Again),
        8 => Just(Act::Write),
        1 => Just(Act::Refuse),
        2 => any::<bool>().prop_map(|is_written| Act::Lose { is_written }),
        5 => Just(Act::Mark),
        2 => prop_oneof![Just(50), Just(150), Just(250)].prop_map(Act::Pass),
        1 => Just(Act::BeLate),
    ];
    prop::collection::vec(act, 1..300)
}

#[derive(Debug, Clone, Copy)]
enum Question {
    Add(i32),
    End(bool),
}

enum Waiting {
    Added(Receiver<Result<u64, TxnError>>),
    Ended(Receiver<Result<Option<Producer>, TxnError>>),
}

struct Lone {
    producer: Producer,
    asks: Question,
    waits: Option<Waiting>,
    asked: Vec<(Producer, Question)>,
    transactions: i32,
    began: Millis,
    is_late: bool,
}

impl Lone {
    fn ask(&mut self, world: &mut World) {
        self.asked.push((self.producer, self.asks));
        self.waits = Some(asked(world, self.producer, self.asks));
    }

    fn next(&mut self, next: Option<Producer>, now: Millis) {
        self.asks = match self.asks {
            Question::Add(index) if index < self.transactions % 3 => Question::Add(index + 1),
            Question::Add(_) => Question::End(self.transactions % 4 != 3),
            Question::End(_) => {
                self.producer = next.expect("a fresh producer id was there");
                assert!(self.producer.1 < i16::MAX, "the last epoch is nobody's");
                (self.transactions, self.began) = (self.transactions + 1, now);
                self.is_late = false;
                Question::Add(0)
            }
        };
    }

    fn go_on(&mut self, world: &mut World, is_impatient: bool) -> Result<(), String> {
        let answer = match &mut self.waits {
            None => Err(TryRecvError::Closed),
            Some(Waiting::Added(answer)) => answer.try_recv().map(|told| told.map(|_| None)),
            Some(Waiting::Ended(answer)) => answer.try_recv(),
        };
        match answer {
            Err(TryRecvError::Empty) if !is_impatient => return Ok(()),
            Err(_) | Ok(Err(TxnError::ConcurrentTransactions | TxnError::NotAvailable)) => {}
            Ok(Err(_)) if self.is_late && !matches!(self.asks, Question::End(false)) => {
                self.asks = Question::End(false);
            }
            Ok(Err(why)) => return Err(format!("{:?} of {:?}: {why}", self.asks, self.producer)),
            Ok(Ok(next)) => self.next(next, world.clock.load(Ordering::Relaxed)),
        }
        self.ask(world);
        Ok(())
    }
}

fn asked(world: &mut World, producer: Producer, question: Question) -> Waiting {
    match question {
        Question::Add(index) => Waiting::Added(world.add(producer, index)),
        Question::End(commits) => Waiting::Ended(world.end(producer, commits, true)),
    }
}

proptest! {
    #[test]
    fn who_is_alone_and_in_time_is_never_told_that_its_transaction_is_over(acts in acts()) {
        let mut world = World::new();
        drop(world.begin(None));
        let begun = TransactionMetadata {
            epoch: FIRST_EPOCH,
            ..world.there()
        };
        world.log.push(codec::encode(&"pay".into(), Some(&begun)));
        world.crash();
        let mut lone = Lone {
            producer: begun.producer(),
            asks: Question::Add(0),
            waits: None,
            asked: Vec::new(),
            transactions: 0,
            began: 0,
            is_late: false,
        };
        for act in acts {
            match act {
                Act::Ask { is_impatient } => {
                    let went_on = lone.go_on(&mut world, is_impatient);
                    prop_assert!(went_on.is_ok(), "{went_on:?}");
                }
                Act::Again(ago) => {
                    if let Some((producer, question)) = lone.asked.iter().rev().nth(ago) {
                        drop(asked(&mut world, *producer, *question));
                    }
                }
                Act::Write => world.write(Ok(())),
                Act::Refuse => world.write(Err(WriteError::Unavailable)),
                Act::Lose { is_written } => world.lose(is_written),
                Act::Mark => world.mark(),
                Act::Pass(span) => {
                    let now = world.clock.load(Ordering::Relaxed);
                    if now + span < lone.began + TIMEOUT {
                        world.pass(span);
                    }
                }
                Act::BeLate if lone.is_late => {}
                Act::BeLate => {
                    lone.is_late = true;
                    world.pass(TIMEOUT);
                }
            }
        }
    }
}
