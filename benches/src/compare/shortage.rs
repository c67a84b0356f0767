//! Decides whether a trial was short of CPU.

use super::results::{CpuShortage, Measurement};
use super::workload::Workload;

/// A saturated machine still idles a little, between a thread's wake-up and its start on a free core.
const IDLE_SHARE_MIN: f64 = 0.1;

/// A virtual machine's own page faults and I/O can count as steal too, but for less than this.
pub const STEAL_SHARE_MAX: f64 = 0.33;

/// Whether a hypervisor took so much CPU time away that the figures say little about the system.
pub fn has_noisy_neighbour(measurements: &[Measurement]) -> bool {
    let mut shares = measurements.iter().filter_map(|m| m.usage.peak_steal_share);
    shares.any(|share| share > STEAL_SHARE_MAX)
}

/// A sweep is judged at its highest sustained rate, because it overloads the system on purpose beyond that.
pub fn cpu_shortage(workload: &Workload, measurements: &[Measurement]) -> Option<CpuShortage> {
    let measurement = match workload.sweep() {
        Some(sweep) => sweep.best(measurements)?,
        None => measurements.first()?,
    };
    let is_paced = measurement.load.offered_rate.is_some()
        && workload.sweep().is_none()
        && workload.bulk_load.is_none();
    let kind = match is_paced {
        true => CpuShortage::Paced,
        false => CpuShortage::ClosedLoop,
    };
    (measurement.usage.idle_share()? < IDLE_SHARE_MIN).then_some(kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::workload;

    fn shortage(name: &str, rate: Option<u32>, idle: Option<f64>) -> Option<CpuShortage> {
        let mut measurement = Measurement::default();
        measurement.load.offered_rate = rate;
        measurement.usage.machine_cpu_seconds = 3.7;
        measurement.usage.machine_idle_seconds = idle;
        cpu_shortage(&workload::load(name).unwrap()[0], &[measurement])
    }

    #[test]
    fn a_machine_that_hardly_idles_is_short_of_cpu() {
        let closed_loop = Some(CpuShortage::ClosedLoop);
        assert_eq!(shortage("commits", None, Some(0.3)), closed_loop);
        assert_eq!(shortage("beside-bulk", Some(200), Some(0.3)), closed_loop);
        assert_eq!(
            shortage("fan-out", Some(100), Some(0.3)),
            Some(CpuShortage::Paced)
        );
        assert_eq!(shortage("fan-out", Some(100), Some(0.5)), None);
        assert_eq!(shortage("fan-out", Some(100), None), None);
    }
}
