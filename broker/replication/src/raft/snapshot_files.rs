//! Transfers the segment files of a snapshot from a leader to a replica.
//!
//! The leader offers its files, and the replica responds with the position that it needs next. So
//! an interrupted transfer resumes where it stopped, if the offer is the same. Nothing is installed
//! until all files have arrived, are durable, and match the offer.
//!
//! A [`SnapshotReceiver`] holds the files of one snapshot at most, and deletes them if the transfer
//! stalls. openraft decides when a snapshot is sent.

use super::catch_up::{CatchUpSender, CreditOutcome, PacingError, UNLIMITED_CREDIT};
use super::types::CallError;
use super::wire::decode_entry_id;
use crate::metrics;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use logd_base::blocking::run_blocking;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{self as rpc};
use logd_storage::{
    EntryId, FileTransferError, IncomingFiles, Log, ReadError, SegmentPart, TransferPosition,
};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The size of a chunk, which equals the size limit of an append.
const CHUNK_BYTES: usize = 1 << 20;

/// A chunk is shortened to fit the credit, but not below this size.
const CHUNK_BYTES_MIN: u64 = 64 << 10;

/// Enough chunks to use the credit that a broker grants by default.
const CHUNKS_IN_FLIGHT_MAX: usize = 8;

/// A transfer that makes no progress for this long is discarded.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Why files were not sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Pacing(#[from] PacingError),
    #[error("a snapshot's files: {0}")]
    Files(#[from] FileTransferError),
    #[error("reading a snapshot's files: {0}")]
    Task(#[from] io::Error),
    #[error("the replica answered {0} to a snapshot's files")]
    Unexpected(String),
    #[error("the replica does not take the piece at {0:?}")]
    Stuck(TransferPosition),
}

struct InFlightChunk<'a> {
    at: TransferPosition,
    /// The position that the replica needs next if it accepts this chunk.
    next: Option<TransferPosition>,
    response: BoxFuture<'a, Result<Kind, CallError>>,
}

/// Sends the files up to a snapshot's last entry. Returns false if there are none, and true once
/// the replica has them.
///
/// `call` must send its requests in the order of the calls. A replica ignores a chunk that
/// overtakes another. The transfer then continues from the position that the replica reports, one
/// chunk at a time.
pub(super) async fn send<'a>(
    log: Log,
    upto: EntryId,
    next_offset: i64,
    call: impl Fn(Kind) -> BoxFuture<'a, Result<Kind, CallError>>,
    mut sender: CatchUpSender<'_>,
) -> Result<bool, SendError> {
    let listed = run_blocking(move || log.outgoing(upto, next_offset)).await?;
    let Some(outgoing) = listed?.map(Arc::new) else {
        return Ok(false);
    };
    let offer = rpc::FilesOffer {
        last: Some(encode_id(upto)),
        files: outgoing.manifest().clone(),
    };
    let mut needed = decode_next_position(call(Kind::Offer(offer)).await?)?;
    let (mut in_flight, mut window) = (VecDeque::<InFlightChunk<'_>>::new(), CHUNKS_IN_FLIGHT_MAX);
    loop {
        let must_wait = needed.is_none() || in_flight.len() >= window;
        let response = match in_flight.front_mut() {
            Some(oldest) if must_wait => Some((&mut oldest.response).await),
            Some(oldest) => (&mut oldest.response).now_or_never(),
            None => None,
        };
        if let Some(response) = response
            && let Some(chunk) = in_flight.pop_front()
        {
            let next = decode_next_position(response?)?;
            if next == Some(chunk.at) && window == 1 {
                return Err(SendError::Stuck(chunk.at));
            }
            if next != chunk.next {
                (needed, window) = (next, 1);
                for later in in_flight.drain(..) {
                    let next = decode_next_position(later.response.await?)?;
                    needed = needed.and(next);
                }
            }
            continue;
        }
        let Some(file_position) = needed else {
            return Ok(true);
        };
        let files = outgoing.clone();
        let mut bytes =
            run_blocking(move || files.read_chunk(file_position, CHUNK_BYTES)).await??;
        let length = bytes.len() as u64;
        sender.throttle(length).await?;
        let CreditOutcome::Granted(credit) =
            sender.credit(length.min(CHUNK_BYTES_MIN), None).await?
        else {
            return Err(PacingError::NoSpace.into());
        };
        // Builds without credit write concurrent chunks in any order, and nothing would limit the
        // bytes in flight.
        if credit == UNLIMITED_CREDIT {
            window = 1;
        }
        bytes.truncate(length.min(credit) as usize);
        needed = outgoing.after(file_position, bytes.len());
        sender.spend(bytes.len() as u64);
        metrics::raft_files_sent(bytes.len());
        let chunk = rpc::FilesPiece {
            last: Some(encode_id(upto)),
            at: Some(encode_position(file_position)),
            bytes,
        };
        in_flight.push_back(InFlightChunk {
            at: file_position,
            next: needed,
            response: call(Kind::Piece(chunk)),
        });
    }
}

fn encode_id(id: EntryId) -> rpc::LogId {
    rpc::LogId {
        term: id.term,
        index: id.index,
    }
}

fn decode_id(id: Option<rpc::LogId>) -> Result<EntryId, String> {
    let id = id.ok_or("files without the entry that they end with")?;
    Ok(decode_entry_id(id))
}

fn encode_position(file_position: TransferPosition) -> rpc::FilePlace {
    rpc::FilePlace {
        segment: file_position.segment,
        log: file_position.part == SegmentPart::Log,
        position: file_position.position,
    }
}

fn decode_position(encoded: rpc::FilePlace) -> TransferPosition {
    TransferPosition {
        segment: encoded.segment,
        part: if encoded.log {
            SegmentPart::Log
        } else {
            SegmentPart::Index
        },
        position: encoded.position,
    }
}

fn decode_next_position(response: Kind) -> Result<Option<TransferPosition>, SendError> {
    match response {
        Kind::Wanted(needed) => Ok(needed.next.map(decode_position)),
        other => Err(SendError::Unexpected(format!("{other:?}"))),
    }
}

struct PartialSnapshot {
    files: IncomingFiles,
    last_progress: Instant,
}

/// Receives the files of a snapshot. Clones share their state.
#[derive(Clone)]
pub(super) struct SnapshotReceiver {
    log: Log,
    partial: Arc<Mutex<Option<PartialSnapshot>>>,
    /// A fair lock, so that chunks are written in the order of their arrival.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl SnapshotReceiver {
    pub fn new(log: Log) -> Self {
        Self {
            log,
            partial: Arc::default(),
            writing: Arc::default(),
        }
    }

    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Starts or resumes a transfer. Returns the position that it needs next.
    pub async fn receive_offer(self, offer: rpc::FilesOffer) -> Result<rpc::FilesWanted, String> {
        self.run_in_order(move |receiver| receiver.accept_offer(&offer))
            .await
    }

    /// Writes a chunk. Returns the position that it needs next.
    pub async fn receive(self, chunk: rpc::FilesPiece) -> Result<rpc::FilesWanted, String> {
        self.run_in_order(move |receiver| receiver.write(&chunk))
            .await
    }

    /// Runs a job on a blocking thread, after those whose futures were polled earlier.
    async fn run_in_order(
        self,
        job: impl FnOnce(&Self) -> Result<rpc::FilesWanted, String> + Send + 'static,
    ) -> Result<rpc::FilesWanted, String> {
        // A task that has used up its budget would yield before it has a place in the queue.
        let _writing = tokio::task::coop::unconstrained(self.writing.clone().lock_owned()).await;
        let result = run_blocking(move || job(&self)).await;
        result.map_err(|error| error.to_string())?
    }

    fn accept_offer(&self, offer: &rpc::FilesOffer) -> Result<rpc::FilesWanted, String> {
        let upto = decode_id(offer.last)?;
        if !self.needs_files(upto).map_err(|e| e.to_string())? {
            return Ok(rpc::FilesWanted::default());
        }
        let mut partial = self.partial.lock();
        if partial
            .as_ref()
            .is_none_or(|b| !b.files.matches(upto, &offer.files))
        {
            let files = self.log.incoming(upto, &offer.files);
            let files = files.map_err(|e| e.to_string())?;
            *partial = Some(PartialSnapshot {
                files,
                last_progress: Instant::now(),
            });
        }
        Ok(encode_next_position(partial.as_ref()))
    }

    fn write(&self, chunk: &rpc::FilesPiece) -> Result<rpc::FilesWanted, String> {
        let upto = decode_id(chunk.last)?;
        let at = decode_position(chunk.at.ok_or("a piece without its place")?);
        let mut held = self.partial.lock();
        let Some(partial) = held.as_mut().filter(|b| b.files.upto() == upto) else {
            return Err("these files are not on their way here: offer them".into());
        };
        partial.last_progress = Instant::now();
        metrics::raft_files_received(chunk.bytes.len());
        // Without the flush, the page cache would hide from the catch-up window how busy the disk is.
        let taken = partial.files.write_chunk(at, &chunk.bytes);
        if let Err(error) = taken.and_then(|()| partial.files.flush()) {
            *held = None;
            return Err(error.to_string());
        }
        Ok(encode_next_position(held.as_ref()))
    }

    /// Whether installing a snapshot up to this entry requires its files.
    pub fn needs_files(&self, upto: EntryId) -> Result<bool, ReadError> {
        self.log.is_replaced_by(upto)
    }

    /// Whether all files of a snapshot are here.
    pub fn has_files(&self, upto: EntryId) -> bool {
        // If the lock is taken, a chunk is being written, so the files are not complete. Do not
        // wait, because the write may be slow.
        let partial = self.partial.try_lock();
        partial.is_some_and(|partial| is_complete(partial.as_ref(), upto))
    }

    /// The files of a snapshot that is being installed.
    pub fn take(&self, upto: EntryId) -> Option<IncomingFiles> {
        let mut partial = self.partial.try_lock()?;
        let whole = is_complete(partial.as_ref(), upto);
        partial.take_if(|_| whole).map(|b| b.files)
    }

    /// Keeps a transfer alive while its leader waits for credit.
    pub fn touch(&self) {
        if let Some(partial) = self
            .partial
            .try_lock()
            .as_deref_mut()
            .and_then(Option::as_mut)
        {
            partial.last_progress = Instant::now();
        }
    }

    /// Discards a transfer that makes no progress.
    pub fn discard_if_stalled(&self) {
        // If the lock is taken, a chunk is being written, so the transfer is making progress.
        if let Some(mut partial) = self.partial.try_lock() {
            partial.take_if(|b| b.last_progress.elapsed() > STALL_TIMEOUT);
        }
    }
}

fn is_complete(partial: Option<&PartialSnapshot>, upto: EntryId) -> bool {
    partial.is_some_and(|b| b.files.upto() == upto && b.files.next_position().is_none())
}

fn encode_next_position(partial: Option<&PartialSnapshot>) -> rpc::FilesWanted {
    let next = partial
        .and_then(|b| b.files.next_position())
        .map(encode_position);
    rpc::FilesWanted { next }
}

/// A snapshot's payload as it is sent: `version u8 | has files u8 | next offset i64 | the state
/// machine's state`. All numbers are big-endian.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SnapshotEnvelope {
    /// The snapshot's files were sent before it.
    pub with_files: bool,
    pub next_offset: i64,
    pub state: Bytes,
}

const ENVELOPE_VERSION: u8 = 1;
const ENVELOPE_HEADER_BYTES: usize = 10;

impl SnapshotEnvelope {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(ENVELOPE_HEADER_BYTES + self.state.len());
        out.extend_from_slice(&[ENVELOPE_VERSION, u8::from(self.with_files)]);
        out.extend_from_slice(&self.next_offset.to_be_bytes());
        out.extend_from_slice(&self.state);
        out.into()
    }

    pub fn decode(bytes: &Bytes) -> io::Result<Self> {
        let damaged = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let (head, _) = bytes
            .split_first_chunk::<ENVELOPE_HEADER_BYTES>()
            .ok_or_else(|| damaged("a snapshot without its head".into()))?;
        let [version, files, offset @ ..] = *head;
        if version != ENVELOPE_VERSION || files > 1 {
            return Err(damaged(format!(
                "a snapshot of version {version}, this broker reads {ENVELOPE_VERSION}"
            )));
        }
        Ok(Self {
            with_files: files == 1,
            next_offset: i64::from_be_bytes(offset),
            state: bytes.slice(ENVELOPE_HEADER_BYTES..),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_round_trips_and_a_truncated_one_is_an_error() {
        let whole = SnapshotEnvelope {
            with_files: true,
            next_offset: 77,
            state: Bytes::from_static(b"state"),
        };
        let bytes = whole.encode();
        assert_eq!(SnapshotEnvelope::decode(&bytes).unwrap(), whole);
        for cut in 0..ENVELOPE_HEADER_BYTES {
            assert!(SnapshotEnvelope::decode(&bytes.slice(..cut)).is_err());
        }
        let newer = [&[9u8][..], &bytes[1..]].concat();
        assert!(SnapshotEnvelope::decode(&newer.into()).is_err());
    }
}
