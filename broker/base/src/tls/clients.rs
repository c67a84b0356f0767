//! The certificates that clients have presented since the broker started. They show who still depends on a CA.

use rustls::pki_types::CertificateDer;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

const CERTIFICATES_MAX: usize = 1_000;

/// A peer's certificate, then its intermediate ones.
pub(super) type Chain = Arc<[CertificateDer<'static>]>;

#[derive(Debug, Default)]
pub(super) struct ClientCertificateTable {
    /// Each open connection holds a clone of the token.
    entries: HashMap<Chain, (Arc<()>, SystemTime)>,
    /// Whether a certificate was left out, or forgotten to make room.
    pub is_incomplete: bool,
}

#[derive(Debug)]
pub(super) struct ClientCertificateUse {
    pub chain: Chain,
    pub connections: usize,
    pub last_handshake: SystemTime,
}

impl ClientCertificateTable {
    /// The connection counts as open until the result is dropped.
    pub fn record(&mut self, chain: &Chain, now: SystemTime) -> Option<Arc<()>> {
        if self.entries.len() >= CERTIFICATES_MAX && !self.entries.contains_key(chain) {
            self.is_incomplete = true;
            let closed = self
                .entries
                .iter()
                .filter(|(_, (token, _))| Arc::strong_count(token) == 1);
            let oldest = closed.min_by_key(|(_, (_, at))| *at)?.0.clone();
            self.entries.remove(&oldest);
        }
        let (token, at) = self
            .entries
            .entry(chain.clone())
            .or_insert((Arc::default(), now));
        *at = now;
        Some(token.clone())
    }

    pub fn all(&self) -> Vec<ClientCertificateUse> {
        let uses = self
            .entries
            .iter()
            .map(|(chain, (token, at))| ClientCertificateUse {
                chain: chain.clone(),
                connections: Arc::strong_count(token) - 1,
                last_handshake: *at,
            });
        uses.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn a_full_table_forgets_the_oldest_closed_certificate_and_says_so() {
        let mut table = ClientCertificateTable::default();
        let chain = |n: usize| Chain::from([CertificateDer::from(n.to_be_bytes().to_vec())]);
        let at = |n: usize| UNIX_EPOCH + Duration::from_secs(n as u64);
        let _open = table.record(&chain(0), at(0));
        for n in 1..CERTIFICATES_MAX {
            table.record(&chain(n), at(n));
        }
        assert!(!table.is_incomplete);
        table.record(&chain(CERTIFICATES_MAX), at(CERTIFICATES_MAX));
        let connections = |n| {
            table
                .all()
                .iter()
                .find(|used| used.chain == chain(n))
                .map(|used| used.connections)
        };
        assert_eq!([0, 1, 2].map(connections), [Some(1), None, Some(0)]);
        assert!(table.is_incomplete);
    }
}
