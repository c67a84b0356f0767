//! Decides when a connection times out. Pure: the caller passes the time.
//!
//! A peer that sends nothing, sends too slowly or does not read is disconnected within a bounded
//! time. Time in which the broker itself did not read does not count towards the peer's rate.

use std::time::Duration;
use tokio::time::Instant;

/// Time limits for a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionTimeouts {
    /// A connection is closed after this long without a request, or without reading any of its
    /// pending responses.
    pub idle: Duration,
    /// The time limit for the first request, if the peer must begin with a handshake.
    pub handshake: Duration,
    /// The window in which a partly received frame must complete or make progress.
    pub stalled: Duration,
    /// The minimum rate of a partly received frame, measured over each window.
    pub frame_bytes_per_second: u64,
}

/// Why a connection timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TimeoutKind {
    #[error("idle for too long")]
    Idle,
    #[error("no request came after connecting")]
    Handshake,
    #[error("a frame stalled half way")]
    Stalled,
    #[error("a frame came too slowly")]
    Slow,
    #[error("a frame found no room among those of other connections")]
    Starved,
    #[error("the client does not read its answers")]
    Unread,
}

/// What a connection is currently doing.
#[derive(Debug, Clone, Copy)]
pub struct IoState {
    /// Part of a frame has arrived, and the broker is reading the rest.
    pub is_receiving: bool,
    /// The peer waits for a response, or is throttled.
    pub waiting: bool,
    pub has_unread_responses: bool,
}

/// The current window over which a frame's rate is measured.
#[derive(Debug, Clone, Copy)]
struct RateWindow {
    since: Instant,
    bytes: u64,
    /// Time in which the broker did not read, since the frame began.
    paused: Duration,
}

#[derive(Debug)]
pub struct ConnectionDeadlines {
    timeouts: ConnectionTimeouts,
    opened: Instant,
    /// The time of the last request, response or write.
    last_progress: Instant,
    has_request: bool,
    handshake_required: bool,
    frame: Option<RateWindow>,
}

impl ConnectionDeadlines {
    pub fn new(timeouts: ConnectionTimeouts, now: Instant) -> Self {
        Self {
            timeouts,
            opened: now,
            last_progress: now,
            has_request: false,
            handshake_required: true,
            frame: None,
        }
    }

    pub fn set_timeouts(&mut self, timeouts: ConnectionTimeouts) {
        self.timeouts = timeouts;
    }

    /// Without a handshake, a peer may be idle before its first request for as long as after it.
    pub fn set_handshake_required(&mut self, required: bool) {
        self.handshake_required = required;
    }

    fn awaits_handshake(&self) -> bool {
        self.handshake_required && !self.has_request
    }

    /// Records that a response became ready or was written.
    pub fn on_progress(&mut self, now: Instant) {
        self.last_progress = now;
    }

    pub fn on_bytes_received(&mut self, now: Instant, bytes: usize) {
        self.last_progress = now;
        let window = self.frame.get_or_insert(RateWindow {
            since: now,
            bytes: 0,
            paused: Duration::ZERO,
        });
        window.bytes += bytes as u64;
    }

    /// A request is complete. If more bytes follow it, the next frame begins now.
    pub fn on_request(&mut self, now: Instant, more: usize) {
        self.frame = None;
        self.has_request = true;
        self.last_progress = now;
        if more > 0 {
            self.on_bytes_received(now, more);
        }
    }

    /// Restarts the timers when a client's throttling ends.
    pub fn resume(&mut self, now: Instant) {
        self.last_progress = now;
        if let Some(window) = &mut self.frame {
            (window.since, window.paused) = (now, Duration::ZERO);
        }
    }

    /// Excludes time in which the broker itself did not read.
    pub fn exclude_pause(&mut self, time: Duration) {
        if let Some(window) = &mut self.frame {
            window.since += time;
            window.paused += time;
        }
    }

    /// When [`ConnectionDeadlines::expired`] must be called next.
    pub fn next_deadline(&self, io_state: IoState) -> Option<Instant> {
        let timeouts = &self.timeouts;
        let is_receiving = self.frame.filter(|_| io_state.is_receiving);
        let waits = [
            is_receiving.map(|window| window.since + timeouts.stalled),
            io_state
                .has_unread_responses
                .then_some(self.last_progress + timeouts.idle),
            self.awaits_handshake()
                .then_some(self.opened + timeouts.handshake),
            (!io_state.waiting).then_some(self.last_progress + timeouts.idle),
        ];
        waits.into_iter().flatten().min()
    }

    /// The timeout that has expired, if any.
    pub fn expired(&mut self, now: Instant, io_state: IoState) -> Option<TimeoutKind> {
        let timeouts = self.timeouts;
        let passed = |since: Instant, wait: Duration| now.saturating_duration_since(since) >= wait;
        if io_state.has_unread_responses && passed(self.last_progress, timeouts.idle) {
            return Some(TimeoutKind::Unread);
        }
        if let Some(window) = self.frame.as_mut().filter(|_| io_state.is_receiving) {
            if window.paused >= timeouts.idle {
                return Some(TimeoutKind::Starved);
            }
            if passed(window.since, timeouts.stalled) {
                let bytes_min =
                    timeouts.stalled.as_secs_f64() * timeouts.frame_bytes_per_second as f64;
                match window.bytes {
                    0 => return Some(TimeoutKind::Stalled),
                    bytes if (bytes as f64) < bytes_min => return Some(TimeoutKind::Slow),
                    _ => (window.since, window.bytes) = (now, 0),
                }
            }
        }
        if self.awaits_handshake() && passed(self.opened, timeouts.handshake) {
            return Some(TimeoutKind::Handshake);
        }
        (!io_state.waiting && passed(self.last_progress, timeouts.idle))
            .then_some(TimeoutKind::Idle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: ConnectionTimeouts = ConnectionTimeouts {
        idle: Duration::from_secs(600),
        handshake: Duration::from_secs(20),
        stalled: Duration::from_secs(10),
        frame_bytes_per_second: 100,
    };
    const ARRIVING: IoState = IoState {
        is_receiving: true,
        waiting: false,
        has_unread_responses: false,
    };
    const QUIET: IoState = IoState {
        is_receiving: false,
        ..ARRIVING
    };

    struct Peer {
        deadlines: ConnectionDeadlines,
        now: Instant,
    }

    impl Peer {
        /// A peer that has sent its first request.
        fn new() -> Self {
            let now = Instant::now();
            let mut deadlines = ConnectionDeadlines::new(TIMEOUTS, now);
            deadlines.on_request(now, 0);
            Self { deadlines, now }
        }

        fn after(&mut self, seconds: u64, io_state: IoState) -> Option<TimeoutKind> {
            self.now += Duration::from_secs(seconds);
            let due = self
                .deadlines
                .next_deadline(io_state)
                .is_some_and(|at| at <= self.now);
            let expired = self.deadlines.expired(self.now, io_state);
            assert!(
                due || expired.is_none(),
                "{expired:?} would be noticed too late"
            );
            expired
        }

        fn send(&mut self, bytes: usize) {
            self.deadlines.on_bytes_received(self.now, bytes);
        }
    }

    #[test]
    fn a_byte_a_second_is_too_slow_for_a_frame() {
        let mut peer = Peer::new();
        for _ in 0..10 {
            peer.send(1);
            assert_eq!(peer.after(0, ARRIVING), None);
            peer.now += Duration::from_secs(1);
        }
        assert_eq!(peer.after(0, ARRIVING), Some(TimeoutKind::Slow));
    }

    #[test]
    fn a_frame_that_starts_fast_and_slows_down_times_out() {
        let mut peer = Peer::new();
        peer.send(1_000_000);
        assert_eq!(peer.after(10, ARRIVING), None);
        peer.send(5);
        assert_eq!(peer.after(10, ARRIVING), Some(TimeoutKind::Slow));
        let mut peer = Peer::new();
        peer.send(1_000_000);
        assert_eq!(peer.after(10, ARRIVING), None);
        assert_eq!(peer.after(10, ARRIVING), Some(TimeoutKind::Stalled));
    }

    #[test]
    fn a_long_frame_at_the_least_rate_may_take_its_time() {
        let mut peer = Peer::new();
        for _ in 0..100 {
            peer.send(1_000);
            assert_eq!(peer.after(10, ARRIVING), None);
        }
    }

    #[test]
    fn time_in_which_the_broker_did_not_read_is_excluded() {
        let mut peer = Peer::new();
        peer.send(1);
        peer.now += Duration::from_secs(500);
        peer.deadlines.exclude_pause(Duration::from_secs(500));
        assert_eq!(peer.after(9, ARRIVING), None);
        assert_eq!(peer.after(1, ARRIVING), Some(TimeoutKind::Slow));
        let mut peer = Peer::new();
        peer.send(1);
        peer.now += Duration::from_secs(600);
        peer.deadlines.exclude_pause(Duration::from_secs(600));
        assert_eq!(
            peer.deadlines.expired(peer.now, ARRIVING),
            Some(TimeoutKind::Starved)
        );
    }

    #[test]
    fn the_first_request_is_waited_for_less_than_later_ones() {
        let mut peer = Peer::new();
        peer.deadlines = ConnectionDeadlines::new(TIMEOUTS, peer.now);
        assert_eq!(peer.after(19, QUIET), None);
        assert_eq!(peer.after(1, QUIET), Some(TimeoutKind::Handshake));
        let mut peer = Peer::new();
        assert_eq!(peer.after(599, QUIET), None);
        assert_eq!(peer.after(1, QUIET), Some(TimeoutKind::Idle));
    }

    #[test]
    fn a_waiting_peer_is_not_idle_but_one_that_does_not_read_times_out() {
        let mut peer = Peer::new();
        let waiting = IoState {
            waiting: true,
            ..QUIET
        };
        assert_eq!(peer.after(100_000, waiting), None);
        let mut peer = Peer::new();
        let has_unread_responses = IoState {
            has_unread_responses: true,
            ..waiting
        };
        assert_eq!(peer.after(599, has_unread_responses), None);
        assert_eq!(
            peer.after(1, has_unread_responses),
            Some(TimeoutKind::Unread)
        );
    }
}
