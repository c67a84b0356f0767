//! Decides where a request runs: on its connection's task, or in a queue of a request pool.
//!
//! Each API has a queue for each order of magnitude of its requests, so a request waits behind a burst only if it is like the
//! requests of that burst. The requests that producers and consumers need have a pool of their own.

use super::shared_responses::{SharedResponse, SharedResponses};
use super::{RequestContext, Services, metadata};
use bytes::Bytes;
use logd_cluster::ClusterState;
use logd_network::{RequestPool, RequestQueue};
use logd_proto::api::served::{ApiKey, Request};
use logd_proto::messages::OffsetFetchRequest;
use parking_lot::Mutex;
use std::collections::HashMap;

/// A larger request is not even decoded before its turn.
const INLINE_BYTES_MAX: usize = 4 << 10;

/// A Metadata request for at most this many topics and partitions takes no turn.
const INLINE_PARTITIONS_MAX: usize = 128;

/// How the cost of an API's requests grows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cost {
    /// It does not grow with the cluster, or the request belongs to the data path.
    Inline,
    /// The request changes nothing, and its cost grows with the cluster.
    Read,
    /// As `Read`, but small requests are as `Inline`.
    Variable,
    /// The request changes the cluster. Its handler must be deferred.
    Change,
}

/// Where one request runs.
#[derive(Debug)]
pub enum RequestScheduling {
    /// On its connection's task.
    Inline,
    /// It is decoded, handled and encoded in the pool.
    Read(RequestQueue),
    /// As `Read`, but another request may compute the response.
    Shared(RequestQueue, SharedResponse),
    /// Its connection starts the handler, which decides what a disconnect cancels. The rest runs in the pool.
    Change(RequestQueue),
}

/// The size of a request. The numbers are decimal logarithms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum SizeClass {
    Bytes(u32),
    Partitions(u32),
    /// The request names no topics, and so asks for all.
    AllTopics,
}

impl SizeClass {
    fn of_body(body: &Bytes) -> Self {
        Self::Bytes(body.len().checked_ilog10().unwrap_or(0))
    }

    /// For [`Cost::Variable`]. `None` if the request is small, or malformed.
    fn estimate(view: &ClusterState, api: ApiKey, version: i16, body: &Bytes) -> Option<Self> {
        if body.len() > INLINE_BYTES_MAX {
            return Some(Self::of_body(body));
        }
        // The other requests name every partition or key that they ask for.
        if !matches!(api, ApiKey::Metadata | ApiKey::OffsetFetch) {
            return None;
        }
        match Request::decode(api, version, body.clone()).ok()? {
            Request::Metadata(request) => match metadata::named_size(view, version, &request) {
                None => Some(Self::AllTopics),
                Some(size) if size > INLINE_PARTITIONS_MAX => Some(Self::Partitions(size.ilog10())),
                Some(_) => None,
            },
            Request::OffsetFetch(request) if fetches_all_offsets(&request) => Some(Self::AllTopics),
            _ => None,
        }
    }
}

fn fetches_all_offsets(request: &OffsetFetchRequest) -> bool {
    match request.groups.is_empty() {
        true => request.topics.is_none(),
        false => request.groups.iter().any(|group| group.topics.is_none()),
    }
}

/// The request pools of the Kafka API, and their queues.
#[derive(Debug)]
pub struct RequestScheduler {
    clients: RequestPool,
    admin: RequestPool,
    queues: Mutex<HashMap<(ApiKey, SizeClass), RequestQueue>>,
    shared: SharedResponses,
}

impl RequestScheduler {
    /// Each pool has half as many threads as the broker's runtime has `workers`.
    pub fn new(workers: usize) -> Self {
        Self {
            clients: RequestPool::new(workers / 2),
            admin: RequestPool::new(workers / 2),
            queues: Mutex::default(),
            shared: SharedResponses::default(),
        }
    }

    fn queue(&self, api: ApiKey, size: SizeClass) -> RequestQueue {
        let pool = match api {
            ApiKey::Metadata
            | ApiKey::FindCoordinator
            | ApiKey::ListOffsets
            | ApiKey::OffsetForLeaderEpoch => &self.clients,
            _ => &self.admin,
        };
        let mut queues = self.queues.lock();
        let queue = queues.entry((api, size)).or_insert_with(|| pool.queue());
        queue.clone()
    }
}

/// A client with a quota on request time shares no response, because its responses carry its own throttle time.
pub(super) fn schedule(
    services: &Services,
    cost: Cost,
    context: &RequestContext,
    body: &Bytes,
    has_quota: bool,
) -> RequestScheduling {
    let (scheduler, api) = (&services.scheduler, context.api);
    let queue = |size| scheduler.queue(api, size);
    match cost {
        Cost::Inline => RequestScheduling::Inline,
        Cost::Read => RequestScheduling::Read(queue(SizeClass::of_body(body))),
        Cost::Change => RequestScheduling::Change(queue(SizeClass::of_body(body))),
        Cost::Variable => {
            let view = services.cluster.view();
            match SizeClass::estimate(&view, api, context.version, body) {
                None => RequestScheduling::Inline,
                Some(size @ SizeClass::AllTopics) if api == ApiKey::Metadata && !has_quota => {
                    let response = scheduler.shared.join(context, body, services.has_acls());
                    RequestScheduling::Shared(queue(size), response)
                }
                Some(size) => RequestScheduling::Read(queue(size)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::api::encode_request;
    use logd_proto::api::served::split_request;
    use logd_proto::frame::{EncodedFrame, SIZE_BYTES};
    use logd_proto::message;
    use logd_proto::messages::MetadataRequest;
    use logd_proto::messages::metadata_request::MetadataRequestTopic;
    use logd_proto::messages::offset_fetch_request::OffsetFetchRequestGroup;

    fn estimate(frame: &EncodedFrame) -> Option<SizeClass> {
        let (header, body) = split_request(frame.to_bytes().slice(SIZE_BYTES..)).unwrap();
        SizeClass::estimate(&ClusterState::default(), header.api, header.version, &body)
    }

    #[test]
    fn a_metadata_request_waits_only_behind_those_of_its_size() {
        let of_topics = |count: Option<usize>| {
            let topic = message!(MetadataRequestTopic {
                name: Some("orders".into())
            });
            let topics = count.map(|count| vec![topic; count]);
            let request = message!(MetadataRequest { topics });
            estimate(&encode_request(&request, 7, 1, None).unwrap())
        };
        assert_eq!(of_topics(Some(0)), None);
        assert_eq!(of_topics(Some(INLINE_PARTITIONS_MAX)), None);
        assert_eq!(of_topics(Some(200)), Some(SizeClass::Partitions(2)));
        assert_eq!(of_topics(Some(5_000)), Some(SizeClass::Bytes(4)));
        assert_eq!(of_topics(None), Some(SizeClass::AllTopics));
    }

    #[test]
    fn a_small_offset_fetch_takes_a_turn_only_for_all_topics() {
        for (topics, expected) in [(Some(Vec::new()), None), (None, Some(SizeClass::AllTopics))] {
            let groups = vec![message!(OffsetFetchRequestGroup { topics })];
            let request = message!(OffsetFetchRequest { groups });
            let frame = encode_request(&request, 8, 1, None).unwrap();
            assert_eq!(estimate(&frame), expected);
        }
    }
}
