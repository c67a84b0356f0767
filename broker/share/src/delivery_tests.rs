//! `DeliveryState` against a model that keeps every offset separately.

use crate::delivery::AcknowledgeType::{Accept, Reject, Release, Renew};
use crate::delivery::{AcknowledgeType, Acknowledgement, DeliveryState, RecordBudget};
use logd_base::config::start::{ShareConfig, ShareSettings};
use logd_proto::ErrorCode;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::ops::Range;

fn settings(locks_max: i64) -> ShareSettings {
    ShareSettings {
        locks_max,
        dead_letter_topic: Some("dlq.t".into()),
        ..ShareConfig::default().for_group(None)
    }
}

fn budget(records: i64, is_exact: bool) -> RecordBudget {
    RecordBudget {
        records,
        is_exact,
        has_acquired: false,
    }
}

fn acquire(state: &mut DeliveryState, batch: Range<i64>, owner: u64) -> Vec<(Range<i64>, i16)> {
    let acquired = state.acquire(batch, (owner, 0), &mut budget(500, false), &settings(2_000));
    acquired
        .into_iter()
        .map(|a| (a.offsets, a.deliveries))
        .collect()
}

fn acknowledge(
    state: &mut DeliveryState,
    offsets: Range<i64>,
    kind: AcknowledgeType,
    owner: u64,
) -> Result<(), ErrorCode> {
    let all = [Acknowledgement { offsets, kind }];
    state
        .acknowledge(&all, (owner, 0), &settings(2_000))
        .map_err(|e| e.code)
}

#[test]
fn a_record_that_crashes_its_consumers_does_not_take_its_batch_with_it() {
    let (mut state, poison, mut accepted) = (DeliveryState::default(), 123, 0);
    while let [(offsets, _)] = &acquire(&mut state, 0..500, 1)[..] {
        match offsets.contains(&poison) {
            true => state.release_all(1, &settings(2_000)),
            false => {
                accepted += offsets.end - offsets.start;
                acknowledge(&mut state, offsets.clone(), Accept, 1).unwrap();
            }
        }
    }
    let failed: Vec<_> = state.failed().map(|f| (f.offsets, f.deliveries)).collect();
    assert_eq!((accepted, failed), (499, vec![(poison..poison + 1, 5)]));
}

#[test]
fn one_slow_record_does_not_hold_back_the_partition() {
    let mut state = DeliveryState::default();
    acquire(&mut state, 0..1, 1);
    for first in (1..100_000).step_by(100) {
        assert_eq!(
            acquire(&mut state, first..first + 100, 2),
            [(first..first + 100, 1)]
        );
        acknowledge(&mut state, first..first + 100, Accept, 2).unwrap();
    }
    let snapshot = state.snapshot(0);
    assert_eq!((snapshot.start_offset(), snapshot.position()), (0, 100_000));
}

#[test]
fn a_request_with_one_bad_acknowledgement_changes_nothing() {
    let mut state = DeliveryState::default();
    acquire(&mut state, 0..5, 1);
    acquire(&mut state, 5..10, 2);
    assert_eq!(
        acknowledge(&mut state, 0..6, Accept, 1),
        Err(ErrorCode::InvalidRecordState)
    );
    assert_eq!(
        acknowledge(&mut state, 5..i64::MAX, Accept, 2),
        Err(ErrorCode::InvalidRequest)
    );
    assert_eq!(state.changes(), 0);
    assert_eq!(acknowledge(&mut state, 0..5, Accept, 1), Ok(()));
}

#[test]
fn offsets_that_a_forced_recovery_has_reused_are_delivered() {
    let mut state = DeliveryState::default();
    acquire(&mut state, 0..10, 1);
    acknowledge(&mut state, 2..6, Accept, 1).unwrap();
    let mut restored = DeliveryState::restore(&state.snapshot(0), 4);
    assert_eq!(acquire(&mut restored, 0..10, 1), [(0..2, 1), (4..10, 1)]);
}

#[test]
fn records_that_end_without_acceptance_or_a_dead_letter_count_as_discarded() {
    for dead_letter_topic in [None, Some("dlq.t".to_owned())] {
        let settings = ShareSettings {
            delivery_limit: 1,
            dead_letter_topic,
            ..settings(2_000)
        };
        let mut state = DeliveryState::default();
        acquire(&mut state, 0..10, 1);
        acquire(&mut state, 10..30, 2);
        let all = [(0..1, Accept), (1..3, Reject), (3..6, Release)]
            .map(|(offsets, kind)| Acknowledgement { offsets, kind });
        state.acknowledge(&all, (1, 0), &settings).unwrap();
        state.release_all(1, &settings);
        if settings.dead_letter_topic.is_some() {
            assert_eq!(state.take_discarded(), Default::default());
            state.discard_failed();
        }
        acknowledge(&mut state, 10..15, Release, 2).unwrap();
        state.skip(30..32);
        state.discard_deleted(40);
        state.discard_deleted(40);
        let counts = state.take_discarded();
        assert_eq!(
            (counts.rejected, counts.delivery_limit, counts.deleted),
            (2, 3 + 4, 5 + 8)
        );
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum ModelState {
    Available,
    Locked(u64, i64),
    Failed,
}

/// The unfinished records, each with its deliveries.
type Model = BTreeMap<i64, (ModelState, i16)>;

#[derive(Clone, Debug)]
enum Step {
    Fetch {
        owner: u64,
        records: i64,
        is_exact: bool,
    },
    Acknowledge {
        nth: usize,
        count: i64,
        owner: u64,
        kind: AcknowledgeType,
    },
    Disconnect(u64),
    Wait(i64),
    WriteDeadLetters,
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop::sample::select(vec![Accept, Release, Release, Reject, Renew]);
    prop_oneof![
        6 => (0..2_u64, 1..12_i64, any::<bool>()).prop_map(|(owner, records, is_exact)| Step::Fetch { owner, records, is_exact }),
        9 => (0..20_usize, 1..4_i64, 0..2_u64, kind).prop_map(|(nth, count, owner, kind)| Step::Acknowledge { nth, count, owner, kind }),
        1 => (0..2_u64).prop_map(Step::Disconnect),
        2 => (0..25_000_i64).prop_map(Step::Wait),
        1 => Just(Step::WriteDeadLetters),
        1 => Just(Step::FailOver),
    ]
}

struct Run {
    state: DeliveryState,
    model: Model,
    /// Batches, and holes without records.
    log: Vec<(Range<i64>, bool)>,
    settings: ShareSettings,
    now: i64,
}

impl Run {
    fn release(&mut self, ends: impl Fn(i64, ModelState) -> bool) {
        for (offset, (state, deliveries)) in &mut self.model {
            if ends(*offset, *state) {
                *state = if *deliveries < 5 {
                    ModelState::Available
                } else {
                    ModelState::Failed
                };
            }
        }
    }

    fn fetch(&mut self, owner: u64, mut budget: RecordBudget) -> Vec<Range<i64>> {
        let (mut cursor, mut all, wanted) = (0, Vec::new(), budget.records);
        while budget.records > 0
            && let Some(from) = self.state.next_offset(cursor, &self.settings)
            && let Some((offsets, has_records)) =
                self.log.iter().find(|(o, _)| o.contains(&from)).cloned()
        {
            cursor = offsets.end;
            if !has_records {
                self.state.skip(offsets);
                continue;
            }
            for range in self
                .state
                .acquire(offsets, (owner, self.now), &mut budget, &self.settings)
            {
                for offset in range.offsets.clone() {
                    let locked = (
                        ModelState::Locked(owner, self.now + 30_000),
                        range.deliveries,
                    );
                    let before = self.model.insert(offset, locked);
                    assert_eq!(
                        before,
                        Some((ModelState::Available, range.deliveries - 1)),
                        "offset {offset}"
                    );
                }
                all.push(range.offsets);
            }
        }
        assert!(!budget.is_exact || all.iter().map(|r| r.end - r.start).sum::<i64>() <= wanted);
        all
    }

    fn acknowledge(&mut self, offsets: Range<i64>, owner: u64, kind: AcknowledgeType) {
        let is_held = |offset| matches!(self.model.get(&offset), Some((ModelState::Locked(by, _), _)) if *by == owner);
        let is_valid = offsets.clone().all(is_held);
        let all = [Acknowledgement {
            offsets: offsets.clone(),
            kind,
        }];
        assert_eq!(
            self.state
                .acknowledge(&all, (owner, self.now), &self.settings)
                .is_ok(),
            is_valid
        );
        for offset in offsets.filter(|_| is_valid) {
            let state = &mut self.model.get_mut(&offset).unwrap().0;
            match kind {
                Renew => *state = ModelState::Locked(owner, self.now + 30_000),
                Reject => *state = ModelState::Failed,
                Release => self.release(|other, _| other == offset),
                _ => _ = self.model.remove(&offset),
            }
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Fetch {
                owner,
                records,
                is_exact,
            } => drop(self.fetch(owner, budget(records, is_exact))),
            Step::Acknowledge {
                nth,
                count,
                owner,
                kind,
            } => {
                let first = self.model.keys().nth(nth).copied().unwrap_or(0);
                self.acknowledge(first..first + count, owner, kind);
            }
            Step::Disconnect(owner) => {
                self.state.release_all(owner, &self.settings);
                self.release(|_, state| matches!(state, ModelState::Locked(by, _) if by == owner));
            }
            Step::Wait(ms) => {
                self.now += ms;
                let now = self.now;
                self.state.expire(now, &self.settings);
                self.release(
                    |_, state| matches!(state, ModelState::Locked(_, until) if until <= now),
                );
            }
            Step::WriteDeadLetters => {
                let failed: Vec<_> = self.state.failed().map(|f| f.offsets).collect();
                let expected = self
                    .model
                    .extract_if(.., |_, (state, _)| *state == ModelState::Failed);
                assert!(
                    expected
                        .map(|(offset, _)| offset)
                        .eq(failed.iter().cloned().flatten())
                );
                failed
                    .into_iter()
                    .for_each(|offsets| self.state.archive(offsets));
            }
            Step::FailOver => {
                self.state = DeliveryState::restore(&self.state.snapshot(0), i64::MAX);
                for (state, deliveries) in self.model.values_mut() {
                    if let ModelState::Locked(..) = state {
                        (*state, *deliveries) = (ModelState::Available, *deliveries - 1);
                    }
                }
            }
        }
        let snapshot = self.state.snapshot(0);
        let stored = snapshot
            .unfinished
            .iter()
            .flat_map(|r| r.first_offset..r.first_offset + r.count);
        assert!(
            stored.eq(self
                .model
                .range(..snapshot.end_offset)
                .map(|(offset, _)| *offset))
        );
        assert!(snapshot.end_offset - snapshot.position() < 2 * self.settings.locks_max);
    }
}

proptest! {
    #[test]
    fn every_record_is_finished_exactly_once_and_the_queue_drains(
        batches in prop::collection::vec((1..25_i64, prop::bool::weighted(0.8)), 1..15),
        steps in prop::collection::vec(step(), 0..200),
    ) {
        let (mut log, mut end) = (Vec::new(), 0);
        for (count, has_records) in batches {
            log.push((end..end + count, has_records));
            end += count;
        }
        let records = log.iter().filter(|(_, has_records)| *has_records).flat_map(|(o, _)| o.clone());
        let model = records.map(|offset| (offset, (ModelState::Available, 0))).collect();
        let mut run = Run { state: DeliveryState::default(), model, log, settings: settings(16), now: 0 };
        for step in steps.into_iter().chain([Step::Wait(30_000), Step::WriteDeadLetters]) {
            run.apply(step);
        }
        while let acquired @ [_, ..] = &run.fetch(0, budget(7, false))[..] {
            acquired.iter().for_each(|offsets| run.acknowledge(offsets.clone(), 0, Accept));
        }
        prop_assert_eq!(run.model, Model::new());
        prop_assert_eq!(run.state.snapshot(0).start_offset(), end);
    }
}
