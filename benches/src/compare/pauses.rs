//! The kernel's counters that show when a hypervisor has paused the machine.

use super::shortage::STEAL_SHARE_MAX;
use super::usage::MachineTimes;
use anyhow::Result;

#[derive(Clone, Copy)]
pub struct Counters {
    /// `None` if the machine hides its interrupt counters.
    reports: Option<u64>,
    times: MachineTimes,
}

/// What happened between two readings of the [`Counters`].
#[derive(Clone, Copy, Default)]
pub struct Interference {
    /// virtio-balloon's free page reports. The host can stop the disk while it reclaims those pages.
    pub free_page_reports: u64,
    /// The reports could not be counted, so nothing shows whether there were any.
    pub are_reports_hidden: bool,
    pub steal_share: f64,
}

impl Interference {
    pub fn is_pause(self) -> bool {
        self.free_page_reports > 0 || self.steal_share > STEAL_SHARE_MAX
    }
}

impl Counters {
    pub fn read() -> Result<Self> {
        // Some container runtimes remove this file, or replace it with an empty one.
        let interrupts = std::fs::read_to_string("/proc/interrupts").unwrap_or_default();
        Ok(Self {
            reports: free_page_reports(&interrupts),
            times: MachineTimes::read()?,
        })
    }

    pub fn since(&self, before: &Self) -> Interference {
        let reports = self.reports.zip(before.reports);
        Interference {
            free_page_reports: reports.map_or(0, |(now, before)| now.saturating_sub(before)),
            are_reports_hidden: reports.is_none(),
            steal_share: self.times.steal_share_since(&before.times).unwrap_or(0.0),
        }
    }
}

/// A line has the interrupt's number, a count for each CPU, the controller and the name.
fn free_page_reports(interrupts: &str) -> Option<u64> {
    let counts = interrupts
        .lines()
        .filter(|line| line.trim_end().ends_with("reporting_vq"))
        .flat_map(|line| {
            let columns = line.split_whitespace().skip(1);
            columns.map_while(|count| count.parse::<u64>().ok())
        });
    (!interrupts.is_empty()).then(|| counts.sum())
}

#[cfg(test)]
mod tests {
    #[test]
    fn reports_are_summed_over_the_cpus() {
        let interrupts = "     CPU0   CPU1\n\
             31:      0  12807  PCI-MSIX-0000:00:01.0  3-edge  virtio0-stats\n\
             32:  16660      5  GICv3  79 Edge  virtio0-reporting_vq\n";
        assert_eq!(super::free_page_reports(interrupts), Some(16_665));
        assert_eq!(super::free_page_reports("     CPU0\n"), Some(0));
        assert_eq!(super::free_page_reports(""), None);
    }
}
