//! A stub broker that responds as a test's script says, and otherwise like a healthy broker.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use logd_proto::api::served::split_request;
use logd_proto::api::served::{Request, Response, advertised_versions};
use logd_proto::message;
use logd_proto::messages::api_versions_response::FinalizedFeatureKey;
use logd_proto::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use logd_proto::messages::{
    ApiVersionsResponse, EndTxnResponse, FindCoordinatorResponse, InitProducerIdResponse,
    MetadataResponse,
};
use logd_proto::produce::{ProducePartitionResponse, ProduceResponse, ProduceTopicResponse};

/// How the stub responds to a request.
pub enum StubAction {
    /// The response of a healthy broker.
    Default,
    Respond(Response),
    /// No response; the connection stays open.
    Hang,
    /// No response; the connection is closed.
    Disconnect,
}

/// Takes the request and the stub's own address.
type Script = dyn Fn(&Request, &str) -> StubAction + Send + Sync;

/// Answers for as long as the test's process lives.
pub struct Stub {
    pub address: String,
}

impl Stub {
    pub fn start(script: impl Fn(&Request, &str) -> StubAction + Send + Sync + 'static) -> Stub {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let stub = Stub {
            address: address.clone(),
        };
        let script: Arc<Script> = Arc::new(script);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (script, address) = (Arc::clone(&script), address.clone());
                thread::spawn(move || serve(stream, &address, &*script));
            }
        });
        stub
    }
}

/// Serves requests until either side closes the connection.
fn serve(mut stream: TcpStream, address: &str, script: &Script) -> Option<()> {
    loop {
        let mut size = [0; 4];
        stream.read_exact(&mut size).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(size) as usize];
        stream.read_exact(&mut frame).ok()?;
        let (header, body) = split_request(Bytes::from(frame)).expect("a request");
        let request = Request::decode(header.api, header.version, body).expect("a request");
        let response = match script(&request, address) {
            StubAction::Default => default_response(address, request),
            StubAction::Respond(response) => response,
            StubAction::Hang => continue,
            StubAction::Disconnect => return None,
        };
        let encoded = response.encode(header.version, header.correlation_id);
        let encoded = encoded.expect("an answer").to_bytes();
        stream.write_all(&encoded).ok()?;
    }
}

fn default_response(address: &str, request: Request) -> Response {
    match request {
        Request::ApiVersions(_) => versions(2).into(),
        Request::Metadata(metadata_request) => {
            let topics = metadata_request.topics.unwrap_or_default().into_iter();
            let name = topics.filter_map(|topic| topic.name).next();
            let name = name.map(|name| name.to_string());
            metadata(&[address], name.as_deref(), &[1]).into()
        }
        Request::FindCoordinator(_) => {
            let (host, port) = host_and_port(address);
            message!(FindCoordinatorResponse {
                node_id: 1,
                host: host.into(),
                port,
            })
            .into()
        }
        Request::InitProducerId(_) => message!(InitProducerIdResponse { producer_id: 7 }).into(),
        Request::EndTxn(ended) => message!(EndTxnResponse {
            producer_id: ended.producer_id,
            producer_epoch: ended.producer_epoch + 1,
        })
        .into(),
        Request::Produce(produced) => {
            let topics = produced.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.iter();
                let stored = partitions.map(|p| ProducePartitionResponse::appended(p.index, 0, 0));
                ProduceTopicResponse {
                    name: topic.name,
                    partitions: stored.collect(),
                    ..ProduceTopicResponse::default()
                }
            });
            let topics = topics.collect();
            ProduceResponse {
                topics,
                ..ProduceResponse::default()
            }
            .into()
        }
        other => panic!("{other:?} was not expected"),
    }
}

/// An ApiVersions response with this finalized level of `transaction.version`.
pub fn versions(transactions: i16) -> ApiVersionsResponse {
    let feature = message!(FinalizedFeatureKey {
        name: "transaction.version".into(),
        max_version_level: transactions,
    });
    message!(ApiVersionsResponse {
        api_keys: advertised_versions(),
        finalized_features: vec![feature],
    })
}

/// Brokers, numbered from 1, and the leader of each partition of a topic, -1 for none.
pub fn metadata(brokers: &[&str], topic: Option<&str>, leaders: &[i32]) -> MetadataResponse {
    let brokers = brokers.iter().zip(1..).map(|(address, node_id)| {
        let (host, port) = host_and_port(address);
        message!(MetadataResponseBroker {
            node_id,
            host: host.into(),
            port,
        })
    });
    let partitions = leaders.iter().zip(0..).map(|(leader_id, partition_index)| {
        message!(MetadataResponsePartition {
            partition_index,
            leader_id: *leader_id,
            replica_nodes: vec![1],
        })
    });
    let partitions: Vec<_> = partitions.collect();
    let topics = topic.into_iter().map(|name| {
        message!(MetadataResponseTopic {
            name: Some(name.to_owned().into()),
            partitions: partitions.clone(),
        })
    });
    message!(MetadataResponse {
        brokers: brokers.collect(),
        topics: topics.collect(),
    })
}

fn host_and_port(address: &str) -> (String, i32) {
    let (host, port) = address.rsplit_once(':').expect("an address");
    (host.to_owned(), port.parse().expect("a port"))
}
