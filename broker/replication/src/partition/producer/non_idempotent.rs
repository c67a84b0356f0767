//! Keeps the order of a non-idempotent producer across a rejection: the batches that its connection had already sent are
//! rejected too, however many requests were in flight.
//!
//! Without sequence numbers, a batch counts as sent before the rejection was read if it differs from the rejected batch and
//! arrives without a retry backoff.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Clients wait for 100 ms, less a fifth at most, before they send a batch again.
const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(50);

/// A client that tries again without a pause, with other batches each time, is not held back for
/// longer.
const HOLD_MAX: Duration = Duration::from_secs(2);

/// How many connections are remembered. Batches of others may change their order.
const CONNECTIONS_MAX: usize = 1_024;

/// Where a batch without sequence numbers came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchOrigin {
    pub connection: SocketAddr,
    pub crc: u32,
    pub arrived: Instant,
}

#[derive(Debug)]
struct ConnectionRejections {
    /// Of the first rejected batch, which the client sends first when it tries again.
    crc: u32,
    since: Instant,
    last: Instant,
}

#[derive(Debug, Default)]
pub(super) struct NonIdempotentOrder {
    rejected: HashMap<SocketAddr, ConnectionRejections>,
}

impl NonIdempotentOrder {
    pub fn on_rejected(&mut self, batch: &BatchOrigin, now: Instant) {
        let rejected = &mut self.rejected;
        if rejected.len() >= CONNECTIONS_MAX && !rejected.contains_key(&batch.connection) {
            rejected.retain(|_, before| now < before.last + RETRY_BACKOFF_MIN);
            if rejected.len() >= CONNECTIONS_MAX {
                return;
            }
        }
        let first = ConnectionRejections {
            crc: batch.crc,
            since: now,
            last: now,
        };
        rejected.entry(batch.connection).or_insert(first).last = now;
    }

    /// Whether a batch was sent before its client could know that an earlier one was rejected.
    pub fn overtakes(&mut self, batch: &BatchOrigin) -> bool {
        let rejected = &mut self.rejected;
        let Some(before) = rejected.get(&batch.connection) else {
            return false;
        };
        let is_first_again = batch.crc == before.crc;
        let paused = batch.arrived >= before.last + RETRY_BACKOFF_MIN;
        let for_long = batch.arrived >= before.since + HOLD_MAX;
        let is_retry = is_first_again || paused || for_long;
        if is_retry {
            rejected.remove(&batch.connection);
        }
        !is_retry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(port: u16, crc: u32, arrived: Instant) -> BatchOrigin {
        let connection = SocketAddr::from(([127, 0, 0, 1], port));
        BatchOrigin {
            connection,
            crc,
            arrived,
        }
    }

    #[test]
    fn pipelined_batches_wait_for_the_retry_of_a_rejected_one() {
        let (mut order, now) = (NonIdempotentOrder::default(), Instant::now());
        let soon = now + Duration::from_millis(1);
        assert!(
            !order.overtakes(&batch(1, 10, soon)),
            "nothing was rejected"
        );
        order.on_rejected(&batch(1, 10, now), now);
        assert!(order.overtakes(&batch(1, 11, soon)) && order.overtakes(&batch(1, 12, soon)));
        assert!(!order.overtakes(&batch(2, 12, now)), "another client's");
        assert!(!order.overtakes(&batch(1, 10, soon)), "the first again");
        assert!(
            !order.overtakes(&batch(1, 11, soon)),
            "and what it has behind it now"
        );
    }

    #[test]
    fn a_backoff_or_the_time_limit_ends_the_rejections() {
        let (mut order, begun) = (NonIdempotentOrder::default(), Instant::now());
        order.on_rejected(&batch(1, 10, begun), begun);
        assert!(!order.overtakes(&batch(1, 11, begun + RETRY_BACKOFF_MIN)));
        order.on_rejected(&batch(1, 10, begun), begun);
        let (mut now, mut crc) = (begun, 0);
        while order.overtakes(&batch(1, crc, now)) {
            order.on_rejected(&batch(1, crc, now), now);
            (now, crc) = (now + RETRY_BACKOFF_MIN / 2, crc + 100);
        }
        assert_eq!(now, begun + HOLD_MAX);
    }

    #[test]
    fn the_number_of_connections_is_bounded() {
        let (mut order, now) = (NonIdempotentOrder::default(), Instant::now());
        let ports = 0..=CONNECTIONS_MAX as u16;
        ports.for_each(|port| order.on_rejected(&batch(port, 1, now), now));
        assert_eq!(order.rejected.len(), CONNECTIONS_MAX);
        order.on_rejected(&batch(9_999, 1, now), now + RETRY_BACKOFF_MIN);
        assert_eq!(order.rejected.len(), 1);
    }
}
