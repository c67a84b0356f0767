//! Which requests of a connection are worked on at the same time, and how many.
//!
//! Promise: a request that shows or changes what others of the connection change runs alone. It
//! begins when all before it are done, and later ones begin when it is done. So a client may send
//! "create" after "delete", or ask for an offset after its commit, without waiting for the answer.
//! Kafka works on one request of a connection at a time. Here some overlap: produces, which queue
//! in order by themselves, fetches, and requests that keep a member in its group. So a fetch that
//! waits for records does not hold up a produce.
//! Not here: the order of the answers.

use super::limits::{FREE_BYTES, Held};
use bytes::Bytes;
use logd_proto::api::served::ApiKey;

/// The next request of a connection, and what it may have to wait for.
#[derive(Default)]
pub(super) struct Turns {
    next: Option<(Bytes, Held)>,
    /// The request in flight must run alone.
    alone: bool,
    /// The last one that began was a large produce.
    waits_for_disk: bool,
}

impl Turns {
    /// Whether a request waits for those before it.
    pub fn is_taken(&self) -> bool {
        self.next.is_some()
    }

    pub fn put(&mut self, frame: Bytes, held: Held) {
        self.next = Some((frame, held));
    }

    /// With how many in flight the next request is still read.
    pub fn most(&self, in_flight_max: usize) -> usize {
        most(in_flight_max, self.waits_for_disk)
    }

    /// The request, if it may begin beside so many in flight.
    pub fn begin(&mut self, in_flight: usize, in_flight_max: usize) -> Option<(Bytes, Held)> {
        let (frame, _) = self.next.as_ref()?;
        let kind = kind(frame);
        let overlaps = kind.is_some_and(overlaps);
        let waits_for_disk = kind == Some(ApiKey::Produce) && frame.len() > FREE_BYTES;
        let full = in_flight >= most(in_flight_max, waits_for_disk);
        if full || in_flight > 0 && (self.alone || !overlaps) {
            return None;
        }
        self.waits_for_disk = waits_for_disk;
        self.alone = !overlaps;
        self.next.take()
    }
}

/// Large produces mostly wait for a disk, which takes more at once for little more time. Smaller requests take memory that
/// nobody counts, so there are few of them.
fn most(in_flight_max: usize, waits_for_disk: bool) -> usize {
    match waits_for_disk {
        true => in_flight_max.saturating_mul(3),
        false => in_flight_max,
    }
}

/// A request's kind is in its first two bytes.
pub(super) fn kind(frame: &[u8]) -> Option<ApiKey> {
    ApiKey::from_code(i16::from_be_bytes(*frame.first_chunk()?))
}

fn overlaps(kind: ApiKey) -> bool {
    matches!(
        kind,
        ApiKey::Produce
            | ApiKey::Fetch
            | ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::LeaveGroup
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begins(kind: ApiKey, bytes: usize, in_flight: usize) -> bool {
        let mut frame = (kind as i16).to_be_bytes().to_vec();
        frame.resize(bytes, 0);
        let mut turns = Turns::default();
        turns.put(frame.into(), Held::default());
        turns.begin(in_flight, 5).is_some()
    }

    #[test]
    fn large_produces_may_have_more_in_flight_than_others() {
        let large = FREE_BYTES + 1;
        assert!(begins(ApiKey::Produce, large, 14) && !begins(ApiKey::Produce, large, 15));
        for (kind, bytes) in [(ApiKey::Produce, FREE_BYTES), (ApiKey::Fetch, large)] {
            assert!(begins(kind, bytes, 4) && !begins(kind, bytes, 5));
        }
        assert!(begins(ApiKey::Metadata, 10, 0) && !begins(ApiKey::Metadata, 10, 1));
    }
}
