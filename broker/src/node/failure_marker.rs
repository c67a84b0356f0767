//! A marker file that tells the next start that the broker exited because its disk failed.
//!
//! The broker exits before Prometheus can scrape the failure, so the next run reports it. Writing to
//! a failed disk is best effort: without the marker, the next run reports only an unclean shutdown.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use tracing::warn;

const FILE: &str = "disk-failed";

/// A hanging disk delays the broker's exit by at most this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Creates the marker. The file is empty, so that it needs no data block.
pub(super) fn write(data_dir: &Path) {
    let (done, result) = mpsc::sync_channel(1);
    let dir = data_dir.to_owned();
    let writer = std::thread::Builder::new().spawn(move || {
        let created = File::create(dir.join(FILE));
        drop(done.send(created.and_then(|_| File::open(&dir)?.sync_all())));
    });
    let written = writer.and_then(|_| {
        result
            .recv_timeout(WRITE_TIMEOUT)
            .map_err(io::Error::other)?
    });
    if let Err(error) = written {
        warn!(%error, "cannot record the disk failure; the next start may report only an unclean shutdown");
    }
}

/// Removes the marker, and returns whether it existed.
pub(super) fn take(data_dir: &Path) -> bool {
    let path = data_dir.join(FILE);
    let found = path.exists();
    if found && let Err(error) = fs::remove_file(&path) {
        warn!(%error, path = %path.display(), "cannot remove the disk failure marker; delete the file by hand");
    }
    found
}
