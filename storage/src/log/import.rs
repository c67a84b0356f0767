//! Builds the files of a snapshot from records that come from outside, such as a backup. Offsets and terms are preserved.

use crate::error::RewriteError;
use crate::log::Log;
use crate::log::segment_writer::SegmentWriter;
use crate::log::state::TermStart;
use crate::log::transfer::IncomingFiles;
use crate::segment::index_format::IndexEntry;
use crate::{EntryId, LogEntryKind};
use std::ops::Range;

/// The log is unchanged until the result is passed to [`Log::install_snapshot`]. Dropping either removes the files.
/// All methods block on the disk.
#[derive(Debug)]
pub struct Importer {
    log: Log,
    segment_bytes: u64,
    sealed: IncomingFiles,
    active: Option<SegmentWriter>,
    /// The terms that begin in the active segment.
    terms: Vec<TermStart>,
    last: EntryId,
    next_offset: i64,
}

impl Log {
    /// Starts an import of records from `start_offset` on. The first entry may begin below it.
    pub fn importer(&self, start_offset: i64) -> Importer {
        let sealed = IncomingFiles::empty(self.clone());
        Importer {
            log: self.clone(),
            segment_bytes: self.0.state.lock().options.segment_bytes.into(),
            last: sealed.upto(),
            sealed,
            active: None,
            terms: Vec::new(),
            next_offset: start_offset,
        }
    }
}

impl Importer {
    /// Adds the next entry. There may be a gap before its offsets. A term below the previous entry's is raised to it.
    ///
    /// # Errors
    /// If the offsets are empty or overlap the previous entry's, or the entry cannot be written.
    pub fn push(
        &mut self,
        term: u64,
        offsets: Range<i64>,
        max_timestamp: i64,
        payload: &[u8],
    ) -> Result<(), RewriteError> {
        let is_first = self.last.index == 0;
        let follows =
            offsets.end > self.next_offset && (is_first || offsets.start >= self.next_offset);
        let records = u32::try_from(offsets.end.saturating_sub(offsets.start));
        let (true, Ok(records @ 1..)) = (follows, records) else {
            return Err(RewriteError::Order {
                expected: self.next_offset.unsigned_abs()..=u64::MAX,
                found: offsets.start.unsigned_abs(),
            });
        };
        let bytes = self.active.as_ref().map_or(0, SegmentWriter::bytes);
        if bytes + payload.len() as u64 > self.segment_bytes {
            self.seal()?;
        }
        let (term, index) = (term.max(self.last.term), self.last.index + 1);
        let writer = match &mut self.active {
            Some(writer) => writer,
            none => none.insert(SegmentWriter::create(
                &self.log,
                self.next_offset.min(offsets.start),
                index,
            )?),
        };
        let index_entry = IndexEntry {
            index,
            term,
            base_offset: offsets.start,
            records,
            max_timestamp,
            kind: LogEntryKind::Data,
            position: 0,
            length: 0,
            payload_crc: 0,
        };
        writer.push(index_entry, payload)?;
        if is_first || term > self.last.term {
            self.terms.push(TermStart {
                term,
                index,
                offset: offsets.start,
            });
        }
        (self.last, self.next_offset) = (index_entry.id(), offsets.end);
        Ok(())
    }

    /// The durable files of a log that continues at `next_offset`, or after the last entry if that is later.
    /// `None` if nothing was added.
    ///
    /// # Errors
    /// If the last segment cannot be written.
    pub fn finish(mut self, next_offset: i64) -> Result<Option<IncomingFiles>, RewriteError> {
        self.next_offset = self.next_offset.max(next_offset);
        self.seal()?;
        Ok((self.last.index > 0).then_some(self.sealed))
    }

    fn seal(&mut self) -> Result<(), RewriteError> {
        if let Some(mut writer) = self.active.take() {
            let segment = writer.seal(self.last, self.next_offset)?;
            self.sealed.add(segment, std::mem::take(&mut self.terms));
            writer.keep_files();
        }
        Ok(())
    }
}
