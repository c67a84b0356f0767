//! Refused batches without sequence numbers: what their connection had already sent after them is
//! refused too.
//!
//! Promise: if a producer without idempotence sends refused batches again, in their old order, they
//! are in the log in that order, however many requests were in flight.
//! Such batches have no numbers. Two signs tell that a batch was sent before its client had read
//! the refusal: it is not the refused batch, byte for byte, and it comes without the pause that
//! clients make before they try again.
//! Bounds: the number of connections, and the time for which one of them is held back.
//! Not here: numbered batches (`sent_back`).

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Clients wait for 100 ms, less a fifth at most, before they send a batch again.
const PAUSE: Duration = Duration::from_millis(50);

/// A client that tries again without a pause, with other batches each time, is not held back for
/// longer.
const LONGEST: Duration = Duration::from_secs(2);

/// How many connections are remembered. Batches of others may change their order.
const CONNECTIONS_MAX: usize = 1_024;

/// Where a batch without a number came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    pub connection: SocketAddr,
    pub crc: u32,
    pub arrived: Instant,
}

#[derive(Debug)]
struct Refused {
    /// Of the first refused batch, which the client sends first when it tries again.
    crc: u32,
    since: Instant,
    last: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Unnumbered {
    refused: Mutex<HashMap<SocketAddr, Refused>>,
}

impl Unnumbered {
    /// Notes a refused batch.
    pub fn note(&self, batch: &Origin, now: Instant) {
        let mut refused = self.refused.lock();
        if refused.len() >= CONNECTIONS_MAX && !refused.contains_key(&batch.connection) {
            refused.retain(|_, before| now < before.last + PAUSE);
            if refused.len() >= CONNECTIONS_MAX {
                return;
            }
        }
        let first = Refused {
            crc: batch.crc,
            since: now,
            last: now,
        };
        refused.entry(batch.connection).or_insert(first).last = now;
    }

    /// Whether a batch was sent before its client could know that an earlier one was refused.
    pub fn is_behind(&self, batch: &Origin) -> bool {
        let mut refused = self.refused.lock();
        let Some(before) = refused.get(&batch.connection) else {
            return false;
        };
        let is_first_again = batch.crc == before.crc;
        let paused = batch.arrived >= before.last + PAUSE;
        let for_long = batch.arrived >= before.since + LONGEST;
        let knows = is_first_again || paused || for_long;
        if knows {
            refused.remove(&batch.connection);
        }
        !knows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(port: u16, crc: u32, arrived: Instant) -> Origin {
        let connection = SocketAddr::from(([127, 0, 0, 1], port));
        Origin {
            connection,
            crc,
            arrived,
        }
    }

    #[tokio::test]
    async fn what_was_on_its_way_behind_a_refused_batch_is_behind_it_until_that_comes_again() {
        let (unnumbered, now) = (Unnumbered::default(), Instant::now());
        let is_behind = |crc, after| unnumbered.is_behind(&batch(1, crc, now + after));
        let soon = Duration::from_millis(1);
        assert!(!is_behind(10, soon), "nothing was refused");
        unnumbered.note(&batch(1, 10, now), now);
        assert!(is_behind(11, soon) && is_behind(12, soon));
        assert!(
            !unnumbered.is_behind(&batch(2, 12, now)),
            "another client's"
        );
        assert!(!is_behind(10, soon), "the first again");
        assert!(!is_behind(11, soon), "and what it has behind it now");
    }

    #[tokio::test]
    async fn who_pauses_has_read_the_refusal_and_nobody_is_held_back_for_long() {
        let (unnumbered, begun) = (Unnumbered::default(), Instant::now());
        unnumbered.note(&batch(1, 10, begun), begun);
        assert!(!unnumbered.is_behind(&batch(1, 11, begun + PAUSE)));
        unnumbered.note(&batch(1, 10, begun), begun);
        let (mut now, mut refusals) = (begun, 0);
        while unnumbered.is_behind(&batch(1, refusals, now)) {
            unnumbered.note(&batch(1, refusals, now), now);
            (now, refusals) = (now + PAUSE / 2, refusals + 100);
        }
        assert_eq!(now, begun + LONGEST);
    }

    #[tokio::test]
    async fn no_more_connections_are_remembered_than_there_is_room_for() {
        let (unnumbered, now) = (Unnumbered::default(), Instant::now());
        let ports = 0..=CONNECTIONS_MAX as u16;
        ports.for_each(|port| unnumbered.note(&batch(port, 1, now), now));
        assert_eq!(unnumbered.refused.lock().len(), CONNECTIONS_MAX);
        unnumbered.note(&batch(9_999, 1, now), now + PAUSE);
        assert_eq!(unnumbered.refused.lock().len(), 1);
    }
}
