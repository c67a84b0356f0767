//! The state transitions of one transactional id.

use crate::metadata::*;
use logd_coordinator::Producer;

const ID: i64 = 40;

fn at(state: TransactionState, epoch: i16) -> TransactionMetadata {
    let begun = TransactionMetadata::new(ID, 0, 60_000);
    TransactionMetadata {
        epoch,
        state,
        round: 5,
        ..begun
    }
}

fn partitions(topic: &str, indexes: &[i32]) -> Partitions {
    Partitions::from([(topic.into(), indexes.iter().copied().collect())])
}

fn begin(expected: Option<Producer>, fresh_id: Option<i64>) -> InitProducer {
    InitProducer {
        timeout: 1_000,
        expected,
        fresh_id,
    }
}

fn ending(producer: Producer, commits: bool, new_epochs: bool) -> EndTransaction {
    EndTransaction {
        producer,
        commits,
        new_epochs,
        fresh_id: None,
    }
}

fn next<T: std::fmt::Debug>(decision: Decision<T>) -> (TransactionMetadata, T) {
    match decision {
        Ok(Transition::Write(next, answer)) => (*next, answer),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_id_gets_a_producer_id_and_each_start_after_that_a_new_epoch() {
    assert_eq!(
        init(None, 1, &begin(None, None)),
        Ok(Transition::NeedsProducerId)
    );
    let (first, answer) = next(init(None, 1, &begin(None, Some(ID))));
    assert_eq!((answer, first.state), ((ID, 0), TransactionState::Empty));
    let (second, answer) = next(init(Some(&first), 2, &begin(None, None)));
    assert_eq!((answer, second.timeout), ((ID, 1), 1_000));
}

#[test]
fn who_goes_on_after_an_error_gets_the_same_answer_twice_and_who_was_replaced_none() {
    let s = at(TransactionState::CompleteAbort, 3);
    let goes_on = begin(Some((ID, 3)), None);
    let (bumped, answer) = next(init(Some(&s), 1, &goes_on));
    assert_eq!(answer, (ID, 4));
    assert_eq!(
        init(Some(&bumped), 2, &goes_on),
        Ok(Transition::Unchanged((ID, 4)))
    );
    let (successor, _) = next(init(Some(&bumped), 3, &begin(None, None)));
    let writing = TransactionMetadata {
        state: TransactionState::Ongoing,
        ..successor.clone()
    };
    for old in [(ID, 3), (ID, 4), (ID + 1, 5)] {
        for successor in [&successor, &writing] {
            let refused = init(Some(successor), 4, &begin(Some(old), None));
            assert_eq!(refused, Err(TxnError::Fenced), "{old:?}");
        }
    }
}

#[test]
fn a_successor_aborts_what_is_open_and_waits_for_it() {
    let open = at(TransactionState::Ongoing, 3);
    let first = init(Some(&open), 1, &begin(None, None));
    let Ok(Transition::AbortFirst(ending)) = first else {
        panic!("{first:?}")
    };
    assert_eq!(
        (ending.state, ending.epoch),
        (TransactionState::PrepareAbort, 4)
    );
    let waits = init(Some(&ending), 2, &begin(None, None));
    assert_eq!(waits, Ok(Transition::Wait));
    let over = ending.completed(3);
    let (_, answer) = next(init(Some(&over), 4, &begin(None, None)));
    assert_eq!(answer, (ID, 5), "the epoch between was nobody's");
}

#[test]
fn the_first_partition_begins_a_transaction_and_known_ones_change_nothing() {
    let add_to = |s: &TransactionMetadata, wanted| {
        let producer = s.producer();
        add(
            Some(s),
            9,
            &AddPartitions {
                producer,
                partitions: wanted,
            },
            77,
        )
    };
    let (one, round) = next(add_to(
        &at(TransactionState::CompleteCommit, 0),
        partitions("a", &[1]),
    ));
    assert_eq!(
        (one.state, one.started, round),
        (TransactionState::Ongoing, 9, 77)
    );
    assert_eq!(
        add_to(&one, partitions("a", &[1])),
        Ok(Transition::Unchanged(77))
    );
    let (two, round) = next(add_to(&one, partitions("b", &[0, 2])));
    assert_eq!((two.partitions.len(), round), (2, 77));
    let other = AddPartitions {
        producer: (ID, 1),
        partitions: partitions("a", &[1]),
    };
    assert_eq!(add(Some(&two), 9, &other, 78), Err(TxnError::Fenced));
    assert_eq!(add(None, 9, &other, 78), Err(TxnError::ProducerIdMismatch));
}

#[test]
fn only_partitions_of_the_open_transaction_are_confirmed() {
    let asked = |topic| AddPartitions {
        producer: (ID, 0),
        partitions: partitions(topic, &[1]),
    };
    let mut open = at(TransactionState::Ongoing, 0);
    open.partitions = partitions("a", &[1]);
    assert_eq!(
        verify(Some(&open), &asked("a")),
        Ok(Transition::Unchanged(5))
    );
    assert_eq!(verify(Some(&open), &asked("b")), Err(TxnError::NotAdded));
    let ending = open.fenced(1);
    assert_eq!(verify(Some(&ending), &asked("a")), Ok(Transition::Wait));
    let over = at(TransactionState::CompleteCommit, 0);
    assert_eq!(verify(Some(&over), &asked("a")), Err(TxnError::NotAdded));
}

#[test]
fn trap_47_old_clients_end_what_is_open_and_nothing_else() {
    use TransactionState::*;
    let ended = |state, commits| {
        let s = at(state, 2);
        end(Some(&s), 1, &ending((ID, 2), commits, false))
    };
    for commits in [true, false] {
        let (next, answer) = next(ended(Ongoing, commits));
        assert_eq!(
            (next.state, answer),
            (TransactionState::preparing(commits), (ID, 2))
        );
        for state in [PrepareCommit, PrepareAbort] {
            assert_eq!(ended(state, commits), Ok(Transition::Wait));
        }
        assert_eq!(ended(Empty, commits), Err(TxnError::InvalidState));
    }
    assert_eq!(
        ended(CompleteCommit, true),
        Ok(Transition::Unchanged((ID, 2)))
    );
    assert_eq!(
        ended(CompleteAbort, false),
        Ok(Transition::Unchanged((ID, 2)))
    );
    assert_eq!(ended(CompleteCommit, false), Err(TxnError::InvalidState));
    assert_eq!(ended(CompleteAbort, true), Err(TxnError::InvalidState));
}

/// The table of KIP-890, for a producer whose epoch was 6 before it ended its last transaction, and is 7 now.
#[test]
fn with_new_epochs_a_repeated_end_is_told_from_the_next_one() {
    use TxnError::*;
    let ended = |state, epoch, commits| {
        let s = at(state, 7);
        end(Some(&s), 1, &ending((ID, epoch), commits, true))
    };
    for (state, repeated_abort, repeated_commit) in [
        (TransactionState::Empty, Err(Fenced), Err(Fenced)),
        (TransactionState::CompleteAbort, Ok(()), Err(Fenced)),
        (TransactionState::CompleteCommit, Err(InvalidState), Ok(())),
    ] {
        let stays =
            |outcome: Result<(), TxnError>| outcome.map(|()| Transition::Unchanged((ID, 7)));
        assert_eq!(ended(state, 6, false), stays(repeated_abort));
        assert_eq!(ended(state, 6, true), stays(repeated_commit));
        let (next, answer) = next(ended(state, 7, false));
        assert_eq!(
            (next.state, answer),
            (TransactionState::CompleteAbort, (ID, 8))
        );
        assert_eq!(ended(state, 7, true), Err(InvalidState));
        assert_eq!(ended(state, 5, false), Err(Fenced));
    }
    let (next, answer) = next(ended(TransactionState::Ongoing, 7, true));
    assert_eq!(
        (next.state, next.epoch),
        (TransactionState::PrepareCommit, 8)
    );
    assert_eq!(answer, (ID, 8));
    assert_eq!(ended(TransactionState::Ongoing, 6, true), Err(Fenced));
}

#[test]
fn trap_48_a_new_producer_id_comes_with_the_end_that_uses_up_the_last_epoch() {
    let last = at(TransactionState::Ongoing, EPOCH_MAX);
    let commit = ending((ID, EPOCH_MAX), true, true);
    assert_eq!(
        end(Some(&last), 1, &commit),
        Ok(Transition::NeedsProducerId)
    );
    let fresh = EndTransaction {
        fresh_id: Some(90),
        ..commit.clone()
    };
    let (prepared, answer) = next(end(Some(&last), 1, &fresh));
    assert_eq!((prepared.producer(), answer), ((ID, i16::MAX), (90, 0)));
    let over = prepared.completed(2);
    assert_eq!(over.producer(), (90, 0));
    let repeated = end(Some(&over), 3, &commit);
    assert_eq!(
        repeated,
        Ok(Transition::Unchanged((90, 0))),
        "the answer was lost"
    );
    let goes_on = begin(Some((ID, EPOCH_MAX)), None);
    assert_eq!(
        init(Some(&over), 3, &goes_on),
        Ok(Transition::Unchanged((90, 0)))
    );

    assert_eq!(
        last.fenced(1).epoch,
        i16::MAX,
        "there is room to replace it"
    );
    let replaced = last.fenced(1).completed(2);
    let late = ending((ID, EPOCH_MAX), false, true);
    assert_eq!(
        end(Some(&replaced), 3, &late),
        Ok(Transition::NeedsProducerId)
    );
    let fresh = EndTransaction {
        fresh_id: Some(92),
        ..late.clone()
    };
    let (moved, answer) = next(end(Some(&replaced), 3, &fresh));
    assert_eq!(answer, (92, 0), "the last epoch is nobody's");
    let nobody = ending((ID, i16::MAX), false, true);
    assert_eq!(end(Some(&replaced), 3, &nobody), Err(TxnError::Fenced));
    assert_eq!(
        end(Some(&moved), 4, &late),
        Ok(Transition::Unchanged((92, 0)))
    );
    let successor = init(Some(&replaced), 3, &begin(None, Some(91)));
    assert_eq!(next(successor).1, (91, 0));
}

#[test]
fn a_producer_that_recovers_in_its_last_epoch_gets_a_new_producer_id() {
    let aborted = at(TransactionState::Ongoing, EPOCH_MAX)
        .aborted(1)
        .completed(2);
    let recover = begin(Some((ID, EPOCH_MAX)), Some(90));
    let (rotated, producer) = next(init(Some(&aborted), 3, &recover));
    assert_eq!(producer, (90, 0));
    assert_eq!(
        init(Some(&rotated), 4, &recover),
        Ok(Transition::Unchanged(producer))
    );
}
