//! Addresses of peers that moved and have not registered their new address yet.
//!
//! Registration needs a metadata quorum, and the quorum needs connections. So each broker announces
//! its address in its Identify requests, and a link falls back to the announced address when the
//! registered one fails. Announcements are gRPC headers, and are never
//! stored. A broker announces only its own address.

use crate::raft::DiskId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// Request header: the caller's advertised inter-broker address.
pub(super) const ADDRESS_HEADER: &str = "logd-address";

/// Response header: comma-separated addresses of other brokers, for the caller to announce itself to.
pub(super) const REFERRALS_HEADER: &str = "logd-referrals";

/// Keeps a response well below HTTP/2's limit for headers.
const REFERRALS_BYTES_MAX: usize = 8 << 10;

/// A peer's statement of its own address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Announcement {
    pub address: String,
    /// The names in the sender's certificate, if `rpc.tls` was on.
    pub certificate_names: Option<Arc<[String]>>,
}

#[derive(Debug, Default)]
struct Entry {
    announced: Option<Announcement>,
    /// Where the peer identified itself at the last dial.
    verified: Option<String>,
}

/// One entry for each peer that has a link.
#[derive(Debug, Default)]
pub struct AddressBook {
    own: OnceLock<String>,
    peers: Mutex<BTreeMap<DiskId, Entry>>,
}

impl AddressBook {
    /// Sets the address that this broker announces. The first call wins.
    pub fn advertise(&self, address: &str) {
        self.own.get_or_init(|| address.to_owned());
    }

    pub(super) fn own_address(&self) -> Option<&str> {
        self.own.get().map(String::as_str)
    }

    /// Keeps entries for exactly these peers.
    pub(super) fn track(&self, disks: impl Iterator<Item = DiskId>) {
        let mut peers = self.peers.lock();
        let kept = disks.map(|disk| (disk, peers.remove(&disk).unwrap_or_default()));
        *peers = kept.collect();
    }

    /// Records an announcement, unless the disk is not a peer.
    pub(super) fn record(&self, disk: DiskId, announcement: Announcement) {
        if let Some(entry) = self.peers.lock().get_mut(&disk) {
            entry.announced = Some(announcement);
        }
    }

    pub(super) fn announced(&self, disk: DiskId) -> Option<Announcement> {
        self.peers.lock().get(&disk)?.announced.clone()
    }

    pub(super) fn set_verified(&self, disk: DiskId, address: Option<String>) {
        if let Some(entry) = self.peers.lock().get_mut(&disk) {
            entry.verified = address;
        }
    }

    pub(super) fn verified(&self, disk: DiskId) -> Option<String> {
        self.peers.lock().get(&disk)?.verified.clone()
    }

    pub(super) fn verified_addresses(&self) -> Vec<String> {
        let peers = self.peers.lock();
        peers.values().filter_map(|e| e.verified.clone()).collect()
    }

    /// The value of [`REFERRALS_HEADER`].
    pub(super) fn referrals(&self) -> String {
        let (mut addresses, mut bytes) = (self.verified_addresses(), 0);
        addresses.retain(|address| {
            bytes += address.len() + 1;
            bytes <= REFERRALS_BYTES_MAX
        });
        addresses.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: &str) -> Announcement {
        Announcement {
            address: address.into(),
            certificate_names: None,
        }
    }

    #[test]
    fn announcements_are_kept_for_current_peers_only() {
        let book = AddressBook::default();
        book.track([1, 2].into_iter());
        for disk in 1..=3 {
            book.record(disk, at("a:1"));
        }
        book.track([2, 3].into_iter());
        let announced = [1, 2, 3].map(|disk| book.announced(disk));
        assert_eq!(announced, [None, Some(at("a:1")), None]);
    }

    #[test]
    fn referrals_are_verified_addresses_and_bounded() {
        let book = AddressBook::default();
        book.track(0..2_000);
        book.record(1, at("a:1"));
        book.set_verified(2, Some("b:1".into()));
        book.set_verified(3, Some("[::1]:1".into()));
        assert_eq!(book.referrals(), "b:1,[::1]:1");
        (0..2_000).for_each(|disk| book.set_verified(disk, Some("broker:9645".into())));
        assert!(book.referrals().len() <= REFERRALS_BYTES_MAX);
    }
}
