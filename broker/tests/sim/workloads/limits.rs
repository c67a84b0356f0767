//! Draws the limits that last for a whole run. They are scaled to its traffic of up to 100 KB/s per partition.

use super::settings::LEARNER_THROTTLE;
use crate::harness::TIMEOUT_MS;
use crate::harness::broker::{Broker, DISK_BYTES, ROOT};
use crate::harness::rng::Rng;
use crate::harness::world::World;
use logd_storage::vfs::Vfs;
use std::path::Path;

#[derive(Debug, Clone, Copy)]
pub struct Limits {
    link_delay_ms: u64,
    link_bytes_per_second: u64,
    disk_bytes_per_second: u64,
    has_small_disks: bool,
    /// In bytes per second; 0 is unlimited. The operator may set other values until the faults end.
    pub learner_throttle: u64,
}

impl Limits {
    pub fn draw(rng: &mut Rng) -> Self {
        Self {
            link_delay_ms: rng.pick(&[0, 0, 1, 10, 35]),
            link_bytes_per_second: rng.pick(&[u64::MAX, 4 << 20, 1 << 20]),
            disk_bytes_per_second: rng.pick(&[u64::MAX, 16 << 20, 2 << 20]),
            has_small_disks: rng.chance(300),
            // Low throttles are rare, because their runs are long.
            learner_throttle: rng.pick(&[0, 0, 1_024, 1_024, 256, 256, 256, 64, 64, 16]) << 10,
        }
    }

    pub fn apply(&self, world: &mut World) {
        world.trace.log(format_args!("-- {self:?}"));
        world.net.link_delay_ms = self.link_delay_ms;
        world.net.bytes_per_second = self.link_bytes_per_second;
        world.has_load_reports = true;
    }

    /// Call it after the broker's settings are drawn. The disks of a cluster differ in size and speed.
    pub fn configure(&self, rng: &mut Rng, broker: &mut Broker) {
        broker.disk_bytes_per_second = self.disk_bytes_per_second.saturating_mul(rng.range(1..4));
        broker
            .settings
            .entry(LEARNER_THROTTLE)
            .or_insert(self.learner_throttle.to_string());
        if self.has_small_disks {
            broker
                .settings
                .insert("storage.reserve_bytes", "262144".into());
            broker.disk_options.wal_file_bytes = 64 << 10;
            broker.disk_options.wal_budget_bytes = 256 << 10;
            broker.resize_disk(rng.range(1 << 20..2 << 20));
        }
    }

    /// Partitions grow many times over during a slow copy. A second round of copies at the same rate would take hours.
    pub fn scale_throttle(&mut self, world: &World) {
        self.learner_throttle *= self.copy_time_ms(world).div_ceil(TIMEOUT_MS).max(1);
    }

    /// How long one sender needs to copy every partition to every other broker.
    pub fn copy_time_ms(&self, world: &World) -> u64 {
        let sizes = world.tracked().into_iter().filter_map(|partition| {
            let replicas = world.brokers.iter().filter_map(|b| b.partition(partition));
            replicas.map(|replica| replica.size_bytes()).max()
        });
        let rate = match self.learner_throttle {
            0 => self.link_bytes_per_second,
            throttle => throttle.min(self.link_bytes_per_second),
        };
        sizes.sum::<u64>() * (world.brokers.len() as u64 - 1) * 1_000 / rate
    }
}

/// Doubles the small disks that are over half full or too full for learners, because a lack of space rightly stops writes and copies. Returns
/// their number.
pub fn enlarge_crowded_disks(world: &mut World) -> u64 {
    let mut enlarged = 0;
    for broker in world
        .brokers
        .iter_mut()
        .filter(|broker| broker.disk_bytes < DISK_BYTES)
    {
        let (free, total) = broker.fs.free_space(Path::new(ROOT)).expect("a size");
        if free < (total / 2).max(2 << 20) {
            broker.resize_disk(total * 2);
            world.trace.log(format_args!(
                "-- the disk of {} grows to {} bytes",
                broker.number, broker.disk_bytes
            ));
            enlarged += 1;
        }
    }
    enlarged
}
