//! Decides when a cluster is warm for a workload.

use super::results::Measurement;

/// A smaller gain over the best earlier pass counts as noise.
const RISE_MAX: f64 = 1.03;
/// A JVM that compiles for more of its CPU time will still get faster, even after one slow pass.
const JIT_SHARE_MAX: f64 = 0.05;

#[derive(Default)]
pub struct WarmupProgress {
    best_rate: f64,
    best_efficiency: f64,
    was_flat: bool,
    pub is_warm: bool,
}

impl WarmupProgress {
    pub fn observe(&mut self, pass: &Measurement) {
        let brokers = &pass.usage.brokers;
        let cpu: f64 = brokers.iter().map(|b| b.cpu_seconds).sum();
        let jit_cpu: f64 = brokers.iter().filter_map(|b| b.jit_cpu_seconds).sum();
        let bulk = pass.load.bulk_bytes_per_second;
        let rate = bulk.unwrap_or(pass.load.records_per_second);
        // A rate that is paced or limited by the clients cannot rise, but the records per second of CPU time can.
        let efficiency = match bulk {
            None if cpu > 0.0 => pass.load.acknowledged as f64 / cpu,
            _ => 0.0,
        };
        let is_flat = rate < self.best_rate * RISE_MAX
            && efficiency <= self.best_efficiency * RISE_MAX
            && jit_cpu <= cpu * JIT_SHARE_MAX;
        // A remote cluster's compiler cannot be seen, so one slow pass proves too little.
        self.is_warm = is_flat && (self.was_flat || !brokers.is_empty());
        self.was_flat = is_flat;
        self.best_rate = self.best_rate.max(rate);
        self.best_efficiency = self.best_efficiency.max(efficiency);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::usage::BrokerUsage;

    /// The first warm pass. Each lasts a second, and has its records, CPU seconds and compiler's CPU seconds.
    fn warm_at(offered_rate: Option<u32>, passes: &[(u32, f64, f64)]) -> Option<usize> {
        let mut progress = WarmupProgress::default();
        passes.iter().position(|&(records, cpu_seconds, jit)| {
            let mut pass = Measurement::default();
            pass.load.offered_rate = offered_rate;
            pass.load.acknowledged = records.into();
            pass.load.records_per_second = records.into();
            pass.usage.brokers.push(BrokerUsage {
                cpu_seconds,
                jit_cpu_seconds: Some(jit),
                ..BrokerUsage::default()
            });
            progress.observe(&pass);
            progress.is_warm
        })
    }

    #[test]
    fn a_rising_rate_is_not_warm_even_with_an_idle_compiler() {
        let passes = [100, 150, 170, 172].map(|records| (records, 1.0, 0.0));
        assert_eq!(warm_at(None, &passes), Some(3));
    }

    #[test]
    fn a_slow_pass_is_not_warm_while_the_compiler_is_busy() {
        assert_eq!(warm_at(None, &[(100, 1.0, 0.4), (90, 1.0, 0.3)]), None);
    }

    #[test]
    fn a_remote_cluster_needs_two_flat_passes_in_a_row() {
        let mut progress = WarmupProgress::default();
        let is_warm = [100.0, 90.0, 150.0, 151.0, 149.0].map(|rate| {
            let mut pass = Measurement::default();
            pass.load.records_per_second = rate;
            progress.observe(&pass);
            progress.is_warm
        });
        assert_eq!(is_warm, [false, false, false, false, true]);
    }

    #[test]
    fn a_load_at_a_constant_rate_is_warm_when_its_cost_stops_falling() {
        let passes = [1.0, 0.6, 0.6].map(|cpu| (100, cpu, 0.0));
        assert_eq!(warm_at(Some(100), &passes), Some(2));
        assert_eq!(warm_at(None, &passes), Some(2));
    }
}
