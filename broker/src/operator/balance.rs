//! Rebalancing by load, and the status of the continuous balancer.

use super::{QUERY_TIMEOUT, Ready, planned, status};
use crate::cluster::{BrokerUsage, LoadRebalance};
use logd_proto::rpc::admin as api;
use tonic::Status;

impl Ready {
    pub(super) async fn plan_load_rebalance(&self) -> Result<api::LoadRebalanceResponse, Status> {
        let rebalance = self.cluster.balancer.plan_load_rebalance().await;
        let rebalance = rebalance.map_err(|e| status::load_plan(&e))?;
        let moves = rebalance.plan.moves.iter().map(|m| (m, String::new()));
        Ok(response(&rebalance, planned(&rebalance.state, moves)))
    }

    pub(super) async fn run_load_rebalance(&self) -> Result<api::LoadRebalanceResponse, Status> {
        let rebalance = self.cluster.balancer.plan_load_rebalance().await;
        let rebalance = rebalance.map_err(|e| status::load_plan(&e))?;
        let results = self.cluster.balancer.start_load_rebalance(&rebalance).await;
        let results = results.map_err(|e| status::load_plan(&e))?;
        let moves = results.iter().map(|(m, r)| (m, status::refusal(r)));
        Ok(response(&rebalance, planned(&rebalance.state, moves)))
    }

    pub(super) async fn describe_balancer(
        &self,
        request: api::DescribeBalancerRequest,
    ) -> Result<api::DescribeBalancerResponse, Status> {
        if let Some(status) = self.cluster.controller.balancer_status() {
            return Ok(api::DescribeBalancerResponse {
                controller: self.cluster.node_id(),
                state: status.state.name().into(),
                reason: status.reason,
                next_plan_in_ms: status.next_plan_in.map(|time| time.as_millis() as u64),
            });
        }
        let unavailable = || Status::unavailable("no controller reports the balancer's status");
        let controller = self
            .cluster
            .metadata
            .controller_id()
            .filter(|node| !request.forwarded && *node != self.cluster.node_id());
        let controller = controller.ok_or_else(unavailable)?;
        let request = api::DescribeBalancerRequest { forwarded: true };
        let forwarded = self.cluster.query(controller, request, QUERY_TIMEOUT);
        forwarded.await.map_err(|error| {
            Status::unavailable(format!(
                "{}: {}",
                unavailable().message(),
                error.of_broker(controller)
            ))
        })
    }
}

fn response(
    rebalance: &LoadRebalance,
    moves: api::RebalanceResponse,
) -> api::LoadRebalanceResponse {
    let usage = |usage: BrokerUsage| api::BrokerUsage {
        disk_bytes: usage.disk_bytes,
        inbound_bytes_per_second: usage.inbound_bytes_per_second,
        leader_bytes_per_second: usage.leader_bytes_per_second,
    };
    let plan = &rebalance.plan;
    let brokers = plan.brokers.iter().map(|broker| api::BrokerForecast {
        node_id: broker.node,
        capacity_bytes: broker.capacity_bytes,
        before: Some(usage(broker.before)),
        after: Some(usage(broker.after)),
    });
    api::LoadRebalanceResponse {
        moves: moves.moves,
        brokers: brokers.collect(),
        bytes_to_copy: plan.bytes_to_copy,
        within_tolerance: plan.within_tolerance,
    }
}
