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

use crate::checkpoint::format::{SegmentImage, decode_base, encode_base, open_segment};
use crate::copy_queue::CopierJob;
use crate::error::{FileTransferError, ReadError};
use crate::log::Log;
use crate::log::base::Base;
use crate::log::new_files::{NewFiles, discard};
use crate::log::state::{Segment, TermStart};
use crate::segment::index_format::INDEX_ENTRY_BYTES;
use crate::segment::load;
use crate::{EntryId, SegmentPart, TransferPosition};
use bytes::Bytes;
use std::io::IoSlice;

/// The limit for a manifest, far above the size of any real log.
const SEGMENTS_MAX: usize = 1 << 20;

impl TransferPosition {
    const FIRST: TransferPosition = TransferPosition {
        segment: 0,
        part: SegmentPart::Index,
        position: 0,
    };

    /// The position after a chunk, in a segment with this many entries and bytes.
    fn after(self, chunk_bytes: usize, entry_count: u64, bytes: u64) -> TransferPosition {
        let position = self.position + chunk_bytes as u64;
        let (part, segment) = match self.part {
            SegmentPart::Index if position < index_bytes(entry_count) => {
                (SegmentPart::Index, self.segment)
            }
            SegmentPart::Index if bytes > 0 => (SegmentPart::Log, self.segment),
            SegmentPart::Log if position < bytes => (SegmentPart::Log, self.segment),
            SegmentPart::Index | SegmentPart::Log => (SegmentPart::Index, self.segment + 1),
        };
        let same = (part, segment) == (self.part, self.segment);
        TransferPosition {
            segment,
            part,
            position: if same { position } else { 0 },
        }
    }
}

/// Cannot overflow, because [`check_manifest`] limits the count.
fn index_bytes(entry_count: u64) -> u64 {
    (entry_count + 1) * INDEX_ENTRY_BYTES as u64
}

/// The sending side of a transfer.
#[derive(Debug)]
pub struct OutgoingFiles {
    log: Log,
    manifest: Bytes,
    /// Pinned, and mapped only when they are read. Their files may be longer than the manifest
    /// says.
    segments: Vec<Segment>,
}

impl Drop for OutgoingFiles {
    fn drop(&mut self) {
        let files = self.segments.drain(..).map(|segment| segment.file);
        let removals = files.filter(|file| file.unpin()).map(CopierJob::Drop);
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
    ) -> Result<Option<OutgoingFiles>, FileTransferError> {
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
        let part = self.0.fence_on_damage(part)?;
        let segments: Vec<Segment> = segments.into_iter().chain(part).collect();
        if segments.last().is_none_or(|s| s.next_offset != next_offset) {
            return Err(FileTransferError::Outdated { next_offset });
        }
        if let Some(uncopied) = segments
            .iter()
            .find(|s| s.file.written_entries() < s.entry_count)
        {
            // Starts the missing copies, so that the caller's retry finds them.
            self.0.engine.copies.push_barrier();
            let path = uncopied.file.index_path.clone();
            return Err(ReadError::Moved { path }.into());
        }
        segments.iter().for_each(|segment| segment.file.pin());
        let terms: Vec<TermStart> = terms
            .into_iter()
            .filter(|t| t.index <= upto.index)
            .collect();
        Ok(Some(OutgoingFiles {
            log: self.clone(),
            manifest: encode_base(segments.iter(), &terms),
            segments,
        }))
    }

    /// Starts to receive the files of a manifest.
    ///
    /// # Errors
    /// If the manifest is invalid.
    pub fn incoming(
        &self,
        upto: EntryId,
        manifest: &Bytes,
    ) -> Result<IncomingFiles, FileTransferError> {
        let (segments, terms) = decode_base(manifest)
            .ok_or(FileTransferError::InvalidManifest("it does not decode"))?;
        check_manifest(&segments)?;
        check_within_snapshot(&segments, &terms, upto)?;
        Ok(IncomingFiles {
            log: self.clone(),
            upto,
            manifest: Bytes::copy_from_slice(manifest),
            segments,
            terms,
            next: TransferPosition::FIRST,
            receiving: None,
            complete: Vec::new(),
        })
    }
}

impl OutgoingFiles {
    pub fn manifest(&self) -> &Bytes {
        &self.manifest
    }

    /// The total size of the payloads.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|s| s.bytes).sum()
    }

    /// The position that follows a chunk of `bytes` bytes; `None` after the last chunk.
    pub fn after(&self, position: TransferPosition, bytes: usize) -> Option<TransferPosition> {
        let segment = self.segments.get(position.segment as usize)?;
        let next = position.after(bytes, segment.entry_count, segment.bytes);
        ((next.segment as usize) < self.segments.len()).then_some(next)
    }

    /// Reads the chunk at a position, of at most `bytes_max`. Touches the disk.
    ///
    /// # Errors
    /// If the position does not exist, or the read fails. Corruption fences the log.
    pub fn read_chunk(
        &self,
        at: TransferPosition,
        bytes_max: usize,
    ) -> Result<Bytes, FileTransferError> {
        let segment = self.segments.get(at.segment as usize);
        let Segment {
            file,
            entry_count,
            bytes,
            ..
        } = segment.ok_or(FileTransferError::InvalidPosition(at))?;
        let (path, map, length) = match at.part {
            SegmentPart::Index => (
                &file.index_path,
                file.index_map(*entry_count),
                (*entry_count as usize + 1) * INDEX_ENTRY_BYTES,
            ),
            SegmentPart::Log => (&file.log_path, file.log(*bytes), *bytes as usize),
        };
        let from = usize::try_from(at.position).unwrap_or(usize::MAX);
        if from >= length {
            return Err(FileTransferError::InvalidPosition(at));
        }
        let to = length.min(from.saturating_add(bytes_max.max(1)));
        let map = self.log.0.fence_on_damage(map)?;
        let _permit = self.log.0.engine.scheduler.admit_read((to - from) as u64);
        self.log.0.fence_on_damage(load(path, &map, from..to))?;
        Ok(map.slice(from..to))
    }
}

/// The limits for one segment of a manifest.
const ENTRIES_MAX: u64 = 1 << 32;
const BYTES_MAX: u64 = 1 << 40;

/// Segments must follow each other, or a search by offset would miss entries.
fn check_manifest(segments: &[SegmentImage]) -> Result<(), FileTransferError> {
    if segments.len() > SEGMENTS_MAX {
        return Err(FileTransferError::InvalidManifest(
            "it has too many segments",
        ));
    }
    let follows = |pair: &[SegmentImage]| match pair {
        [a, b] => a.next_offset <= b.base_offset && a.last.index < b.base_index,
        _ => true,
    };
    let ordered = |s: &SegmentImage| {
        let small = s.entry_count <= ENTRIES_MAX && s.bytes <= BYTES_MAX;
        let in_order = 0 <= s.base_offset && s.base_offset <= s.next_offset;
        // A segment cannot have more index entries than the Raft indexes that it spans.
        let entries = s.last.index.checked_sub(s.base_index);
        s.sealed
            && small
            && in_order
            && entries.is_some_and(|n| s.entry_count <= n.saturating_add(1))
    };
    if segments.windows(2).all(follows) && segments.iter().all(ordered) {
        Ok(())
    } else {
        Err(FileTransferError::InvalidManifest(
            "its segments do not follow each other",
        ))
    }
}

/// The Raft log continues after `upto`, so the manifest must not describe later entries.
fn check_within_snapshot(
    segments: &[SegmentImage],
    terms: &[TermStart],
    upto: EntryId,
) -> Result<(), FileTransferError> {
    if !terms.is_sorted_by(|a, b| a.index < b.index) {
        return Err(FileTransferError::InvalidManifest(
            "its terms are out of order",
        ));
    }
    let last_entry = segments.last().map(|segment| segment.last.index);
    if last_entry.max(terms.last().map(|term| term.index)) > Some(upto.index) {
        return Err(FileTransferError::InvalidManifest(
            "it reaches beyond its snapshot",
        ));
    }
    Ok(())
}

/// The receiving side of a transfer. Dropping it before the files are installed removes them.
#[derive(Debug)]
pub struct IncomingFiles {
    log: Log,
    upto: EntryId,
    manifest: Bytes,
    segments: Vec<SegmentImage>,
    terms: Vec<TermStart>,
    next: TransferPosition,
    receiving: Option<NewFiles>,
    complete: Vec<Segment>,
}

impl IncomingFiles {
    /// An empty set of files, for segments that an import writes locally.
    pub(super) fn empty(log: Log) -> Self {
        Self {
            log,
            upto: EntryId { term: 0, index: 0 },
            manifest: Bytes::new(),
            segments: Vec::new(),
            terms: Vec::new(),
            next: TransferPosition::FIRST,
            receiving: None,
            complete: Vec::new(),
        }
    }

    /// Takes over a durable segment, with the terms that begin in it.
    pub(super) fn add(&mut self, segment: Segment, terms: Vec<TermStart>) {
        self.upto = segment.last;
        self.complete.push(segment);
        self.terms.extend(terms);
    }

    /// The last entry that the snapshot stands for.
    pub fn upto(&self) -> EntryId {
        self.upto
    }

    /// Whether this is the transfer of the given manifest.
    pub fn matches(&self, upto: EntryId, manifest: &Bytes) -> bool {
        self.upto == upto && self.manifest == *manifest
    }

    /// The position of the next chunk; `None` if the transfer is complete.
    pub fn next_position(&self) -> Option<TransferPosition> {
        ((self.next.segment as usize) < self.segments.len()).then_some(self.next)
    }

    /// Writes the chunk that begins at `at`. A chunk at any position but the next is ignored.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// If it cannot be written, or a segment does not match the manifest.
    pub fn write_chunk(
        &mut self,
        at: TransferPosition,
        bytes: &[u8],
    ) -> Result<(), FileTransferError> {
        let Some(expected) = self
            .next_position()
            .filter(|w| *w == at && !bytes.is_empty())
        else {
            return Ok(());
        };
        let image = self.segments[expected.segment as usize].clone();
        let remaining = match expected.part {
            SegmentPart::Index => index_bytes(image.entry_count),
            SegmentPart::Log => image.bytes,
        } - expected.position;
        if bytes.len() as u64 > remaining {
            return Err(FileTransferError::InvalidManifest(
                "a piece is longer than its file",
            ));
        }
        if self.receiving.is_none() {
            let log = &self.log;
            log.0.engine.status.check()?;
            let files = NewFiles::create(log, image.base_offset, image.base_index)?;
            self.receiving = Some(files);
        }
        let Some(receiving) = &self.receiving else {
            return Ok(());
        };
        let file = match expected.part {
            SegmentPart::Index => &receiving.index_file,
            SegmentPart::Log => &receiving.log,
        };
        let chunk = [IoSlice::new(bytes)];
        let written = file.write_all_at(&chunk, expected.position);
        written.map_err(|e| receiving.failed(e))?;
        if expected.part == SegmentPart::Log {
            receiving.start_writeback(expected.position..expected.position + bytes.len() as u64)?;
        }
        self.next = expected.after(bytes.len(), image.entry_count, image.bytes);
        if self.next.segment > expected.segment {
            self.finish(&image)?;
        }
        Ok(())
    }

    /// Waits until the device has written the records received so far.
    ///
    /// # Errors
    /// If the sync fails. The copy must then be dropped.
    pub fn flush(&self) -> Result<(), FileTransferError> {
        Ok(self.receiving.as_ref().map_or(Ok(()), NewFiles::sync_log)?)
    }

    /// Syncs a completely received segment, and checks it against the manifest.
    fn finish(&mut self, image: &SegmentImage) -> Result<(), FileTransferError> {
        let Some(receiving) = self.receiving.take() else {
            return Ok(());
        };
        let id = receiving.segment.id;
        let synced = receiving.sync().map_err(FileTransferError::from);
        let outcome = synced.and_then(|()| self.open(image, id));
        match outcome {
            Ok(segment) => {
                self.complete.push(segment);
                Ok(())
            }
            Err(error) => {
                receiving.discard();
                Err(error)
            }
        }
    }

    fn open(&self, image: &SegmentImage, id: u64) -> Result<Segment, FileTransferError> {
        let image = SegmentImage {
            id,
            ..image.clone()
        };
        let segment = open_segment(&image, self.log.key(), &self.log.0.engine);
        check_content(&segment)?;
        Ok(segment)
    }

    /// The base, as stored in the operation that installs it.
    pub(crate) fn encoded(&self) -> Bytes {
        encode_base(self.complete.iter(), &self.terms)
    }

    pub(crate) fn into_base(mut self) -> Base {
        Base {
            segments: std::mem::take(&mut self.complete),
            terms: std::mem::take(&mut self.terms),
        }
    }
}

impl Drop for IncomingFiles {
    fn drop(&mut self) {
        let receiving = self.receiving.take().map(|g| g.segment);
        let complete = self.complete.drain(..).map(|s| s.file);
        complete.chain(receiving).for_each(|file| discard(&file));
    }
}

/// Compares every index entry and payload with its checksum, and the whole segment with the
/// manifest.
fn check_content(segment: &Segment) -> Result<(), FileTransferError> {
    let mut next_offset = segment.file.base_offset;
    let mut position = 0;
    let segment_index = segment.file.index(segment.entry_count)?;
    for ordinal in 0..segment.entry_count {
        let index_entry = segment_index.entry(ordinal)?;
        let follows = index_entry.base_offset >= next_offset && index_entry.position == position;
        if !follows
            || index_entry.index > segment.last.index
            || index_entry.end_offset() > segment.next_offset
        {
            return Err(FileTransferError::InvalidManifest(
                "a row does not fit into its segment",
            ));
        }
        (next_offset, position) = (index_entry.end_offset(), index_entry.end_position());
    }
    if position != segment.bytes {
        return Err(FileTransferError::InvalidManifest(
            "a segment's rows and its bytes do not match",
        ));
    }
    if segment.entry_count > 0 {
        segment.file.check(&(0..segment.entry_count))?;
    }
    Ok(())
}
