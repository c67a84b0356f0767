//! Appends and reads chunks on this broker's replicas, for itself and for its peers.

use super::chunk_format::{ChunkRequest, ChunkResponse, is_intact};
use super::topics::{self, DATA};
use bytes::Bytes;
use logd_coordinator::Host;
use logd_proto::record_batch::BatchHeader;
use logd_replication::partition::{
    AppendError, LeaderWait, Partition, PartitionRegistry, ValidBatch, WriteClass,
};
use logd_replication::peers::{TunnelReceiver, TunnelSender};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

/// Limits one request, on both sides. The client then tries again, elsewhere if it can.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct ChunkServer {
    pub host: Arc<dyn Host>,
    pub registry: Arc<PartitionRegistry>,
    /// Whether the disk has more free space than topics need, which objects and their garbage must leave.
    pub has_headroom: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl ChunkServer {
    pub fn replica(&self, partition: i32) -> Option<Arc<Partition>> {
        let topic = topics::find(&*self.host, &DATA)?;
        self.registry.get(&topic.id, partition)
    }

    /// A read that finds no chunk at its offset returns an empty batch or another one.
    pub async fn serve(&self, request: ChunkRequest, batch: Bytes) -> (ChunkResponse, Bytes) {
        let Some(partition) = self.replica(request.partition) else {
            let mut response = ChunkResponse::failed("the broker has no replica of the partition");
            response.is_disk_full = request == ChunkRequest::SPACE_PROBE && !(self.has_headroom)();
            return (response, Bytes::new());
        };
        match request.read_offset {
            None if !(self.has_headroom)() => {
                let mut response =
                    ChunkResponse::failed("the remaining disk space is kept for topics");
                response.is_disk_full = true;
                (response, Bytes::new())
            }
            None => (append(&partition, batch).await, Bytes::new()),
            Some(offset) => match read(&partition, offset).await {
                Ok(batch) => (ChunkResponse::default(), batch),
                Err(why) => (ChunkResponse::failed(why), Bytes::new()),
            },
        }
    }

    /// The peer's budget bounds how many of these run at once. It sees any failure as a closed tunnel.
    pub async fn serve_tunnel(self, mut sender: TunnelSender, mut receiver: TunnelReceiver) {
        let exchange = async {
            let request = ChunkRequest::decode(receiver.recv().await?).ok()?;
            let batch = receiver.recv().await?;
            if request.read_offset.is_none() && !is_intact(&batch) {
                return None;
            }
            let (response, batch) = self.serve(request, batch).await;
            sender.send(response.encode_to_vec().into()).await.ok()?;
            sender.send(batch).await.ok()
        };
        let served = tokio::time::timeout(ATTEMPT_TIMEOUT, exchange).await;
        if served != Ok(Some(())) {
            tracing::debug!("a peer's chunk request was abandoned");
        }
    }
}

async fn append(partition: &Partition, bytes: Bytes) -> ChunkResponse {
    let batch = match BatchHeader::parse(&bytes) {
        Ok(header) => ValidBatch { bytes, header },
        Err(error) => return ChunkResponse::failed(error),
    };
    let epoch = partition.leadership().epoch;
    let appended = partition
        .writer()
        .append_in_epoch(epoch, batch, WriteClass::UserData);
    match appended.await {
        Ok(offset) => ChunkResponse {
            epoch,
            offset,
            ..ChunkResponse::default()
        },
        Err(error) => ChunkResponse {
            is_disk_full: error == AppendError::DiskFull,
            ..ChunkResponse::failed(error)
        },
    }
}

/// A committed chunk never changes, so any replica that has it may serve it.
async fn read(partition: &Partition, offset: i64) -> Result<Bytes, String> {
    let is_committed = || offset < partition.offsets().high_watermark;
    if !is_committed() && !partition.lease().confirm(&LeaderWait::default()).await {
        return Err("the replica is behind, and does not lead".into());
    }
    if !is_committed() {
        return Ok(Bytes::new());
    }
    let batches = partition.reader().read_local(offset..offset + 1, 1).await;
    let first = batches.map_err(|error| error.to_string())?.next();
    let first = first.transpose().map_err(|error| error.to_string())?;
    Ok(first.map(|(_, batch)| batch).unwrap_or_default())
}
