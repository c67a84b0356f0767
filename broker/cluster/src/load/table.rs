//! The last load reported by each disk.

use super::report::{BrokerLoad, LoadReport, LoadView};
use crate::metadata::state::ClusterState;
use logd_proto::collect::CollectBTree;
use logd_replication::raft::DiskId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct LoadTable {
    /// By disk, so that a replaced disk does not inherit its predecessor's load.
    reported: Mutex<BTreeMap<DiskId, (BrokerLoad, Instant)>>,
}

impl LoadTable {
    /// Records that `load` is the disk's load now.
    pub fn record(&self, disk: DiskId, load: BrokerLoad) {
        self.reported.lock().insert(disk, (load, Instant::now()));
    }

    /// Forgets the disks that are not registered in `state`.
    pub(super) fn retain_registered(&self, state: &ClusterState) {
        let disks: BTreeSet<DiskId> = state.brokers.values().map(|b| b.replica).collect_btree();
        self.reported.lock().retain(|disk, _| disks.contains(disk));
    }

    /// The reports of the brokers that are registered in `state`.
    pub fn view(&self, state: &ClusterState) -> LoadView {
        let reported = self.reported.lock();
        let reports = state.brokers.values().filter_map(|broker| {
            let (load, at) = reported.get(&broker.replica)?;
            let (load, age) = (load.clone(), at.elapsed());
            Some((broker.id, LoadReport { load, age }))
        });
        reports.collect()
    }
}
