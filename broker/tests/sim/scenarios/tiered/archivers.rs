//! Runs tiered storage on a simulated broker, in place of the supervisor.

use super::CACHE_BYTES;
use super::bucket::SimBucket;
use crate::harness::topics::{PARTITIONS, partition_key};
use logd::partition::{Partition, PartitionRegistry};
use logd::raft::Throttle;
use logd_proto::Uuid;
use logd_proto::rpc::backup::UploadMode;
use logd_tiered::{ArchiveInputs, Archiver, RemoteReader, UploadLimits};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub const PROBE: u64 = 1;
pub const DELETE_DELAY_MS: i64 = 1_500;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub struct Archivers {
    pub bucket: SimBucket,
    pub object_bytes: u64,
    /// Failed rounds, for the trace.
    pub errors: Arc<Mutex<Vec<String>>>,
}

impl Archivers {
    pub fn start(&self, registry: &Arc<PartitionRegistry>) {
        let reader = RemoteReader::new(self.bucket.directory(), CACHE_BYTES, Throttle::new(0));
        registry.set_remote_storage(Arc::new(reader));
        let limits = UploadLimits::default();
        for index in 0..PARTITIONS {
            tokio::spawn(
                self.clone()
                    .supervise(registry.clone(), index, limits.clone()),
            );
        }
    }

    /// One archiver per leader epoch. It is cancelled some time after the epoch has ended.
    async fn supervise(self, registry: Arc<PartitionRegistry>, index: u32, limits: UploadLimits) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let replica = registry.get(&Uuid::from_bytes(partition_key(index).topic), 0);
            let Some(leader) = replica.filter(|replica| replica.raft().is_serving()) else {
                continue;
            };
            let epoch = leader.leadership().epoch;
            let deposed = async {
                while leader.raft().is_serving() && leader.leadership().epoch == epoch {
                    sleep(CHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                biased;
                () = Box::pin(self.archive(&leader, limits.clone())) => {}
                () = deposed => {}
            }
        }
    }

    async fn archive(&self, leader: &Arc<Partition>, limits: UploadLimits) {
        let mut archiver = Archiver::new(leader.clone(), self.bucket.directory(), limits);
        while leader.raft().is_serving() {
            let inputs = ArchiveInputs {
                now_ms: self.bucket.now_ms(),
                mode: UploadMode::Tiered,
                config: leader.config(),
                metadata: (0, 1),
                probe: PROBE,
                upload_interval_ms: 1_000,
                delete_delay_ms: DELETE_DELAY_MS,
                object_bytes: self.object_bytes,
                is_requested: false,
                verifies_objects: true,
            };
            let published = Box::pin(archiver.round(&inputs)).await;
            let collected = archiver.collect_garbage(&inputs).await;
            for error in [published.clone().err(), collected.and_then(Result::err)]
                .into_iter()
                .flatten()
            {
                self.errors
                    .lock()
                    .push(format!("archiver of {}: {error}", leader.topic()));
            }
            if published != Ok(true) {
                sleep(CHECK_INTERVAL).await;
            }
        }
    }
}
