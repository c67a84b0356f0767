//! A mock cluster, whose brokers a test can make respond slowly, with errors, or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use logd_proto::api::served::split_request;
use logd_proto::api::served::{ApiKey, Request, Response, advertised_versions};
use logd_proto::fetch::{
    FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopicResponse,
};
use logd_proto::messages::*;
use logd_proto::record_batch::BatchBuilder;
use logd_proto::{ErrorCode, message};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::with_timeout;
use crate::{Client, RetryPolicy};

/// The group's only member.
const MEMBER: &str = "member";

/// A partition whose records are empty.
#[derive(Clone, Copy, Debug)]
pub struct MockPartition {
    pub leader: Option<i32>,
    pub end: i64,
}

#[derive(Clone, Debug, Default)]
pub struct ClusterState {
    pub topics: BTreeMap<String, Vec<MockPartition>>,
    pub committed: BTreeMap<(String, i32), i64>,
    /// The leader epoch of the latest commit.
    pub committed_epoch: i32,
    /// The offsets at which the leader epochs 1, 2 and so on begin, in every partition.
    pub epoch_starts: Vec<i64>,
    /// The brokers that receive requests and never respond.
    pub hung_brokers: BTreeSet<i32>,
    /// For each API, an error code and the number of requests that get it.
    pub injected_errors: BTreeMap<ApiKey, (ErrorCode, usize)>,
    /// The delay before each response.
    pub delay: Duration,
    /// The broker that coordinates groups.
    pub coordinator: i32,
    pub generation: i32,
    /// Whether heartbeats tell the member to rejoin.
    pub rebalances: bool,
    /// The partitions that have been first in a Fetch request.
    pub first_fetched: BTreeSet<i32>,
    /// The broker and the API of every request so far.
    pub requests: Vec<(i32, ApiKey)>,
    /// A broker that the others omit, and the old state from which it responds.
    deposed: Option<(i32, Box<ClusterState>)>,
}

#[derive(Clone, Debug)]
pub struct MockCluster {
    state: Arc<Mutex<ClusterState>>,
    /// The ports of brokers 1, 2 and so on.
    ports: Arc<[u16]>,
}

impl MockCluster {
    /// Starts this many brokers, with the topic "t" and these partitions.
    pub async fn start(brokers: usize, partitions: &[MockPartition]) -> MockCluster {
        let mut listeners = Vec::new();
        for _ in 0..brokers {
            listeners.push(TcpListener::bind("127.0.0.1:0").await.expect("a port"));
        }
        let ports = listeners
            .iter()
            .map(|l| l.local_addr().expect("bound").port());
        let cluster = MockCluster {
            state: Arc::default(),
            ports: ports.collect(),
        };
        cluster.state().coordinator = 1;
        cluster
            .state()
            .topics
            .insert("t".to_owned(), partitions.to_vec());
        for (node, listener) in (1..).zip(listeners) {
            let cluster = cluster.clone();
            tokio::spawn(async move {
                while let Ok((socket, _)) = listener.accept().await {
                    tokio::spawn(cluster.clone().serve(node, socket));
                }
            });
        }
        cluster
    }

    /// A client that bootstraps from the first broker, and retries for `retry_for`.
    pub async fn client(&self, retry_for: Duration) -> Client {
        let builder = Client::builder([format!("127.0.0.1:{}", self.ports[0])]);
        let client = builder.retry(RetryPolicy::until(retry_for)).connect().await;
        client.expect("a client")
    }

    pub fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the leader and end offset of the partition `t/index`.
    pub fn set(&self, index: usize, part: MockPartition) {
        self.state().topics.get_mut("t").expect("it is there")[index] = part;
    }

    /// Cuts a broker off from all later changes.
    pub fn depose(&self, node: i32) {
        let mut state = self.state();
        state.deposed = Some((node, Box::new(state.clone())));
    }

    pub fn count(&self, node: i32, api: ApiKey) -> usize {
        let all = &self.state().requests;
        all.iter()
            .filter(|requests| **requests == (node, api))
            .count()
    }

    /// Waits until a broker receives another request of this API.
    pub async fn await_request(&self, node: i32, api: ApiKey) {
        let before = self.count(node, api);
        with_timeout(async {
            while self.count(node, api) == before {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
    }

    async fn serve(self, node: i32, mut socket: TcpStream) {
        let mut hangs = false;
        while let Ok(size) = socket.read_u32().await {
            let mut frame = vec![0; size as usize];
            if socket.read_exact(&mut frame).await.is_err() {
                return;
            }
            let (header, body) = split_request(frame.into()).expect("a request");
            let request = Request::decode(header.api, header.version, body).expect("a request");
            let mut wait = self.state().delay;
            self.state().requests.push((node, header.api));
            if let Request::Fetch(fetch) = &request
                && !self.state().seen_by(node).has_fetch_result(node, fetch)
            {
                wait += Duration::from_millis(fetch.max_wait_ms as u64);
            }
            tokio::time::sleep(wait).await;
            // A hung connection never responds again, but its requests are still counted.
            hangs |= self.state().hung_brokers.contains(&node);
            if hangs {
                continue;
            }
            let response = self
                .state()
                .seen_by(node)
                .handle(node, request, &self.ports);
            let frame = response.encode(header.version, header.correlation_id);
            let frame = frame.expect("an answer").to_bytes();
            if socket.write_all(&frame).await.is_err() {
                return;
            }
        }
    }
}

impl ClusterState {
    fn is_deposed(&self, node: i32) -> bool {
        self.deposed.as_ref().is_some_and(|(id, _)| *id == node)
    }

    fn seen_by(&mut self, node: i32) -> &mut ClusterState {
        if !self.is_deposed(node) {
            return self;
        }
        &mut self.deposed.as_mut().expect("it is deposed").1
    }

    fn injected_error(&mut self, api: ApiKey) -> ErrorCode {
        match self.injected_errors.get_mut(&api) {
            Some((code, left)) if *left > 0 => {
                *left -= 1;
                *code
            }
            _ => ErrorCode::None,
        }
    }

    fn part(&self, topic: &str, index: i32) -> Option<MockPartition> {
        self.topics.get(topic)?.get(index as usize).copied()
    }

    fn epoch_end(&self, epoch: i32) -> Option<i64> {
        self.epoch_starts.get(epoch as usize).copied()
    }

    /// Whether a fetch is answered at once.
    fn has_fetch_result(&self, node: i32, fetch: &FetchRequest) -> bool {
        let mut requested = fetch
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|one| (&*topic.name, one)));
        requested.any(|(topic, one)| {
            let read = self.read(node, topic, one);
            read.error != ErrorCode::None || !read.records.is_empty()
        })
    }

    fn read(&self, node: i32, topic: &str, requested: &FetchPartition) -> FetchPartitionResponse {
        let (index, from) = (requested.partition, requested.fetch_offset);
        let failed = |code| FetchPartitionResponse::failed(index, code);
        let epoch = self.epoch_starts.partition_point(|start| *start <= from) as i32;
        let is_fenced =
            (0..self.epoch_starts.len() as i32).contains(&requested.current_leader_epoch);
        match self.part(topic, index) {
            None => failed(ErrorCode::UnknownTopicOrPartition),
            Some(part) if part.leader != Some(node) => failed(ErrorCode::NotLeaderOrFollower),
            Some(_) if is_fenced => failed(ErrorCode::FencedLeaderEpoch),
            Some(part) if !(0..=part.end).contains(&from) => failed(ErrorCode::OffsetOutOfRange),
            Some(part) => FetchPartitionResponse {
                high_watermark: part.end,
                records: batch(from..self.epoch_end(epoch).unwrap_or(part.end), epoch)
                    .into_iter()
                    .collect(),
                ..failed(ErrorCode::None)
            },
        }
    }

    fn handle(&mut self, node: i32, request: Request, ports: &[u16]) -> Response {
        let code = self.injected_error(request.api());
        match request {
            Request::ApiVersions(_) => Response::from(message!(ApiVersionsResponse {
                api_keys: advertised_versions(),
            })),
            Request::Metadata(body) => self.metadata(&body, code, ports).into(),
            Request::ListOffsets(body) => self.list_offsets(node, body).into(),
            Request::Fetch(body) => {
                self.first_fetched
                    .insert(body.topics[0].partitions[0].partition);
                let topics = body.topics.iter().map(|topic| FetchTopicResponse {
                    name: topic.name.clone(),
                    partitions: (topic.partitions.iter())
                        .map(|one| self.read(node, &topic.name, one))
                        .collect(),
                    ..FetchTopicResponse::default()
                });
                Response::from(FetchResponse {
                    topics: topics.collect(),
                    ..FetchResponse::default()
                })
            }
            Request::OffsetForLeaderEpoch(body) => {
                use offset_for_leader_epoch_response::{
                    EpochEndOffset, OffsetForLeaderTopicResult,
                };
                let ends = body.topics[0].partitions.iter().map(|one| {
                    message!(EpochEndOffset {
                        partition: one.partition,
                        end_offset: self.epoch_end(one.leader_epoch).unwrap_or(-1),
                    })
                });
                let topic = message!(OffsetForLeaderTopicResult {
                    topic: "t".into(),
                    partitions: ends.collect()
                });
                Response::from(message!(OffsetForLeaderEpochResponse {
                    topics: vec![topic]
                }))
            }
            Request::FindCoordinator(_) => Response::from(message!(FindCoordinatorResponse {
                node_id: self.coordinator,
                host: "127.0.0.1".into(),
                port: i32::from(ports[self.coordinator as usize - 1]),
            })),
            member if node != self.coordinator => panic!("{member:?} is not for broker {node}"),
            member => self.handle_group_request(member, code),
        }
    }

    fn metadata(
        &self,
        request: &MetadataRequest,
        code: ErrorCode,
        ports: &[u16],
    ) -> MetadataResponse {
        let brokers = (1..).zip(ports).filter(|(id, _)| !self.is_deposed(*id));
        let brokers = brokers.map(|(node_id, port)| {
            message!(metadata_response::MetadataResponseBroker {
                node_id,
                host: "127.0.0.1".into(),
                port: i32::from(*port),
            })
        });
        let named = request
            .topics
            .iter()
            .flatten()
            .filter_map(|t| t.name.clone());
        let topics = named.map(|name| {
            let parts = self
                .topics
                .get(name.as_str())
                .filter(|_| code == ErrorCode::None);
            let code = match code {
                ErrorCode::None if parts.is_none() => ErrorCode::UnknownTopicOrPartition,
                code => code,
            };
            let partitions = (0..).zip(parts.into_iter().flatten()).map(|(index, part)| {
                message!(metadata_response::MetadataResponsePartition {
                    partition_index: index,
                    leader_id: part.leader.unwrap_or(-1),
                    leader_epoch: self.epoch_starts.len() as i32,
                })
            });
            message!(metadata_response::MetadataResponseTopic {
                error_code: code.code(),
                name: Some(name),
                partitions: partitions.collect(),
            })
        });
        message!(MetadataResponse {
            brokers: brokers.collect(),
            topics: topics.collect(),
        })
    }

    fn list_offsets(&self, node: i32, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|one| {
                let part = self.part(&topic.name, one.partition_index);
                let part = part.filter(|part| part.leader == Some(node));
                let code = part.map_or(ErrorCode::NotLeaderOrFollower, |_| ErrorCode::None);
                let end = part.map_or(-1, |part| part.end);
                message!(list_offsets_response::ListOffsetsPartitionResponse {
                    partition_index: one.partition_index,
                    error_code: code.code(),
                    offset: if one.timestamp == -1 { end } else { 0 },
                })
            });
            message!(list_offsets_response::ListOffsetsTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            })
        });
        message!(ListOffsetsResponse {
            topics: topics.collect()
        })
    }

    /// The group's coordinator.
    fn handle_group_request(&mut self, request: Request, injected_error: ErrorCode) -> Response {
        let mut code = injected_error.code();
        match request {
            Request::JoinGroup(join) => {
                self.generation += 1;
                self.rebalances = false;
                let member = message!(join_group_response::JoinGroupResponseMember {
                    member_id: MEMBER.into(),
                    metadata: join.protocols[0].metadata.clone(),
                });
                Response::from(message!(JoinGroupResponse {
                    error_code: code,
                    generation_id: self.generation,
                    protocol_type: Some("consumer".into()),
                    protocol_name: Some("range".into()),
                    leader: MEMBER.into(),
                    member_id: MEMBER.into(),
                    members: vec![member],
                }))
            }
            Request::SyncGroup(sync) => Response::from(message!(SyncGroupResponse {
                error_code: code,
                assignment: sync.assignments[0].assignment.clone(),
            })),
            Request::Heartbeat(beat) => {
                if self.rebalances || beat.generation_id != self.generation {
                    code = ErrorCode::RebalanceInProgress.code();
                }
                Response::from(message!(HeartbeatResponse { error_code: code }))
            }
            Request::LeaveGroup(_) => Response::from(LeaveGroupResponse::default()),
            Request::OffsetFetch(fetch) => self.offset_fetch(fetch, code).into(),
            Request::OffsetCommit(commit) => {
                for topic in commit.topics {
                    for one in topic.partitions {
                        let key = (topic.name.to_string(), one.partition_index);
                        self.committed.insert(key, one.committed_offset);
                        self.committed_epoch = one.committed_leader_epoch;
                    }
                }
                Response::from(OffsetCommitResponse::default())
            }
            Request::TxnOffsetCommit(commit) if code == 0 => {
                for topic in commit.topics {
                    for one in topic.partitions {
                        let key = (topic.name.to_string(), one.partition_index);
                        self.committed.insert(key, one.committed_offset);
                        self.committed_epoch = one.committed_leader_epoch;
                    }
                }
                Response::from(TxnOffsetCommitResponse::default())
            }
            Request::TxnOffsetCommit(_) => {
                let injected_errors = message!(
                    txn_offset_commit_response::TxnOffsetCommitResponsePartition {
                        error_code: code
                    }
                );
                let topic = message!(txn_offset_commit_response::TxnOffsetCommitResponseTopic {
                    partitions: vec![injected_errors]
                });
                Response::from(message!(TxnOffsetCommitResponse {
                    topics: vec![topic]
                }))
            }
            other => panic!("{other:?} was not expected"),
        }
    }

    fn offset_fetch(&self, request: OffsetFetchRequest, error_code: i16) -> OffsetFetchResponse {
        let topics = request.topics.into_iter().flatten().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|index| {
                let committed = self.committed.get(&(topic.name.to_string(), *index));
                message!(offset_fetch_response::OffsetFetchResponsePartition {
                    partition_index: *index,
                    committed_offset: committed.copied().unwrap_or(-1),
                    committed_leader_epoch: self.committed_epoch,
                    error_code,
                })
            });
            message!(offset_fetch_response::OffsetFetchResponseTopic {
                partitions: partitions.collect(),
                name: topic.name,
            })
        });
        message!(OffsetFetchResponse {
            topics: topics.collect()
        })
    }
}

/// A batch of records at these offsets, if there are any.
fn batch(offsets: std::ops::Range<i64>, epoch: i32) -> Option<Bytes> {
    let mut batch = BatchBuilder::new()
        .base_offset(offsets.start)
        .partition_leader_epoch(epoch);
    for _ in offsets.clone() {
        batch.push(0, None, None, &[]).expect("it fits");
    }
    (!offsets.is_empty()).then(|| batch.build().expect("a batch"))
}
