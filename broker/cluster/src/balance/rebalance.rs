//! One rebalance by load: measure, plan, and start the reassignments.

use super::measure::LoadBalancer;
use super::model::{LoadPlan, PlanLimits};
use super::planner;
use super::reports::{LoadPlanError, build_model};
use crate::admin::reassignments::MoveResults;
use crate::metadata::command::Move;
use crate::metadata::state::ClusterState;
use crate::reassignment::rebalance::spread_successors;
use futures_util::future::BoxFuture;
use logd_base::blocking::run_blocking;
use logd_proto::Uuid;
use std::sync::Arc;

#[derive(Debug)]
pub struct LoadRebalance {
    /// The metadata that the plan starts from.
    pub state: Arc<ClusterState>,
    pub plan: LoadPlan,
}

impl LoadBalancer {
    /// Plans the reassignments that even out disk use and traffic.
    ///
    /// # Errors
    /// If the load cannot be measured now.
    pub fn plan_load_rebalance(&self) -> BoxFuture<'_, Result<LoadRebalance, LoadPlanError>> {
        Box::pin(async move { self.plan_within(usize::MAX, |_, _| false).await })
    }

    pub(crate) async fn plan_within(
        &self,
        max_moves: usize,
        is_pinned: impl Fn(Uuid, i32) -> bool,
    ) -> Result<LoadRebalance, LoadPlanError> {
        let planning = self.planner.planning.clone().lock_owned().await;
        let state = self.metadata.view();
        check_no_reassignments(&state)?;
        let reports = self.collect_reports(&state).await?;
        let model = build_model(&state, &reports, |topic, index, replicas| {
            let is_down =
                |node: &i32| !reports.contains_key(node) && !self.liveness.is_alive(*node);
            let is_offline = self.leaders.get(&topic, index).is_none();
            is_offline || replicas.iter().any(is_down) || is_pinned(topic, index)
        })?;
        let percent = self.settings.snapshot().config.balance.tolerance_percent;
        let limits = PlanLimits {
            tolerance: f64::from(percent) / 100.0,
            max_moves,
        };
        let planned_from = state.clone();
        let plan = run_blocking(move || {
            let _planning = planning;
            let mut plan = planner::plan(&model, limits);
            plan.moves = spread_successors(&planned_from, plan.moves);
            plan
        });
        let plan = plan
            .await
            .map_err(|e| LoadPlanError::Stopped(e.to_string()))?;
        Ok(LoadRebalance { state, plan })
    }

    /// Starts a plan's reassignments, and returns for each whether it was accepted.
    ///
    /// # Errors
    /// If partitions were reassigned, or a broker changed its state, since planning began.
    pub async fn start_load_rebalance(
        &self,
        rebalance: &LoadRebalance,
    ) -> Result<MoveResults, LoadPlanError> {
        let (then, now) = (&rebalance.state, self.metadata.view());
        check_no_reassignments(&now)?;
        let moves = &rebalance.plan.moves;
        let is_unchanged =
            |planned: &Move| planned.current_target(then) == planned.current_target(&now);
        if then.lifecycles != now.lifecycles || !moves.iter().all(is_unchanged) {
            return Err(LoadPlanError::Outdated);
        }
        Ok(self.reassignments.submit(moves.clone()).await)
    }
}

fn check_no_reassignments(state: &ClusterState) -> Result<(), LoadPlanError> {
    match state.reassignments().count() {
        0 => Ok(()),
        count => Err(LoadPlanError::Reassigning(count)),
    }
}
