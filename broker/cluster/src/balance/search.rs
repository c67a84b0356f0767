//! A local search that evens out either replicas or leaderships. Pure and deterministic.
//!
//! The *imbalance* is the sum of the squared relative deviations of all brokers from their fair shares of bytes and
//! of traffic. Every step lowers it, so the search ends. A step moves one partition between two brokers, or swaps
//! two if no single move helps.

use super::assignment::Assignment;
use std::collections::BTreeSet;

/// Bytes, and bytes per second.
type Load = [f64; 2];

/// Deviations are relative to at least this much, so that an almost empty or idle cluster counts as balanced.
const NEGLIGIBLE: Load = [1024.0 * 1024.0, 128.0 * 1024.0];

/// The fraction of a mean broker's load after which a broker's partner is chosen again.
const BATCH_WEIGHT: f64 = 0.02;

/// The fixed cost of a move, as a fraction of the mean partition's size. It favours few moves over many small ones.
const MOVE_OVERHEAD: f64 = 0.25;

/// Makes a step's gain count against all that it moves, so large partitions are not swapped for a small difference.
const GAP_MIN: f64 = 0.5;

/// Swaps are sought among at most this many partitions of each broker.
const SWAP_CANDIDATES: usize = 48;

/// Bounds the planning time to some seconds. A search that reaches it keeps the steps found so far.
const EVALUATIONS_MAX: usize = 200_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Disk use and inbound traffic, by moving replicas.
    Replicas,
    /// Produce traffic, by changing preferred leaders.
    Leaders,
}

/// Which steps are worth taking.
#[derive(Debug, Clone, Copy)]
pub(super) struct Threshold {
    /// One of the two brokers must deviate by more than this fraction.
    pub deviation: f64,
    /// The step must still help if all measurements are off by about this fraction.
    pub significance: f64,
    /// A partition must have this fraction of the mean partition's load.
    pub weight: f64,
}

#[derive(Debug, Clone, Copy)]
struct Step {
    from: usize,
    to: usize,
    partition: usize,
    /// The partition that goes the other way in a swap.
    counterpart: Option<usize>,
}

pub(super) struct Search<'a, 'm> {
    assignment: &'a mut Assignment<'m>,
    goal: Goal,
    /// By partition.
    partition_load: Vec<Load>,
    mean_partition: Load,
    mean_broker: Load,
    /// By broker: its partitions, their load, and its fair share.
    held: Vec<BTreeSet<usize>>,
    load: Vec<Load>,
    fair: Vec<Load>,
    evaluations: usize,
}

impl<'a, 'm> Search<'a, 'm> {
    pub fn new(assignment: &'a mut Assignment<'m>, goal: Goal) -> Self {
        let model = assignment.model;
        let (bytes_count, holders) = match goal {
            Goal::Replicas => (1.0, usize::MAX),
            Goal::Leaders => (0.0, 1),
        };
        let partitions = model.partitions.iter();
        let partition_load: Vec<Load> = partitions
            .map(|p| [p.bytes as f64 * bytes_count, p.bytes_per_second as f64])
            .collect();
        let mut held = vec![BTreeSet::new(); model.brokers.len()];
        for partition in 0..model.partitions.len() {
            for broker in assignment.holders(partition).take(holders) {
                held[broker].insert(partition);
            }
        }
        let load_of = |held: &BTreeSet<usize>| sum(held.iter().map(|p| partition_load[*p]));
        let load: Vec<Load> = held.iter().map(load_of).collect();
        let total = sum(load.iter().copied());
        let mean_broker = total.map(|total| total / model.brokers.len().max(1) as f64);
        let capacities = model.brokers.iter().map(|b| b.capacity_bytes.max(1) as f64);
        let capacity: f64 = capacities.clone().sum();
        let fair = capacities.map(|own| [total[0] * own / capacity, mean_broker[1]]);
        let count = held.iter().map(BTreeSet::len).sum::<usize>().max(1);
        Self {
            assignment,
            goal,
            partition_load,
            mean_partition: total.map(|total| total / count as f64),
            mean_broker: [0, 1].map(|d| mean_broker[d].max(NEGLIGIBLE[d])),
            held,
            load,
            fair: fair.collect(),
            evaluations: 0,
        }
    }

    /// Whether any step passes the threshold.
    pub fn has_step(&mut self, threshold: Threshold) -> bool {
        self.outliers(threshold).into_iter().any(|broker| {
            self.partners(broker).into_iter().any(|partner| {
                !self.moves(broker, partner, threshold).is_empty()
                    || self.best_swap(broker, partner, threshold).is_some()
            })
        })
    }

    /// Takes steps until none passes the threshold.
    pub fn run(&mut self, threshold: Threshold) {
        while self.sweep(threshold, Self::move_batch) || self.sweep(threshold, Self::swap) {}
    }

    /// The largest deviation of any broker.
    pub fn max_deviation(&self) -> f64 {
        let brokers = 0..self.load.len();
        brokers.map(|b| self.distance(b)).fold(0.0, f64::max)
    }

    /// Improves each outlier with the first partner that can help it.
    fn sweep(
        &mut self,
        threshold: Threshold,
        improve: fn(&mut Self, usize, usize, Threshold) -> bool,
    ) -> bool {
        let mut improved = false;
        for broker in self.outliers(threshold) {
            if self.distance(broker) > threshold.deviation {
                let mut partners = self.partners(broker).into_iter();
                improved |= partners.any(|partner| improve(self, broker, partner, threshold));
            }
        }
        improved
    }

    fn move_batch(&mut self, broker: usize, partner: usize, threshold: Threshold) -> bool {
        let mut weight = 0.0;
        for step in self.moves(broker, partner, threshold) {
            if weight >= BATCH_WEIGHT || self.distance(broker) <= threshold.deviation {
                break;
            }
            // Earlier steps of the batch have changed the loads and the spare space.
            if self.is_allowed(step.partition, step.from, step.to)
                && self.value(step, threshold).is_some()
            {
                self.take(step);
                weight += self.weight(self.partition_load[step.partition]);
            }
        }
        weight > 0.0
    }

    fn swap(&mut self, broker: usize, partner: usize, threshold: Threshold) -> bool {
        let step = self.best_swap(broker, partner, threshold);
        if let Some(step) = step {
            self.take(step);
        }
        step.is_some()
    }

    /// The single moves between two brokers that pass the threshold, best first.
    fn moves(&mut self, a: usize, b: usize, threshold: Threshold) -> Vec<Step> {
        let mut valued = Vec::new();
        for (from, to) in [(a, b), (b, a)] {
            if (0..2).all(|d| self.deviation(from, d) <= self.deviation(to, d)) {
                continue;
            }
            for partition in self.candidates(from, to, threshold) {
                let step = Step {
                    from,
                    to,
                    partition,
                    counterpart: None,
                };
                valued.extend(self.value(step, threshold).map(|value| (value, step)));
            }
        }
        valued.sort_by(|a, b| b.0.total_cmp(&a.0));
        valued.into_iter().map(|(_, step)| step).collect()
    }

    fn best_swap(&mut self, from: usize, to: usize, threshold: Threshold) -> Option<Step> {
        let outgoing = self.swap_candidates(from, to, threshold);
        let incoming = self.swap_candidates(to, from, threshold);
        self.evaluations += outgoing.len() * incoming.len();
        let steps = outgoing.iter().flat_map(|partition| {
            incoming.iter().map(|counterpart| Step {
                from,
                to,
                partition: *partition,
                counterpart: Some(*counterpart),
            })
        });
        let valued = steps.filter_map(|step| Some((self.value(step, threshold)?, step)));
        let best = valued.max_by(|a, b| a.0.total_cmp(&b.0));
        best.map(|(_, step)| step)
    }

    /// The partitions that may go from one broker to another.
    fn candidates(&mut self, from: usize, to: usize, threshold: Threshold) -> Vec<usize> {
        self.evaluations += self.held[from].len();
        if self.evaluations > EVALUATIONS_MAX {
            return Vec::new();
        }
        let lightest = self.weight(self.mean_partition) * threshold.weight;
        let held = self.held[from].iter().copied();
        held.filter(|p| self.weight(self.partition_load[*p]) > lightest)
            .filter(|p| self.is_allowed(*p, from, to))
            .collect()
    }

    /// An even sample of the candidates, from the heaviest to the lightest.
    fn swap_candidates(&mut self, from: usize, to: usize, threshold: Threshold) -> Vec<usize> {
        let all = self.candidates(from, to, threshold);
        let all = descending(all, |p| self.weight(self.partition_load[p]));
        let stride = all.len().div_ceil(SWAP_CANDIDATES).max(1);
        all.into_iter().step_by(stride).collect()
    }

    fn is_allowed(&self, partition: usize, from: usize, to: usize) -> bool {
        match self.goal {
            Goal::Replicas => self.assignment.can_move_replica(partition, from, to),
            Goal::Leaders => self.assignment.can_move_leader(partition, from, to),
        }
    }

    /// How much a step lowers the imbalance for each byte that it copies; `None` if it is not worth taking.
    fn value(&self, step: Step, threshold: Threshold) -> Option<f64> {
        let Step { from, to, .. } = step;
        let out = self.partition_load[step.partition];
        let back = step
            .counterpart
            .map_or([0.0; 2], |p| self.partition_load[p]);
        let (mut gain, mut uncertainty) = (0.0, 0.0);
        for (d, (out, back)) in out.into_iter().zip(back).enumerate() {
            let shift = out - back;
            let (source, target) = (self.deviation(from, d), self.deviation(to, d));
            let narrowing = shift / self.scale(from, d) + shift / self.scale(to, d);
            gain += shift * (2.0 * (source - target) - narrowing) / self.mean_broker[d];
            // Errors in the brokers' loads weigh with the shift, errors in the partitions' with the remaining gap.
            let level = 2.0 + source.max(0.0) + target.max(0.0);
            let gap = (source - target - narrowing).abs().max(GAP_MIN);
            uncertainty += (shift.abs() * level + (out + back) * gap) / self.mean_broker[d];
        }
        if gain <= uncertainty * threshold.significance {
            return None;
        }
        let mut cost = self.cost(step.partition, from, to);
        let within_limit = match step.counterpart {
            Some(other) => {
                cost += self.cost(other, to, from);
                self.assignment.may_change(&[step.partition, other])
            }
            None => self.assignment.may_change(&[step.partition]),
        };
        within_limit.then_some(gain / cost)
    }

    fn cost(&self, partition: usize, from: usize, to: usize) -> f64 {
        let copied = |broker| self.assignment.copy_bytes(partition, broker);
        let bytes = match self.goal {
            // A replica that the plan copies anyway can go elsewhere for free.
            Goal::Replicas => copied(to).saturating_sub(copied(from)),
            Goal::Leaders => 0,
        };
        bytes as f64 + (self.mean_partition[0] * MOVE_OVERHEAD).max(1.0)
    }

    fn take(&mut self, step: Step) {
        self.transfer(step.partition, step.from, step.to);
        if let Some(counterpart) = step.counterpart {
            self.transfer(counterpart, step.to, step.from);
        }
    }

    fn transfer(&mut self, partition: usize, from: usize, to: usize) {
        match self.goal {
            Goal::Replicas => self.assignment.move_replica(partition, from, to),
            Goal::Leaders => self.assignment.move_leader(partition, from, to),
        }
        self.held[from].remove(&partition);
        self.held[to].insert(partition);
        for (d, load) in self.partition_load[partition].into_iter().enumerate() {
            self.load[from][d] -= load;
            self.load[to][d] += load;
        }
    }

    /// The brokers beyond the threshold, the farthest first.
    fn outliers(&self, threshold: Threshold) -> Vec<usize> {
        let beyond = (0..self.load.len()).filter(|b| self.distance(*b) > threshold.deviation);
        descending(beyond, |broker| self.distance(broker))
    }

    /// The other brokers, the most different first.
    fn partners(&self, broker: usize) -> Vec<usize> {
        let gap = |other, d| self.deviation(broker, d) - self.deviation(other, d);
        let others = (0..self.load.len()).filter(|other| *other != broker);
        descending(others, |other| gap(other, 0).hypot(gap(other, 1)))
    }

    fn scale(&self, broker: usize, dimension: usize) -> f64 {
        self.fair[broker][dimension].max(NEGLIGIBLE[dimension])
    }

    fn deviation(&self, broker: usize, dimension: usize) -> f64 {
        let excess = self.load[broker][dimension] - self.fair[broker][dimension];
        excess / self.scale(broker, dimension)
    }

    /// The larger of a broker's two absolute deviations.
    fn distance(&self, broker: usize) -> f64 {
        let [bytes, traffic] = [0, 1].map(|d| self.deviation(broker, d).abs());
        bytes.max(traffic)
    }

    /// A load as a fraction of the mean broker's.
    fn weight(&self, load: Load) -> f64 {
        load[0] / self.mean_broker[0] + load[1] / self.mean_broker[1]
    }
}

fn sum(loads: impl Iterator<Item = Load>) -> Load {
    loads.fold([0.0; 2], |sum, load| [sum[0] + load[0], sum[1] + load[1]])
}

fn descending(indexes: impl IntoIterator<Item = usize>, key: impl Fn(usize) -> f64) -> Vec<usize> {
    let mut keyed: Vec<(f64, usize)> = indexes.into_iter().map(|i| (key(i), i)).collect();
    keyed.sort_by(|a, b| b.0.total_cmp(&a.0));
    keyed.into_iter().map(|(_, index)| index).collect()
}
