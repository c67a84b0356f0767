//! The brokers' load, from what this broker already knows.

use super::Ready;
use crate::cluster::LoadReport;
use logd_proto::rpc::admin as api;

impl Ready {
    pub(super) fn describe_load(&self) -> api::DescribeLoadResponse {
        let (view, loads) = (self.cluster.view(), self.cluster.load.loads());
        let brokers = view.brokers.keys().map(|&node_id| api::BrokerLoadEntry {
            node_id,
            alive: self.cluster.liveness.is_alive(node_id),
            load: loads.report(node_id).map(sample),
        });
        api::DescribeLoadResponse {
            node_id: self.cluster.node_id(),
            gossip_enabled: true,
            brokers: brokers.collect(),
        }
    }
}

fn sample(report: &LoadReport) -> api::LoadSample {
    let load = &report.load;
    api::LoadSample {
        age_ms: report.age.as_millis() as u64,
        stale: report.is_stale(),
        disk_total_bytes: load.disk_total_bytes,
        disk_free_bytes: load.disk_free_bytes,
        disk_used_bytes: load.disk_used_bytes,
        bytes_in_per_second: load.bytes_in_per_second,
        bytes_out_per_second: load.bytes_out_per_second,
        cpu_millicores: load.cpu_millicores,
        cpu_cores: load.cpu_cores,
        fsync_micros: load.fsync_micros,
        version: load.version.clone(),
        alarms: load.alarms.iter().cloned().collect(),
    }
}
