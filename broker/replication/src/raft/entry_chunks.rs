//! Sends the payload of a large entry in chunks, ahead of its append.
//!
//! Each chunk is sent only after the previous one has arrived, so other messages to the same broker
//! can pass in between. If an append is retried, the chunks that have arrived are not sent again.
//!
//! The payloads that wait for their appends share one memory budget for all groups of a broker, and
//! are discarded if no more chunks arrive.

use super::types::CallError;
use super::wire::decode_entry_id;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{self as rpc};
use logd_storage::{EntryId, LogKey, PAYLOAD_BYTES_MAX};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The size of a chunk, which equals the size limit of an append.
const CHUNK_BYTES: usize = 1 << 20;

/// A payload up to this size is sent inside its append.
pub(crate) const INLINE_BYTES_MAX: usize = 4 << 20;

/// The memory budget for a broker's waiting payloads: the largest entry, or several smaller ones.
const BUDGET_BYTES: usize = PAYLOAD_BYTES_MAX;

/// The budget is counted in units of this many bytes.
const UNIT_BYTES: usize = 1 << 10;

/// How long an entry waits for the budget. It is shorter than the timeout of its first chunk.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(5);

/// A payload that gets no further chunk for this long is discarded.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Why an entry's payload did not arrive.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the replica answered {0} to a piece of an entry")]
    Unexpected(String),
}

/// Sends a payload through `call`, and returns when the replica has all of it.
pub(super) async fn send<'a>(
    entry: rpc::LogId,
    payload: &Bytes,
    call: impl Fn(Kind) -> BoxFuture<'a, Result<Kind, CallError>>,
) -> Result<(), SendError> {
    let mut arrived = 0;
    while arrived < payload.len() {
        let bytes = payload.slice(arrived..payload.len().min(arrived + CHUNK_BYTES));
        let chunk = rpc::EntryPiece {
            entry: Some(entry),
            length: payload.len() as u64,
            position: arrived as u64,
            bytes,
        };
        arrived = match call(Kind::EntryPiece(chunk)).await? {
            Kind::EntryArrived(now) if now.bytes > arrived as u64 => now.bytes as usize,
            other => return Err(SendError::Unexpected(format!("{other:?}"))),
        };
    }
    Ok(())
}

/// A payload that is arriving, or waits for its append.
struct PartialEntry {
    entry: EntryId,
    length: usize,
    bytes: BytesMut,
    last_progress: Instant,
    permit: OwnedSemaphorePermit,
}

impl PartialEntry {
    fn is_of(&self, entry: EntryId, length: usize) -> bool {
        self.entry == entry && self.length == length
    }
}

/// The payloads that wait for their appends on this broker, one for each group at most. Clones share them.
#[derive(Clone)]
pub(super) struct ChunkedEntries {
    held: Arc<Mutex<HashMap<LogKey, PartialEntry>>>,
    budget: Arc<Semaphore>,
}

/// The budget that an append's payloads hold until the append has completed.
pub(super) type BudgetPermits = Vec<OwnedSemaphorePermit>;

impl Default for ChunkedEntries {
    fn default() -> Self {
        Self {
            held: Arc::default(),
            budget: Arc::new(Semaphore::new(BUDGET_BYTES / UNIT_BYTES)),
        }
    }
}

impl ChunkedEntries {
    /// Adds a chunk, and returns how many bytes of the payload have arrived.
    pub async fn receive(
        &self,
        key: LogKey,
        chunk: rpc::EntryPiece,
    ) -> Result<rpc::EntryArrived, String> {
        let entry = decode_entry_id(chunk.entry.ok_or("a piece of no entry")?);
        let (length, position) = (chunk.length as usize, chunk.position as usize);
        if length > PAYLOAD_BYTES_MAX || position.saturating_add(chunk.bytes.len()) > length {
            return Err(format!(
                "a piece of {} bytes at {position} of an entry of {length}",
                chunk.bytes.len()
            ));
        }
        if position == 0 && !self.has(key, entry, length) {
            self.begin(key, entry, length).await?;
        }
        let mut held = self.held.lock();
        let partial = held.get_mut(&key).filter(|p| p.is_of(entry, length));
        let partial = partial.ok_or("the entry is not on its way here: begin again")?;
        partial.last_progress = Instant::now();
        if partial.bytes.len() == position {
            partial.bytes.extend_from_slice(&chunk.bytes);
        }
        let bytes = partial.bytes.len() as u64;
        Ok(rpc::EntryArrived { bytes })
    }

    fn has(&self, key: LogKey, entry: EntryId, length: usize) -> bool {
        let held = self.held.lock();
        held.get(&key).is_some_and(|p| p.is_of(entry, length))
    }

    /// Waits for the budget. Discards the group's earlier payload, because its leader is now
    /// sending another.
    async fn begin(&self, key: LogKey, entry: EntryId, length: usize) -> Result<(), String> {
        self.held.lock().remove(&key);
        let units = length.div_ceil(UNIT_BYTES) as u32;
        let permit = self.budget.clone().acquire_many_owned(units);
        let permit = tokio::time::timeout(BUDGET_TIMEOUT, permit).await;
        let permit = permit.map_err(|_| "other large entries are on their way here: try again")?;
        let partial = PartialEntry {
            entry,
            length,
            // The operating system commits these pages only as they are written.
            bytes: BytesMut::with_capacity(length),
            last_progress: Instant::now(),
            permit: permit.map_err(|e| e.to_string())?,
        };
        self.held.lock().insert(key, partial);
        tokio::spawn(self.clone().discard_when_stalled(key, entry));
        Ok(())
    }

    /// Discards the payload once no more chunks arrive.
    async fn discard_when_stalled(self, key: LogKey, entry: EntryId) {
        loop {
            tokio::time::sleep(STALL_TIMEOUT).await;
            let mut held = self.held.lock();
            match held.get(&key).filter(|p| p.entry == entry) {
                Some(partial) if partial.last_progress.elapsed() < STALL_TIMEOUT => {}
                Some(_) => drop(held.remove(&key)),
                None => return,
            }
        }
    }

    /// Gives an append the payloads that were sent ahead of it.
    pub fn fill(
        &self,
        key: LogKey,
        append: &mut rpc::AppendRequest,
    ) -> Result<BudgetPermits, String> {
        let mut permits = BudgetPermits::new();
        for entry in append.entries.iter_mut().filter(|e| e.sent_ahead > 0) {
            let (term, index) = (entry.term, entry.index);
            let (id, length) = (EntryId { term, index }, entry.sent_ahead as usize);
            let mut held = self.held.lock();
            // The payload of another entry stays: a newer leader may be sending it.
            let whole = held
                .get(&key)
                .is_some_and(|p| p.is_of(id, length) && p.bytes.len() == length);
            let partial = if whole { held.remove(&key) } else { None };
            let partial = partial.ok_or("the entry's payload is not here: send it again")?;
            entry.body = partial.bytes.freeze();
            entry.sent_ahead = 0;
            permits.push(partial.permit);
        }
        Ok(permits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    const KEY: LogKey = LogKey {
        topic: [3; 16],
        partition: 1,
    };
    const ENTRY: rpc::LogId = rpc::LogId { term: 2, index: 7 };

    fn payload(bytes: usize) -> Bytes {
        (0..bytes).map(|n| (n / 7) as u8).collect()
    }

    fn append(payload: &Bytes) -> rpc::AppendRequest {
        let entry = rpc::Entry {
            term: ENTRY.term,
            index: ENTRY.index,
            sent_ahead: payload.len() as u64,
            ..rpc::Entry::default()
        };
        rpc::AppendRequest {
            entries: vec![rpc::Entry::default(), entry],
            ..rpc::AppendRequest::default()
        }
    }

    /// Sends at most `chunks_max` chunks, and returns how many were sent.
    async fn sent(to: &ChunkedEntries, key: LogKey, payload: &Bytes, chunks_max: usize) -> usize {
        let chunks = AtomicUsize::new(0);
        let call = |kind| -> BoxFuture<'_, _> {
            let Kind::EntryPiece(chunk) = kind else {
                panic!("{kind:?}")
            };
            Box::pin(async {
                if chunks.load(Ordering::SeqCst) == chunks_max {
                    let (to, why) = (1, "gone".into());
                    return Err(CallError::Unreachable { to, why });
                }
                chunks.fetch_add(1, Ordering::SeqCst);
                let arrived = to.receive(key, chunk).await;
                arrived
                    .map(Kind::EntryArrived)
                    .or_else(|why| Ok(Kind::Refused(why)))
            })
        };
        let sent = send(ENTRY, payload, call).await;
        let chunks = chunks.load(Ordering::SeqCst);
        assert_eq!(sent.is_ok(), chunks < chunks_max, "{sent:?}");
        chunks
    }

    #[tokio::test]
    async fn an_interrupted_entry_resumes_from_its_last_chunk() {
        let chunked = ChunkedEntries::default();
        let payload = payload(5 * CHUNK_BYTES + 1);
        assert_eq!(sent(&chunked, KEY, &payload, 3).await, 3);
        let early = chunked.fill(KEY, &mut append(&payload));
        assert!(early.is_err(), "the entry is not complete yet");
        assert_eq!(sent(&chunked, KEY, &payload, 3).await, 3);
        // The response to the first chunk says how much has arrived already.
        assert_eq!(sent(&chunked, KEY, &payload, 9).await, 2);
        let mut whole = append(&payload);
        let permits = chunked.fill(KEY, &mut whole).unwrap();
        assert!(whole.entries[1].body == payload);
        assert_eq!(whole.entries[1].sent_ahead, 0);
        assert!(whole.entries[0].body.is_empty());
        let free = || chunked.budget.available_permits() * UNIT_BYTES;
        assert!(free() < BUDGET_BYTES, "until the append is over");
        drop(permits);
        assert_eq!(free(), BUDGET_BYTES);
        assert!(chunked.fill(KEY, &mut append(&payload)).is_err(), "once");
    }

    #[tokio::test]
    async fn an_append_takes_no_payload_but_its_own() {
        let chunked = ChunkedEntries::default();
        let payload = payload(10);
        assert_eq!(sent(&chunked, KEY, &payload, 2).await, 1);
        let mut another = append(&payload);
        another.entries[1].term += 1;
        assert!(chunked.fill(KEY, &mut another).is_err());
        chunked.fill(KEY, &mut append(&payload)).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn partial_entries_are_bounded_and_expire() {
        let chunked = ChunkedEntries::default();
        let first = |length: usize| rpc::EntryPiece {
            entry: Some(ENTRY),
            length: length as u64,
            position: 0,
            bytes: Bytes::from_static(b"x"),
        };
        let other = LogKey {
            partition: 2,
            ..KEY
        };
        let large = PAYLOAD_BYTES_MAX;
        chunked.receive(KEY, first(large)).await.unwrap();
        assert!(chunked.receive(other, first(large)).await.is_err());
        tokio::time::sleep(STALL_TIMEOUT * 2).await;
        chunked.receive(other, first(large)).await.unwrap();
        assert!(chunked.receive(KEY, first(large + 1)).await.is_err());
    }

    #[tokio::test]
    async fn a_chunk_outside_its_entry_is_refused() {
        let chunked = ChunkedEntries::default();
        let chunk = |position, length| rpc::EntryPiece {
            entry: Some(ENTRY),
            length,
            position,
            bytes: Bytes::from_static(b"1234"),
        };
        for (position, length) in [(0, 3), (u64::MAX, 10), (4, 10)] {
            let refused = chunked.receive(KEY, chunk(position, length)).await;
            assert!(refused.is_err(), "{position} of {length}");
        }
        chunked.receive(KEY, chunk(0, 10)).await.unwrap();
        // A repeated chunk, or one beyond the received bytes, changes nothing.
        for position in [0, 6] {
            let arrived = chunked.receive(KEY, chunk(position, 10)).await.unwrap();
            assert_eq!(arrived.bytes, 4);
        }
    }
}
