//! What this broker knows of its machine, for operators: clock, disk, open files, seeds.

use crate::cluster::SeedMonitor;
use crate::metrics;
use crate::operator::Vitals;
use logd_proto::rpc::admin as api;
use logd_storage::Disk;
use std::sync::Arc;

/// Looked up anew whenever somebody asks.
pub(super) fn vitals(disk: &Disk, seeds: Arc<SeedMonitor>) -> Vitals {
    let disk = disk.clone();
    Vitals(Arc::new(move || {
        let space = disk.space();
        let tls_client = logd_network::tls_client().map(|client| client.to_string());
        api::Vitals {
            clock_ms: super::now_ms(),
            disk_free_bytes: space.free_bytes,
            disk_total_bytes: space.total_bytes,
            open_files: metrics::open_fds(),
            open_files_max: metrics::max_fds(),
            tls_client: tls_client.unwrap_or_default(),
            stale_seeds: seeds.stale_seeds(),
        }
    }))
}
