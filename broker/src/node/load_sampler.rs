//! Samples this broker's load for the rest of the cluster.

use super::member::Member;
use crate::cluster::{BrokerLoad, LOAD_SAMPLE_INTERVAL, SyncLatencies};
use crate::metrics;
use crate::partition::PartitionRegistry;
use crate::tasks::TaskSupervisor;
use logd_storage::Disk;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

pub(super) fn start(member: &Member, tasks: &mut TaskSupervisor) {
    let mut sampler = LoadSampler {
        disk: member.disk.clone(),
        registry: member.registry.clone(),
        syncs: member.syncs.clone(),
        cpu_cores: std::thread::available_parallelism().map_or(0, |n| n.get() as u32),
        counters: Counters::read(),
        replicas: ReplicaScan::of(&member.registry),
    };
    let (samples, receiver) = watch::channel(sampler.sample(Rates::default()));
    tasks.spawn("load-gossip", &member.cluster.load, move |load| {
        load.spread_load(receiver.clone())
    });
    let state = (Arc::new(tokio::sync::Mutex::new(sampler)), samples);
    tasks.spawn("load-sampler", &state, |(sampler, samples)| async move {
        let mut sampler = sampler.lock().await;
        loop {
            tokio::time::sleep(LOAD_SAMPLE_INTERVAL).await;
            let rates = sampler.rates();
            samples.send_replace(sampler.sample(rates));
        }
    });
}

#[derive(Clone, Copy)]
struct Counters {
    at: Instant,
    bytes_in: u64,
    bytes_out: u64,
    cpu_seconds: f64,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Rates {
    bytes_in: u64,
    bytes_out: u64,
    cpu_millicores: u32,
}

impl Counters {
    fn read() -> Self {
        let (bytes_in, bytes_out) = metrics::topic_bytes();
        Self {
            at: Instant::now(),
            bytes_in,
            bytes_out,
            cpu_seconds: metrics::cpu_seconds(),
        }
    }

    fn rates_since(self, before: Self) -> Rates {
        let seconds = (self.at - before.at).as_secs_f64();
        let rate = |now: u64, then: u64| (now.saturating_sub(then) as f64 / seconds) as u64;
        let cores = (self.cpu_seconds - before.cpu_seconds) / seconds;
        Rates {
            bytes_in: rate(self.bytes_in, before.bytes_in),
            bytes_out: rate(self.bytes_out, before.bytes_out),
            cpu_millicores: (cores * 1_000.0).round() as u32,
        }
    }
}

/// What takes a look at every replica. With thousands of them, it is repeated less often than the rest.
struct ReplicaScan {
    at: Instant,
    bytes: u64,
    any_failed: bool,
}

impl ReplicaScan {
    fn of(registry: &PartitionRegistry) -> Self {
        let replicas = registry.all();
        Self {
            at: Instant::now(),
            bytes: replicas.iter().map(|replica| replica.size_bytes()).sum(),
            any_failed: registry.failures() > 0
                || replicas.iter().any(|r| r.offline_reason().is_some()),
        }
    }
}

struct LoadSampler {
    disk: Disk,
    registry: Arc<PartitionRegistry>,
    syncs: Arc<SyncLatencies>,
    cpu_cores: u32,
    counters: Counters,
    replicas: ReplicaScan,
}

impl LoadSampler {
    /// The rates since the previous call.
    fn rates(&mut self) -> Rates {
        let before = std::mem::replace(&mut self.counters, Counters::read());
        self.counters.rates_since(before)
    }

    fn sample(&mut self, rates: Rates) -> BrokerLoad {
        if self.replicas.at.elapsed() >= self.registry.scan_interval(LOAD_SAMPLE_INTERVAL) {
            self.replicas = ReplicaScan::of(&self.registry);
        }
        let space = self.disk.space();
        let alarms = [
            (BrokerLoad::DISK_FULL, !space.accepting),
            (BrokerLoad::DISK_SLOW, self.syncs.are_slow()),
            (BrokerLoad::REPLICA_FAILED, self.replicas.any_failed),
        ];
        let raised = alarms.into_iter().filter(|(_, raised)| *raised);
        BrokerLoad {
            disk_total_bytes: space.total_bytes,
            disk_free_bytes: space.free_bytes,
            disk_used_bytes: self.replicas.bytes,
            bytes_in_per_second: rates.bytes_in,
            bytes_out_per_second: rates.bytes_out,
            cpu_millicores: rates.cpu_millicores,
            cpu_cores: self.cpu_cores,
            fsync_micros: self.syncs.mean().map(|mean| mean.as_micros() as u64),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            alarms: raised.map(|(name, _)| name.to_owned()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_per_second_and_a_falling_counter_gives_zero() {
        let before = Counters {
            at: Instant::now(),
            bytes_in: 1_000,
            bytes_out: 1_000,
            cpu_seconds: 1.0,
        };
        let now = Counters {
            at: before.at + std::time::Duration::from_secs(2),
            bytes_in: 5_000,
            bytes_out: 0,
            cpu_seconds: 4.0,
        };
        let expected = Rates {
            bytes_in: 2_000,
            bytes_out: 0,
            cpu_millicores: 1_500,
        };
        assert_eq!(now.rates_since(before), expected);
    }
}
