use super::expiration::{ACTIVE_MS, ProducerLimits};
use super::state::SequenceMatch;
use super::*;
use crate::partition::state::{CommitProgress, LOG_START};
use crate::partition::tests::{numbered, open_with_clock, produce};
use crate::partition::transactions_tests::records;
use crate::partition::{MirrorPhase, Partition, PartitionState};
use crate::raft::{Apply, Committed, ControlKind, EntryKind};
use bytes::BytesMut;
use logd_storage::{EntryId, Kind};
use proptest::prelude::*;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const DAY_MS: i64 = 86_400_000;

fn ids(producers: &ProducerStates) -> Vec<i64> {
    producers.active().iter().map(|p| p.id).collect()
}

fn reloaded(producers: &ProducerStates) -> ProducerStates {
    let mut out = BytesMut::new();
    producers.encode(&mut out);
    let decoded = ProducerStates::decode(&mut out.freeze()).unwrap();
    ProducerStates {
        limits: producers.limits,
        ..decoded
    }
}

/// The state of a new replica, which applies the whole log, or a snapshot and the rest, in one instant.
fn new_replica(leader: &Partition, snapshot: Option<EntryId>) -> PartitionState {
    let log = &leader.replica.log;
    let mut state = PartitionState::new(
        log.clone(),
        CommitProgress::new(),
        Arc::new(|| DAY_MS),
        Arc::new(|| 1_000),
    );
    if let Some(point) = snapshot {
        let bytes = leader.raft().with_owner(|state| state.snapshot_at(point));
        state.restore(bytes, snapshot).unwrap();
    }
    let first = snapshot.map_or(log.bounds().first_index, |point| point.index + 1);
    for index in first..=log.bounds().last.unwrap().index {
        let entry = log.entries(index, index + 1, usize::MAX).unwrap().remove(0);
        let kind = match entry.kind {
            Kind::Data => EntryKind::Data,
            Kind::Control(..2) => continue,
            Kind::Control(number) => EntryKind::Control(ControlKind::new(number)),
        };
        let entry = Committed {
            term: entry.id.term,
            index,
            kind,
            base_offset: entry.base_offset,
            records: entry.records,
            max_timestamp: entry.max_timestamp,
            head: &entry.head,
            body: &entry.body,
        };
        state.apply(entry).unwrap();
    }
    state
}

#[test]
fn a_stored_state_above_the_limits_keeps_active_producers_and_open_transactions() {
    let mut producers = ProducerStates::default();
    (producers.limits.retained, producers.limits.saved) = (2, 4);
    for id in 0..8 {
        producers.record(BatchSequence::new(id, 0, 0, 1), id, -id, id);
    }
    let (mut producers, has_open) = (reloaded(&producers), |id| id == 1);
    assert!(!producers.expire(ACTIVE_MS - 1, DAY_MS, has_open));
    assert_eq!(
        ids(&producers.to_save(8, DAY_MS, has_open)),
        [1, 4, 5, 6, 7]
    );
    for (now, left) in [
        (ACTIVE_MS + 4, &[1, 5, 6, 7][..]),
        (DAY_MS, &[1, 6, 7]),
        (2 * DAY_MS, &[1]),
    ] {
        assert!(producers.expire(now, DAY_MS, has_open));
        assert_eq!(ids(&producers), left);
    }
}

#[test]
fn the_largest_saved_state_fits_into_a_peer_message() {
    let (mut producers, mut transactions) =
        (ProducerStates::default(), TransactionStates::default());
    (0..9).for_each(|first| producers.record(BatchSequence::new(7, 0, first, 1), 0, 0, 0));
    transactions.ended(7, 0);
    let mut one = BytesMut::new();
    producers.encode(&mut one);
    transactions.encode(&mut one);
    assert!(one.len() * ProducerLimits::default().saved < 96 << 20);
}

#[test]
fn a_replica_that_outlasts_its_leaders_expiration_finds_no_false_duplicate() {
    let (mut follower, batch) = (ProducerStates::default(), |first| {
        BatchSequence::new(7, 0, first, 1)
    });
    for (offset, first) in (0..).zip([0, 1, 0]) {
        follower.record(batch(first), offset, 0, 0);
    }
    assert_eq!(follower.check(&batch(1)), SequenceMatch::Next);
}

proptest! {
    /// The leader's clock steps either way, either replica restarts, and writes overtake the command.
    #[test]
    fn the_command_removes_no_producer_that_the_leader_keeps(steps in prop::collection::vec((0..9, 0..6_i64, -2..6_i64), 1..80)) {
        let (mut leader, mut follower) = (ProducerStates::default(), ProducerStates::default());
        leader.limits.retained = 2;
        let (mut now, mut below, has_open) = (0, 0, |id| id == 0);
        for (offset, (step, id, elapsed)) in (0..).zip(steps) {
            now += elapsed * ACTIVE_MS / 8;
            match step {
                0 => leader = reloaded(&leader),
                1 => follower = reloaded(&follower),
                2 => {
                    let found = leader.expired_below(offset, now, 2 * ACTIVE_MS, has_open);
                    prop_assert_eq!(found.0, leader.expire(now, 2 * ACTIVE_MS, has_open));
                    below = found.1;
                }
                3 => follower.expire_below(below, has_open),
                _ => for replica in [&mut leader, &mut follower] {
                    match step {
                        4 | 5 => replica.fence(id, i16::from(step == 5), offset, now),
                        _ => replica.record(BatchSequence::new(id, 0, 0, 1), offset, 0, now),
                    }
                },
            }
            prop_assert!(ids(&leader).into_iter().all(|id| follower.knows(id)));
        }
    }
}

#[tokio::test]
async fn a_new_replica_knows_only_the_leaders_producers_whatever_their_timestamps() {
    let (_dir, leader, now) = open_with_clock().await;
    records(&leader, 7, 0, &[1]).await;
    produce(&leader, numbered(8, 0)).await.unwrap();
    now.store(1_000, Relaxed);
    produce(&leader, numbered(9, 0)).await.unwrap();
    leader.writer().expire_producers(true).await.unwrap();
    assert_eq!(ids(new_replica(&leader, None).producers()), [7, 9]);
    assert!(
        leader
            .raft()
            .with_owner(|state| state.expiration_command(true))
            .is_none()
    );
}

#[tokio::test]
async fn below_level_15_an_idle_partition_expires_producers_with_an_older_command() {
    let (_dir, leader, now) = open_with_clock().await;
    let next_command = || {
        leader
            .raft()
            .with_owner(|state| state.expiration_command(false))
            .map(|c| c.kind)
    };
    produce(&leader, numbered(8, 0)).await.unwrap();
    now.store(1_000, Relaxed);
    assert_eq!(next_command(), Some(EntryKind::Control(LOG_START)));
    leader.writer().expire_producers(false).await.unwrap();
    assert_eq!(
        (
            leader.producers(),
            leader.offsets().log_start,
            next_command()
        ),
        (0, 0, None)
    );
}

#[tokio::test]
async fn an_expired_producer_continues_at_any_sequence() {
    let (_dir, leader, now) = open_with_clock().await;
    for (offset, first) in (0..).zip([0, 0, 5]) {
        assert_eq!(
            produce(&leader, numbered(9, first))
                .await
                .unwrap()
                .base_offset,
            offset
        );
        now.fetch_add(1_000, Relaxed);
        leader.writer().expire_producers(true).await.unwrap();
    }
}

#[tokio::test]
async fn a_promoted_mirror_keeps_no_epoch_of_the_transactions_that_it_aborts() {
    let (_dir, leader, _) = open_with_clock().await;
    records(&leader, 7, 0, &[1]).await;
    records(&leader, 8, 0, &[2]).await;
    let mirrored = leader.replica.log.bounds().last.unwrap();
    leader.mirror().set_phase(Some(MirrorPhase::Promoted));
    leader.mirror().finish().await.unwrap();
    assert_eq!(leader.producers(), 0);
    let points =
        (mirrored.index..mirrored.index + 3).map(|index| Some(EntryId { index, ..mirrored }));
    for snapshot in points.chain([None]) {
        let replica = new_replica(&leader, snapshot);
        assert_eq!(replica.producers().len(), 0, "{snapshot:?}");
        assert_eq!(
            replica.committed().transactions.of(7),
            ProducerTransaction::NEW
        );
    }
    records(&leader, 7, 0, &[3]).await;
    let abort = leader.first_open().unwrap().abort(0);
    leader.writer().end_transaction(abort, None).await.unwrap();
    assert_eq!(leader.producers(), 1, "a local producer stays");
}
