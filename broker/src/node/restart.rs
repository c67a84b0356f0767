//! Restarts a broker if the metadata group was recovered by force without it. It stays the same
//! process, with the arguments and the environment that it was started with.
//!
//! Promise: nobody has to start it again, also in a terminal, or in a container without a restart
//! policy. Its process keeps its id. What it had open is closed, as after a crash, and the next
//! start goes on from the disk.
//! Invariant: it restarts at once for a recovery that it first hears of. If that does not help, it
//! waits longer each time.
//! Not here: what it gives up and how it comes back (`cluster::membership::rejoin`).

use super::StartError;
use crate::cluster::{self, MetadataSuperseded};
use std::ffi::OsString;
use std::fmt;
use std::future::Future;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tracing::{error, warn};

/// Tells the next start how often the process was restarted, and for which generation of the
/// metadata. This is no setting: those begin with `LOGD_`.
const RESTARTS_VARIABLE: &str = "_LOGD_BEGUN_AGAIN";

/// The broker that has the later metadata may be away when this one starts, and back when it
/// serves. So every restart after the first waits this much longer.
const BACKOFF_STEP: Duration = Duration::from_secs(2);

const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Restarts that were made because others have metadata of a later generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Restarts {
    generation: u32,
    times: u32,
}

impl fmt::Display for Restarts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.generation, self.times)
    }
}

impl Restarts {
    fn parse(text: &str) -> Option<Self> {
        let (generation, times) = text.split_once(':')?;
        Some(Self {
            generation: generation.parse().ok()?,
            times: times.parse().ok()?,
        })
    }
}

/// The next start, and how long it waits.
fn next(restarts: Option<Restarts>, generation: u32) -> (Restarts, Duration) {
    let before = restarts.filter(|b| b.generation == generation);
    let before = before.map_or(0, |b| b.times);
    let times = before.saturating_add(1);
    let pause = BACKOFF_STEP.saturating_mul(before).min(BACKOFF_MAX);
    (Restarts { generation, times }, pause)
}

/// Returns how a start ended. If it failed because this broker's metadata is out of date, the
/// process restarts instead.
///
/// # Errors
/// As the start; also if the process cannot restart.
pub(super) async fn unless_surpassed<T>(
    start: impl Future<Output = Result<T, StartError>>,
) -> Result<T, StartError> {
    let started = start.await;
    if let Err(StartError::Cluster(cluster::ClusterStartError::Superseded(superseded))) = &started {
        let why = exec(*superseded).await;
        error!("{why}");
    }
    started
}

/// Restarts the process. Returns only if that fails, with the reason why the process must end.
pub(super) async fn exec(superseded: MetadataSuperseded) -> String {
    let restarts = std::env::var(RESTARTS_VARIABLE).ok();
    let restarts = restarts.as_deref().and_then(Restarts::parse);
    let (next, pause) = next(restarts, superseded.theirs);
    warn!("{superseded}");
    tokio::time::sleep(pause).await;
    let failed = exec_with(RESTARTS_VARIABLE, &next.to_string());
    format!("{superseded}. It cannot restart by itself: {failed}")
}

/// Replaces the process with a new start, which finds `value` in `variable`. Returns only if that fails.
pub(super) fn exec_with(variable: &str, value: &str) -> std::io::Error {
    let mut given = std::env::args_os();
    let name = given.next().unwrap_or_else(|| OsString::from("logd"));
    let mut command = Command::new(binary());
    command.arg0(name).args(given).env(variable, value).exec()
}

/// The binary that runs now, even if another build was put in its place.
fn binary() -> PathBuf {
    const RUNNING: &str = "/proc/self/exe";
    let found = std::env::current_exe().ok();
    found
        .filter(|path| path.exists())
        .unwrap_or_else(|| Path::new(RUNNING).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_restart_is_immediate_and_later_ones_back_off() {
        let (mut restarts, mut pauses) = (None, Vec::new());
        for times in 1..=20 {
            let (counted, pause) = next(restarts, 3);
            assert_eq!((counted.generation, counted.times), (3, times));
            restarts = Restarts::parse(&counted.to_string());
            assert_eq!(restarts, Some(counted));
            pauses.push(pause.as_secs());
        }
        assert_eq!((&pauses[..3], pauses[19]), (&[0, 2, 4][..], 30));
        assert_eq!(next(restarts, 4).1, Duration::ZERO, "that is another one");
        assert_eq!(Restarts::parse("3"), None);
    }
}
