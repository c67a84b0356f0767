//! The bucket's row of `logctl cluster health`. Its problems are warnings, so that they cannot stop a rolling restart.

use indicatif::HumanBytes;
use logd_proto::rpc::backup as api;
use serde::Serialize;

use super::partition::{RemotePartition, lag};
use super::total;

/// Sizes and lag cover the uploaded partitions whose leaders responded.
#[derive(Clone, Debug, Eq, Serialize)]
pub struct RemoteHealth {
    local_bytes: u64,
    remote_bytes: u64,
    lag_bytes: u64,
    lag_ms: i64,
    pub warnings: Vec<String>,
    pub restoring_topics: Vec<String>,
}

/// `--watch` does not print again merely because the sizes change.
impl PartialEq for RemoteHealth {
    fn eq(&self, other: &Self) -> bool {
        self.warnings == other.warnings
    }
}

impl From<api::StatusResponse> for RemoteHealth {
    fn from(status: api::StatusResponse) -> Self {
        let warnings = status
            .problems()
            .into_iter()
            .map(|problem| problem.message)
            .collect();
        let partitions = RemotePartition::all(status.partitions);
        let uploading = || partitions.iter().filter(|p| p.is_uploading());
        Self {
            local_bytes: total(partitions.iter().map(|p| p.0.local_bytes)),
            remote_bytes: total(partitions.iter().map(|p| p.0.remote_bytes)),
            lag_bytes: total(uploading().map(|p| p.0.lag_bytes)),
            lag_ms: uploading().map(|p| p.0.lag_ms).max().unwrap_or(0),
            warnings,
            restoring_topics: status.restores.into_iter().map(|r| r.topic).collect(),
        }
    }
}

impl RemoteHealth {
    pub fn cells(&self) -> [String; 3] {
        let (local, remote) = (HumanBytes(self.local_bytes), HumanBytes(self.remote_bytes));
        let lag = lag(self.lag_bytes, self.lag_ms);
        let sizes = format!("{local} local, {remote} remote; upload lag {lag}");
        let (state, detail) = match &self.warnings[..] {
            [] => ("ok", sizes),
            [only] => ("warn", format!("{sizes}; {only}")),
            [first, more @ ..] => (
                "warn",
                format!("{sizes}; {first} ({} more: -o json)", more.len()),
            ),
        };
        ["remote".to_owned(), state.to_owned(), detail]
    }
}
