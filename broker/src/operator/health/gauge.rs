//! Counts the health report's findings in a metric.

use crate::metrics;
use crate::operator::OperatorService;
use futures_util::FutureExt;
use logd_network::RequestPool;
use logd_proto::health::FindingKind;
use logd_proto::rpc::admin::Finding;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);

impl OperatorService {
    /// A report calls every broker, so only the controller writes one. Without a controller, every broker does.
    pub async fn export_findings(self) {
        let queue = RequestPool::new(1).queue();
        export(&[]);
        while let Some(ready) = self.ready.get() {
            tokio::time::sleep(ready.registry.scan_interval(INTERVAL)).await;
            // A broker without a quorum keeps naming the last controller, also if that is dead.
            let has_controller = ready.cluster.recovery.check_metadata_quorum().is_ok();
            let controller = ready.cluster.metadata.controller_id();
            if has_controller && controller != Some(ready.cluster.node_id()) {
                export(&[]);
                continue;
            }
            let service = self.clone();
            let report = async move { Some(service.health_report(service.ready.get()?).await) };
            if let Ok(Some(report)) = queue.run(report.boxed()).await {
                export(&report.findings);
            }
        }
    }
}

fn export(findings: &[Finding]) {
    for kind in FindingKind::ALL.iter().map(|kind| kind.info()) {
        let finding = findings.iter().find(|finding| finding.kind == kind.name);
        let count = finding.map_or(0, |finding| finding.count);
        metrics::set_health_findings(kind.name, kind.severity.name(), count);
    }
}
