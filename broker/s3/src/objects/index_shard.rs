//! Runs an [`Index`] on the coordinator runtime.
//!
//! Invariant: a response is sent only when every change that its request could see is committed.

use crate::index::messages::{Operation, Request, Response};
use crate::index::{Change, Context, ExpiredUpload, Index, Usage};
use crate::store::UploadId;
use logd_coordinator::{
    Content, LogPosition, LogRecord, Millis, ProtobufCodec, Responder, RoutedRequest, Shard,
    ShardFactory, Write, WriteClass, WriteError,
};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

pub type IndexMessage = (Request, Responder<Response>);

pub type ContextSource = Arc<dyn Fn() -> Context + Send + Sync>;

impl RoutedRequest for Request {
    type Message = IndexMessage;
    type Response = Response;
    type Codec = ProtobufCodec;

    /// The index client repeats requests itself, because it needs to know when it did.
    fn is_idempotent(&self) -> bool {
        false
    }

    fn into_message(self, _bucket: &str, responder: Responder<Response>) -> IndexMessage {
        (self, responder)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ShardStats {
    pub is_leader: bool,
    pub usage: Usage,
    pub memory_bytes: u64,
}

/// The statistics of this broker's shards.
#[derive(Clone, Default)]
pub struct StatsRegistry(Arc<Mutex<Vec<Weak<Mutex<ShardStats>>>>>);

impl StatsRegistry {
    fn add(&self) -> Arc<Mutex<ShardStats>> {
        let (stats, mut all) = (Arc::default(), self.0.lock());
        all.retain(|stats| stats.strong_count() > 0);
        all.push(Arc::downgrade(&stats));
        stats
    }

    pub fn all(&self) -> Vec<ShardStats> {
        let all = self.0.lock();
        let alive = all.iter().filter_map(Weak::upgrade);
        alive.map(|stats| *stats.lock()).collect()
    }
}

/// What the shard needs to know of a write once it is committed.
pub struct PendingWrite {
    records: usize,
    expired_uploads: Vec<ExpiredUpload>,
}

pub struct IndexShard {
    index: Index,
    context: ContextSource,
    stats: Arc<Mutex<ShardStats>>,
    writes: Vec<Write<PendingWrite>>,
    /// For each uncommitted write, the responses that wait for it.
    waiting: VecDeque<Vec<(Responder<Response>, Response)>>,
    next_expiry: Instant,
}

impl IndexShard {
    fn queue(
        &mut self,
        changes: Vec<Change>,
        class: WriteClass,
        expired_uploads: Vec<ExpiredUpload>,
    ) {
        if !changes.is_empty() {
            self.waiting.push_back(Vec::new());
            self.writes.push(Write {
                token: PendingWrite {
                    records: changes.len(),
                    expired_uploads,
                },
                content: Content::Plain(changes),
                class,
            });
        }
    }

    fn publish_stats(&self) {
        let mut stats = self.stats.lock();
        stats.usage = self.index.usage();
        stats.memory_bytes = self.index.memory_bytes();
    }
}

fn log_expiry(ExpiredUpload { bucket, key, id }: &ExpiredUpload) {
    let upload_id = UploadId(id[..].try_into().unwrap_or_default());
    tracing::warn!(bucket, ?key, %upload_id, "aborted a multipart upload that got no part within s3.upload_expiry_ms");
}

/// Whatever frees space must work on a full disk. So must a pin, whose refusal would roll back
/// the requests behind it.
fn class_of(request: &Request) -> WriteClass {
    use Operation::{Begin, Commit, Complete, CreateBucket, CreateUpload};
    match request.operation {
        Some(Begin(_) | Commit(_) | Complete(_) | CreateBucket(_) | CreateUpload(_)) => {
            WriteClass::UserData
        }
        _ => WriteClass::Essential,
    }
}

impl Shard for IndexShard {
    type Message = IndexMessage;
    type Token = PendingWrite;

    fn replay(&mut self, record: LogRecord) -> Result<(), String> {
        self.index.replay(&record.key, record.value.as_deref())?;
        self.publish_stats();
        Ok(())
    }

    fn handle(&mut self, (request, responder): IndexMessage) {
        let class = class_of(&request);
        let (response, changes) = self.index.handle(request, &(self.context)());
        self.queue(changes, class, Vec::new());
        match self.waiting.back_mut() {
            Some(waiting) => waiting.push((responder, response)),
            None => drop(responder.send(response)),
        }
    }

    fn take_writes(&mut self) -> Vec<Write<PendingWrite>> {
        std::mem::take(&mut self.writes)
    }

    fn on_written(&mut self, write: PendingWrite, outcome: Result<LogPosition, WriteError>) {
        if outcome.is_ok() {
            self.index.commit(write.records);
            write.expired_uploads.iter().for_each(log_expiry);
            self.publish_stats();
            for (responder, response) in self.waiting.pop_front().unwrap_or_default() {
                drop(responder.send(response));
            }
        } else {
            // The runtime fails all later writes too, before it passes on another request.
            self.index.roll_back();
            for (responder, _) in self.waiting.drain(..).flatten() {
                drop(responder.send(Response::retry()));
            }
        }
    }

    fn until_deadline(&self) -> Millis {
        let left = self.next_expiry.saturating_duration_since(Instant::now());
        left.as_millis() as Millis
    }

    fn on_deadline(&mut self) {
        self.next_expiry = Instant::now() + EXPIRY_INTERVAL;
        let (uploads, changes) = self.index.expire(&(self.context)());
        self.queue(changes, WriteClass::Essential, uploads);
    }
}

#[derive(Clone)]
pub struct IndexFactory {
    pub context: ContextSource,
    pub stats: StatsRegistry,
}

impl ShardFactory for IndexFactory {
    type Shard = IndexShard;

    fn create(&self) -> IndexShard {
        IndexShard {
            index: Index::default(),
            context: self.context.clone(),
            stats: self.stats.add(),
            writes: Vec::new(),
            waiting: VecDeque::new(),
            next_expiry: Instant::now(),
        }
    }

    fn activate(&mut self, shard: &mut IndexShard, _epoch: i32) {
        shard.stats.lock().is_leader = true;
    }

    fn deactivate(&mut self, shard: &mut IndexShard) {
        shard.index.roll_back();
        shard.writes.clear();
        shard.waiting.clear();
        shard.stats.lock().is_leader = false;
        shard.publish_stats();
    }
}
