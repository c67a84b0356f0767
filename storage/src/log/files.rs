//! Transfers the segment files below a snapshot to a replica on another disk. The caller transports
//! and paces the chunks.
//!
//! The sender describes the files in a manifest. The receiver checks every index entry and payload
//! against it, and syncs the files, before they can be installed. An abandoned transfer leaves no
//! files behind.
//!
//! Chunks have a fixed order (each segment's index, then its `.log`), so one position describes the
//! progress, and an interrupted transfer resumes from it. The sender pins its files, which stay
//! readable even if they are rewritten or dropped meanwhile.

use crate::checkpoint::format::{SegmentImage, decode_base, encode_base, segment_of};
use crate::copy_queue::Job;
use crate::error::{FilesError, ReadError};
use crate::log::Log;
use crate::log::base::Base;
use crate::log::new_files::{NewFiles, discard};
use crate::log::state::{Segment, TermStart};
use crate::segment::ledger::ROW_BYTES;
use crate::segment::load;
use crate::{EntryId, Part, Want};
use bytes::Bytes;
use std::io::IoSlice;

/// The limit for a manifest, far above the size of any real log.
const SEGMENTS_MAX: usize = 1 << 20;

impl Want {
    const FIRST: Want = Want {
        segment: 0,
        part: Part::Ledger,
        position: 0,
    };

    /// The position after a chunk, in a segment with this many entries and bytes.
    fn after(self, piece_bytes: usize, rows: u64, bytes: u64) -> Want {
        let position = self.position + piece_bytes as u64;
        let (part, segment) = match self.part {
            Part::Ledger if position < ledger_bytes(rows) => (Part::Ledger, self.segment),
            Part::Ledger if bytes > 0 => (Part::Log, self.segment),
            Part::Log if position < bytes => (Part::Log, self.segment),
            Part::Ledger | Part::Log => (Part::Ledger, self.segment + 1),
        };
        let same = (part, segment) == (self.part, self.segment);
        Want {
            segment,
            part,
            position: if same { position } else { 0 },
        }
    }
}

/// Cannot overflow, because [`check_manifest`] limits the count.
fn ledger_bytes(rows: u64) -> u64 {
    (rows + 1) * ROW_BYTES as u64
}

/// The sending side of a transfer.
#[derive(Debug)]
pub struct Outgoing {
    log: Log,
    offer: Bytes,
    /// Pinned, and mapped only when they are read. Their files may be longer than the manifest
    /// says.
    segments: Vec<Segment>,
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        let files = self.segments.drain(..).map(|segment| segment.file);
        let removals = files.filter(|file| file.unpin()).map(Job::Drop);
        self.log.0.engine.copies.push(removals.collect());
    }
}

impl Log {
    /// Prepares to send everything up to and including `upto`. Returns `None` if there is nothing
    /// to send. Blocks on the disk.
    ///
    /// # Errors
    /// If `upto` lies inside the base by now, or the files cannot be read.
    pub fn outgoing(
        &self,
        upto: EntryId,
        next_offset: i64,
    ) -> Result<Option<Outgoing>, FilesError> {
        let (mut segments, part, terms, start) = {
            let state = self.0.state.lock();
            let below = |s: &&Segment| s.last.index <= upto.index;
            let segments: Vec<Segment> = state.all_segments().take_while(below).cloned().collect();
            let part = state.first_part(upto);
            (segments, part, state.terms.clone(), state.first_offset())
        };
        if start >= next_offset {
            return Ok(None);
        }
        // A copied segment keeps its age. A part of the active segment is as new as its copy.
        let age = |s: &mut Segment| s.max_timestamp = s.age_for_copies();
        segments.iter_mut().for_each(age);
        // `upto` may lie inside a segment, because it was chosen by another replica, whose segments
        // end elsewhere.
        let part = self.0.noted(part)?;
        let segments: Vec<Segment> = segments.into_iter().chain(part).collect();
        if segments.last().is_none_or(|s| s.next_offset != next_offset) {
            return Err(FilesError::Outdated { next_offset });
        }
        if let Some(uncopied) = segments.iter().find(|s| s.file.written_rows() < s.rows) {
            // Starts the missing copies, so that the caller's retry finds them.
            self.0.engine.copies.mark();
            let path = uncopied.file.ledger_path.clone();
            return Err(ReadError::Moved { path }.into());
        }
        segments.iter().for_each(|segment| segment.file.pin());
        let terms: Vec<TermStart> = terms
            .into_iter()
            .filter(|t| t.index <= upto.index)
            .collect();
        Ok(Some(Outgoing {
            log: self.clone(),
            offer: encode_base(segments.iter(), &terms),
            segments,
        }))
    }

    /// Starts to receive the files of a manifest.
    ///
    /// # Errors
    /// If the manifest is invalid.
    pub fn incoming(&self, upto: EntryId, offer: &Bytes) -> Result<Incoming, FilesError> {
        let (segments, terms) =
            decode_base(offer).ok_or(FilesError::Offer("it does not decode"))?;
        check_offer(&segments)?;
        check_within_snapshot(&segments, &terms, upto)?;
        Ok(Incoming {
            log: self.clone(),
            upto,
            offer: Bytes::copy_from_slice(offer),
            segments,
            terms,
            next: Want::FIRST,
            growing: None,
            whole: Vec::new(),
        })
    }
}

impl Outgoing {
    pub fn offer(&self) -> &Bytes {
        &self.offer
    }

    /// The total size of the payloads.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|s| s.bytes).sum()
    }

    /// The position that follows a chunk of `bytes` bytes; `None` after the last chunk.
    pub fn after(&self, piece: Want, bytes: usize) -> Option<Want> {
        let segment = self.segments.get(piece.segment as usize)?;
        let next = piece.after(bytes, segment.rows, segment.bytes);
        ((next.segment as usize) < self.segments.len()).then_some(next)
    }

    /// Reads the chunk at a position, of at most `bytes_max`. Touches the disk.
    ///
    /// # Errors
    /// If the position does not exist, or the read fails. Corruption fences the log.
    pub fn piece(&self, want: Want, bytes_max: usize) -> Result<Bytes, FilesError> {
        let segment = self.segments.get(want.segment as usize);
        let Segment {
            file, rows, bytes, ..
        } = segment.ok_or(FilesError::NoSuchPlace(want))?;
        let (path, map, length) = match want.part {
            Part::Ledger => (
                &file.ledger_path,
                file.ledger_map(*rows),
                (*rows as usize + 1) * ROW_BYTES,
            ),
            Part::Log => (&file.log_path, file.log(*bytes), *bytes as usize),
        };
        let from = usize::try_from(want.position).unwrap_or(usize::MAX);
        if from >= length {
            return Err(FilesError::NoSuchPlace(want));
        }
        let to = length.min(from.saturating_add(bytes_max.max(1)));
        let map = self.log.0.noted(map)?;
        let _permit = self.log.0.engine.scheduler.admit_read((to - from) as u64);
        self.log.0.noted(load(path, &map, from..to))?;
        Ok(map.slice(from..to))
    }
}

/// The limits for one segment of a manifest.
const ROWS_MAX: u64 = 1 << 32;
const BYTES_MAX: u64 = 1 << 40;

/// Segments must follow each other, or a search by offset would miss entries.
fn check_offer(segments: &[SegmentImage]) -> Result<(), FilesError> {
    if segments.len() > SEGMENTS_MAX {
        return Err(FilesError::Offer("it has too many segments"));
    }
    let follows = |pair: &[SegmentImage]| match pair {
        [a, b] => a.next_offset <= b.base_offset && a.last.index < b.base_index,
        _ => true,
    };
    let ordered = |s: &SegmentImage| {
        let small = s.rows <= ROWS_MAX && s.bytes <= BYTES_MAX;
        let in_order = 0 <= s.base_offset && s.base_offset <= s.next_offset;
        // A segment cannot have more index entries than the Raft indexes that it spans.
        let entries = s.last.index.checked_sub(s.base_index);
        s.sealed && small && in_order && entries.is_some_and(|n| s.rows <= n.saturating_add(1))
    };
    if segments.windows(2).all(follows) && segments.iter().all(ordered) {
        Ok(())
    } else {
        Err(FilesError::Offer("its segments do not follow each other"))
    }
}

/// The Raft log continues after `upto`, so the manifest must not describe later entries.
fn check_within_snapshot(
    segments: &[SegmentImage],
    terms: &[TermStart],
    upto: EntryId,
) -> Result<(), FilesError> {
    if !terms.is_sorted_by(|a, b| a.index < b.index) {
        return Err(FilesError::Offer("its terms are out of order"));
    }
    let last_entry = segments.last().map(|segment| segment.last.index);
    if last_entry.max(terms.last().map(|term| term.index)) > Some(upto.index) {
        return Err(FilesError::Offer("it reaches beyond its snapshot"));
    }
    Ok(())
}

/// The receiving side of a transfer. Dropping it before the files are installed removes them.
#[derive(Debug)]
pub struct Incoming {
    log: Log,
    upto: EntryId,
    offer: Bytes,
    segments: Vec<SegmentImage>,
    terms: Vec<TermStart>,
    next: Want,
    growing: Option<NewFiles>,
    whole: Vec<Segment>,
}

impl Incoming {
    /// An empty set of files, for segments that an import writes locally.
    pub(super) fn empty(log: Log) -> Self {
        Self {
            log,
            upto: EntryId { term: 0, index: 0 },
            offer: Bytes::new(),
            segments: Vec::new(),
            terms: Vec::new(),
            next: Want::FIRST,
            growing: None,
            whole: Vec::new(),
        }
    }

    /// Takes over a durable segment, with the terms that begin in it.
    pub(super) fn add(&mut self, segment: Segment, terms: Vec<TermStart>) {
        self.upto = segment.last;
        self.whole.push(segment);
        self.terms.extend(terms);
    }

    /// The last entry that the snapshot stands for.
    pub fn upto(&self) -> EntryId {
        self.upto
    }

    /// Whether this is the transfer of the given manifest.
    pub fn is_of(&self, upto: EntryId, offer: &Bytes) -> bool {
        self.upto == upto && self.offer == *offer
    }

    /// The position of the next chunk; `None` if the transfer is complete.
    pub fn want(&self) -> Option<Want> {
        ((self.next.segment as usize) < self.segments.len()).then_some(self.next)
    }

    /// Writes the chunk that begins at `at`. A chunk at any position but the next is ignored.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// If it cannot be written, or a segment does not match the manifest.
    pub fn take(&mut self, at: Want, bytes: &[u8]) -> Result<(), FilesError> {
        let Some(want) = self.want().filter(|w| *w == at && !bytes.is_empty()) else {
            return Ok(());
        };
        let image = self.segments[want.segment as usize].clone();
        let room = match want.part {
            Part::Ledger => ledger_bytes(image.rows),
            Part::Log => image.bytes,
        } - want.position;
        if bytes.len() as u64 > room {
            return Err(FilesError::Offer("a piece is longer than its file"));
        }
        if self.growing.is_none() {
            let of = &self.log;
            of.0.engine.status.check()?;
            let files = NewFiles::create(of, image.base_offset, image.base_index)?;
            self.growing = Some(files);
        }
        let Some(growing) = &self.growing else {
            return Ok(());
        };
        let file = match want.part {
            Part::Ledger => &growing.ledger,
            Part::Log => &growing.log,
        };
        let piece = [IoSlice::new(bytes)];
        let written = file.write_all_at(&piece, want.position);
        written.map_err(|e| growing.failed(e))?;
        if want.part == Part::Log {
            growing.begin_sync(want.position..want.position + bytes.len() as u64)?;
        }
        self.next = want.after(bytes.len(), image.rows, image.bytes);
        if self.next.segment > want.segment {
            self.finish(&image)?;
        }
        Ok(())
    }

    /// Waits until the device has written the records received so far.
    ///
    /// # Errors
    /// If the sync fails. The copy must then be dropped.
    pub fn flush(&self) -> Result<(), FilesError> {
        Ok(self.growing.as_ref().map_or(Ok(()), NewFiles::sync_log)?)
    }

    /// Syncs a completely received segment, and checks it against the manifest.
    fn finish(&mut self, image: &SegmentImage) -> Result<(), FilesError> {
        let Some(growing) = self.growing.take() else {
            return Ok(());
        };
        let id = growing.segment.id;
        let synced = growing.sync().map_err(FilesError::from);
        let outcome = synced.and_then(|()| self.open(image, id));
        match outcome {
            Ok(segment) => {
                self.whole.push(segment);
                Ok(())
            }
            Err(error) => {
                growing.discard();
                Err(error)
            }
        }
    }

    fn open(&self, image: &SegmentImage, id: u64) -> Result<Segment, FilesError> {
        let image = SegmentImage {
            id,
            ..image.clone()
        };
        let segment = segment_of(&image, self.log.key(), &self.log.0.engine);
        check_content(&segment)?;
        Ok(segment)
    }

    /// The base, as stored in the operation that installs it.
    pub(crate) fn encoded(&self) -> Bytes {
        encode_base(self.whole.iter(), &self.terms)
    }

    pub(crate) fn into_base(mut self) -> Base {
        Base {
            segments: std::mem::take(&mut self.whole),
            terms: std::mem::take(&mut self.terms),
        }
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        let growing = self.growing.take().map(|g| g.segment);
        let whole = self.whole.drain(..).map(|s| s.file);
        whole.chain(growing).for_each(|file| discard(&file));
    }
}

/// Compares every index entry and payload with its checksum, and the whole segment with the
/// manifest.
fn check_content(segment: &Segment) -> Result<(), FilesError> {
    let mut next_offset = segment.file.base_offset;
    let mut position = 0;
    let ledger = segment.file.ledger(segment.rows)?;
    for ordinal in 0..segment.rows {
        let row = ledger.row(ordinal)?;
        let follows = row.base_offset >= next_offset && row.position == position;
        if !follows || row.index > segment.last.index || row.end_offset() > segment.next_offset {
            return Err(FilesError::Offer("a row does not fit into its segment"));
        }
        (next_offset, position) = (row.end_offset(), row.end_position());
    }
    if position != segment.bytes {
        return Err(FilesError::Offer(
            "a segment's rows and its bytes do not match",
        ));
    }
    if segment.rows > 0 {
        segment.file.check(&(0..segment.rows))?;
    }
    Ok(())
}
