//! The bucket's row of `logctl cluster health`. Its problems are warnings, so that they cannot stop a rolling restart.

use indicatif::HumanBytes;
use logd_proto::rpc::backup as api;
use serde::Serialize;

use super::partition::{RemotePartition, lag};
use super::{fetch_status, total};
use crate::operator::{OPTIONAL_STATUS_TIMEOUT, OperatorClient, RpcError, STATUS_UNKNOWN};

/// Sizes and lag cover the uploaded partitions whose leaders responded.
#[derive(Clone, Debug, Default, Eq, Serialize)]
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
    /// `None` if the broker has no bucket or denies the request.
    pub async fn fetch(operator: &mut OperatorClient) -> Option<Self> {
        Self::from_request(fetch_status(operator, None)).await
    }

    async fn from_request(
        request: impl Future<Output = Result<api::StatusResponse, RpcError>>,
    ) -> Option<Self> {
        match tokio::time::timeout(OPTIONAL_STATUS_TIMEOUT, request).await {
            Ok(response) => response.ok().map(Self::from),
            Err(_) => Some(Self {
                warnings: vec![STATUS_UNKNOWN.into()],
                ..Self::default()
            }),
        }
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_status_request_that_times_out_is_a_warning() {
        let health = RemoteHealth::from_request(std::future::pending()).await;
        assert_eq!(health.unwrap().cells()[1], "warn");
    }
}
