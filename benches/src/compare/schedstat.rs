//! A process's time on a core and in the run queue, from its threads' `schedstat` files.

use std::collections::HashMap;
use std::ffi::OsString;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SchedulerTimes {
    pub running: Duration,
    pub waiting: Duration,
}

/// By thread id. Empty if the kernel keeps no such statistics.
pub struct ThreadTimes(HashMap<OsString, SchedulerTimes>);

impl ThreadTimes {
    pub fn read(pid: u32) -> Self {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task"));
        let times = threads.into_iter().flatten().flatten().filter_map(|task| {
            let text = std::fs::read_to_string(task.path().join("schedstat")).ok()?;
            Some((task.file_name(), parse(&text)?))
        });
        Self(times.collect())
    }

    /// The sum over the threads. It lacks those that have exited.
    pub fn since(&self, earlier: &Self) -> Option<SchedulerTimes> {
        let mut sum = SchedulerTimes::default();
        for (thread, now) in &self.0 {
            let before = earlier.0.get(thread).copied().unwrap_or_default();
            sum.running += now.running.saturating_sub(before.running);
            sum.waiting += now.waiting.saturating_sub(before.waiting);
        }
        (!self.0.is_empty()).then_some(sum)
    }
}

fn parse(text: &str) -> Option<SchedulerTimes> {
    let mut fields = text.split_whitespace();
    let mut next = || fields.next()?.parse().ok().map(Duration::from_nanos);
    Some(SchedulerTimes {
        running: next()?,
        waiting: next()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn threads(files: &[(&str, &str)]) -> ThreadTimes {
        let thread = |&(id, text): &(&str, &str)| (id.into(), parse(text).unwrap());
        ThreadTimes(files.iter().map(thread).collect())
    }

    #[test]
    fn new_threads_count_and_exited_ones_subtract_nothing() {
        let before = threads(&[("1", "100 10 1\n"), ("2", "900 90 1\n")]);
        let after = threads(&[("1", "150 30 2\n"), ("3", "7 1 1\n")]);
        assert_eq!(after.since(&before), parse("57 21"));
        assert_eq!(threads(&[]).since(&before), None);
    }
}
