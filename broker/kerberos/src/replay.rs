//! Remembers each authenticator for as long as its timestamp would be accepted.

use crate::error::LoginError;
use crate::principal::Principal;
use ring::digest::{SHA256, digest};
use std::collections::BTreeSet;

/// A login removes at most this many old entries, so that the first one after a burst does not hold up its thread.
const EVICTIONS_MAX: usize = 64;

/// Clients are counted by a hash of their name.
const CLIENT_BUCKETS: u16 = 4_096;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// In seconds since 1970. It follows from the authenticator, so a replay has the same.
    expires: u32,
    client: u16,
    fingerprint: [u8; 10],
}

pub(crate) struct ReplayCache {
    entries: BTreeSet<Entry>,
    per_client: Vec<usize>,
    capacity: usize,
}

impl std::fmt::Debug for ReplayCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} authenticators", self.entries.len())
    }
}

fn hash<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let hash = digest(&SHA256, bytes);
    std::array::from_fn(|index| hash.as_ref()[index])
}

impl ReplayCache {
    pub fn new(capacity: usize) -> Self {
        Self {
            entries: BTreeSet::new(),
            per_client: vec![0; CLIENT_BUCKETS.into()],
            capacity,
        }
    }

    /// `ciphertext` is the verified authenticator. It includes a random block, so logins in the same microsecond differ.
    pub fn insert(
        &mut self,
        client: &Principal,
        ciphertext: &[u8],
        expires: u64,
        now: u64,
    ) -> Result<(), LoginError> {
        for _ in 0..EVICTIONS_MAX {
            // The extra second is for a thread that read the clock earlier than this one.
            let Some(oldest) = self
                .entries
                .first()
                .filter(|oldest| u64::from(oldest.expires) + 1 < now)
            else {
                break;
            };
            self.per_client[usize::from(oldest.client)] -= 1;
            self.entries.pop_first();
        }
        let entry = Entry {
            expires: expires.try_into().unwrap_or(u32::MAX),
            client: u16::from_be_bytes(hash(client.to_string().as_bytes())) % CLIENT_BUCKETS,
            fingerprint: hash(ciphertext),
        };
        if self.entries.contains(&entry) {
            return Err(LoginError::Replay(client.clone()));
        }
        // A client gets no more entries than are free, so one that reconnects in a loop does not lock out the others.
        let held = &mut self.per_client[usize::from(entry.client)];
        if *held >= self.capacity - self.entries.len() {
            return Err(LoginError::ReplayCacheFull(client.clone()));
        }
        *held += 1;
        self.entries.insert(entry);
        Ok(())
    }
}
