//! Reads a mirror partition and its source side by side, as a consumer.

use crate::error::{MirrorError, Result};
use crate::source::{FetchLimits, FetchPosition, PartitionName, Source, SourceConnection};
use bytes::Bytes;
use logd_client_core::OffsetAt;
use logd_cluster::Topic;
use logd_proto::Uuid;
use logd_proto::record_batch::{BatchHeader, batches};
use std::collections::BTreeMap;
use std::time::Duration;

const READ_LIMITS: FetchLimits = FetchLimits {
    bytes: 4 << 20,
    wait: Duration::from_secs(1),
};

/// A read is empty while a quota or a download delays it.
const EMPTY_READS_MAX: usize = 10;

pub const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;

/// By base offset, which compaction keeps.
pub type Batches = BTreeMap<i64, (BatchHeader, Bytes)>;

pub struct PartitionReader {
    connection: SourceConnection,
    name: PartitionName,
    topic_id: Uuid,
}

impl PartitionReader {
    async fn open(cluster: &Source, name: PartitionName, topic_id: Uuid) -> Result<Self> {
        let leader = cluster
            .topics(Some(&[&name.0]))
            .await?
            .get(&name.0, topic_id)?
            .leader(name.1)?;
        Ok(Self {
            connection: cluster.open(leader.broker).await?,
            name,
            topic_id,
        })
    }

    pub async fn offset(&self, at: OffsetAt) -> Result<i64> {
        self.connection
            .offsets(&[(self.name.clone(), -1)], at)
            .await?
            .get(&self.name)
    }

    /// Empty if retention has passed the offset.
    pub async fn read(&self, offset: i64) -> Result<Batches> {
        for _ in 0..EMPTY_READS_MAX {
            let at = FetchPosition {
                topic_id: self.topic_id,
                leader_epoch: -1,
                offset,
            };
            let Some(records) = self.connection.read(&self.name, at, READ_LIMITS).await? else {
                return Ok(Batches::new());
            };
            let read = batches(records)
                .map_while(Result::ok)
                .filter(|(header, _)| header.next_offset() > offset);
            let read: Batches = read.map(|batch| (batch.0.base_offset, batch)).collect();
            if !read.is_empty() {
                return Ok(read);
            }
        }
        Err(MirrorError::Retriable(format!(
            "no batch could be read at offset {offset}"
        )))
    }
}

pub struct ReaderPair {
    pub source: PartitionReader,
    pub mirror: PartitionReader,
}

impl ReaderPair {
    pub async fn open(
        source: &Source,
        local: &Source,
        topic: &Topic,
        partition: i32,
    ) -> Result<Self> {
        let name: PartitionName = (topic.name.as_str().into(), partition);
        let source_id = topic
            .mirror
            .as_ref()
            .ok_or_else(MirrorError::missing)?
            .source_id
            .0;
        Ok(Self {
            source: PartitionReader::open(source, name.clone(), source_id).await?,
            mirror: PartitionReader::open(local, name, topic.id).await?,
        })
    }

    /// The first offset that both sides retain.
    pub async fn start(&self) -> Result<i64> {
        Ok(self
            .source
            .offset(OffsetAt::Start)
            .await?
            .max(self.mirror.offset(OffsetAt::Start).await?))
    }

    /// The source's batches and the mirror's, and the offset that both reach. That is `from` if retention has passed it.
    pub async fn read(&self, from: i64) -> Result<([Batches; 2], i64)> {
        let (theirs, ours) = tokio::try_join!(self.source.read(from), self.mirror.read(from))?;
        let to = end_of(&theirs).min(end_of(&ours)).unwrap_or(from);
        Ok(([theirs, ours], to))
    }
}

pub fn end_of(batches: &Batches) -> Option<i64> {
    Some(batches.values().next_back()?.0.next_offset())
}
