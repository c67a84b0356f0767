//! The list of reachable peers in heartbeats, which a connection carries only when it changes.
//!
//! An unchanged list is replaced by a marker inside the same `Ping`. A message of its own would be
//! riskier: a build that does not know a message still answers it, but grants no lease for it.

use crate::raft::DiskId;

/// No disk has the id 0.
const UNCHANGED: [DiskId; 1] = [0];

/// Builds from this feature level on understand [`UNCHANGED`].
const UNCHANGED_SINCE: u32 = 9;

/// The sending side of one connection.
pub(super) struct ReachableEncoder {
    peer_remembers: bool,
    sent: Option<Vec<DiskId>>,
}

impl ReachableEncoder {
    /// `build`: the feature level that the peer's build supports.
    pub fn new(build: u32) -> Self {
        Self {
            peer_remembers: build >= UNCHANGED_SINCE,
            sent: None,
        }
    }

    /// The list for the next heartbeat, which the caller must send.
    pub fn encode(&mut self, reachable: Vec<DiskId>) -> Vec<DiskId> {
        if self.peer_remembers && self.sent.as_ref() == Some(&reachable) {
            return UNCHANGED.to_vec();
        }
        self.sent.insert(reachable).clone()
    }
}

/// The receiving side of one connection.
#[derive(Default)]
pub(super) struct ReachableDecoder(Vec<DiskId>);

impl ReachableDecoder {
    pub fn decode(&mut self, received: Vec<DiskId>) -> &[DiskId] {
        if received != UNCHANGED {
            self.0 = received;
        }
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTS: [&[DiskId]; 7] = [&[], &[], &[4, 5], &[4, 5], &[4], &[], &[]];

    /// What goes over one connection to a peer of that build.
    fn sent_to(build: u32) -> [Vec<DiskId>; 7] {
        let mut encoder = ReachableEncoder::new(build);
        LISTS.map(|list| encoder.encode(list.to_vec()))
    }

    #[test]
    fn only_changes_are_sent() {
        let expected: [&[DiskId]; 7] = [&[], &[0], &[4, 5], &[0], &[4], &[], &[0]];
        assert_eq!(sent_to(9), expected);
    }

    #[test]
    fn an_older_build_gets_every_list() {
        assert_eq!(sent_to(8), LISTS);
    }

    #[test]
    fn the_receiver_knows_the_current_list_of_old_and_new_senders() {
        for build in [8, 9] {
            let mut decoder = ReachableDecoder::default();
            assert_eq!(sent_to(build).map(|s| decoder.decode(s).to_vec()), LISTS);
        }
    }
}
