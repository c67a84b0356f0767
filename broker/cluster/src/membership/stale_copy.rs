//! Keeps an older copy of a data directory out of its cluster, however often it is started.
//!
//! A directory remembers the last start that it has *published*, that is, sent in a registration. If the cluster knows a
//! later one, another copy of the directory has run since. A start is published only after that comparison has passed, so
//! failed starts do not change its result.
//!
//! The refusal is also stored, in the marker file `stale-disk.json`, because the brokers that know of the later start
//! may be down the next time. Only [`accept_stale_copy`] and a forced metadata recovery remove that file.

use super::context::BrokerContext;
use crate::data_dir::DataDir;
use crate::metadata::command::Refusal;
use logd_base::blocking::run_blocking;
use logd_storage::Disk;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use tracing::warn;

const FILE: &str = "stale-disk.json";

const FULL_DISK_RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// Why the cluster has refused this data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "{reason}. It may lack acknowledged records, so it stays refused. Start the broker with an empty data directory, \
     and it copies its partitions from the other brokers. If this copy is all that is left of some partitions, run \
     `logd accept-stale-disk` with the same settings"
)]
pub struct StaleCopy {
    pub reason: String,
    /// The latest start of this disk that the cluster is known to have seen.
    known_start: u64,
}

impl StaleCopy {
    /// `None` if the refusal has another cause.
    pub(crate) fn from_refusal(refusal: &Refusal) -> Option<Self> {
        let (Refusal::OldDisk { known: start, .. } | Refusal::DiskInUse { start, .. }) = refusal
        else {
            return None;
        };
        Some(Self {
            reason: refusal.to_string(),
            known_start: *start,
        })
    }

    /// The refusal that an earlier start has stored. Blocks.
    ///
    /// # Errors
    /// If the marker file exists and cannot be read.
    pub fn read(data_dir: &DataDir) -> io::Result<Option<Self>> {
        let Some(bytes) = data_dir.read(&data_dir.root.join(FILE))? else {
            return Ok(None);
        };
        // The file's existence is the refusal. If its start is lost, the cluster reports it again.
        Ok(Some(serde_json::from_slice(&bytes).unwrap_or(Self {
            reason: format!("the file {FILE} marks the data directory as an older copy"),
            known_start: 0,
        })))
    }

    pub(crate) async fn store(&self, data_dir: &DataDir) {
        let (data_dir, this) = (data_dir.clone(), self.clone());
        let write =
            move || data_dir.replace(&data_dir.root.join(FILE), &serde_json::to_vec(&this)?);
        if let Ok(Err(error)) = run_blocking(write).await {
            warn!(%error, "cannot write {FILE}; the next start asks the cluster again");
        }
    }

    /// Durable on return. Blocks.
    pub(crate) fn remove(data_dir: &DataDir) -> io::Result<()> {
        let path = data_dir.root.join(FILE);
        if data_dir.fs.exists(&path) {
            data_dir.fs.remove_file(&path)?;
        }
        data_dir.fs.sync_dir(&data_dir.root)
    }
}

/// Lets a refused directory pass for the newest copy of its disk, from its next start on. Blocks.
///
/// # Errors
/// If the disk fails. The directory then stays refused.
pub fn accept_stale_copy(copy: &StaleCopy, disk: &Disk, data_dir: &DataDir) -> io::Result<()> {
    disk.publish_start(copy.known_start.max(disk.identity().start))?;
    StaleCopy::remove(data_dir)
}

/// Records that the cluster may learn of this start. Never returns on a disk that a peer has reported as an older copy,
/// because `start_cluster` ends the start for that.
pub(super) async fn publish_start(context: &BrokerContext) -> io::Result<()> {
    let start = context.identity.start();
    while context.identity.published_start() < start {
        if context.identity.is_stale() {
            std::future::pending::<()>().await;
        }
        let disk = context.disk.clone();
        match run_blocking(move || disk.publish_start(start)).await? {
            Ok(()) => context.identity.set_published_start(start),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                let why = "free space in the data directory".to_owned();
                context.start_status.set_waiting(why);
                tokio::time::sleep(FULL_DISK_RETRY_BACKOFF).await;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
