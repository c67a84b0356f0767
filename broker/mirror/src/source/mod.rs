//! A link's source cluster. Nothing here writes to it.
//!
//! An address can lead to another cluster at any time, so each metadata response and each new connection is checked.
//! A broker that is cut off from its controller responds from its old state, so whatever vouches for a link's
//! completeness asks every broker.

mod connection;
mod session;

pub use connection::{FetchLimits, SourceConnection, TopicSettings};
pub use session::{FetchPosition, PartitionName};

use crate::error::{MirrorError, Result};
use logd_client_core::raw::{self, RawConnection};
use logd_client_core::{BrokerInfo, Client, ClientBuilder, OffsetAt, RetryPolicy};
use logd_cluster::MIRROR_CLIENT_ID;
use logd_proto::messages::{MetadataRequest, MetadataResponse};
use logd_proto::{ErrorCode, Uuid, message};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Every caller tries again by itself, and reports the failure meanwhile.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceTopic {
    pub id: Uuid,
    /// By partition.
    pub leaders: BTreeMap<i32, SourceLeader>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceLeader {
    /// -1 without a leader.
    pub broker: i32,
    pub epoch: i32,
}

impl SourceTopic {
    pub fn leader(&self, partition: i32) -> Result<SourceLeader> {
        match self.leaders.get(&partition) {
            Some(leader) if leader.broker >= 0 => Ok(*leader),
            Some(_) => Err(MirrorError::retriable(
                "the source's partition has no leader",
            )),
            None => Err(MirrorError::missing()),
        }
    }
}

pub struct SourceTopics(pub BTreeMap<String, Result<SourceTopic>>);

impl SourceTopics {
    /// The topic, unless it was recreated since it had `id`. A zero ID is unknown.
    pub fn get(&self, name: &str, id: Uuid) -> Result<&SourceTopic> {
        let found = self.0.get(name).ok_or_else(MirrorError::missing)?;
        let topic = found.as_ref().map_err(MirrorError::clone)?;
        match topic.id == id || [id, topic.id].contains(&Uuid::default()) {
            true => Ok(topic),
            false => Err(MirrorError::Diverged(
                "the source's topic was deleted and recreated".into(),
            )),
        }
    }
}

#[derive(Clone)]
pub struct Source {
    pub client: Client,
    pub cluster_id: String,
}

impl Source {
    pub fn new(builder: ClientBuilder, cluster_id: &str) -> Self {
        let builder = builder
            .client_id(MIRROR_CLIENT_ID)
            .retry(RetryPolicy::until(RETRY_TIMEOUT));
        Self {
            client: builder.build(),
            cluster_id: cluster_id.to_owned(),
        }
    }

    /// A connection to the first broker that accepts one.
    pub async fn open_any(&self) -> Result<SourceConnection> {
        let mut last = Err(MirrorError::missing());
        for broker in self.client.admin().describe_cluster().await?.brokers {
            last = self.open(broker.id).await;
            if last.is_ok() {
                break;
            }
        }
        last
    }

    /// Connects with a Kafka client file, and learns the cluster's ID.
    pub async fn connect(file: PathBuf, expected_id: Option<&str>) -> Result<Self> {
        let name = file.display().to_string();
        let connect = async {
            let builder = tokio::task::spawn_blocking(move || {
                logd_client_tools::properties::client_builder(&file, |json| {
                    serde_json::from_slice(json).ok()
                })
            });
            let mut source = Self::new(builder.await?.map_err(MirrorError::Retriable)?, "");
            let response = raw::metadata(&source.client, Some(&[])).await?;
            let id = expected_id.or(response.cluster_id.as_deref());
            source.cluster_id = id
                .ok_or_else(|| MirrorError::retriable("the source has no cluster ID"))?
                .to_owned();
            source.check_cluster(&response)?;
            Ok(source)
        };
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(connect)).await;
        connected.map_err(|_| {
            MirrorError::Retriable(format!(
                "no answer within {CONNECT_TIMEOUT:?} from the source in {name}"
            ))
        })?
    }

    fn check_cluster(&self, response: &MetadataResponse) -> Result<()> {
        match response.cluster_id.as_deref().unwrap_or_default() {
            id if id == self.cluster_id => Ok(()),
            id => Err(MirrorError::Retriable(format!(
                "the source's address leads to another cluster, {id:?} instead of {:?}: check bootstrap.servers",
                self.cluster_id
            ))),
        }
    }

    /// The named topics, or all that the link's user may describe, as two brokers see them.
    pub async fn topics(&self, names: Option<&[&str]>) -> Result<SourceTopics> {
        let response = Box::pin(raw::metadata(&self.client, names)).await?;
        self.topics_of(response)
    }

    /// All topics that any broker has, and the reason if that may not be everything.
    pub async fn survey_topics(&self) -> Result<(SourceTopics, Option<String>)> {
        let (response, unheard) =
            Box::pin(raw::metadata_from_all_brokers(&self.client, None)).await?;
        Ok((self.topics_of(response)?, describe_unheard(&unheard)))
    }

    /// As [`Self::survey_topics`], but every broker must respond.
    pub async fn confirmed_topics(&self) -> Result<SourceTopics> {
        self.topics_of(self.confirmed_metadata(None).await?)
    }

    async fn confirmed_metadata(&self, names: Option<&[&str]>) -> Result<MetadataResponse> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let (response, unheard) =
                Box::pin(raw::metadata_from_all_brokers(&self.client, names)).await?;
            self.check_cluster(&response)?;
            match describe_unheard(&unheard) {
                None => return Ok(response),
                Some(why) if Instant::now() >= deadline => return Err(MirrorError::Retriable(why)),
                Some(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    fn topics_of(&self, response: MetadataResponse) -> Result<SourceTopics> {
        self.check_cluster(&response)?;
        let topics = response.topics.into_iter().filter_map(|topic| {
            let leaders = topic.partitions.iter();
            let leaders = leaders.map(|p| {
                (
                    p.partition_index,
                    SourceLeader {
                        broker: p.leader_id,
                        epoch: p.leader_epoch,
                    },
                )
            });
            let found = SourceTopic {
                id: topic.topic_id,
                leaders: leaders.collect(),
            };
            Some((
                topic.name?.into_string(),
                MirrorError::check(topic.error_code).map(|()| found),
            ))
        });
        Ok(SourceTopics(topics.collect()))
    }

    /// Whether every broker says that the topic does not exist. A denial says nothing.
    pub async fn lacks_topic(&self, name: &str) -> Result<bool> {
        let response = self.confirmed_metadata(Some(&[name])).await?;
        Ok(id_of(&response) == Ok(None))
    }

    /// `None` if no broker that responds has the topic. The inner error is the source's refusal to tell.
    pub async fn topic_id(&self, name: &str) -> Result<Result<Option<Uuid>>> {
        let (response, _) =
            Box::pin(raw::metadata_from_all_brokers(&self.client, Some(&[name]))).await?;
        self.check_cluster(&response)?;
        Ok(id_of(&response))
    }

    /// A partition is absent if it has no record that is late enough.
    pub async fn offsets(
        &self,
        partitions: &[(String, i32)],
        at: OffsetAt,
    ) -> Result<BTreeMap<(String, i32), i64>> {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        let found = Box::pin(self.client.admin().list_offsets(partitions, at)).await?;
        Ok(found
            .into_iter()
            .filter_map(|at| Some(((at.topic, at.partition), at.offset?)))
            .collect())
    }

    /// The broker must be in the last response to [`Self::topics`].
    pub async fn open(&self, broker: i32) -> Result<SourceConnection> {
        let connection = RawConnection::open(&self.client, broker).await?;
        let request = message!(MetadataRequest {
            topics: Some(Vec::new()),
            allow_auto_topic_creation: false
        });
        self.check_cluster(&connection.call(&request, i16::MAX).await?)?;
        Ok(SourceConnection::new(connection))
    }
}

/// For the response about one topic.
fn id_of(response: &MetadataResponse) -> Result<Option<Uuid>> {
    let topic = response.topics.first().ok_or_else(MirrorError::missing)?;
    match ErrorCode::from_code(topic.error_code) {
        ErrorCode::UnknownTopicOrPartition => Ok(None),
        _ => MirrorError::check(topic.error_code).map(|()| Some(topic.topic_id)),
    }
}

fn describe_unheard(brokers: &[BrokerInfo]) -> Option<String> {
    let BrokerInfo { id, addr } = brokers.first()?;
    Some(format!(
        "no response from the source's broker {id} at {addr}, which may know newer leaders or topics: make it reachable, or wait until the source has fenced it"
    ))
}
