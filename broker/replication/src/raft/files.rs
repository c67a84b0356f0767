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
use super::wire::entry_id_in;
use crate::metrics;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use logd_base::blocking::run_blocking;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{self as rpc};
use logd_storage::{EntryId, FilesError, Incoming, Log, Part, ReadError, Want};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The size of a chunk, which equals the size limit of an append.
const PIECE_BYTES: usize = 1 << 20;

/// A chunk is shortened to fit the credit, but not below this size.
const PIECE_BYTES_MIN: u64 = 64 << 10;

/// Enough chunks to use the credit that a broker grants by default.
const PIECES_IN_FLIGHT_MAX: usize = 8;

/// A transfer that makes no progress for this long is discarded.
const PATIENCE: Duration = Duration::from_secs(300);

/// Why files were not sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Pacing(#[from] PacingError),
    #[error("a snapshot's files: {0}")]
    Files(#[from] FilesError),
    #[error("reading a snapshot's files: {0}")]
    Task(#[from] io::Error),
    #[error("the replica answered {0} to a snapshot's files")]
    Unexpected(String),
    #[error("the replica does not take the piece at {0:?}")]
    Stuck(Want),
}

struct InFlightPiece<'a> {
    at: Want,
    /// The position that the replica needs next if it accepts this chunk.
    next: Option<Want>,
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
    let looked = run_blocking(move || log.outgoing(upto, next_offset)).await?;
    let Some(outgoing) = looked?.map(Arc::new) else {
        return Ok(false);
    };
    let offer = rpc::FilesOffer {
        last: Some(id_out(upto)),
        files: outgoing.offer().clone(),
    };
    let mut wanted = wanted_in(call(Kind::Offer(offer)).await?)?;
    let (mut in_flight, mut window) = (VecDeque::<InFlightPiece<'_>>::new(), PIECES_IN_FLIGHT_MAX);
    loop {
        let must_wait = wanted.is_none() || in_flight.len() >= window;
        let response = match in_flight.front_mut() {
            Some(oldest) if must_wait => Some((&mut oldest.response).await),
            Some(oldest) => (&mut oldest.response).now_or_never(),
            None => None,
        };
        if let Some(response) = response
            && let Some(piece) = in_flight.pop_front()
        {
            let next = wanted_in(response?)?;
            if next == Some(piece.at) && window == 1 {
                return Err(SendError::Stuck(piece.at));
            }
            if next != piece.next {
                (wanted, window) = (next, 1);
                for later in in_flight.drain(..) {
                    let next = wanted_in(later.response.await?)?;
                    wanted = wanted.and(next);
                }
            }
            continue;
        }
        let Some(want) = wanted else {
            return Ok(true);
        };
        let files = outgoing.clone();
        let mut bytes = run_blocking(move || files.piece(want, PIECE_BYTES)).await??;
        let length = bytes.len() as u64;
        sender.throttle(length).await?;
        let CreditOutcome::Granted(credit) =
            sender.credit(length.min(PIECE_BYTES_MIN), None).await?
        else {
            return Err(PacingError::NoSpace.into());
        };
        // Builds without credit write concurrent chunks in any order, and nothing would limit the
        // bytes in flight.
        if credit == UNLIMITED_CREDIT {
            window = 1;
        }
        bytes.truncate(length.min(credit) as usize);
        wanted = outgoing.after(want, bytes.len());
        sender.spend(bytes.len() as u64);
        metrics::raft_files_sent(bytes.len());
        let piece = rpc::FilesPiece {
            last: Some(id_out(upto)),
            at: Some(place_out(want)),
            bytes,
        };
        in_flight.push_back(InFlightPiece {
            at: want,
            next: wanted,
            response: call(Kind::Piece(piece)),
        });
    }
}

fn id_out(id: EntryId) -> rpc::LogId {
    rpc::LogId {
        term: id.term,
        index: id.index,
    }
}

fn id_in(id: Option<rpc::LogId>) -> Result<EntryId, String> {
    let id = id.ok_or("files without the entry that they end with")?;
    Ok(entry_id_in(id))
}

fn place_out(want: Want) -> rpc::FilePlace {
    rpc::FilePlace {
        segment: want.segment,
        log: want.part == Part::Log,
        position: want.position,
    }
}

fn place_in(place: rpc::FilePlace) -> Want {
    Want {
        segment: place.segment,
        part: if place.log { Part::Log } else { Part::Ledger },
        position: place.position,
    }
}

fn wanted_in(answer: Kind) -> Result<Option<Want>, SendError> {
    match answer {
        Kind::Wanted(wanted) => Ok(wanted.next.map(place_in)),
        other => Err(SendError::Unexpected(format!("{other:?}"))),
    }
}

struct Begun {
    files: Incoming,
    touched: Instant,
}

/// Receives the files of a snapshot. Clones share their state.
#[derive(Clone)]
pub(super) struct Inbox {
    log: Log,
    begun: Arc<Mutex<Option<Begun>>>,
    /// A fair lock, so that chunks are written in the order of their arrival.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl Inbox {
    pub fn new(log: Log) -> Self {
        Self {
            log,
            begun: Arc::default(),
            writing: Arc::default(),
        }
    }

    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Starts or resumes a transfer. Returns the position that it needs next.
    pub async fn receive_offer(self, offer: rpc::FilesOffer) -> Result<rpc::FilesWanted, String> {
        self.in_turn(move |inbox| inbox.offered(&offer)).await
    }

    /// Writes a chunk. Returns the position that it needs next.
    pub async fn receive(self, piece: rpc::FilesPiece) -> Result<rpc::FilesWanted, String> {
        self.in_turn(move |inbox| inbox.write(&piece)).await
    }

    /// Runs a job on a blocking thread, after those whose futures were polled earlier.
    async fn in_turn(
        self,
        job: impl FnOnce(&Self) -> Result<rpc::FilesWanted, String> + Send + 'static,
    ) -> Result<rpc::FilesWanted, String> {
        // A task that has used up its budget would yield before it has a place in the queue.
        let _writing = tokio::task::coop::unconstrained(self.writing.clone().lock_owned()).await;
        let result = run_blocking(move || job(&self)).await;
        result.map_err(|error| error.to_string())?
    }

    fn offered(&self, offer: &rpc::FilesOffer) -> Result<rpc::FilesWanted, String> {
        let upto = id_in(offer.last)?;
        if !self.needs(upto).map_err(|e| e.to_string())? {
            return Ok(rpc::FilesWanted::default());
        }
        let mut begun = self.begun.lock();
        if begun
            .as_ref()
            .is_none_or(|b| !b.files.is_of(upto, &offer.files))
        {
            let files = self.log.incoming(upto, &offer.files);
            let files = files.map_err(|e| e.to_string())?;
            *begun = Some(Begun {
                files,
                touched: Instant::now(),
            });
        }
        Ok(wanted_out(begun.as_ref()))
    }

    fn write(&self, piece: &rpc::FilesPiece) -> Result<rpc::FilesWanted, String> {
        let upto = id_in(piece.last)?;
        let at = place_in(piece.at.ok_or("a piece without its place")?);
        let mut held = self.begun.lock();
        let Some(begun) = held.as_mut().filter(|b| b.files.upto() == upto) else {
            return Err("these files are not on their way here: offer them".into());
        };
        begun.touched = Instant::now();
        metrics::raft_files_received(piece.bytes.len());
        // Without the flush, the page cache would hide from the catch-up window how busy the disk is.
        let taken = begun.files.take(at, &piece.bytes);
        if let Err(error) = taken.and_then(|()| begun.files.flush()) {
            *held = None;
            return Err(error.to_string());
        }
        Ok(wanted_out(held.as_ref()))
    }

    /// Whether installing a snapshot up to this entry requires its files.
    pub fn needs(&self, upto: EntryId) -> Result<bool, ReadError> {
        self.log.is_replaced_by(upto)
    }

    /// Whether all files of a snapshot are here.
    pub fn has(&self, upto: EntryId) -> bool {
        // If the lock is taken, a chunk is being written, so the files are not complete. Do not
        // wait, because the write may be slow.
        let begun = self.begun.try_lock();
        begun.is_some_and(|begun| is_whole(begun.as_ref(), upto))
    }

    /// The files of a snapshot that is being installed.
    pub fn take(&self, upto: EntryId) -> Option<Incoming> {
        let mut begun = self.begun.try_lock()?;
        let whole = is_whole(begun.as_ref(), upto);
        begun.take_if(|_| whole).map(|b| b.files)
    }

    /// Keeps a transfer alive while its leader waits for credit.
    pub fn touch(&self) {
        if let Some(begun) = self
            .begun
            .try_lock()
            .as_deref_mut()
            .and_then(Option::as_mut)
        {
            begun.touched = Instant::now();
        }
    }

    /// Discards a transfer that makes no progress.
    pub fn sweep(&self) {
        // If the lock is taken, a chunk is being written, so the transfer is making progress.
        if let Some(mut begun) = self.begun.try_lock() {
            begun.take_if(|b| b.touched.elapsed() > PATIENCE);
        }
    }
}

fn is_whole(begun: Option<&Begun>, upto: EntryId) -> bool {
    begun.is_some_and(|b| b.files.upto() == upto && b.files.want().is_none())
}

fn wanted_out(begun: Option<&Begun>) -> rpc::FilesWanted {
    let next = begun.and_then(|b| b.files.want()).map(place_out);
    rpc::FilesWanted { next }
}

/// A snapshot's payload as it is sent: `version u8 | has files u8 | next offset i64 | the state
/// machine's state`. All numbers are big-endian.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Travelling {
    /// The snapshot's files were sent before it.
    pub with_files: bool,
    pub next_offset: i64,
    pub state: Bytes,
}

const TRAVELLING_VERSION: u8 = 1;
const TRAVELLING_HEAD: usize = 10;

impl Travelling {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(TRAVELLING_HEAD + self.state.len());
        out.extend_from_slice(&[TRAVELLING_VERSION, u8::from(self.with_files)]);
        out.extend_from_slice(&self.next_offset.to_be_bytes());
        out.extend_from_slice(&self.state);
        out.into()
    }

    pub fn decode(bytes: &Bytes) -> io::Result<Self> {
        let damaged = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let (head, _) = bytes
            .split_first_chunk::<TRAVELLING_HEAD>()
            .ok_or_else(|| damaged("a snapshot without its head".into()))?;
        let [version, files, offset @ ..] = *head;
        if version != TRAVELLING_VERSION || files > 1 {
            return Err(damaged(format!(
                "a snapshot of version {version}, this broker reads {TRAVELLING_VERSION}"
            )));
        }
        Ok(Self {
            with_files: files == 1,
            next_offset: i64::from_be_bytes(offset),
            state: bytes.slice(TRAVELLING_HEAD..),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_comes_back_as_it_was_and_a_cut_one_is_an_error() {
        let whole = Travelling {
            with_files: true,
            next_offset: 77,
            state: Bytes::from_static(b"state"),
        };
        let bytes = whole.encode();
        assert_eq!(Travelling::decode(&bytes).unwrap(), whole);
        for cut in 0..TRAVELLING_HEAD {
            assert!(Travelling::decode(&bytes.slice(..cut)).is_err());
        }
        let newer = [&[9u8][..], &bytes[1..]].concat();
        assert!(Travelling::decode(&newer.into()).is_err());
    }
}
