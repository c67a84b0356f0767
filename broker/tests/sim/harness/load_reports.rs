//! Tells brokers each other's disk usage. It replaces the load gossip, which does not follow the seed.

use super::world::World;
use logd::cluster::{BrokerLoad, LOAD_SAMPLE_INTERVAL};

const INTERVAL_MS: u64 = LOAD_SAMPLE_INTERVAL.as_millis() as u64;

impl World {
    pub(super) fn report_load(&self) {
        if !self.now.is_multiple_of(INTERVAL_MS) {
            return;
        }
        let running = || {
            self.brokers
                .iter()
                .filter(|broker| !broker.is_paused(self.now))
        };
        for from in running() {
            let Some(member) = from.member() else {
                continue;
            };
            let (space, replicas) = (member.disk.space(), member.registry.all());
            let alarm = (!space.accepting).then(|| BrokerLoad::DISK_FULL.to_owned());
            let load = BrokerLoad {
                disk_total_bytes: space.total_bytes,
                disk_free_bytes: space.free_bytes,
                disk_used_bytes: replicas.iter().map(|replica| replica.size_bytes()).sum(),
                alarms: alarm.into_iter().collect(),
                ..BrokerLoad::default()
            };
            for to in running().filter(|to| !self.net.cut[from.number][to.number]) {
                if let Some(member) = to.member() {
                    let _runtime = to.enter_runtime();
                    member
                        .cluster
                        .load
                        .load_table()
                        .record(from.disk_id, load.clone());
                }
            }
        }
    }
}
