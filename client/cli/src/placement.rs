//! Problems of replica placement, for `cluster health`, `doctor` and `node decommission`.
//!
//! They are warnings, so that a deliberate placement cannot stop a rolling restart.

use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::operator::{OPTIONAL_STATUS_TIMEOUT, OperatorClient, STATUS_UNKNOWN};

/// A zone's outage can affect every topic.
const SHOWN_PER_KIND_MAX: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PlacementWarning {
    /// `racks`, `internal` or `decommission`; `placement` if the status is unknown.
    pub kind: String,
    pub topic: Option<String>,
    pub node: Option<i32>,
    pub partitions: u32,
    /// Whether an operator must fix it, because the controller will not.
    pub manual: bool,
    pub detail: String,
}

pub async fn fetch(operator: &mut OperatorClient) -> Vec<PlacementWarning> {
    let response = operator.call_admin("replica placement", |mut client| async move {
        let request = api::ListPlacementProblemsRequest { local: false };
        client.list_placement_problems(request).await
    });
    let problems = match tokio::time::timeout(OPTIONAL_STATUS_TIMEOUT, response).await {
        Ok(Ok(response)) => response.problems,
        Ok(Err(_)) | Err(_) => {
            return vec![PlacementWarning {
                kind: "placement".into(),
                detail: STATUS_UNKNOWN.into(),
                ..PlacementWarning::default()
            }];
        }
    };
    let warnings = problems.into_iter().map(|problem| PlacementWarning {
        kind: problem.kind,
        topic: problem.topic,
        node: problem.node_id,
        partitions: problem.partitions,
        manual: problem.manual,
        detail: problem.detail,
    });
    warnings.collect()
}

/// The kind and the text of the first few warnings of each kind.
pub fn summarize(warnings: &[PlacementWarning]) -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for same in warnings.chunk_by(|a, b| a.kind == b.kind) {
        let shown = same.iter().take(SHOWN_PER_KIND_MAX);
        rows.extend(shown.map(|warning| (warning.kind.clone(), warning.detail.clone())));
        if let more @ 1.. = same.len().saturating_sub(SHOWN_PER_KIND_MAX) {
            rows.push((
                same[0].kind.clone(),
                format!("{more} more: `logctl cluster health -o json`"),
            ));
        }
    }
    rows
}
