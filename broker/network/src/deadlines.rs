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
    pub arriving: bool,
    /// The peer waits for a response, or is throttled.
    pub waiting: bool,
    pub unread: bool,
}

/// The current window over which a frame's rate is measured.
#[derive(Debug, Clone, Copy)]
struct Span {
    since: Instant,
    bytes: u64,
    /// Time in which the broker did not read, since the frame began.
    excused: Duration,
}

#[derive(Debug)]
pub struct Deadlines {
    timeouts: ConnectionTimeouts,
    opened: Instant,
    /// The time of the last request, response or write.
    progress: Instant,
    any_request: bool,
    handshake_required: bool,
    frame: Option<Span>,
}

impl Deadlines {
    pub fn new(timeouts: ConnectionTimeouts, now: Instant) -> Self {
        Self {
            timeouts,
            opened: now,
            progress: now,
            any_request: false,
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
        self.handshake_required && !self.any_request
    }

    /// Records that a response became ready or was written.
    pub fn progress(&mut self, now: Instant) {
        self.progress = now;
    }

    pub fn arrived(&mut self, now: Instant, bytes: usize) {
        self.progress = now;
        let span = self.frame.get_or_insert(Span {
            since: now,
            bytes: 0,
            excused: Duration::ZERO,
        });
        span.bytes += bytes as u64;
    }

    /// A request is complete. If more bytes follow it, the next frame begins now.
    pub fn request(&mut self, now: Instant, more: usize) {
        self.frame = None;
        self.any_request = true;
        self.progress = now;
        if more > 0 {
            self.arrived(now, more);
        }
    }

    /// Restarts the timers when a client's throttling ends.
    pub fn resume(&mut self, now: Instant) {
        self.progress = now;
        if let Some(span) = &mut self.frame {
            (span.since, span.excused) = (now, Duration::ZERO);
        }
    }

    /// Excludes time in which the broker itself did not read.
    pub fn excuse(&mut self, time: Duration) {
        if let Some(span) = &mut self.frame {
            span.since += time;
            span.excused += time;
        }
    }

    /// When [`ConnectionDeadlines::expired`] must be called next.
    pub fn next(&self, io_state: IoState) -> Option<Instant> {
        let p = &self.timeouts;
        let arriving = self.frame.filter(|_| io_state.arriving);
        let waits = [
            arriving.map(|span| span.since + p.stalled),
            io_state.unread.then_some(self.progress + p.idle),
            self.awaits_handshake().then_some(self.opened + p.handshake),
            (!io_state.waiting).then_some(self.progress + p.idle),
        ];
        waits.into_iter().flatten().min()
    }

    /// The timeout that has expired, if any.
    pub fn expired(&mut self, now: Instant, io_state: IoState) -> Option<TimeoutKind> {
        let p = self.timeouts;
        let passed = |since: Instant, wait: Duration| now.saturating_duration_since(since) >= wait;
        if io_state.unread && passed(self.progress, p.idle) {
            return Some(TimeoutKind::Unread);
        }
        if let Some(span) = self.frame.as_mut().filter(|_| io_state.arriving) {
            if span.excused >= p.idle {
                return Some(TimeoutKind::Starved);
            }
            if passed(span.since, p.stalled) {
                let wanted = p.stalled.as_secs_f64() * p.frame_bytes_per_second as f64;
                match span.bytes {
                    0 => return Some(TimeoutKind::Stalled),
                    bytes if (bytes as f64) < wanted => return Some(TimeoutKind::Slow),
                    _ => (span.since, span.bytes) = (now, 0),
                }
            }
        }
        if self.awaits_handshake() && passed(self.opened, p.handshake) {
            return Some(TimeoutKind::Handshake);
        }
        (!io_state.waiting && passed(self.progress, p.idle)).then_some(TimeoutKind::Idle)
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
        arriving: true,
        waiting: false,
        unread: false,
    };
    const QUIET: IoState = IoState {
        arriving: false,
        ..ARRIVING
    };

    struct Peer {
        deadlines: Deadlines,
        now: Instant,
    }

    impl Peer {
        /// A peer that has sent its first request.
        fn new() -> Self {
            let now = Instant::now();
            let mut deadlines = Deadlines::new(TIMEOUTS, now);
            deadlines.request(now, 0);
            Self { deadlines, now }
        }

        fn after(&mut self, seconds: u64, io_state: IoState) -> Option<TimeoutKind> {
            self.now += Duration::from_secs(seconds);
            let due = self
                .deadlines
                .next(io_state)
                .is_some_and(|at| at <= self.now);
            let expired = self.deadlines.expired(self.now, io_state);
            assert!(
                due || expired.is_none(),
                "{expired:?} would be noticed too late"
            );
            expired
        }

        fn send(&mut self, bytes: usize) {
            self.deadlines.arrived(self.now, bytes);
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
    fn a_frame_that_comes_fast_and_then_drips_is_cut_too() {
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
    fn time_in_which_the_broker_did_not_read_is_not_the_peers() {
        let mut peer = Peer::new();
        peer.send(1);
        peer.now += Duration::from_secs(500);
        peer.deadlines.excuse(Duration::from_secs(500));
        assert_eq!(peer.after(9, ARRIVING), None);
        assert_eq!(peer.after(1, ARRIVING), Some(TimeoutKind::Slow));
        let mut peer = Peer::new();
        peer.send(1);
        peer.now += Duration::from_secs(600);
        peer.deadlines.excuse(Duration::from_secs(600));
        assert_eq!(
            peer.deadlines.expired(peer.now, ARRIVING),
            Some(TimeoutKind::Starved)
        );
    }

    #[test]
    fn the_first_request_is_waited_for_less_than_later_ones() {
        let mut peer = Peer::new();
        peer.deadlines = Deadlines::new(TIMEOUTS, peer.now);
        assert_eq!(peer.after(19, QUIET), None);
        assert_eq!(peer.after(1, QUIET), Some(TimeoutKind::Handshake));
        let mut peer = Peer::new();
        assert_eq!(peer.after(599, QUIET), None);
        assert_eq!(peer.after(1, QUIET), Some(TimeoutKind::Idle));
    }

    #[test]
    fn who_waits_for_an_answer_is_not_idle_and_who_does_not_read_is_late() {
        let mut peer = Peer::new();
        let waiting = IoState {
            waiting: true,
            ..QUIET
        };
        assert_eq!(peer.after(100_000, waiting), None);
        let mut peer = Peer::new();
        let unread = IoState {
            unread: true,
            ..waiting
        };
        assert_eq!(peer.after(599, unread), None);
        assert_eq!(peer.after(1, unread), Some(TimeoutKind::Unread));
    }
}
