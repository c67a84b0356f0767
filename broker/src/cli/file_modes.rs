//! Keeps records and SCRAM keys on disk from the other users of the machine.
//!
//! Promise: nothing that the broker creates gives access to others, whatever umask it inherits, and neither does what an
//! earlier start left in the data directory or in a `file://` bucket. The owner's and the group's permissions stay as they are.

use crate::config::start::Config;
use anyhow::Context as _;
use rustix::fs::Mode;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;
use tracing::{info, warn};

const OTHERS: u32 = 0o007;
const OTHERS_MAY_ENTER: u32 = 0o001;

/// A bucket on a network file system may hang, and a broker starts without its bucket.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(5);

/// Call it before the process creates a file or a thread.
pub fn restrict_umask() {
    let inherited = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(inherited | Mode::RWXO);
}

/// Takes the others' permissions from existing data. It changes only the top level, which closes everything below it.
///
/// # Errors
/// If the data directory stays readable.
pub fn restrict_existing(config: &Config) -> anyhow::Result<()> {
    for path in public_data(&config.node.data_dir) {
        restrict(&path).with_context(|| {
            format!(
                "every user of this machine can read {}, and the broker cannot change that: run `chmod o-rwx {}` as its owner",
                path.display(),
                config.node.data_dir.display()
            )
        })?;
    }
    in_bucket(config, |bucket| {
        for path in public_backups(bucket) {
            // It may belong to another cluster, or to a broker with another user, which restricts it when it starts.
            if let Err(error) = restrict(&path) {
                warn!(path = %path.display(), %error, "every user of this machine can read this backup: run `chmod o-rwx` on it as its owner");
            }
        }
    });
    Ok(())
}

/// What [`restrict_existing`] would change, for `config check`.
pub(super) fn notes(config: &Config) -> Vec<String> {
    let data_dir = &config.node.data_dir;
    let data = (!public_data(data_dir).is_empty()).then(|| data_dir.clone());
    let backups = in_bucket(config, public_backups).unwrap_or_default();
    let note = |path: PathBuf| {
        format!(
            "every user of this machine can read {}, until the broker's next start: put those who must read it into its group",
            path.display()
        )
    };
    data.into_iter().chain(backups).map(note).collect()
}

fn restrict(path: &Path) -> io::Result<()> {
    let restricted = fs::metadata(path).and_then(|metadata| {
        let mode = metadata.permissions().mode() & !OTHERS;
        fs::set_permissions(path, Permissions::from_mode(mode))
    });
    match restricted {
        Ok(()) => info!(path = %path.display(), "removed the permissions of other users"),
        // The previous broker on this directory may still be stopping.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// The directory itself is often a volume that belongs to root. One that is not logd's is left alone, and refused later.
fn public_data(data_dir: &Path) -> Vec<PathBuf> {
    if !data_dir.join("format").is_file() || !data_dir.join("wal").is_dir() {
        return Vec::new();
    }
    public_entries(data_dir, |path| !path.ends_with("lost+found"))
}

/// A bucket has a directory for each cluster, and may be shared with other programs.
fn public_backups(bucket: &Path) -> Vec<PathBuf> {
    public_entries(bucket, |path| {
        path.join("probe").is_dir() && path.join("owner").is_dir()
    })
}

fn public_entries(directory: &Path, is_ours: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let has = |path: &Path, bits: u32| {
        fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & bits != 0)
    };
    if !has(directory, OTHERS_MAY_ENTER) {
        return Vec::new();
    }
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths
        .filter(|path| has(path, OTHERS) && is_ours(path))
        .collect()
}

/// `None` without a `file://` bucket, or if `work` takes too long. It then goes on in the background.
fn in_bucket<T: Send + 'static>(config: &Config, work: fn(&Path) -> T) -> Option<T> {
    let bucket = bucket_directory(config.remote.url.as_deref()?)?;
    let (sender, result) = mpsc::sync_channel(1);
    std::thread::spawn(move || drop(sender.send(work(&bucket))));
    result.recv_timeout(BUCKET_TIMEOUT).ok()
}

#[cfg(feature = "tiered")]
fn bucket_directory(url: &str) -> Option<PathBuf> {
    use logd_tiered::bucket::{BucketUrl, Provider};
    let url: BucketUrl = url.parse().ok()?;
    (url.provider == Provider::FileSystem).then(|| Path::new("/").join(&url.prefix))
}

#[cfg(not(feature = "tiered"))]
fn bucket_directory(_: &str) -> Option<PathBuf> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_logd_has_created_is_restricted() {
        let root = tempfile::tempdir().unwrap();
        for path in ["", "wal", "cluster", "cluster/probe", "cluster/owner"] {
            let path = root.path().join(path);
            fs::create_dir_all(&path).unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o775)).unwrap();
        }
        assert!(public_data(root.path()).is_empty());
        let cluster = root.path().join("cluster");
        assert_eq!(public_backups(root.path()), [cluster.as_path()]);
        restrict(&cluster).unwrap();
        let mode = fs::metadata(cluster).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o770);
    }
}
