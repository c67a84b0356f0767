//! [`ObjectStore`] on a cluster: checks limits, and translates calls into index requests.

use super::chunk_client::ChunkClient;
use super::chunk_format::TUNNEL_SERVICE;
use super::chunk_server::ChunkServer;
use super::collector::Collector;
use super::index_client::IndexClient;
use super::index_shard::{IndexFactory, StatsRegistry};
use super::limits::{check_digest, check_length};
use super::reader;
use super::topics::{self, TopicCreator};
use super::writer::Writer;
use crate::index::messages::{
    BucketStatus, Complete, Deletion, Deletions, Entry, Listing, Operation, PartListing, Put,
    Request, Response, SizeLimit,
};
use crate::index::{Context, DataRecord};
use crate::store::*;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use logd_base::metrics::{self, ObjectStoreUsage};
use logd_base::tasks::TaskSupervisor;
use logd_coordinator::RegistrationError;
use logd_replication::partition::Clock;
use logd_service::{BrokerContext, now_ms};
use prost::Message;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub struct ClusterObjectStore {
    topics: TopicCreator,
    has_listener: bool,
    index: IndexClient,
    chunks: Arc<ChunkClient>,
    clock: Clock,
    _sampling: metrics::Sampling,
}

impl std::fmt::Debug for ClusterObjectStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterObjectStore").finish_non_exhaustive()
    }
}

impl ClusterObjectStore {
    /// Registers the store's services. The first call creates its topics.
    ///
    /// # Errors
    /// If they are registered already.
    pub fn start(
        broker: &BrokerContext<'_>,
        tasks: &mut TaskSupervisor,
    ) -> Result<Self, RegistrationError> {
        let (settings, disk) = (broker.settings.clone(), broker.disk.clone());
        let has_listener = settings.snapshot().config.s3.listener.is_some();
        let context = move || {
            let s3 = &settings.snapshot().config.s3;
            let upload_expiry_ms = s3.upload_expiry.map(|expiry| expiry.as_millis() as i64);
            let space = disk.space();
            Context {
                now_ms: now_ms(),
                // On a failed disk the write itself fails, with an error that clients retry.
                has_space: space.accepting || space.poisoned.is_some(),
                grace_ms: (s3.garbage_delay.as_millis() as i64).clamp(5_000, 60_000),
                write_lease_ms: upload_expiry_ms.unwrap_or(i64::MAX).clamp(10_000, 60_000),
                upload_expiry_ms,
            }
        };
        let stats = StatsRegistry::default();
        let factory = IndexFactory {
            context: Arc::new(context),
            stats: stats.clone(),
        };
        let runtime = broker.coordinators;
        runtime.reserve_topic(topics::DATA)?;
        let service =
            runtime.register_routed::<Request, _>(topics::INDEX, move |_| factory.clone());
        let index = IndexClient(service?);
        // Chunks are refused earlier than the records of topics.
        let headroom = broker.config.storage.reserve_bytes.saturating_mul(2);
        let disk = broker.disk.clone();
        let local = ChunkServer {
            host: runtime.host().clone(),
            registry: broker.registry.clone(),
            has_headroom: Arc::new(move || disk.space().free_bytes >= headroom),
        };
        let server = local.clone();
        let serve = move |sender, receiver| {
            tokio::spawn(server.clone().serve_tunnel(sender, receiver));
        };
        broker.tunnels.set_service_handler(TUNNEL_SERVICE, serve);
        let collector = Collector {
            index: index.clone(),
            local: local.clone(),
            metadata: broker.cluster.watch(),
            settings: broker.settings.clone(),
            wall_clock: Arc::new(now_ms),
            garbage_bytes: Arc::default(),
        };
        let sampling = sample(&local, stats, collector.garbage_bytes.clone());
        tasks.spawn("object-collector", &Arc::new(collector), Collector::run);
        Ok(Self {
            has_listener,
            topics: TopicCreator::new(
                runtime.host().clone(),
                broker.cluster.clone(),
                broker.config.node.seeds.len(),
            ),
            index,
            chunks: Arc::new(ChunkClient::new(
                local,
                broker.cluster.clone(),
                broker.peers.clone(),
            )),
            clock: Arc::new(now_ms),
            _sampling: sampling,
        })
    }

    /// 48 bits of time, so that IDs sort by age, and 80 random bits.
    fn new_id(&self) -> [u8; 16] {
        let random = rand::random::<u128>() >> 48;
        ((((self.clock)() as u128) << 80) | random).to_be_bytes()
    }

    /// Without a listener, only creating a bucket creates the topics.
    fn is_unused(&self) -> bool {
        let is_absent = |name| self.chunks.local.host.topic(name).is_none();
        !self.has_listener && is_absent(topics::DATA_TOPIC) && is_absent(topics::INDEX_TOPIC)
    }

    /// A request with a new ID and no operation yet.
    async fn request(&self, bucket: &str, key: &str) -> StoreResult<Request> {
        check_length("bucket name", bucket.len(), BUCKET_NAME_MAX)?;
        check_length("key", key.len(), KEY_MAX)?;
        if bucket.contains('\0') {
            return Err(StoreError::InvalidArgument(
                "the bucket name has a NUL character".into(),
            ));
        }
        if self.is_unused() {
            return Err(StoreError::NoSuchBucket);
        }
        self.topics.ensure().await?;
        Ok(Request {
            id: Bytes::copy_from_slice(&self.new_id()),
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            operation: None,
        })
    }

    async fn call(&self, bucket: &str, key: &str, operation: Operation) -> StoreResult<Response> {
        let mut request = self.request(bucket, key).await?;
        request.operation = Some(operation);
        self.index.call(request).await
    }
}

/// Exports no series until the store's topics exist.
fn sample(local: &ChunkServer, stats: StatsRegistry, garbage: Arc<AtomicU64>) -> metrics::Sampling {
    let host = local.host.clone();
    metrics::on_scrape(move || {
        if topics::find(&*host, &topics::INDEX).is_none() {
            return;
        }
        let mut total = ObjectStoreUsage {
            garbage_bytes: garbage.load(Ordering::Relaxed),
            ..ObjectStoreUsage::default()
        };
        for shard in stats.all() {
            total.index_bytes += shard.memory_bytes;
            if shard.is_leader {
                total.objects += shard.usage.objects;
                total.bytes += shard.usage.bytes;
                total.upload_bytes += shard.usage.upload_bytes;
            }
        }
        metrics::set_object_store_usage(total);
    })
}

#[async_trait]
impl ObjectStore for ClusterObjectStore {
    async fn create_bucket(&self, bucket: &str, size_limit: Option<u64>) -> StoreResult<()> {
        self.topics.ensure().await?;
        let operation = Operation::CreateBucket(SizeLimit { bytes: size_limit });
        self.call(bucket, "", operation).await.map(drop)
    }

    async fn set_bucket_limit(&self, bucket: &str, size_limit: Option<u64>) -> StoreResult<()> {
        let operation = Operation::SetLimit(SizeLimit { bytes: size_limit });
        self.call(bucket, "", operation).await.map(drop)
    }

    async fn delete_bucket(&self, bucket: &str) -> StoreResult<()> {
        self.call(bucket, "", Operation::DeleteBucket(()))
            .await
            .map(drop)
    }

    async fn bucket(&self, bucket: &str) -> StoreResult<BucketInfo> {
        let status = self
            .call(bucket, "", Operation::GetBucket(()))
            .await?
            .buckets
            .pop();
        status.map(bucket_info).ok_or(StoreError::NoSuchBucket)
    }

    async fn list_buckets(&self) -> StoreResult<Vec<BucketInfo>> {
        if self.is_unused() {
            return Ok(Vec::new());
        }
        self.topics.ensure().await?;
        let requests = self.index.to_every_partition(&Operation::ListBuckets(()))?;
        let calls: Vec<_> = requests.into_iter().map(|r| self.index.call(r)).collect();
        let responses = try_join_all(calls).await?.into_iter();
        let mut all: Vec<_> = responses.flat_map(|r| r.buckets).map(bucket_info).collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    async fn begin_write(
        &self,
        bucket: &str,
        key: &str,
        size: u64,
        target: WriteTarget,
    ) -> StoreResult<Box<dyn ObjectWriter>> {
        if size > WRITE_SIZE_MAX {
            let why = "one write is limited to 5 GiB; use a multipart upload with smaller parts";
            return Err(StoreError::InvalidArgument(why.into()));
        }
        let mut put = Put {
            size,
            ..Put::default()
        };
        match target {
            WriteTarget::Object {
                metadata,
                condition,
            } => {
                check_length("metadata", metadata.len(), METADATA_MAX)?;
                (put.metadata, put.condition) = (metadata, condition.into());
            }
            WriteTarget::Part { upload, number } if (1..=PART_NUMBER_MAX).contains(&number) => {
                (put.upload_id, put.part_number) = (id_bytes(upload), number);
            }
            WriteTarget::Part { .. } => {
                let why = format!("the part number must be from 1 to {PART_NUMBER_MAX}");
                return Err(StoreError::InvalidArgument(why));
            }
        }
        let request = self.request(bucket, key).await?;
        let (index, chunks) = (self.index.clone(), self.chunks.clone());
        let writer = Writer::begin(index, chunks, self.clock.clone(), request, put);
        Ok(Box::new(writer.await?))
    }

    async fn head(&self, bucket: &str, key: &str) -> StoreResult<ObjectInfo> {
        let record = self.call(bucket, key, Operation::Head(())).await?.record;
        record.map(object_info).ok_or(StoreError::NoSuchKey)
    }

    fn read(&self, object: &ObjectInfo, range: Range<u64>) -> ByteStream {
        // A location that does not decode covers no range, which the reader reports.
        let location = DataRecord::decode(object.location.clone()).unwrap_or_default();
        reader::read(self.chunks.clone(), &location.extents, &range)
    }

    async fn delete(
        &self,
        bucket: &str,
        keys: Vec<(String, Condition)>,
    ) -> StoreResult<Vec<StoreResult<()>>> {
        check_length("list of keys", keys.len(), PAGE_MAX)?;
        let count = keys.len() as u32;
        let keys = keys.into_iter().map(|(key, condition)| Deletion {
            key,
            condition: condition.into(),
        });
        let keys = keys.collect();
        let operation = Operation::Delete(Deletions { keys });
        let rejected = self.call(bucket, "", operation).await?.rejected;
        let outcome = |position| match rejected.binary_search(&position) {
            Ok(_) => Err(StoreError::PreconditionFailed),
            Err(_) => Ok(()),
        };
        Ok((0..count).map(outcome).collect())
    }

    async fn list(&self, bucket: &str, query: ListQuery) -> StoreResult<Page<ObjectSummary>> {
        let operation = Operation::List(listing(query, None));
        let response = self.call(bucket, "", operation).await?;
        Ok(page(response, |entry| {
            Some(ObjectSummary {
                key: entry.key,
                size: entry.size,
                modified_ms: entry.time_ms,
                etag: entry.etag,
            })
        }))
    }

    async fn create_upload(
        &self,
        bucket: &str,
        key: &str,
        metadata: Metadata,
    ) -> StoreResult<UploadId> {
        check_length("metadata", metadata.len(), METADATA_MAX)?;
        let upload = UploadId(self.new_id());
        let mut request = self.request(bucket, key).await?;
        request.id = id_bytes(upload);
        request.operation = Some(Operation::CreateUpload(metadata));
        self.index.call(request).await?;
        Ok(upload)
    }

    async fn list_uploads(
        &self,
        bucket: &str,
        query: ListQuery,
        after_id: Option<UploadId>,
    ) -> StoreResult<Page<UploadSummary>> {
        let operation = Operation::ListUploads(listing(query, after_id));
        let response = self.call(bucket, "", operation).await?;
        Ok(page(response, |entry| {
            Some(UploadSummary {
                id: upload_id(&entry.upload_id)?,
                key: entry.key,
                created_ms: entry.time_ms,
            })
        }))
    }

    async fn list_parts(
        &self,
        bucket: &str,
        key: &str,
        upload: UploadId,
        after: u32,
        limit: usize,
    ) -> StoreResult<PartPage> {
        let operation = Operation::ListParts(PartListing {
            upload_id: id_bytes(upload),
            after,
            limit: limit.min(PART_NUMBER_MAX as usize) as u32,
        });
        let response = self.call(bucket, key, operation).await?;
        let parts = response.entries.into_iter().map(|entry| PartInfo {
            number: entry.part_number,
            size: entry.size,
            modified_ms: entry.time_ms,
            digest: Digest {
                etag: entry.etag,
                checksum: entry.checksum,
            },
        });
        Ok(PartPage {
            metadata: response.record.unwrap_or_default().metadata,
            parts: parts.collect(),
            truncated: response.truncated,
        })
    }

    async fn complete_upload(
        &self,
        bucket: &str,
        key: &str,
        upload: UploadId,
        completion: Completion,
    ) -> StoreResult<ObjectInfo> {
        check_digest(&completion.digest)?;
        check_length(
            "list of parts",
            completion.parts.len(),
            PART_NUMBER_MAX as usize,
        )?;
        let parts = completion
            .parts
            .into_iter()
            .map(|(part_number, etag)| Entry {
                part_number,
                etag,
                ..Entry::default()
            });
        let mut request = self.request(bucket, key).await?;
        request.id = id_bytes(upload);
        request.operation = Some(Operation::Complete(Complete {
            parts: parts.collect(),
            condition: completion.condition.into(),
            etag: completion.digest.etag.clone(),
            checksum: completion.digest.checksum.clone(),
        }));
        let (response, was_in_doubt) = self.index.call_noting_doubt(request).await?;
        match response.record {
            Some(record) => Ok(object_info(record)),
            // This call made the object, and it is gone already.
            None if was_in_doubt => Ok(ObjectInfo {
                modified_ms: response.time_ms,
                digest: completion.digest,
                upload_id: Some(upload),
                ..ObjectInfo::default()
            }),
            None => Err(StoreError::NoSuchUpload),
        }
    }

    async fn abort_upload(&self, bucket: &str, key: &str, upload: UploadId) -> StoreResult<()> {
        self.call(bucket, key, Operation::Abort(id_bytes(upload)))
            .await
            .map(drop)
    }
}

fn id_bytes(upload: UploadId) -> Bytes {
    Bytes::copy_from_slice(&upload.0)
}

fn upload_id(bytes: &[u8]) -> Option<UploadId> {
    bytes.try_into().ok().map(UploadId)
}

fn bucket_info(status: BucketStatus) -> BucketInfo {
    BucketInfo {
        name: status.name,
        created_ms: status.created_ms,
        size_limit: status.size_limit,
        objects: status.objects,
        bytes: status.bytes,
        upload_bytes: status.upload_bytes,
    }
}

fn object_info(record: DataRecord) -> ObjectInfo {
    let parts = record
        .extents
        .iter()
        .filter(|extent| extent.part_number > 0);
    let parts = parts.map(|extent| ObjectPart {
        number: extent.part_number,
        size: extent.size,
        checksum: extent.checksum.clone(),
    });
    let parts = parts.collect();
    let location = DataRecord {
        extents: record.extents,
        ..DataRecord::default()
    };
    ObjectInfo {
        size: record.size,
        modified_ms: record.time_ms,
        digest: Digest {
            etag: record.etag,
            checksum: record.checksum,
        },
        metadata: record.metadata,
        upload_id: upload_id(&record.upload_id),
        parts,
        location: location.encode_to_vec().into(),
    }
}

fn listing(query: ListQuery, after_id: Option<UploadId>) -> Listing {
    Listing {
        prefix: query.prefix,
        delimiter: query.delimiter,
        after: query.after,
        after_upload_id: after_id.map(id_bytes).unwrap_or_default(),
        limit: query.limit.min(PAGE_MAX) as u32,
    }
}

fn page<T>(response: Response, convert: impl Fn(Entry) -> Option<T>) -> Page<T> {
    let last_key = response.entries.last().map(|entry| &entry.key);
    let last = last_key.max(response.common_prefixes.last());
    Page {
        next: last.filter(|_| response.truncated).cloned(),
        entries: response.entries.into_iter().filter_map(convert).collect(),
        common_prefixes: response.common_prefixes,
    }
}
