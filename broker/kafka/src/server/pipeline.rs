//! Decides which requests of a connection run concurrently, and how many.
//!
//! Kafka handles one request of a connection at a time. logd overlaps Produce requests, which queue
//! their batches in order, Fetch requests, and the requests that keep a member in its group. So a
//! fetch that waits for records does not delay a produce.
//!
//! Every other request runs alone: it starts when all earlier ones are done, and later ones wait
//! for it. So a client may send a creation after a deletion, or fetch an offset after committing
//! it, without waiting for the response.

use crate::api::is_pipelined;
use bytes::Bytes;
use logd_network::{MemoryPermit, SharedLimits, UNCOUNTED_FRAME_BYTES};
use logd_proto::api::served::ApiKey;
use std::collections::VecDeque;

/// Extra Produce requests start only while a connection's requests in flight total at most this.
const EXTRA_BYTES_MAX: usize = 4 << 20;

/// The memory of a request in flight beside its frame.
const REQUEST_OVERHEAD_BYTES: usize = 3 << 10;

/// How many requests a connection may have in flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct PipelineDepth {
    /// Of any kind. Their small frames are not counted against the broker's budget.
    pub base: usize,
    /// Produce requests beyond `base`. librdkafka sends one request per partition, and they can share one fsync.
    pub extra_produce: usize,
}

/// A connection's requests in flight, and the next one.
#[derive(Default)]
pub(super) struct Pipeline {
    next: Option<(Bytes, MemoryPermit)>,
    /// Kind and frame size, oldest first.
    in_flight: VecDeque<(Option<ApiKey>, usize)>,
    bytes: usize,
    other_than_produce: usize,
}

impl Pipeline {
    /// Whether the next request waits for those before it.
    pub fn is_blocked(&self) -> bool {
        self.next.is_some()
    }

    pub fn has_only_produce(&self) -> bool {
        self.other_than_produce == 0
    }

    pub fn put(&mut self, frame: Bytes, held: MemoryPermit) {
        self.next = Some((frame, held));
    }

    /// Whether to read another request: one like the last could start.
    pub fn has_capacity(&self, depth: PipelineDepth) -> bool {
        let last = self.in_flight.back();
        last.is_none_or(|&(kind, bytes)| {
            self.fits_base(kind, bytes, depth) || self.fits_extra(kind, bytes, depth)
        })
    }

    /// The next request, if it may start now.
    pub fn take_next(
        &mut self,
        depth: PipelineDepth,
        limits: &SharedLimits,
    ) -> Option<(Bytes, MemoryPermit)> {
        let (kind, bytes) = self
            .next
            .as_ref()
            .map(|(frame, _)| (kind(frame), frame.len()))?;
        if let Some(&(last, _)) = self.in_flight.back()
            && !(last.is_some_and(is_pipelined) && kind.is_some_and(is_pipelined))
        {
            return None;
        }
        let (fits_base, fits_extra) = (
            self.fits_base(kind, bytes, depth),
            self.fits_extra(kind, bytes, depth),
        );
        self.next.take_if(|(_, held)| {
            fits_base || fits_extra && limits.try_reserve(held, bytes + REQUEST_OVERHEAD_BYTES)
        })
    }

    pub fn started(&mut self, frame: &[u8]) {
        self.in_flight.push_back((kind(frame), frame.len()));
        self.bytes += frame.len();
        self.other_than_produce += usize::from(kind(frame) != Some(ApiKey::Produce));
    }

    /// The oldest request has its response.
    pub fn completed(&mut self) {
        if let Some((kind, bytes)) = self.in_flight.pop_front() {
            self.bytes -= bytes;
            self.other_than_produce -= usize::from(kind != Some(ApiKey::Produce));
        }
    }

    /// Large Produce requests mostly wait for the disk, which takes more at once for little more time.
    fn fits_base(&self, kind: Option<ApiKey>, bytes: usize, depth: PipelineDepth) -> bool {
        let is_large_produce = kind == Some(ApiKey::Produce) && bytes > UNCOUNTED_FRAME_BYTES;
        self.in_flight.len() < depth.base * if is_large_produce { 3 } else { 1 }
    }

    /// Not behind other requests: a long poll would hold all the responses back.
    fn fits_extra(&self, kind: Option<ApiKey>, bytes: usize, depth: PipelineDepth) -> bool {
        kind == Some(ApiKey::Produce)
            && self.has_only_produce()
            && self.in_flight.len() < depth.base + depth.extra_produce
            && self.bytes + bytes <= EXTRA_BYTES_MAX
    }
}

/// A request's kind is in its first two bytes.
pub(super) fn kind(frame: &[u8]) -> Option<ApiKey> {
    ApiKey::from_code(i16::from_be_bytes(*frame.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: ApiKey, bytes: usize) -> Bytes {
        let mut frame = kind.code().to_be_bytes().to_vec();
        frame.resize(bytes, 0);
        frame.into()
    }

    /// Starts equal requests until one must wait, and counts them.
    fn fill(pipeline: &mut Pipeline, frame: &Bytes, extra_produce: usize, budget: usize) -> usize {
        let (depth, limits) = (
            PipelineDepth {
                base: 5,
                extra_produce,
            },
            SharedLimits::new(1, 1, budget),
        );
        let started = std::iter::from_fn(|| {
            pipeline.put(frame.clone(), MemoryPermit::default());
            pipeline
                .take_next(depth, &limits)
                .inspect(|_| pipeline.started(frame))
        });
        // Collected, so that each keeps its share of the budget.
        started.collect::<Vec<_>>().len()
    }

    #[test]
    fn the_depth_depends_on_kind_size_and_budget() {
        for (kind, bytes, extra, budget, expected) in [
            (ApiKey::Metadata, 10, 100, 1 << 30, 1),
            (ApiKey::Fetch, UNCOUNTED_FRAME_BYTES + 1, 100, 1 << 30, 5),
            (ApiKey::Produce, UNCOUNTED_FRAME_BYTES, 0, 1 << 30, 5),
            (ApiKey::Produce, UNCOUNTED_FRAME_BYTES + 1, 0, 1 << 30, 15),
            (ApiKey::Produce, 1 << 10, 100, 1 << 30, 105),
            (ApiKey::Produce, 1 << 10, 100, 40 << 10, 15),
            (ApiKey::Produce, 1 << 10, 100, 0, 5),
            (ApiKey::Produce, 64 << 10, 100, 1 << 30, 64),
            (ApiKey::Produce, 1 << 20, 100, 1 << 30, 15),
        ] {
            let started = fill(&mut Pipeline::default(), &frame(kind, bytes), extra, budget);
            assert_eq!(
                started, expected,
                "{kind:?}, {bytes} bytes, {extra} extra, budget {budget}"
            );
        }
    }

    #[test]
    fn extra_produce_requests_wait_until_a_fetch_has_completed() {
        let (mut pipeline, produce) = (Pipeline::default(), frame(ApiKey::Produce, 100));
        pipeline.started(&frame(ApiKey::Fetch, 100));
        assert_eq!(fill(&mut pipeline, &produce, 100, 1 << 30), 4);
        pipeline.completed();
        assert_eq!(fill(&mut pipeline, &produce, 100, 1 << 30), 101);
    }
}
