//! The load planner on named cases and on random clusters.

use super::assignment::Assignment;
use super::model::*;
use super::planner::plan;
use crate::metadata::placement::space::DISK_FILL_MAX;
use logd_proto::Uuid;
use proptest::prelude::*;
use std::collections::BTreeSet;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const LIMITS: PlanLimits = PlanLimits {
    tolerance: 0.1,
    max_moves: usize::MAX,
};

/// Brokers 1.. with capacities in GiB, and partitions with their replicas, GiB and MiB/s.
fn model(capacities: &[u64], partitions: &[(&[i32], u64, u64)]) -> LoadModel {
    let brokers = capacities
        .iter()
        .zip(1..)
        .map(|(gib, node)| BrokerCapacity {
            node,
            capacity_bytes: gib * GIB,
            free_bytes: 0,
            accepts_load: true,
        });
    let partitions = partitions.iter().zip(0..);
    let partitions = partitions.map(|((replicas, gib, rate), index)| PartitionLoad {
        topic: Uuid::from_bytes([1; 16]),
        index,
        replicas: replicas.to_vec(),
        bytes: gib * GIB,
        bytes_per_second: rate * MIB,
        pinned: false,
    });
    let model = LoadModel {
        brokers: brokers.collect(),
        partitions: partitions.collect(),
        ..LoadModel::default()
    };
    carried_out(&model, &LoadPlan::default())
}

fn carried_out(model: &LoadModel, plan: &LoadPlan) -> LoadModel {
    let mut model = model.clone();
    for planned in &plan.moves {
        model.partitions[planned.partition as usize].replicas = planned.target.clone().unwrap();
    }
    for broker in &mut model.brokers {
        let held = model
            .partitions
            .iter()
            .filter(|p| p.replicas.contains(&broker.node));
        broker.free_bytes = broker
            .capacity_bytes
            .saturating_sub(held.map(|p| p.bytes).sum());
    }
    model
}

fn disk_after(plan: &LoadPlan) -> Vec<u64> {
    plan.brokers
        .iter()
        .map(|b| b.after.disk_bytes / GIB)
        .collect()
}

#[test]
fn a_new_broker_is_filled_with_no_more_than_its_share() {
    let partitions: Vec<(&[i32], _, _)> = [&[1][..], &[2], &[3]]
        .repeat(4)
        .into_iter()
        .map(|r| (r, 10, 0))
        .collect();
    let plan = plan(&model(&[1_000; 4], &partitions), LIMITS);
    assert_eq!(disk_after(&plan), [30; 4]);
    assert_eq!(
        (plan.bytes_to_copy, plan.within_tolerance),
        (30 * GIB, true)
    );
}

#[test]
fn no_replica_moves_to_a_rack_that_has_as_many() {
    let mut model = model(&[1_000; 5], &[(&[1, 2, 3, 4][..], 10, 0)]);
    model.racks = (1..)
        .zip(["a", "a", "b", "b", "a"].map(String::from))
        .collect();
    let assignment = Assignment::new(&model, usize::MAX);
    let may_move = [0, 1, 2, 3].map(|from| assignment.can_move_replica(0, from, 4));
    assert_eq!(may_move, [true, true, false, false]);
}

#[test]
fn skewed_leaders_are_fixed_without_copying() {
    let plan = plan(&model(&[1_000; 3], &[(&[1, 2, 3][..], 10, 5); 6]), LIMITS);
    assert_eq!((plan.moves.len(), plan.bytes_to_copy), (4, 0));
    assert!(
        plan.brokers
            .iter()
            .all(|b| b.after.leader_bytes_per_second == 10 * MIB)
    );
}

#[test]
fn traffic_is_evened_out_by_a_swap_when_disks_are_even() {
    let partitions = [
        (&[1][..], 50, 6),
        (&[1], 50, 6),
        (&[2], 50, 4),
        (&[2], 50, 4),
    ];
    let plan = plan(&model(&[1_000; 2], &partitions), LIMITS);
    assert_eq!((plan.moves.len(), disk_after(&plan)), (2, vec![100, 100]));
    assert!(
        plan.brokers
            .iter()
            .all(|b| b.after.inbound_bytes_per_second == 10 * MIB)
    );
}

#[test]
fn of_two_equally_busy_partitions_the_smaller_one_moves() {
    let partitions = [(&[1][..], 1, 5), (&[1], 3, 5), (&[1], 96, 0), (&[2], 98, 0)];
    let plan = plan(&model(&[1_000; 2], &partitions), LIMITS);
    assert_eq!((plan.bytes_to_copy, plan.within_tolerance), (GIB, true));
}

#[test]
fn unequal_disks_are_filled_to_the_same_percentage() {
    let plan = plan(&model(&[1_000, 3_000], &[(&[1][..], 10, 0); 8]), LIMITS);
    assert_eq!(disk_after(&plan), [20, 60]);
}

#[test]
fn traffic_does_not_overfill_a_disk() {
    let mut model = model(
        &[1_000, 100],
        &[
            (&[1][..], 10, 9),
            (&[1], 10, 9),
            (&[1], 780, 0),
            (&[2], 80, 0),
        ],
    );
    assert_eq!(plan(&model, LIMITS).moves, []);
    model.brokers[1].free_bytes += 10 * GIB;
    model.brokers[1].capacity_bytes += 10 * GIB;
    assert_eq!(plan(&model, LIMITS).moves.len(), 1);
}

#[test]
fn small_deviations_and_negligible_load_move_nothing() {
    let mut partitions = vec![(&[1][..], 1, 1); 54];
    partitions.extend([(&[2][..], 1, 1); 46]);
    assert_eq!(plan(&model(&[1_000; 2], &partitions), LIMITS).moves, []);
    let mut idle = model(&[1_000; 2], &[(&[1][..], 0, 0); 10]);
    for partition in &mut idle.partitions {
        (partition.bytes, partition.bytes_per_second) = (5_000, 500);
    }
    assert_eq!(plan(&idle, LIMITS).moves, []);
    assert_eq!(plan(&LoadModel::default(), LIMITS).moves, []);
}

#[test]
fn a_partition_that_is_too_large_stays_and_the_plan_says_so() {
    let plan = plan(&model(&[1_000; 3], &[(&[1], 100, 100)]), LIMITS);
    assert_eq!((plan.moves.len(), plan.within_tolerance), (0, false));
}

/// Partitions whose sizes and rates vary independently, on all but the last of ten brokers.
fn skewed(count: u64) -> LoadModel {
    let replicas: Vec<[i32; 3]> = (0..count as i32)
        .map(|n| [n % 2 + 1, n % 3 + 3, n % 4 + 6])
        .collect();
    let partitions = replicas.iter().zip(0u64..);
    let partitions =
        partitions.map(|(replicas, n)| (&replicas[..], 1 + n * 7 % 23, (n * 11 % 17).pow(2)));
    model(&[1_000_000; 10], &partitions.collect::<Vec<_>>())
}

#[test]
fn ten_thousand_partitions_are_balanced_with_little_more_than_the_necessary_copying() {
    let model = skewed(10_000);
    let first = plan(&model, LIMITS);
    assert!(first.within_tolerance, "{:?}", first.brokers);
    let growth = first
        .brokers
        .iter()
        .map(|b| b.after.disk_bytes.saturating_sub(b.before.disk_bytes));
    let necessary: u64 = growth.sum();
    assert!(
        first.bytes_to_copy <= necessary + necessary / 10,
        "{} for {necessary}",
        first.bytes_to_copy
    );
    assert_eq!(plan(&carried_out(&model, &first), LIMITS).moves, []);
}

#[test]
fn small_rounds_converge() {
    let mut model = skewed(120);
    let limits = PlanLimits {
        max_moves: 4,
        ..LIMITS
    };
    for _ in 0..100 {
        model = carried_out(&model, &plan(&model, limits));
    }
    let last = plan(&model, limits);
    assert_eq!((last.moves.len(), last.within_tolerance), (0, true));
}

prop_compose! {
    /// Broker 0 is drained: it holds replicas, and is not in the model.
    fn clusters(disk_gib: u64)(brokers in 2..7i32)(
        disks in prop::collection::vec((1..4u64, prop::bool::weighted(0.9)), brokers as usize),
        racks in prop::collection::vec(prop::option::weighted(0.7, 0..3u8), brokers as usize + 1),
        partitions in prop::collection::vec(
            (
                prop::sample::subsequence((0..=brokers).collect::<Vec<_>>(), 1..=3).prop_shuffle(),
                0..12u64,
                0..12u64,
                prop::bool::weighted(0.1),
            ),
            0..40,
        ),
    ) -> LoadModel {
        let capacities: Vec<u64> = disks.iter().map(|(size, _)| size * disk_gib).collect();
        let loads = partitions.iter().map(|(on, size, rate, _)| (&on[..], size * size, rate * rate));
        let mut model = model(&capacities, &loads.collect::<Vec<_>>());
        for (broker, (_, accepts_load)) in model.brokers.iter_mut().zip(disks) {
            broker.accepts_load = accepts_load;
        }
        for (partition, (.., pinned)) in model.partitions.iter_mut().zip(&partitions) {
            partition.pinned = *pinned;
        }
        model.racks = (0..).zip(racks).filter_map(|(node, rack)| Some((node, rack?.to_string()))).collect();
        model
    }
}

fn racks(model: &LoadModel, replicas: &[i32]) -> usize {
    let racks = replicas
        .iter()
        .map(|node| model.racks.get(node).ok_or(node));
    racks.collect::<BTreeSet<_>>().len()
}

/// The squared deviations of disk use and inbound traffic from the fair shares, and those of produce traffic.
fn imbalance(plan: &LoadPlan, usage: fn(&BrokerForecast) -> BrokerUsage) -> (f64, f64) {
    let spread = |load: fn(BrokerUsage) -> u64, weight: fn(&BrokerForecast) -> u64| {
        let total: f64 = plan.brokers.iter().map(|b| load(usage(b)) as f64).sum();
        let weights: f64 = plan.brokers.iter().map(|b| weight(b) as f64).sum();
        let squares = plan.brokers.iter().map(|b| {
            let share = weight(b) as f64 / weights;
            (load(usage(b)) as f64 / total.max(1.0) - share).powi(2) / share
        });
        squares.sum::<f64>()
    };
    let disk = spread(|u| u.disk_bytes, |b| b.capacity_bytes);
    let inbound = spread(|u| u.inbound_bytes_per_second, |_| 1);
    (disk + inbound, spread(|u| u.leader_bytes_per_second, |_| 1))
}

proptest! {
    #[test]
    fn a_plan_obeys_the_rules(model in clusters(500), max_moves in 0..50usize) {
        let plan = plan(&model, PlanLimits { max_moves, ..LIMITS });
        prop_assert!(plan.moves.len() <= max_moves);
        let after = carried_out(&model, &plan);
        let pairs = || model.partitions.iter().zip(&after.partitions);
        for (old, new) in pairs() {
            prop_assert!(!old.pinned || old == new);
            prop_assert_eq!(new.replicas.iter().collect::<BTreeSet<_>>().len(), old.replicas.len());
            prop_assert!(racks(&model, &new.replicas) >= racks(&model, &old.replicas));
            let drained = |p: &PartitionLoad| p.replicas.iter().position(|node| *node == 0);
            prop_assert_eq!(drained(old), drained(new));
        }
        for broker in &model.brokers {
            let on = |p: &PartitionLoad| p.replicas.contains(&broker.node);
            let received: u64 = pairs().filter(|(old, new)| !on(old) && on(new)).map(|(p, _)| p.bytes).sum();
            let peak = broker.capacity_bytes - broker.free_bytes + received;
            let fits = peak as f64 <= broker.capacity_bytes as f64 * DISK_FILL_MAX + 1.0;
            prop_assert!(received == 0 || (fits && broker.accepts_load));
        }
    }

    #[test]
    fn a_plan_is_never_worse(model in clusters(500), max_moves in 0..50usize) {
        let plan = plan(&model, PlanLimits { max_moves, ..LIMITS });
        let (before, after) = (imbalance(&plan, |b| b.before), imbalance(&plan, |b| b.after));
        let leaders_only = after.0 == before.0 && after.1 < before.1;
        prop_assert!(plan.moves.is_empty() || after.0 < before.0 || leaders_only, "{before:?} to {after:?}");
    }

    /// The disks are large: space that a plan frees on a full disk can permit another plan.
    #[test]
    fn a_second_plan_moves_nothing_even_with_noise(
        model in clusters(100_000),
        noise in prop::collection::vec((0.99..1.01f64, 0.98..1.02f64), 40),
    ) {
        let first = plan(&model, LIMITS);
        let mut after = carried_out(&model, &first);
        prop_assert_eq!(plan(&after, LIMITS).moves, []);
        for (partition, (size, rate)) in after.partitions.iter_mut().zip(noise) {
            partition.bytes = (partition.bytes as f64 * size) as u64;
            partition.bytes_per_second = (partition.bytes_per_second as f64 * rate) as u64;
        }
        // Without a first plan the cluster may be just below the threshold.
        if !first.moves.is_empty() {
            prop_assert_eq!(plan(&after, LIMITS).moves, []);
        }
    }
}
