//! Counts the traffic of the ZooKeeper port, for metrics and four-letter commands.

use logd_base::metrics::ZooKeeperTraffic;
use logd_proto::frame::SIZE_BYTES;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// Totals since the broker started.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    local_connections: AtomicU64,
    relayed_connections: AtomicU64,
    frames_in: AtomicU64,
    frames_out: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    latency: Mutex<Latency>,
}

/// Of a sample of the requests: one per connection at a time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Latency {
    pub min: Duration,
    pub max: Duration,
    total: Duration,
    count: u64,
}

impl Latency {
    fn record(&mut self, latency: Duration) {
        self.min = if self.count == 0 {
            latency
        } else {
            self.min.min(latency)
        };
        self.max = self.max.max(latency);
        self.total += latency;
        self.count += 1;
    }

    pub fn mean(&self) -> Duration {
        self.total.div_f64(self.count.max(1) as f64)
    }
}

impl Traffic {
    pub fn totals(&self) -> ZooKeeperTraffic {
        ZooKeeperTraffic {
            local_connections: self.local_connections.load(Relaxed),
            relayed_connections: self.relayed_connections.load(Relaxed),
            requests: self.frames_in.load(Relaxed),
            bytes_in: self.bytes_in.load(Relaxed),
            bytes_out: self.bytes_out.load(Relaxed),
        }
    }

    pub fn frames_out(&self) -> u64 {
        self.frames_out.load(Relaxed)
    }

    pub fn latency(&self) -> Latency {
        *self.latency.lock()
    }

    /// Counts a connection until the result is dropped.
    pub fn open(&self, is_relayed: bool) -> ConnectionTraffic<'_> {
        let connections = match is_relayed {
            true => &self.relayed_connections,
            false => &self.local_connections,
        };
        connections.fetch_add(1, Relaxed);
        ConnectionTraffic {
            totals: self,
            connections,
            timed_request: Mutex::default(),
        }
    }
}

pub(super) struct ConnectionTraffic<'a> {
    totals: &'a Traffic,
    connections: &'a AtomicU64,
    /// The xid and arrival of the request whose latency is being measured.
    timed_request: Mutex<Option<(i32, Instant)>>,
}

impl ConnectionTraffic<'_> {
    pub fn received(&self, frames: usize, bytes: usize) {
        self.totals.frames_in.fetch_add(frames as u64, Relaxed);
        self.totals.bytes_in.fetch_add(bytes as u64, Relaxed);
    }

    /// Measures the latency of this request, unless another is being measured.
    pub fn time_request(&self, xid: i32, now: Instant) {
        self.timed_request.lock().get_or_insert((xid, now));
    }

    /// Counts the next bytes of the responses.
    pub fn sent(&self, scanner: &mut FrameScanner, bytes: &[u8], now: Instant) {
        let (mut timed, mut frames) = (self.timed_request.lock(), 0);
        scanner.scan(bytes, |xid| {
            frames += 1;
            if let Some((_, since)) = timed.take_if(|(timed, _)| *timed == xid) {
                self.totals.latency.lock().record(now - since);
            }
        });
        self.totals.frames_out.fetch_add(frames, Relaxed);
        self.totals.bytes_out.fetch_add(bytes.len() as u64, Relaxed);
    }
}

impl Drop for ConnectionTraffic<'_> {
    fn drop(&mut self) {
        self.connections.fetch_sub(1, Relaxed);
    }
}

/// Finds the starts of frames in responses that are cut at any byte.
#[derive(Debug, Default)]
pub(super) struct FrameScanner {
    /// The length and the xid, as far as they have arrived.
    header: u64,
    header_bytes: usize,
    /// What is left of the current frame behind its header.
    remaining: usize,
}

impl FrameScanner {
    fn scan(&mut self, mut bytes: &[u8], mut on_xid: impl FnMut(i32)) {
        loop {
            let skipped = self.remaining.min(bytes.len());
            self.remaining -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return;
            };
            bytes = rest;
            self.header = self.header << 8 | u64::from(*byte);
            self.header_bytes += 1;
            if self.header_bytes == SIZE_BYTES + size_of::<i32>() {
                on_xid(self.header as i32);
                self.remaining = ((self.header >> 32) as usize).saturating_sub(size_of::<i32>());
                self.header_bytes = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use logd_proto::zookeeper::{ErrorCode, Reply, ReplyHeader};

    #[test]
    fn frames_and_latency_are_counted_wherever_the_responses_are_cut() {
        let mut responses = BytesMut::new();
        for xid in [-1, 7, 8] {
            let header = ReplyHeader {
                xid,
                zxid: 1,
                error: ErrorCode::OK,
            };
            header.encode(&Reply::Path("/a".into()), &mut responses);
        }
        let (arrival, latency) = (Instant::now(), Duration::from_millis(3));
        for chunk_bytes in 1..=responses.len() {
            let (traffic, mut scanner) = (Traffic::default(), FrameScanner::default());
            let connection = traffic.open(false);
            connection.time_request(7, arrival);
            connection.time_request(8, arrival + latency);
            for chunk in responses.chunks(chunk_bytes) {
                connection.sent(&mut scanner, chunk, arrival + latency);
            }
            assert_eq!(traffic.frames_out(), 3);
            assert_eq!(
                (traffic.latency().min, traffic.latency().max),
                (latency, latency)
            );
        }
    }
}
