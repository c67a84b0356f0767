//! Fragile replica placements, and decommissionings that cannot proceed.

use super::{QUERY_TIMEOUT, Ready};
use logd_proto::rpc::admin as api;

const PROBLEMS_MAX: usize = 1_000;

impl Ready {
    /// Any broker sees whether there is a problem, but only the controller knows what its remedy waits for.
    pub(super) async fn list_placement_problems(
        &self,
        request: api::ListPlacementProblemsRequest,
    ) -> api::ListPlacementProblemsResponse {
        let mut problems = self.cluster.decommissioner.problems();
        problems.extend(self.cluster.repairer.problems());
        if !request.local
            && !problems.is_empty()
            && let Some(response) = self.problems_at_controller().await
        {
            return response;
        }
        let problems =
            problems
                .into_iter()
                .take(PROBLEMS_MAX)
                .map(|problem| api::PlacementProblem {
                    kind: problem.kind.name().to_owned(),
                    topic: problem.topic,
                    node_id: problem.node,
                    partitions: problem.partitions as u32,
                    manual: problem.is_manual,
                    detail: problem.detail,
                });
        api::ListPlacementProblemsResponse {
            problems: problems.collect(),
        }
    }

    async fn problems_at_controller(&self) -> Option<api::ListPlacementProblemsResponse> {
        let controller = self.cluster.metadata.controller_id()?;
        if controller == self.cluster.node_id() {
            return None;
        }
        let request = api::ListPlacementProblemsRequest { local: true };
        let response = self.cluster.query(controller, request, QUERY_TIMEOUT);
        response.await.ok()
    }
}
