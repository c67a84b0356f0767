//! The last load reported by each disk.

use super::report::{BrokerLoad, LoadReport, LoadView};
use crate::cluster::metadata::state::ClusterState;
use crate::raft::DiskId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct LoadTable {
    /// By disk, so that a replaced disk does not inherit its predecessor's load.
    reported: Mutex<BTreeMap<DiskId, (BrokerLoad, Instant)>>,
    overrides: Mutex<BTreeMap<i32, BrokerLoad>>,
}

impl LoadTable {
    /// Records that `load` is the disk's load now.
    pub fn record(&self, disk: DiskId, load: BrokerLoad) {
        self.reported.lock().insert(disk, (load, Instant::now()));
    }

    /// Forgets the disks that are not registered in `state`.
    pub(super) fn retain_registered(&self, state: &ClusterState) {
        let disks: BTreeSet<DiskId> = state.brokers.values().map(|b| b.replica).collect();
        self.reported.lock().retain(|disk, _| disks.contains(disk));
    }

    /// For simulations and tests: this broker takes `load` for the node's current load, whatever the
    /// node reports, until it is called with `None`.
    pub fn set_override(&self, node: i32, load: Option<BrokerLoad>) {
        let mut overrides = self.overrides.lock();
        match load {
            Some(load) => overrides.insert(node, load),
            None => overrides.remove(&node),
        };
    }

    /// The reports of the brokers that are registered in `state`.
    pub fn view(&self, state: &ClusterState) -> LoadView {
        let (reported, overrides) = (self.reported.lock(), self.overrides.lock());
        let reports = state.brokers.values().filter_map(|broker| {
            let (load, age) = match overrides.get(&broker.id) {
                Some(load) => (load, Duration::ZERO),
                None => {
                    let (load, at) = reported.get(&broker.replica)?;
                    (load, at.elapsed())
                }
            };
            let load = load.clone();
            Some((broker.id, LoadReport { load, age }))
        });
        reports.collect()
    }
}
