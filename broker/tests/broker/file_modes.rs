//! Other users of the machine cannot read what a broker stores.

use crate::common::{Broker, until};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

fn is_public(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o007 != 0)
}

#[test]
fn new_data_and_that_of_an_earlier_release_are_private() {
    let bucket = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", bucket.path().display());
    let mut broker = Broker::start_with(&[
        ("LOGD_REMOTE__URL", url.as_str()),
        ("LOGD_REMOTE__UPLOAD_INTERVAL_MS", "100"),
    ]);
    until("the cluster has uploaded its metadata", || {
        let clusters = entries(bucket.path());
        clusters.iter().any(|path| path.join("metadata").exists())
    });
    broker.kill();
    let roots = [broker.data.path().to_owned(), bucket.path().to_owned()];
    let stored = || roots.iter().flat_map(|root| entries(root));
    let public = || Vec::from_iter(stored().filter(|path| is_public(path)));
    assert_eq!(public(), [] as [PathBuf; 0]);

    let unrelated = bucket.path().join("unrelated");
    fs::create_dir(&unrelated).expect("a directory");
    for path in stored().chain(roots.clone()) {
        fs::set_permissions(path, Permissions::from_mode(0o755)).expect("a mode");
    }
    let check = String::from_utf8(broker.config_check().stdout).expect("text");
    for root in &roots {
        let note = format!("can read {}", root.display());
        assert!(check.contains(&note), "{check}");
    }
    broker.restart();
    assert_eq!(public(), [unrelated]);
}
