//! Plans the reassignments that even out disk use and traffic. Pure.
//!
//! Replicas move for disk use and inbound traffic only. Produce traffic is evened out afterwards by changing
//! preferred leaders, which copies nothing. A plan starts at a higher threshold than it finishes at, so neither the
//! plan itself nor noise in the measurements causes another one.

use super::assignment::Assignment;
use super::model::{BrokerForecast, LoadModel, LoadPlan, PlanLimits};
use super::search::{Goal, Search, Threshold};

pub fn plan(model: &LoadModel, limits: PlanLimits) -> LoadPlan {
    let threshold = |deviation: f64, significance: f64, weight: f64| Threshold {
        deviation: deviation * limits.tolerance,
        significance: significance * limits.tolerance,
        weight,
    };
    let start = threshold(1.0, 0.5, 0.04);
    // When leaders start a plan, replicas that are close to starting the next one are included in it.
    let include = threshold(0.75, 0.3, 0.02);
    let finish = threshold(0.5, 0.1, 0.01);

    let mut assignment = Assignment::new(model, limits.max_moves);
    let before = assignment.usage();
    let goals = [Goal::Leaders, Goal::Replicas];
    let mut starts = |goal: &Goal| Search::new(&mut assignment, *goal).has_step(start);
    if goals.iter().any(&mut starts) {
        let mut replicas = Search::new(&mut assignment, Goal::Replicas);
        if replicas.has_step(include) {
            replicas.run(finish);
        }
        Search::new(&mut assignment, Goal::Leaders).run(finish);
    }

    let deviations = goals.map(|goal| Search::new(&mut assignment, goal).max_deviation());
    let usage = before.into_iter().zip(assignment.usage());
    let brokers = model.brokers.iter().zip(usage);
    let brokers = brokers.map(|(broker, (before, after))| BrokerForecast {
        node: broker.node,
        capacity_bytes: broker.capacity_bytes,
        before,
        after,
    });
    LoadPlan {
        brokers: brokers.collect(),
        within_tolerance: deviations.iter().all(|d| *d <= limits.tolerance),
        bytes_to_copy: assignment.bytes_to_copy(),
        moves: assignment.into_moves(),
    }
}
