//! Reaps and signals all descendants of this process.
//!
//! The process makes itself a child subreaper, so a descendant stays one after its parent exits, whichever process
//! group or session it has moved to.

use std::collections::HashMap;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, set_child_subreaper, wait,
};

/// Makes this process the parent of its orphaned descendants.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Reaps the children that have exited. Returns whether any descendant is left.
pub fn reap(mut exited: impl FnMut(Pid, WaitStatus)) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => exited(pid, status),
            Err(Errno::INTR) => {}
            Err(Errno::CHILD) => return false,
            Ok(None) | Err(_) => return true,
        }
    }
}

/// Sends the signals to every descendant. A process that is forked meanwhile can be missed, so callers repeat
/// SIGKILL until [`reap`] finds nothing.
pub fn signal(signals: &[Signal]) {
    let pids = descendants(getpid().as_raw_nonzero().get(), processes());
    for pid in pids.into_iter().filter_map(Pid::from_raw) {
        for signal in signals {
            // The process has exited, or belongs to another user.
            kill_process(pid, *signal).ok();
        }
    }
}

/// Every process with its parent.
fn processes() -> impl Iterator<Item = (i32, i32)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        Some((pid, parent(&fs::read(entry.path().join("stat")).ok()?)?))
    })
}

/// Parses `/proc/PID/stat`. The program's name precedes the state and the parent, and may contain any bytes.
fn parent(stat: &[u8]) -> Option<i32> {
    let fields = stat.rsplit(|byte| *byte == b')').next()?;
    let mut fields = str::from_utf8(fields).ok()?.split_whitespace();
    fields.nth(1)?.parse().ok()
}

/// Parents precede their children, so a shell is signalled before it can react to the end of its command.
fn descendants(root: i32, processes: impl Iterator<Item = (i32, i32)>) -> Vec<i32> {
    let mut children: HashMap<i32, Vec<i32>> = HashMap::new();
    for (pid, parent) in processes {
        children.entry(parent).or_default().push(pid);
    }
    let mut found = children.remove(&root).unwrap_or_default();
    let mut next = 0;
    while let Some(pid) = found.get(next) {
        found.extend(children.remove(pid).unwrap_or_default());
        next += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_name_cannot_hide_the_parent() {
        assert_eq!(parent(b"12 (a) S 1 \xff) R 7 12 12 0"), Some(7));
    }

    #[test]
    fn only_descendants_are_found() {
        let processes = [(1, 0), (5, 1), (9, 7), (7, 5), (8, 1), (6, 5)];
        assert_eq!(descendants(5, processes.into_iter()), [7, 6, 9]);
    }
}
