//! A key-value service on the coordinator runtime. This file is all of it: it registers with
//! unmodified brokers, which give it a topic, replication, failover and routing.

use crate::common::requests::ask;
use crate::common::scale::SMALL_BROKER;
use crate::common::{Addresses, PATIENCE, free_addresses, until_seen};
use bytes::Bytes;
use futures_util::future::join_all;
use logd::config::start::{Config, load};
use logd::coordinators::*;
use logd::node::Node;
use logd_proto::message;
use logd_proto::messages::{CreateTopicsRequest, MetadataRequest, create_topics_request};
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use tokio::time::Instant;

pub const SPEC: ServiceSpec = ServiceSpec {
    topic: "__key_value",
    partitions: |_| 4,
    client_access: ClientAccess::Readable,
    on_refused_write: RefusalPolicy::FailBatch,
    backlog_max: 1_000,
    standby: StandbyPolicy::Cold,
    topic_config: &[],
};

/// Stores the value if there is one, and returns the key's entry. An empty value deletes the key.
#[derive(Clone, prost::Message)]
pub struct KeyRequest {
    #[prost(bytes = "bytes", optional, tag = "1")]
    value: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct VersionedValue {
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub value: Option<Bytes>,
    #[prost(int64, tag = "2")]
    pub version: i64,
}

pub type KeyMessage = (Bytes, Option<Bytes>, Responder<VersionedValue>);

impl RoutedRequest for KeyRequest {
    type Message = KeyMessage;
    type Response = VersionedValue;
    type Codec = ProtobufCodec;

    /// Each key is only ever set to one value here.
    fn is_idempotent(&self) -> bool {
        true
    }

    fn into_message(self, key: &str, responder: Responder<VersionedValue>) -> KeyMessage {
        (key.to_owned().into(), self.value, responder)
    }
}

#[derive(Default)]
pub struct KeyValueShard {
    entries: HashMap<Bytes, VersionedValue>,
    writes: Vec<Write<KeyMessage>>,
}

impl KeyValueShard {
    fn apply(&mut self, key: Bytes, value: Option<Bytes>, version: i64) {
        match value {
            Some(_) => self.entries.insert(key, VersionedValue { value, version }),
            None => self.entries.remove(&key),
        };
    }
}

impl Shard for KeyValueShard {
    type Message = KeyMessage;
    type Token = KeyMessage;

    fn replay(&mut self, record: LogRecord) -> Result<(), String> {
        self.apply(record.key, record.value, record.position.offset);
        Ok(())
    }

    fn handle(&mut self, (key, value, responder): KeyMessage) {
        match value {
            None => drop(responder.send(self.entries.get(&key).cloned().unwrap_or_default())),
            Some(value) => {
                let value = Some(value).filter(|value| !value.is_empty());
                self.writes.push(Write {
                    content: Content::Plain(vec![(key.clone(), value.clone())]),
                    class: WriteClass::UserData,
                    token: (key, value, responder),
                });
            }
        }
    }

    fn take_writes(&mut self) -> Vec<Write<KeyMessage>> {
        std::mem::take(&mut self.writes)
    }

    fn on_written(
        &mut self,
        (key, value, responder): KeyMessage,
        outcome: Result<LogPosition, WriteError>,
    ) {
        if let Ok(position) = outcome {
            self.apply(key.clone(), value, position.offset);
        }
        self.handle((key, None, responder));
    }
}

pub struct KeyValueFactory;

impl ShardFactory for KeyValueFactory {
    type Shard = KeyValueShard;

    fn create(&self) -> KeyValueShard {
        KeyValueShard::default()
    }

    /// Entries change only on commit, so there is nothing to roll back.
    fn deactivate(&mut self, shard: &mut KeyValueShard) {
        shard.writes.clear();
    }
}

fn register(node: &Node) -> Arc<Service<KeyMessage>> {
    let service = node
        .coordinators()
        .register_routed::<KeyRequest, _>(SPEC, |_| KeyValueFactory);
    service.expect("it is the first registration")
}

pub async fn call(
    service: &Service<KeyMessage>,
    key: &str,
    value: Option<Bytes>,
) -> VersionedValue {
    let (request, deadline) = (KeyRequest { value }, Instant::now() + PATIENCE);
    service
        .call(key, &request, deadline)
        .await
        .expect("a response")
}

pub fn broker_configs(count: usize, data: &Path, more: &[(&'static str, String)]) -> Vec<Config> {
    let places: Vec<Addresses> = (0..count).map(|_| free_addresses()).collect();
    let seeds: Vec<String> = places.iter().map(|[.., rpc]| rpc.to_string()).collect();
    let configs = places.iter().map(|[kafka, admin, rpc]| {
        let settings = [
            (
                "node.data_dir",
                data.join(rpc.port().to_string()).display().to_string(),
            ),
            ("node.seeds", seeds.join(",")),
            ("kafka.addr", kafka.to_string()),
            ("admin.addr", admin.to_string()),
            ("rpc.addr", rpc.to_string()),
        ];
        let small = SMALL_BROKER.map(|(key, value)| (key, value.to_owned()));
        let settings = settings
            .into_iter()
            .chain(small)
            .chain(more.iter().cloned());
        let settings = settings.map(|(key, value)| (key, "test", value)).collect();
        let loaded = load(None, std::iter::empty(), settings).expect("known settings");
        Config::try_from(loaded.raw).expect("valid settings")
    });
    configs.collect()
}

async fn start_brokers(count: usize, data: &Path) -> Vec<Node> {
    let starts = broker_configs(count, data, &[])
        .into_iter()
        .map(Node::start);
    let started = join_all(starts).await.into_iter();
    started.map(|node| node.expect("it starts")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_serves_any_key_across_a_failover() {
    let data = tempfile::tempdir().unwrap();
    let mut nodes = start_brokers(4, data.path()).await;
    let mut services: Vec<_> = nodes.iter().map(register).collect();
    for service in &services {
        until_seen(
            "the topic exists",
            async || service.ensure_topic().await,
            Result::is_ok,
        )
        .await
        .unwrap();
    }
    let mut stored = Vec::new();
    for n in 0..24 {
        let (key, value) = (
            format!("{}{n}", "k".repeat(n)),
            Bytes::from(vec![2; n * n * 50 + 1]),
        );
        let entry = call(&services[n % 4], &key, Some(value.clone())).await;
        assert_eq!(entry.value, Some(value));
        stored.push((key, entry));
    }

    let leader = async || {
        services
            .iter()
            .position(|service| !service.led_partitions().is_empty())
    };
    let leader = until_seen("a leader", leader, Option::is_some)
        .await
        .unwrap();
    services.remove(leader);
    nodes.remove(leader).stop(PATIENCE).await;
    for service in &services {
        for (key, entry) in &stored {
            assert_eq!(call(service, key, None).await, *entry);
        }
        assert_eq!(call(service, "missing", None).await.value, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_topics_of_registered_services_become_internal() {
    let data = tempfile::tempdir().unwrap();
    let node = start_brokers(1, data.path()).await.remove(0);
    let address = node.bound().kafka[0].address;
    let mut socket = tokio::net::TcpStream::connect(address).await.unwrap();
    let topics = ["__consumer_offsets", "__transaction_state", SPEC.topic].map(|name| {
        message!(create_topics_request::CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1
        })
    });
    let create = message!(CreateTopicsRequest {
        topics: topics.to_vec(),
        timeout_ms: 30_000
    });
    ask(&mut socket, &create, 5).await;
    let listed = ask(&mut socket, &message!(MetadataRequest { topics: None }), 7)
        .await
        .topics;
    assert_eq!(listed.len(), 3);
    for topic in listed {
        assert_eq!(topic.is_internal, topic.name.as_deref() != Some(SPEC.topic));
    }

    // The user's topic is older than the service, and is not taken over.
    let service = register(&node);
    let refusal = async || service.ensure_topic().await.unwrap_err();
    until_seen("a refusal", refusal, |why| why.contains("ordinary topic")).await;
    assert!(service.led_partitions().is_empty());
    node.stop(PATIENCE).await;
}
