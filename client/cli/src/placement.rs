//! What keeps a decommissioning from proceeding, for progress lines.

use logd_proto::rpc::admin as api;

use crate::operator::{OPTIONAL_STATUS_TIMEOUT, OperatorClient};

/// The obstacles of the brokers that `is_shown` selects. Empty if the broker does not respond in time.
pub async fn decommission_obstacles(
    operator: &mut OperatorClient,
    is_shown: impl Fn(i32) -> bool,
) -> Vec<String> {
    let response = operator.call_admin("replica placement", |mut client| async move {
        let request = api::ListPlacementProblemsRequest { local: false };
        client.list_placement_problems(request).await
    });
    let Ok(Ok(response)) = tokio::time::timeout(OPTIONAL_STATUS_TIMEOUT, response).await else {
        return Vec::new();
    };
    let problems = response.problems.into_iter();
    let shown = problems.filter(|problem| problem.node_id.is_some_and(&is_shown));
    shown.map(|problem| problem.detail).collect()
}
