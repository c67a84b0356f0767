//! Removes the bulk of a data directory quickly.

use std::fs;
use std::path::{Path, PathBuf};

const THREADS: usize = 32;

/// Removes the directories that have no subdirectories, such as those of partitions, and ignores errors.
///
/// It uses many threads, because on a file system mounted with `discard` each removal can wait for the disk.
pub fn remove_leaf_directories(root: &Path) {
    let leaves = leaves_of(root);
    std::thread::scope(|scope| {
        for share in leaves.chunks(leaves.len().div_ceil(THREADS)) {
            scope.spawn(move || share.iter().for_each(|leaf| drop(fs::remove_dir_all(leaf))));
        }
    });
}

/// Never empty. Symbolic links are not followed.
fn leaves_of(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let leaves: Vec<_> = entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .flat_map(|entry| leaves_of(&entry.path()))
        .collect();
    match leaves.is_empty() {
        true => vec![directory.to_owned()],
        false => leaves,
    }
}
