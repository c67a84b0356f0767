//! One write: cuts bytes into chunks, stores several at once, and commits them to the index.
//!
//! A chunk takes from the broker's budget only once it is complete, so a slow client holds none of it.

use super::chunk_client::{CHUNK_TIMEOUT, ChunkClient, Placement};
use super::chunk_format::{chunk_key, encode_chunk};
use super::index_client::IndexClient;
use super::limits::check_digest;
use crate::index::messages::{Chunks, Operation, Put, Request};
use crate::index::{CHUNK_BYTES, ChunkAddress};
use crate::store::{Digest, ObjectWriter, StoreError, StoreResult};
use async_trait::async_trait;
use bytes::Bytes;
use logd_replication::partition::Clock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The chunks of one write that are in flight.
const WINDOW: usize = 16;

/// A write up to this size goes to the index only to commit: asking first costs more than the
/// garbage of a refused write.
const UNCHECKED_BYTES_MAX: u64 = 64 << 10;

/// Well within the shortest grace period and write lease.
const PIN_INTERVAL: Duration = Duration::from_secs(1);

/// What a write shares with its background tasks.
#[derive(Default)]
struct Progress {
    /// The number and address of each stored chunk, in the order of their commits.
    stored: Vec<(u32, ChunkAddress)>,
    failure: Option<StoreError>,
}

pub struct Writer {
    index: IndexClient,
    chunks: Arc<ChunkClient>,
    clock: Clock,
    /// The write's ID, bucket and key.
    request: Request,
    put: Put,
    /// The beginning of the next chunk.
    buffer: Vec<u8>,
    sent_bytes: u64,
    placement: Placement,
    in_flight: JoinSet<()>,
    progress: Arc<Mutex<Progress>>,
    /// Told of the commit. If it is dropped instead, the reservation is released.
    committed: Option<oneshot::Sender<()>>,
}

impl Writer {
    pub async fn begin(
        index: IndexClient,
        chunks: Arc<ChunkClient>,
        clock: Clock,
        request: Request,
        put: Put,
    ) -> StoreResult<Self> {
        let mut writer = Self {
            index,
            chunks,
            clock,
            request,
            put,
            buffer: Vec::new(),
            sent_bytes: 0,
            placement: ChunkClient::new_placement(),
            in_flight: JoinSet::new(),
            progress: Arc::default(),
            committed: None,
        };
        let (index, put) = (writer.index.clone(), writer.put.clone());
        if put.size > CHUNK_BYTES as u64 {
            let (request, progress) = (writer.request.clone(), writer.progress.clone());
            let (committed, outcome) = oneshot::channel();
            let (begun, has_begun) = oneshot::channel();
            writer.committed = Some(committed);
            // On a task, so that the reservation is also released if this future is dropped.
            tokio::spawn(async move {
                let begin = index.call(with(&request, Operation::Begin(put))).await;
                let is_reserved = matches!(begin, Ok(_) | Err(StoreError::Unavailable(_)));
                drop(begun.send(begin));
                if is_reserved {
                    hold_reservation(&index, &request, &progress, outcome).await;
                }
            });
            has_begun.await.map_err(unavailable)??;
        } else if put.size > UNCHECKED_BYTES_MAX {
            index
                .call(with(&writer.request, Operation::Check(put)))
                .await?;
        }
        Ok(writer)
    }

    fn check_progress(&self) -> StoreResult<()> {
        self.progress.lock().failure.clone().map_or(Ok(()), Err)
    }

    /// Waits until at most `limit` chunks are in flight.
    async fn drain_to(&mut self, limit: usize) -> StoreResult<()> {
        while self.in_flight.len() > limit
            && let Some(joined) = self.in_flight.join_next().await
        {
            joined.map_err(unavailable)?;
            self.check_progress()?;
        }
        self.check_progress()
    }

    /// Sends the buffer as the next chunk.
    async fn send_chunk(&mut self) -> StoreResult<()> {
        self.drain_to(WINDOW - 1).await?;
        let budget = self.chunks.write_budget.clone();
        let permit = timeout(
            CHUNK_TIMEOUT,
            budget.acquire_many_owned(self.buffer.len() as u32),
        );
        let permit = permit
            .await
            .map_err(|_| unavailable("the disks do not keep up"))?;
        let permit = permit.map_err(unavailable)?;
        let number = (self.sent_bytes / CHUNK_BYTES as u64) as u32;
        let key = chunk_key(&self.request.id, number);
        let batch = encode_chunk(&key, &self.buffer, (self.clock)()).map_err(unavailable)?;
        self.sent_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        let (chunks, placement) = (self.chunks.clone(), self.placement.clone());
        let progress = self.progress.clone();
        self.in_flight.spawn(async move {
            let append = chunks.append(batch, &placement);
            let appended = chunks.local.host.unless_isolated(append).await;
            match appended.map_err(unavailable).flatten() {
                Ok(address) => progress.lock().stored.push((number, address)),
                Err(error) => progress.lock().failure = Some(error),
            }
            drop(permit);
        });
        Ok(())
    }

    fn wrong_size(&self) -> StoreError {
        let size = self.put.size;
        StoreError::InvalidArgument(format!("the body does not have the announced {size} bytes"))
    }
}

#[async_trait]
impl ObjectWriter for Writer {
    async fn write(&mut self, mut data: Bytes) -> StoreResult<()> {
        if self.sent_bytes + (self.buffer.len() + data.len()) as u64 > self.put.size {
            return Err(self.wrong_size());
        }
        let capacity = self.put.size.min(CHUNK_BYTES as u64) as usize;
        self.buffer.reserve_exact(capacity - self.buffer.len());
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(CHUNK_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(&piece);
            if self.buffer.len() == CHUNK_BYTES {
                self.send_chunk().await?;
            }
        }
        Ok(())
    }

    async fn commit(mut self: Box<Self>, digest: Digest) -> StoreResult<i64> {
        check_digest(&digest)?;
        if self.sent_bytes + self.buffer.len() as u64 != self.put.size {
            return Err(self.wrong_size());
        }
        if !self.buffer.is_empty() {
            self.send_chunk().await?;
        }
        self.drain_to(0).await?;
        let mut stored = self.progress.lock().stored.clone();
        stored.sort_unstable_by_key(|(number, _)| *number);
        let put = Put {
            etag: digest.etag,
            checksum: digest.checksum,
            chunks: stored.into_iter().map(|(_, address)| address).collect(),
            ..std::mem::take(&mut self.put)
        };
        let request = with(&self.request, Operation::Commit(put));
        let response = self.index.call(request).await?;
        if let Some(committed) = self.committed.take() {
            // The task is gone only if the broker is stopping.
            let _ = committed.send(());
        }
        Ok(response.time_ms)
    }
}

/// Renews the reservation and pins new chunks, until the write ends.
async fn hold_reservation(
    index: &IndexClient,
    request: &Request,
    progress: &Mutex<Progress>,
    mut outcome: oneshot::Receiver<()>,
) {
    let mut pinned = 0;
    let is_committed = loop {
        tokio::select! {
            biased;
            outcome = &mut outcome => break outcome.is_ok(),
            () = sleep(PIN_INTERVAL) => {}
        }
        let chunks: Vec<_> = progress.lock().stored[pinned..]
            .iter()
            .map(|c| c.1)
            .collect();
        pinned += chunks.len();
        let pin = with(request, Operation::Pin(Chunks { chunks }));
        if let Err(error) = index.call(pin).await {
            // A commit that is already under way ignores this: the index decides it.
            progress.lock().failure = Some(error);
            break outcome.await.is_ok();
        }
    };
    if !is_committed && let Err(error) = index.call(with(request, Operation::Release(()))).await {
        tracing::debug!(%error, "an abandoned write keeps its reservation until it expires");
    }
}

fn with(request: &Request, operation: Operation) -> Request {
    Request {
        operation: Some(operation),
        ..request.clone()
    }
}

fn unavailable(why: impl ToString) -> StoreError {
    StoreError::Unavailable(why.to_string())
}
