//! openraft's network traits, implemented over a [`Transport`].
//!
//! Every call has a timeout, and a response of the wrong kind fails the call. Appends have a longer
//! timeout than openraft suggests: the transport fails them when the peer is gone, and a slow disk
//! must not make the leader resend everything.
//!
//! Appends are pipelined (see `pipeline`), and a large entry's payload is sent ahead of its append
//! (see `entry_chunks`).

mod peer;
mod stream;

use super::catch_up::ReplicaLink;
use super::commit_delay::CommitDelay;
use super::eligibility::ElectionEligibility;
use super::flow_control::RetryPacer;
use super::lane::LaneSelector;
use super::pipeline::pipeline;
use super::progress::ReplicationProgress;
use super::throttle::Throttle;
use super::transport::Transport;
use super::types::{AppendResult, DiskId, RaftVote, TypeConfig};
use super::wire;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join};
use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
use logd_proto::rpc::peer as rpc;
use logd_proto::rpc::peer::group_message::Kind;
use logd_storage::{Log, LogKey};
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError};
use openraft::impls::BasicNode;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use peer::{APPEND_DEADLINE, ReplicaClient};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use stream::AppendStream;
use tokio::time::Instant;

/// An unreachable peer is tried again this often, unless the [`RetryPacer`] delays it. The transport reconnects by itself.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Each try reads the log, so a peer that lacks disk space is tried less often.
const FULL_DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct GroupNetwork {
    pub replica: DiskId,
    pub key: LogKey,
    pub generation: u32,
    pub transport: Arc<dyn Transport>,
    pub eligibility: ElectionEligibility,
    pub throttle: Throttle,
    pub log: Log,
    pub progress: Arc<ReplicationProgress>,
    pub uses_credit: bool,
    /// `None` for the metadata and the internal topics, which must not wait behind other groups.
    pub retries: Option<RetryPacer>,
    pub delays_commits: Arc<AtomicBool>,
}

type Replies<'s> = BoxStream<'s, Result<AppendResult, RPCError<TypeConfig>>>;

impl RaftNetworkFactory<TypeConfig> for GroupNetwork {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: DiskId, _node: &BasicNode) -> Self::Network {
        ReplicaClient {
            link: ReplicaLink {
                group: rpc::GroupId {
                    topic_id: Bytes::copy_from_slice(&self.key.topic),
                    partition: self.key.partition,
                    generation: self.generation,
                },
                to: target,
                uses_credit: self.uses_credit,
                transport: self.transport.clone(),
                throttle: self.throttle.clone(),
                flow: self.progress.open_flow(target),
                progress: self.progress.clone(),
                log: self.log.clone(),
                unthrottled_bytes: AtomicU64::new(0),
                ended_for_snapshot: AtomicU64::new(0),
            },
            from: self.replica,
            retries: self.retries.clone(),
            eligibility: self.eligibility.clone(),
            delays_commits: self.delays_commits.clone(),
            is_late: AtomicBool::new(false),
            lanes: LaneSelector::default(),
            sends_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: DiskId, node: &BasicNode) -> Self::Network {
        ReplicaClient {
            sends_heartbeats: true,
            ..self.new_client(target, node).await
        }
    }
}

impl RaftNetworkV2<TypeConfig> for ReplicaClient {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        self.append(request, APPEND_DEADLINE).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Replies<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let peer: &'s ReplicaClient = self;
        // openraft sends the next heartbeat only when this one has ended.
        if peer.sends_heartbeats {
            let timeout = option.hard_ttl();
            let replies: Replies<'s> =
                Box::pin(input.then(move |request| peer.append(request, timeout)));
            return Box::pin(std::future::ready(Ok(replies)));
        }
        let input = CommitDelay::new(input, peer.delays_commits.clone());
        let stream = Box::new(AppendStream::new(peer, input));
        let appends = unfold(stream, |mut stream| async move {
            Some((stream.send_next().await?, stream))
        });
        let replies: Replies<'s> = Box::pin(pipeline(appends));
        Box::pin(std::future::ready(Ok(replies)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(request, false, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(request, true, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotOf<TypeConfig, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            sent = self.send_snapshot(&vote, snapshot) => sent.map_err(as_streaming),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::encode_transfer_request(&request);
        // openraft's transferee waits until it has flushed the leader's last entry. After a restart, only an append tells
        // it that it has, and an idle partition sends none.
        let confirm_log = async {
            if request.to == self.link.to {
                let append = rpc::AppendRequest {
                    vote: request.from,
                    ..rpc::AppendRequest::default()
                };
                drop(self.probe(&append, request.last).await);
            }
        };
        let transfer = self.call(Kind::Transfer(request), option.soft_ttl());
        match join(confirm_log, transfer).await.1? {
            Kind::Transferred(response) if response.refused.is_empty() => Ok(Ok(())),
            Kind::Transferred(response) => {
                let why = io::Error::other(response.refused);
                Err(RPCError::Network(NetworkError::new(&why)))
            }
            other => Err(self.unexpected(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let (progress, to) = (self.link.progress.clone(), self.link.to);
        let retries = self.retries.clone();
        let pause = move || match &retries {
            _ if progress.lacks_space(to) => FULL_DISK_RETRY_INTERVAL,
            // Writes that need this follower must not wait behind idle groups.
            Some(retries) if progress.members().commits_without(to) => {
                retries.backoff(to, RETRY_INTERVAL, Instant::now())
            }
            _ => RETRY_INTERVAL,
        };
        Some(Backoff::new(std::iter::repeat_with(pause)))
    }
}

fn as_streaming(error: RPCError<TypeConfig>) -> StreamingError<TypeConfig> {
    match error {
        RPCError::Timeout(e) => StreamingError::Timeout(e),
        RPCError::Unreachable(e) => StreamingError::Unreachable(e),
        RPCError::Network(e) => StreamingError::Network(e),
        other => StreamingError::Network(NetworkError::new(&io::Error::other(other.to_string()))),
    }
}
