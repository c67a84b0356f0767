//! The certificates with which other brokers were seen, of those that are bound to none yet.

use crate::raft::DiskId;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// One name for each disk.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Seen(Mutex<BTreeMap<DiskId, String>>);

impl Seen {
    pub fn note(&self, disk: DiskId, name: &str) {
        self.0.lock().insert(disk, name.to_owned());
    }

    /// Forgets all others.
    pub fn retain(&self, wanted: impl Fn(DiskId) -> bool) {
        self.0.lock().retain(|disk, _| wanted(*disk));
    }

    pub fn all(&self) -> BTreeMap<DiskId, String> {
        self.0.lock().clone()
    }
}
