//! CPU time, threads and memory of the brokers, from /proc.

use super::machine::{proc_field, proc_megabytes};
use super::schedstat::ThreadTimes;
use crate::broker::{cpu_in, cpu_of};
use anyhow::Result;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// An average over minutes would hide a noisy neighbour. A shorter trial counts as a whole.
const STEAL_WINDOW: Duration = Duration::from_secs(10);
/// A process's user and system times in /proc are each rounded down to 10 ms.
const STAT_ERROR: Duration = Duration::from_millis(20);

#[derive(Default, Serialize, Deserialize)]
pub struct Usage {
    /// Includes the wait for outstanding records.
    pub elapsed_seconds: f64,
    pub client_cpu_seconds: f64,
    /// All processes, and the time that a hypervisor took away.
    pub machine_cpu_seconds: f64,
    /// Summed over the cores, including waits for I/O.
    pub machine_idle_seconds: Option<f64>,
    /// The largest share of the cores' time that a hypervisor took away in any `STEAL_WINDOW`.
    pub peak_steal_share: Option<f64>,
    /// Empty for a remote cluster.
    pub brokers: Vec<BrokerUsage>,
}

impl Usage {
    pub fn idle_share(&self) -> Option<f64> {
        let idle = self.machine_idle_seconds?;
        let all = idle + self.machine_cpu_seconds;
        (all > 0.0).then(|| idle / all)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct BrokerUsage {
    pub cpu_seconds: f64,
    /// The part of `cpu_seconds` in a JVM's compiler threads. It is small once the JVM is warm.
    pub jit_cpu_seconds: Option<f64>,
    /// How long runnable threads waited for a core, summed over the threads.
    pub run_queue_seconds: Option<f64>,
    pub peak_threads: u32,
    pub peak_rss_mb: f64,
    /// RSS without mapped files.
    pub peak_anonymous_mb: f64,
}

impl BrokerUsage {
    fn sample(&mut self, pid: u32) -> Option<()> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let threads = proc_field(&status, "Threads")?.parse().ok()?;
        self.peak_threads = self.peak_threads.max(threads);
        self.peak_rss_mb = self.peak_rss_mb.max(proc_megabytes(&status, "VmRSS")?);
        self.peak_anonymous_mb = self
            .peak_anonymous_mb
            .max(proc_megabytes(&status, "RssAnon")?);
        Some(())
    }
}

/// Runs `work`, and measures the processes `pids` and the clients meanwhile.
pub async fn during<T>(pids: &[u32], work: impl Future<Output = Result<T>>) -> Result<(T, Usage)> {
    let jit_before: Vec<_> = pids.iter().copied().map(jit_cpu).collect();
    let threads_before: Vec<_> = pids.iter().copied().map(ThreadTimes::read).collect();
    let started = Instant::now();
    let before = MachineTimes::read()?;
    let (mut window_start, mut window_before, mut peak_steal_share) = (started, before, None);
    let client_before = client_cpu()?;
    let brokers_before: Vec<_> = pids.iter().copied().map(cpu_of).collect::<Result<_>>()?;
    let mut brokers = vec![BrokerUsage::default(); pids.len()];
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    tokio::pin!(work);
    let output = loop {
        tokio::select! {
            output = &mut work => break output?,
            _ = ticks.tick() => {}
        }
        for (broker, &pid) in brokers.iter_mut().zip(pids) {
            // Sampling fails only for a broker that has exited, which the runner reports.
            broker.sample(pid);
        }
        if window_start.elapsed() >= STEAL_WINDOW {
            let now = MachineTimes::read()?;
            let share = now.steal_share_since(&window_before);
            peak_steal_share = share.into_iter().chain(peak_steal_share).reduce(f64::max);
            (window_start, window_before) = (Instant::now(), now);
        }
    };
    let (elapsed, after) = (started.elapsed(), MachineTimes::read()?);
    let client_cpu = client_cpu()? - client_before;
    for (n, (broker, &pid)) in brokers.iter_mut().zip(pids).enumerate() {
        let rounded = cpu_of(pid)?.saturating_sub(brokers_before[n]);
        let threads = ThreadTimes::read(pid).since(&threads_before[n]);
        // The threads' times are exact, but lack any thread that has exited.
        let cpu = threads.map_or(rounded, |threads| {
            threads.running.max(rounded.saturating_sub(STAT_ERROR))
        });
        broker.cpu_seconds = cpu.as_secs_f64();
        broker.run_queue_seconds = threads.map(|threads| threads.waiting.as_secs_f64());
        broker.jit_cpu_seconds = jit_cpu(pid)
            .zip(jit_before[n])
            .map(|(now, before)| now.saturating_sub(before).as_secs_f64());
    }
    let usage = Usage {
        elapsed_seconds: elapsed.as_secs_f64(),
        client_cpu_seconds: client_cpu.as_secs_f64(),
        machine_cpu_seconds: after.busy.saturating_sub(before.busy).as_secs_f64(),
        machine_idle_seconds: Some(after.idle.saturating_sub(before.idle).as_secs_f64()),
        peak_steal_share: peak_steal_share.or(after.steal_share_since(&before)),
        brokers,
    };
    Ok((output, usage))
}

/// The CPU time of this process, and of the children that it has waited for, such as a Java producer.
fn client_cpu() -> Result<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    // The fields utime, stime, cutime and cstime of proc_pid_stat(5), which follow the command in parentheses.
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let ticks = fields.split_whitespace().skip(11).take(4);
    let ticks: u64 = ticks.map(str::parse::<u64>).sum::<Result<_, _>>()?;
    Ok(Duration::from_millis(ticks * 10))
}

/// Summed over all cores.
#[derive(Clone, Copy)]
pub(super) struct MachineTimes {
    /// Includes `stolen`.
    busy: Duration,
    idle: Duration,
    stolen: Duration,
}

impl MachineTimes {
    pub(super) fn read() -> Result<Self> {
        Ok(Self::parse(&std::fs::read_to_string("/proc/stat")?))
    }

    fn parse(stat: &str) -> Self {
        // The columns user, nice, system, irq, softirq and steal of proc_stat(5), in hundredths of a second.
        const BUSY: [usize; 6] = [1, 2, 3, 6, 7, STEAL];
        // The columns idle and iowait.
        const IDLE: [usize; 2] = [4, 5];
        const STEAL: usize = 8;
        let column = |&n: &usize| stat.split_whitespace().nth(n)?.parse::<u64>().ok();
        let sum = |columns: &[usize]| {
            Duration::from_millis(columns.iter().filter_map(column).sum::<u64>() * 10)
        };
        Self {
            busy: sum(&BUSY),
            idle: sum(&IDLE),
            stolen: sum(&[STEAL]),
        }
    }

    pub(super) fn steal_share_since(&self, before: &Self) -> Option<f64> {
        let all = (self.busy + self.idle).saturating_sub(before.busy + before.idle);
        let stolen = self.stolen.saturating_sub(before.stolen);
        (!all.is_zero()).then(|| stolen.div_duration_f64(all))
    }
}

/// Returns `None` for a process that is not a JVM.
fn jit_cpu(pid: u32) -> Option<Duration> {
    std::fs::read_dir(format!("/proc/{pid}/task"))
        .ok()?
        .flatten()
        .map(|thread| thread.path())
        .filter(|thread| {
            std::fs::read_to_string(thread.join("comm"))
                .is_ok_and(|name| name.contains("CompilerThre"))
        })
        .filter_map(|thread| cpu_in(format!("{}/stat", thread.display())).ok())
        .reduce(|a, b| a + b)
}

/// Lets background work finish: waits until the processes average under 15 % of a core each, for at most ten seconds.
pub async fn settle(pids: &[u32]) -> Result<()> {
    const WINDOW: Duration = Duration::from_millis(250);
    let cpu = || pids.iter().copied().map(cpu_of).sum::<Result<Duration>>();
    for _ in 0..40 {
        let before = cpu()?;
        tokio::time::sleep(WINDOW).await;
        if cpu()?.saturating_sub(before) <= WINDOW.mul_f64(0.15 * pids.len() as f64) {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_is_a_share_of_all_cores() {
        let before = MachineTimes::parse("cpu  100 0 100 100 0 0 0 100 0 0");
        let after = MachineTimes::parse("cpu  150 0 150 175 25 0 0 300 0 0");
        assert_eq!(after.steal_share_since(&before), Some(0.5));
        assert_eq!(after.steal_share_since(&after), None);
    }
}
