//! The continuous balancer: on the controller, it runs small rebalances whenever the policy allows.

use super::policy::{BalancerStatus, Decision, Observation, Policy, RoundOutcome};
use super::reports::LoadPlanError;
use crate::cluster::handle::Cluster;
use crate::cluster::metadata::command::Duty;
use crate::cluster::metadata::level::FeatureLevel;
use crate::cluster::metadata::state::ClusterState;
use crate::metrics;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs on every broker, and acts while that is the controller.
pub async fn keep_balanced(cluster: Arc<Cluster>) {
    let mut policy = Policy::default();
    let mut changes = cluster.settings.watch();
    loop {
        let (state, settings) = (cluster.view(), changes.borrow_and_update().clone());
        let settings = &settings.config.balance;
        let decision = policy.decide(
            Instant::now(),
            &Observation {
                state: &state,
                settings,
                is_controller: cluster.leads_metadata(),
                problem: &|| cluster.health_problem(&state),
            },
        );
        let status = match decision {
            Decision::NotController => None,
            Decision::Hold(status) => Some(status),
            Decision::Plan => {
                let outcome = cluster.balance_once(&policy, settings.max_moves).await;
                let outcome = outcome.unwrap_or_else(|e| RoundOutcome::Failed(e.to_string()));
                policy.round_ended(Instant::now(), outcome);
                continue;
            }
        };
        metrics::set_balancer_state(status.as_ref().map(|status| status.state));
        *cluster.balance.status.lock() = status;
        let pause = cluster.registry.pause(CHECK_INTERVAL);
        if let Ok(Err(_)) = tokio::time::timeout(pause, changes.changed()).await {
            return;
        }
    }
}

impl Cluster {
    /// What the continuous balancer is doing; `None` unless this broker is the controller.
    pub fn balancer_status(&self) -> Option<BalancerStatus> {
        self.balance.status.lock().clone()
    }

    async fn balance_once(
        &self,
        policy: &Policy,
        max_moves: usize,
    ) -> Result<RoundOutcome, LoadPlanError> {
        let is_pinned = |topic, index| policy.is_cooling_down(topic, index);
        let rebalance = self.plan_within(max_moves, is_pinned).await?;
        let plan = &rebalance.plan;
        if plan.moves.is_empty() {
            return Ok(match plan.within_tolerance {
                true => RoundOutcome::Balanced,
                false => RoundOutcome::Stuck,
            });
        }
        // Measuring and planning can take seconds.
        if !self.leads_metadata() || !self.settings.now().config.balance.enable {
            return Err(LoadPlanError::Outdated);
        }
        if let Some(problem) = self.health_problem(&self.view()) {
            return Ok(RoundOutcome::Failed(problem));
        }
        let results = self.start_load_rebalance(&rebalance).await?;
        let started = results.iter().filter(|(_, result)| result.is_ok()).count();
        let refusal = results.into_iter().find_map(|(_, result)| result.err());
        info!(
            partitions = started,
            bytes = plan.bytes_to_copy,
            "the balancer started reassignments"
        );
        Ok(match refusal {
            Some(error) => RoundOutcome::Failed(format!("a reassignment was refused: {error}")),
            None => RoundOutcome::Started(started),
        })
    }

    /// The first reason not to move partitions now.
    fn health_problem(&self, state: &ClusterState) -> Option<String> {
        if state.features < FeatureLevel::GOSSIP {
            return Some(LoadPlanError::FeatureLevel(state.features).to_string());
        }
        for node in state.brokers.keys().copied() {
            if !self.is_alive(node) {
                return Some(format!("broker {node} is down"));
            }
            if self.disk_is_slow(node) {
                return Some(format!("the disk of broker {node} is slow or full"));
            }
            if !state.is_witness(node) && matches!(state.duty(node), Duty::Draining | Duty::Leaving)
            {
                return Some(format!("broker {node} is {}", state.duty(node).name()));
            }
        }
        if self.missing_metadata_voters() > 0 {
            return Some("the metadata quorum lacks voters".into());
        }
        for topic in state.topics.values() {
            for (replicas, index) in topic.partitions.iter().zip(0..) {
                let problem = match self.leaders().get(&topic.id, index) {
                    // Its new replicas are expected to lag.
                    _ if topic.moves.contains_key(&index) => continue,
                    Some(claim) if claim.is_kept_by(state, replicas) => continue,
                    Some(_) => "under-replicated",
                    None => "offline",
                };
                return Some(format!("partition {}/{index} is {problem}", topic.name));
            }
        }
        None
    }
}
