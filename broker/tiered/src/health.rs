//! The bucket's part of the cluster's health report.

use crate::admin::status_of_all_brokers;
use crate::context::TieredContext;
use logd_proto::health::FindingKind;
use logd_proto::rpc::admin::RemoteHealth;
use logd_proto::rpc::backup::{StatusResponse, UploadMode};
use logd_service::{HealthSource, ServiceHealth};
use std::sync::Arc;
use tokio::time::timeout;

const STATUS_UNKNOWN: &str = "the status is unknown, because it could not be read in time";
const REMEDY: &str = "a restore may lack records until this is resolved";

pub fn source(context: &Arc<TieredContext>) -> HealthSource {
    let context = Arc::downgrade(context);
    Arc::new(move |peer_timeout| {
        let context = context.upgrade();
        Box::pin(async move {
            let Some(context) = context else {
                return ServiceHealth::default();
            };
            // This broker's own part may have to read its disk.
            let status = status_of_all_brokers(&context, "", false, peer_timeout);
            report(timeout(2 * peer_timeout, status).await.ok())
        })
    })
}

fn report(status: Option<StatusResponse>) -> ServiceHealth {
    let unknown = || RemoteHealth {
        warnings: vec![STATUS_UNKNOWN.to_owned()],
        ..RemoteHealth::default()
    };
    let remote = status.as_ref().map_or_else(unknown, summarize);
    let (title, details) = ("Remote storage needs attention", remote.warnings.clone());
    let finding = FindingKind::RemoteStorage.finding(title, details, REMEDY);
    ServiceHealth {
        findings: Vec::from_iter(finding.map(|finding| finding.with_command("backup status"))),
        remote: Some(remote),
        mirrors: None,
    }
}

fn summarize(status: &StatusResponse) -> RemoteHealth {
    let mut health = RemoteHealth {
        warnings: Vec::from_iter(status.problems().into_iter().map(|problem| problem.message)),
        ..RemoteHealth::default()
    };
    for partition in &status.partitions {
        health.local_bytes = health.local_bytes.saturating_add(partition.local_bytes);
        health.remote_bytes = health.remote_bytes.saturating_add(partition.remote_bytes);
        if partition.mode != UploadMode::Stopped as i32 {
            health.lag_bytes = health.lag_bytes.saturating_add(partition.lag_bytes);
            health.lag_ms = health.lag_ms.max(partition.lag_ms);
        }
    }
    health
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_that_does_not_arrive_is_a_finding() {
        assert_eq!(report(None).findings[0].details, [STATUS_UNKNOWN]);
    }
}
