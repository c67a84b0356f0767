//! Small notes about single replicas beside their logs: one JSON file each, in a folder per kind.
//!
//! Promise: a note that was written is there after a power loss, whole or as it was before.
//! Not here: what a note says (`heal`, `generations`).

use logd_proto::collect::CollectBTree;
use logd_storage::LogKey;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

fn in_digits(topic: &[u8; 16]) -> String {
    topic.iter().map(|b| format!("{b:02x}")).collect()
}

/// The path of a replica's note of one kind.
pub(super) fn path_of(data_dir: &Path, folder: &str, key: LogKey) -> PathBuf {
    let name = format!("{}-{}.json", in_digits(&key.topic), key.partition);
    data_dir.join(folder).join(name)
}

/// # Errors
/// If there is one and it cannot be read.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(text) => serde_json::from_slice(&text)
            .map(Some)
            .map_err(io::Error::from),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

/// Durable on return.
///
/// # Errors
/// If it cannot be written: then the one before is still there.
pub(super) fn write(path: &Path, note: &impl Serialize) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    if !folder.exists() {
        fs::create_dir_all(folder)?;
        // The folder's own name is in its parent.
        File::open(folder.parent().unwrap_or(Path::new(".")))?.sync_all()?;
    }
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(&serde_json::to_vec(note)?)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(folder)?.sync_all()
}

/// True if there was one.
///
/// # Errors
/// If there is one and it stays.
pub(super) fn remove(path: &Path) -> io::Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

/// Removes every note of a kind about replicas of these topics.
///
/// # Errors
/// If one of them stays.
pub(super) fn forget_topics(
    data_dir: &Path,
    folder: &str,
    topics: &BTreeSet<[u8; 16]>,
) -> io::Result<()> {
    let topics: BTreeSet<String> = topics.iter().map(in_digits).collect_btree();
    let notes = match fs::read_dir(data_dir.join(folder)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        notes => notes?,
    };
    for note in notes {
        let name = note?.file_name();
        let topic = name.to_str().and_then(|name| name.split('-').next());
        if topic.is_some_and(|topic| topics.contains(topic)) {
            remove(&data_dir.join(folder).join(&name))?;
        }
    }
    Ok(())
}
