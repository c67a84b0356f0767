//! Chooses the connection for a replica's appends, so that light logs do not queue behind heavy ones.
//!
//! Pipelined appends must arrive in order, so a replica changes lanes only while it has none in flight.

use parking_lot::Mutex;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// An append with this much payload takes the bulk lane even if its log is light, as when a follower catches up.
const LARGE_APPEND_BYTES: usize = 128 << 10;

/// A replica leaves the bulk lane after so many small appends in sequence. Each change drains its pipeline.
const SMALL_APPENDS_TO_LEAVE: u32 = 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lane {
    /// Shares a connection with heartbeats and votes.
    #[default]
    Small,
    /// A connection of its own.
    Bulk,
}

#[derive(Default)]
pub(super) struct LaneSelector(Mutex<LaneState>);

#[derive(Default)]
struct LaneState {
    lane: Lane,
    in_flight: usize,
    consecutive_small: u32,
    drained: Option<Waker>,
}

impl LaneState {
    /// `None` if the append must wait for those in flight.
    fn try_start(&mut self, is_bulk: bool) -> Option<Lane> {
        let stays_in_bulk = self.lane == Lane::Bulk
            && self.in_flight > 0
            && self.consecutive_small < SMALL_APPENDS_TO_LEAVE;
        let lane = match is_bulk || stays_in_bulk {
            true => Lane::Bulk,
            false => Lane::Small,
        };
        if lane != self.lane && self.in_flight > 0 {
            return None;
        }
        self.lane = lane;
        self.in_flight += 1;
        self.consecutive_small = match is_bulk {
            true => 0,
            false => self.consecutive_small.saturating_add(1),
        };
        Some(lane)
    }
}

impl LaneSelector {
    /// Waits until an append of so many bytes may be sent. One caller at a time.
    pub async fn acquire(&self, bytes: usize, is_heavy: bool) -> LanePermit<'_> {
        let lane = poll_fn(|cx| {
            let mut state = self.0.lock();
            let lane = state.try_start(is_heavy || bytes >= LARGE_APPEND_BYTES);
            state.drained = lane.is_none().then(|| cx.waker().clone());
            lane.map_or(Poll::Pending, Poll::Ready)
        });
        LanePermit {
            lane: lane.await,
            selector: self,
        }
    }
}

/// Counts an append as in flight until it is dropped.
pub(super) struct LanePermit<'a> {
    pub lane: Lane,
    selector: &'a LaneSelector,
}

impl Drop for LanePermit<'_> {
    fn drop(&mut self) {
        let mut state = self.selector.0.lock();
        state.in_flight -= 1;
        let is_drained = state.in_flight == 0;
        if let Some(waiter) = state.drained.take_if(|_| is_drained) {
            drop(state);
            waiter.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use proptest::prelude::*;
    use std::collections::VecDeque;

    proptest! {
        #[test]
        fn appends_in_flight_share_a_lane_and_large_or_heavy_ones_never_take_the_small_lane(
            steps in prop::collection::vec((0..2 * LARGE_APPEND_BYTES, any::<bool>(), 0..3usize), 1..100),
        ) {
            let (selector, mut in_flight) = (LaneSelector::default(), VecDeque::new());
            for (bytes, is_heavy, responses) in steps {
                let permit = loop {
                    match selector.acquire(bytes, is_heavy).now_or_never() {
                        Some(permit) => break permit,
                        None => prop_assert!(in_flight.pop_front().is_some(), "it waits for nothing"),
                    }
                };
                prop_assert!(!is_heavy && bytes < LARGE_APPEND_BYTES || permit.lane == Lane::Bulk);
                let lane = permit.lane;
                in_flight.push_back(permit);
                prop_assert!(in_flight.iter().all(|other| other.lane == lane));
                in_flight.drain(..responses.min(in_flight.len()));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_whose_pipeline_never_drains_returns_to_the_small_lane() {
        let selector = LaneSelector::default();
        let mut previous = selector.acquire(1 << 20, false).await;
        for _ in 0..SMALL_APPENDS_TO_LEAVE {
            previous = selector.acquire(100, false).await;
            assert_eq!(previous.lane, Lane::Bulk);
        }
        let respond = async {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            drop(previous);
        };
        let (next, ()) = tokio::join!(selector.acquire(100, false), respond);
        assert_eq!(next.lane, Lane::Small);
    }
}
