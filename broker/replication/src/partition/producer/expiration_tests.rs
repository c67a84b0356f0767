use super::expiration::ACTIVE_MS;
use super::limits::ProducerLimits;
use super::state::SequenceMatch;
use super::*;
use crate::partition::state::CommitProgress;
use crate::partition::tests::{idempotent_batch, open_with_clock, produce};
use crate::partition::transactions_tests::records;
use crate::partition::{MirrorPhase, Partition, PartitionState};
use crate::raft::{CommittedEntry, ControlKind, EntryKind, StateMachine};
use bytes::BytesMut;
use logd_storage::{EntryId, LogEntryKind};
use proptest::prelude::*;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const DAY_MS: i64 = 86_400_000;

fn ids(producers: &ProducerStates) -> Vec<i64> {
    producers.active().iter().map(|p| p.id).collect()
}

fn forgotten(producers: &ProducerStates) -> Vec<i64> {
    (0..20)
        .filter(|id| producers.forgotten.contains(*id))
        .collect()
}

fn reloaded(producers: &ProducerStates) -> ProducerStates {
    let mut out = BytesMut::new();
    producers.encode(&mut out);
    let decoded = ProducerStates::decode(&mut out.freeze(), producers.format()).unwrap();
    ProducerStates {
        limits: producers.limits,
        forgotten: producers.forgotten.clone(),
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
        Arc::new(|| 0..i64::MAX),
    );
    if let Some(point) = snapshot {
        let bytes = leader.raft().with_state(|state| state.snapshot_at(point));
        state.restore(bytes, snapshot).unwrap();
    }
    let first = snapshot.map_or(log.bounds().first_index, |point| point.index + 1);
    for index in first..=log.bounds().last.unwrap().index {
        let entry = log.entries(index, index + 1, usize::MAX).unwrap().remove(0);
        let kind = match entry.kind {
            LogEntryKind::Data => EntryKind::Data,
            LogEntryKind::Control(..2) => continue,
            LogEntryKind::Control(number) => EntryKind::Control(ControlKind::new(number)),
        };
        let entry = CommittedEntry {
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

fn open_transaction(producer_id: i64) -> TransactionStates {
    let mut transactions = TransactionStates::default();
    transactions.on_batch(producer_id, 0);
    transactions
}

#[test]
fn a_stored_state_above_the_limits_keeps_active_producers_and_open_transactions() {
    let (mut producers, open) = (ProducerStates::default(), open_transaction(1));
    let mut sizes = Vec::new();
    for id in 0..8 {
        producers.record(BatchSequence::new(id, 0, 0, 1), id, -id, id);
        sizes.push(producers.size(&open));
    }
    producers.limits = ProducerLimits {
        retained: sizes[2],
        admission: sizes[3],
        growth: sizes[4],
        storable: sizes[5],
    };
    let mut producers = reloaded(&producers);
    assert!(!producers.expire(ACTIVE_MS - 1, DAY_MS, &open));
    assert!(producers.is_oversized(&open));
    producers.evict_earliest(&open);
    assert_eq!(ids(&producers), [1, 4, 5, 6, 7]);
    assert_eq!(forgotten(&producers), [0, 2, 3]);
    for (now, left) in [
        (ACTIVE_MS + 4, &[1, 5, 6, 7][..]),
        (DAY_MS, &[1, 6, 7]),
        (2 * DAY_MS, &[1]),
    ] {
        assert!(producers.expire(now, DAY_MS, &open));
        assert_eq!(ids(&producers), left);
    }
}

#[test]
fn the_compact_format_admits_three_million_short_lived_producers() {
    let (mut producers, count, now) = (ProducerStates::default(), 3_200_000_i64, 25_000 * DAY_MS);
    producers.set_format(ProducerFormat::Compact);
    producers.record(BatchSequence::new(count, 0, 0, 1), count, now - DAY_MS, now);
    assert!(producers.encoded_bytes * (count as usize) < producers.limits.admission);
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
    #[test]
    fn both_formats_keep_every_producer_and_have_the_counted_size(
        is_compact in any::<bool>(),
        start in 0..=i32::MAX,
        steps in prop::collection::vec((0..12, 0..3_i64, any::<i64>(), any::<i64>()), 0..60),
    ) {
        let (mut producers, mut next) = (ProducerStates::default(), [start; 3]);
        for (offset, (step, id, timestamp, now)) in (0..).zip(steps) {
            let sequence = BatchSequence::new(id << 40, 0, next[id as usize], 1 << 28);
            match step {
                0 => producers.remove(sequence.producer_id),
                1 => producers.fence(sequence.producer_id, i16::MAX, offset, now),
                2 if is_compact => producers.set_format(ProducerFormat::Compact),
                _ => producers.record(sequence, offset, timestamp, now),
            }
            next[id as usize] = sequence.last.checked_add(1).unwrap_or(0);
        }
        let mut out = BytesMut::new();
        producers.encode(&mut out);
        prop_assert_eq!(out.len(), 4 + producers.encoded_bytes);
        if producers.format() == ProducerFormat::Fixed {
            producers.by_id.values_mut().for_each(|p| p.last_offset = None);
        }
        prop_assert_eq!(reloaded(&producers), producers);
    }

    /// The leader's clock steps either way, either replica restarts, and writes overtake the command.
    #[test]
    fn the_command_removes_no_producer_that_the_leader_keeps(steps in prop::collection::vec((0..9, 0..6_i64, -2..6_i64), 1..80)) {
        let (mut leader, mut follower) = (ProducerStates::default(), ProducerStates::default());
        leader.limits.retained = 150;
        let (mut now, mut below, open) = (0, 0, &open_transaction(0));
        for (offset, (step, id, elapsed)) in (0..).zip(steps) {
            now += elapsed * ACTIVE_MS / 8;
            match step {
                0 => leader = reloaded(&leader),
                1 => follower = reloaded(&follower),
                2 => {
                    let found = leader.expired_below(offset, now, 2 * ACTIVE_MS, open);
                    prop_assert_eq!(found.0, leader.expire(now, 2 * ACTIVE_MS, open));
                    below = found.1;
                }
                3 => follower.expire_below(below, open),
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
    produce(&leader, idempotent_batch(8, 0)).await.unwrap();
    now.store(1_000, Relaxed);
    produce(&leader, idempotent_batch(9, 0)).await.unwrap();
    leader.writer().expire_producers().await.unwrap();
    assert_eq!(ids(new_replica(&leader, None).producers()), [7, 9]);
    assert!(
        leader
            .raft()
            .with_state(PartitionState::expiration_command)
            .is_none()
    );
}

#[tokio::test]
async fn forgotten_producers_survive_replays_snapshots_and_checkpoints() {
    let (_dir, leader, now) = open_with_clock().await;
    produce(&leader, idempotent_batch(8, 0)).await.unwrap();
    let before = leader.replica.log.bounds().last;
    now.store(DAY_MS, Relaxed);
    produce(&leader, idempotent_batch(9, 0)).await.unwrap();
    leader.writer().expire_producers().await.unwrap();
    let after = leader.replica.log.bounds().last;
    for snapshot in [None, before, after] {
        let mut replica = new_replica(&leader, snapshot);
        replica.restore(replica.capture(), after).unwrap();
        assert_eq!(ids(replica.producers()), [9]);
        let forgotten = &replica.producers().forgotten;
        assert!(
            forgotten.contains(8) && !forgotten.contains(10),
            "{snapshot:?}"
        );
    }
}

#[tokio::test]
async fn an_expiration_before_a_restart_is_still_logged() {
    let (_dir, leader, now) = open_with_clock().await;
    produce(&leader, idempotent_batch(8, 0)).await.unwrap();
    now.store(DAY_MS, Relaxed);
    produce(&leader, idempotent_batch(9, 0)).await.unwrap();
    let restarted = new_replica(&leader, leader.replica.log.bounds().last);
    assert_eq!(ids(restarted.producers()), [9]);
    assert_eq!(
        restarted.expiration_command().unwrap().body[..],
        1_i64.to_be_bytes()
    );
}

#[tokio::test]
async fn an_expired_producer_continues_at_any_sequence() {
    let (_dir, leader, now) = open_with_clock().await;
    for (offset, first) in (0..).zip([0, 0, 5]) {
        assert_eq!(
            produce(&leader, idempotent_batch(9, first))
                .await
                .unwrap()
                .base_offset,
            offset
        );
        now.fetch_add(1_000, Relaxed);
        leader.writer().expire_producers().await.unwrap();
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
        assert_eq!(forgotten(replica.producers()), [7, 8], "{snapshot:?}");
        assert_eq!(
            replica.committed().transactions.of(7),
            ProducerTransaction::NEW
        );
    }
    records(&leader, 7, 0, &[3]).await;
    let abort = leader.first_open().unwrap().abort(0);
    leader
        .writer()
        .end_transaction(abort, None, Default::default())
        .await
        .unwrap();
    assert_eq!(leader.producers(), 1, "a local producer stays");
}
