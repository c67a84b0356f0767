//! The list of reachable peers in heartbeats, which a connection carries only when it changes.
//!
//! An unchanged list is replaced by a marker inside the same `Ping`.

use crate::raft::DiskId;

/// No disk has the id 0.
const UNCHANGED: [DiskId; 1] = [0];

/// The sending side of one connection.
#[derive(Default)]
pub(super) struct ReachableEncoder {
    sent: Option<Vec<DiskId>>,
}

impl ReachableEncoder {
    /// The list for the next heartbeat, which the caller must send.
    pub fn encode(&mut self, reachable: Vec<DiskId>) -> Vec<DiskId> {
        if self.sent.as_ref() == Some(&reachable) {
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

    /// What goes over one connection.
    fn sent() -> [Vec<DiskId>; 7] {
        let mut encoder = ReachableEncoder::default();
        LISTS.map(|list| encoder.encode(list.to_vec()))
    }

    #[test]
    fn only_changes_are_sent() {
        let expected: [&[DiskId]; 7] = [&[], &[0], &[4, 5], &[0], &[4], &[], &[0]];
        assert_eq!(sent(), expected);
    }

    #[test]
    fn the_receiver_knows_the_current_list() {
        let mut decoder = ReachableDecoder::default();
        assert_eq!(sent().map(|s| decoder.decode(s).to_vec()), LISTS);
    }
}
