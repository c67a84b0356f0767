//! A source of two brokers, of which one is deposed as in Kafka: it keeps responding from its old state, without an error.
//!
//! Both are proxies in front of one logd broker.

use super::fixture::*;
use crate::common::free_port;
use bytes::Bytes;
use logd_proto::api;
use logd_proto::api::served::split_request;
use logd_proto::api::served::{Request, Response};
use logd_proto::completeness::mirror::{ObstacleKind, link_obstacles};
use logd_proto::fetch::FetchResponse;
use logd_proto::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use logd_proto::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
use logd_proto::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use logd_proto::messages::{
    ListOffsetsResponse, MetadataRequest, MetadataResponse, OffsetForLeaderEpochResponse,
};
use logd_proto::{ErrorCode, message};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const OLD: i32 = 1;
const NEW: i32 = 2;

/// Of the topic `t`, when its leader is deposed.
const OLD_END: i64 = 5;

#[derive(Clone, Default)]
struct State {
    /// The last description of `t` before that.
    topic: Option<MetadataResponseTopic>,
    is_deposed: bool,
    is_successor_unreachable: bool,
}

struct Pair {
    upstream: SocketAddr,
    addresses: [SocketAddr; 2],
    state: Mutex<State>,
}

async fn read_frame(socket: &mut TcpStream) -> Option<Bytes> {
    let mut frame = vec![0; socket.read_u32().await.ok()? as usize];
    socket.read_exact(&mut frame).await.ok()?;
    Some(frame.into())
}

fn with_size(frame: &[u8]) -> Bytes {
    [&(frame.len() as u32).to_be_bytes()[..], frame]
        .concat()
        .into()
}

impl Pair {
    async fn start(upstream: SocketAddr) -> Arc<Self> {
        let pair = Arc::new(Self {
            upstream,
            addresses: [free_port(), free_port()],
            state: Mutex::default(),
        });
        for (node, address) in [OLD, NEW].into_iter().zip(pair.addresses) {
            let listener = TcpListener::bind(address).await.expect("a free port");
            let pair = pair.clone();
            tokio::spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(pair.clone().serve(node, client));
                }
            });
        }
        pair
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    async fn serve(self: Arc<Self>, node: i32, mut client: TcpStream) -> Option<()> {
        loop {
            let frame = read_frame(&mut client).await?;
            let response = self.respond(node, frame).await?;
            client.write_all(&response).await.ok()?;
        }
    }

    async fn forward(&self, frame: &[u8]) -> Option<Bytes> {
        let mut server = TcpStream::connect(self.upstream).await.ok()?;
        server.write_all(&with_size(frame)).await.ok()?;
        read_frame(&mut server).await
    }

    async fn respond(&self, node: i32, frame: Bytes) -> Option<Bytes> {
        let state = self.state().clone();
        if node == NEW && state.is_successor_unreachable {
            return None;
        }
        let is_stale = node == OLD && state.is_deposed;
        let (header, body) = split_request(frame.clone()).expect("a request");
        let request = Request::decode(header.api, header.version, body).expect("a request");
        let response: Response = match request {
            Request::Metadata(_) => {
                let real = self.forward(&frame).await?;
                let real = api::decode_response::<MetadataRequest>(real, header.version);
                self.describe(node, real.expect("a response").1).into()
            }
            Request::Fetch(_) if is_stale => {
                // As a fetch without news waits.
                tokio::time::sleep(Duration::from_millis(100)).await;
                FetchResponse::default().into()
            }
            Request::ListOffsets(wanted) if is_stale => {
                let is_end = wanted.topics[0].partitions[0].timestamp == LATEST;
                let found = message!(ListOffsetsPartitionResponse {
                    offset: if is_end { OLD_END } else { 0 }
                });
                let topic = message!(ListOffsetsTopicResponse {
                    name: "t".into(),
                    partitions: vec![found]
                });
                message!(ListOffsetsResponse {
                    topics: vec![topic]
                })
                .into()
            }
            Request::OffsetForLeaderEpoch(wanted) if is_stale => {
                let end = message!(EpochEndOffset {
                    leader_epoch: wanted.topics[0].partitions[0].leader_epoch,
                    end_offset: OLD_END
                });
                let topic = message!(OffsetForLeaderTopicResult {
                    topic: "t".into(),
                    partitions: vec![end]
                });
                message!(OffsetForLeaderEpochResponse {
                    topics: vec![topic]
                })
                .into()
            }
            _ => return Some(with_size(&self.forward(&frame).await?)),
        };
        let encoded = response.encode(header.version, header.correlation_id);
        Some(encoded.expect("a response").to_bytes())
    }

    /// What one of the two brokers makes of the real response.
    fn describe(&self, node: i32, mut response: MetadataResponse) -> MetadataResponse {
        let mut state = self.state();
        let is_current = state.is_deposed && node == NEW;
        let brokers = [OLD, NEW].into_iter().zip(self.addresses);
        let brokers = brokers.filter(|(id, _)| !is_current || *id == NEW);
        let brokers = brokers.map(|(node_id, address)| {
            message!(MetadataResponseBroker {
                node_id,
                host: address.ip().to_string().into(),
                port: address.port().into()
            })
        });
        response.brokers = brokers.collect();
        for topic in &mut response.topics {
            for partition in &mut topic.partitions {
                partition.leader_id = if is_current { NEW } else { OLD };
            }
            match (topic.name.as_deref() == Some("t"), state.is_deposed) {
                (true, false) => state.topic = Some(topic.clone()),
                (true, true) if !is_current => *topic = state.topic.clone().expect("described"),
                (false, true) if !is_current => {
                    topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
                    topic.partitions.clear();
                }
                _ => {}
            }
        }
        response.topics.retain(|topic| topic.error_code == 0);
        response
    }
}

/// A link that has copied `t` from a leader that is deposed since. Its successor has five more records, and the topic `late`.
async fn after_the_election(is_successor_unreachable: bool) -> (Broker, Arc<Pair>, Target) {
    let mut source = source_with(&["t"], &[]).await;
    let pair = Pair::start(source.kafka).await;
    let spec = LinkSpec {
        groups: String::new(),
        ..everything()
    };
    let target = Target::linked(pair.addresses[0], spec).await;
    target.until_end("t", OLD_END).await;
    {
        let mut state = pair.state();
        (state.is_deposed, state.is_successor_unreachable) = (true, is_successor_unreachable);
    }
    // This raises the leader epoch.
    tokio::task::block_in_place(|| source.kill_and_restart());
    write(&source, "t", batches(5)).await;
    source.create("late", &[&[1]]).await;
    write(&source, "late", batches(5)).await;
    (source, pair, target)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_has_the_records_and_topics_of_the_successor() {
    let (source, _pair, target) = after_the_election(false).await;
    target.change(Action::Promote, &[]).await;
    for topic in ["t", "late"] {
        assert_has(
            &target.broker,
            topic,
            &read_all(&source, topic, 1 << 20).await,
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_reaches_only_the_deposed_broker_is_not_complete() {
    const CAUSE: &str = "no response from the source's broker 2";
    let (source, pair, target) = after_the_election(true).await;
    let is_reported = |link: &LinkStatus| {
        let mut found = link_obstacles(link).into_iter();
        found.any(|o| o.kind == ObstacleKind::Unknown && o.message.contains(CAUSE))
    };
    target.until_link(CAUSE, is_reported).await;
    let selection = TopicSelection {
        link: LINK.into(),
        topics: Vec::new(),
    };
    let refused = target.rpc().refresh(selection).await.expect_err("refused");
    assert!(refused.message().contains(CAUSE), "{refused}");
    let promote = async || {
        let response = target.try_change(Action::Promote, &[]).await;
        let waiting = response.expect("a response").waiting;
        assert!(!waiting.is_empty(), "it was promoted");
        waiting.concat()
    };
    until_seen("the refusal", promote, |why| why.contains(CAUSE)).await;

    pair.state().is_successor_unreachable = false;
    target.assert_mirrors(&source, "t").await;
}
