//! `logd accept-stale-disk`: lets a data directory that was refused as an older copy join its cluster.

use super::disk::disk_options;
use crate::cluster::{DataDir, StaleCopy, accept_stale_copy};
use crate::config::start::Config;
use anyhow::Context;
use logd_storage::Disk;

/// Returns why the directory was refused, and lifts the refusal if `is_accepted`.
///
/// # Errors
/// If the directory was not refused, is in use, or cannot be written.
pub fn accept_stale_disk(config: &Config, is_accepted: bool) -> anyhow::Result<String> {
    let (path, options) = (&config.node.data_dir, disk_options(&config.storage));
    let unusable = || format!("the data directory {} cannot be used", path.display());
    let data_dir = DataDir::local(path);
    let copy = StaleCopy::read(&data_dir).with_context(unusable)?;
    let copy = copy.with_context(|| {
        format!(
            "the cluster has not refused {} as an older copy, so there is nothing to accept",
            path.display()
        )
    })?;
    if is_accepted {
        let disk =
            Disk::open(data_dir.fs.clone(), path, options, &|_| {}).with_context(unusable)?;
        accept_stale_copy(&copy, &disk, &data_dir).with_context(unusable)?;
        disk.close().with_context(unusable)?;
    }
    Ok(copy.reason)
}
