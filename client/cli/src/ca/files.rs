//! The files of a CA's directory, and how they are read and written.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use logctl_common::failure::{Exit, Failure};
use tokio::time::{Instant, sleep};

/// The client library and the brokers use these file names too.
pub const CA_CERTIFICATE: &str = "ca.crt";
pub const CA_KEY: &str = "ca.key";
pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
pub const REVOCATION_LIST: &str = "ca.crl";
/// Every certificate that was issued.
pub const ISSUED: &str = "issued.crt";
/// During a rotation, the key of the new CA until it issues certificates, and from then on that of the old one.
pub const NEXT_KEY: &str = "next.key";
pub const PREVIOUS_KEY: &str = "previous.key";

/// The lock's holder may be waiting for its user's confirmation.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Keeps other commands from changing the directory until the result is dropped. Without it, concurrent commands would
/// overwrite each other's entries in `issued.crt` and `ca.crl`. `None` if there is no such directory, or it cannot be locked.
pub async fn lock(folder: &Path, on_wait: impl FnOnce()) -> Result<Option<File>, Failure> {
    let name = folder.display().to_string();
    let directory = match File::open(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(|error| Failure::io(&name, &error))?,
    };
    let deadline = Instant::now() + LOCK_TIMEOUT;
    let mut on_wait = Some(on_wait);
    loop {
        match directory.try_lock() {
            Ok(()) => return Ok(Some(directory)),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                if let Some(on_wait) = on_wait.take() {
                    on_wait();
                }
                sleep(LOCK_RETRY_INTERVAL).await;
            }
            Err(TryLockError::WouldBlock) => {
                let message = format!("another logctl command is changing {name}");
                return Err(Failure::new(Exit::Failed, message)
                    .hint("retry when that command has finished"));
            }
            // Some network file systems cannot lock a directory, and an urgent revocation must still work there.
            Err(TryLockError::Error(_)) => return Ok(None),
        }
    }
}

pub fn create(folder: &Path) -> Result<(), Failure> {
    let created = fs::create_dir_all(folder);
    created.map_err(|error| Failure::io(&folder.display().to_string(), &error))
}

/// The record of issued certificates grows by about 1 KiB with each.
const FILE_BYTES_MAX: u64 = 1 << 30;

fn read_text(path: &Path) -> std::io::Result<String> {
    logd_text::Text::read(File::open(path)?, FILE_BYTES_MAX)?.checked()
}

pub fn read(path: &Path) -> Result<String, Failure> {
    let text = read_text(path);
    text.map_err(|error| Failure::io(&path.display().to_string(), &error))
}

pub fn read_if_exists(path: &Path) -> Result<Option<String>, Failure> {
    match read_text(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text
            .map(Some)
            .map_err(|error| Failure::io(&path.display().to_string(), &error)),
    }
}

/// Writes a private key that only its owner can read, even while it is being written. A failure
/// leaves the old key, or none.
pub fn write_key(path: &Path, key: &str, force: bool) -> Result<(), Failure> {
    if path.exists() && !force {
        let message = format!("{} already exists", path.display());
        let hint = "use `logctl ca renew` to keep the key, or --force to replace it";
        return Err(Failure::new(Exit::Failed, message).hint(hint));
    }
    replace(path, 0o600, |file| file.write_all(key.as_bytes()))
}

pub fn write(path: &Path, certificate: &str) -> Result<(), Failure> {
    replace(path, 0o666, |file| file.write_all(certificate.as_bytes()))
}

/// Replaces a file atomically and durably: an empty `ca.crl` after a power cut would forget revocations.
fn replace(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<(), Failure> {
    let directory = path.parent().filter(|parent| *parent != Path::new(""));
    let directory = directory.unwrap_or(Path::new("."));
    let write = || {
        let mut new = tempfile::Builder::new()
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(directory)?;
        fill(new.as_file_mut())?;
        new.as_file().sync_all()?;
        new.persist(path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|error| Failure::io(&path.display().to_string(), &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lock_that_stays_held_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let _held = lock(folder.path(), || ()).await.unwrap();
        let Err(Failure::Reported { message, .. }) = lock(folder.path(), || ()).await else {
            panic!("the directory was locked twice");
        };
        assert!(message.starts_with("another logctl command"), "{message}");
    }

    #[test]
    fn a_full_disk_leaves_the_old_key_or_none() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(KEY);
        let fail = || replace(&path, 0o600, |_| Err(ErrorKind::StorageFull.into()));
        assert!(fail().is_err());
        write_key(&path, "one", false).unwrap();
        assert!(fail().is_err());
        assert_eq!(read(&path).unwrap(), "one");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_key_is_private_and_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(KEY);
        write_key(&path, "one", false).unwrap();
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert!(write_key(&path, "two", false).is_err());
        assert_eq!(read(&path).unwrap(), "one");
        write_key(&path, "two", true).unwrap();
        assert_eq!(read(&path).unwrap(), "two");
    }
}
