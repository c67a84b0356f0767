//! Reads entries by offset or by Raft index, from the segments' memory maps and from the tail.
//!
//! A read returns whole, consecutive entries, up to the caller's limit. Checksums are verified for
//! every index entry, for every payload that goes to a replica or through [`Log::read_verified`],
//! and once for every payload from before this start.
//!
//! Maps are read without the log's lock, so a page fault never stalls an append.

mod by_index;

use crate::error::ReadError;
use crate::log::Log;
use crate::log::inner::LogInner;
use crate::log::state::{Segment, State, TailEntry};
use crate::scheduler::IoPermit;
use crate::segment::ledger::Row;
use crate::segment::{Ledger, SegmentFile, load};
use crate::vfs::Mapped;
use crate::wal::group::to_entry;
use crate::{Entry, Kind};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Segments are rarely replaced, so a read seldom needs even one retry.
const READ_TRIES: usize = 8;

/// How far beyond an entry a read by index looks for pages that are not cached.
const PROBE_BYTES_MAX: usize = 1 << 20;

/// Bytes to send, in order of offset; the first entry contains the offset asked for.
#[derive(Debug, Clone)]
pub struct ReadPlan {
    /// Concatenated, the slices are whole entries. A single slice need not be: an entry that is still in memory comes as
    /// two, its head and its body.
    pub slices: Vec<Bytes>,
    pub bytes: usize,
    pub next_offset: i64,
    /// False if some of it is not in memory, or not checked yet: call [`ReadPlan::warm`] first, where
    /// blocking is allowed.
    pub resident: bool,
    cold: Vec<Piece>,
}

#[derive(Debug, Clone)]
struct Piece {
    log: Log,
    file: Arc<SegmentFile>,
    map: Mapped,
    bytes: Range<usize>,
    ordinals: Range<u64>,
    /// Whether payloads are checked even if that was done before.
    verifies: bool,
}

impl Piece {
    fn check(&self) -> Result<(), ReadError> {
        // The caller has made sure that the range is in memory.
        let mut loaded = self.bytes.end;
        if !self.verifies {
            return self.file.check_loaded(&self.ordinals, loaded);
        }
        let ledger = self.file.ledger(self.ordinals.end)?;
        self.ordinals.clone().try_for_each(|ordinal| {
            self.file
                .check_payload(&ledger.row(ordinal)?, &self.map, &mut loaded)
        })
    }
}

impl ReadPlan {
    fn new(offset: i64) -> Self {
        Self {
            slices: Vec::new(),
            bytes: 0,
            next_offset: offset,
            resident: true,
            cold: Vec::new(),
        }
    }

    /// Reads ahead and checks what is not in memory. Blocks on the disk.
    ///
    /// # Errors
    /// If a payload cannot be read, or does not match its checksum: the slices must not be used.
    pub fn warm(&self) -> Result<(), ReadError> {
        let scheduler = self.cold.first().map(|piece| &piece.log.0.engine.scheduler);
        let _permit = scheduler.and_then(|scheduler| scheduler.admit_read(self.bytes as u64));
        for piece in &self.cold {
            piece.map.prefetch(piece.bytes.clone());
        }
        for piece in &self.cold {
            let loaded = load(&piece.file.log_path, &piece.map, piece.bytes.clone());
            let checked = loaded.and_then(|()| piece.check());
            piece.log.0.noted(checked)?;
        }
        Ok(())
    }

    fn push(&mut self, slice: Bytes) {
        if !slice.is_empty() {
            self.bytes += slice.len();
            self.slices.push(slice);
        }
    }
}

/// How much a read may return.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limit {
    offset: i64,
    bytes: usize,
    at_least_one: bool,
    verifies: bool,
}

impl Limit {
    fn takes(&self, row: &Row, so_far: usize) -> bool {
        let length = row.length as usize;
        row.base_offset < self.offset
            && (so_far.saturating_add(length) <= self.bytes || (self.at_least_one && so_far == 0))
    }
}

/// Where an entry is.
enum Place {
    Tail,
    Segment(Segment),
    Nowhere,
}

fn place_of(state: &State, index: u64) -> Place {
    if state.last.is_none_or(|last| index > last.index) || index < state.first_index() {
        Place::Nowhere
    } else if state.tail_first().is_some_and(|first| index >= first) {
        Place::Tail
    } else {
        state.segment_of(index).map_or(Place::Nowhere, |at| {
            Place::Segment(state.segments[at].clone())
        })
    }
}

/// Whether no entry before the tail ends after `offset`.
fn is_in_tail(state: &State, offset: i64) -> bool {
    offset >= state.start_offset
        && state
            .tail
            .front()
            .is_some_and(|t| t.row.base_offset <= offset)
}

/// The first segment that ends after `offset`, unless the tail serves that offset.
fn segment_to_read(state: &State, offset: i64) -> Option<Segment> {
    if is_in_tail(state, offset) {
        return None;
    }
    let before = |s: &Segment| s.next_offset <= offset;
    let in_base = state.base.get(state.base.partition_point(before));
    in_base
        .or_else(|| state.segments.get(state.segments.partition_point(before)))
        .cloned()
}

/// Entries of the tail from an index on.
fn tail_from(state: &State, index: u64) -> impl Iterator<Item = &TailEntry> {
    let first = state.tail_first().unwrap_or(index);
    let skip = index.saturating_sub(first) as usize;
    state.tail.iter().skip(skip)
}

impl Segment {
    /// The number of entries that belong to the log and are in the files. Called after the state
    /// was read, it covers every entry that was not in the tail then.
    fn readable_rows(&self) -> u64 {
        self.rows.min(self.file.written_rows())
    }

    /// The bytes from the entry that contains `offset` to the segment's end.
    fn bytes_from(&self, offset: i64) -> Result<u64, ReadError> {
        let (rows, ledger) = self.readable()?;
        match ledger.partition_point(0, |r| r.end_offset() <= offset)? {
            at if at < rows => Ok(self.bytes.saturating_sub(ledger.row(at)?.position)),
            _ => Ok(0),
        }
    }

    pub fn readable(&self) -> Result<(u64, Ledger), ReadError> {
        let rows = self.readable_rows();
        Ok((rows, self.file.ledger(rows)?))
    }
}

impl LogInner {
    /// Passes a result on, and fences the log if it reports corruption.
    pub fn noted<T>(&self, result: Result<T, ReadError>) -> Result<T, ReadError> {
        if let Err(ReadError::Damaged(damage)) = &result {
            self.fence(damage);
        }
        result
    }

    pub fn known<T>(&self, result: Result<T, ReadError>) -> Option<T> {
        self.noted(result).ok()
    }

    /// Reads, and tries again if a segment was replaced between reading the state and its file.
    /// Damage fences the log.
    fn read_steadily<T>(
        &self,
        mut read: impl FnMut() -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let mut outcome = read();
        for _ in 1..READ_TRIES {
            if !matches!(outcome, Err(ReadError::Moved { .. })) {
                break;
            }
            outcome = read();
        }
        self.noted(outcome)
    }

    fn refuse_fenced(&self) -> Result<(), ReadError> {
        match &self.state.lock().fenced {
            Some(damage) => Err(damage.clone().into()),
            None => Ok(()),
        }
    }

    /// The first entry for which `before` is false; `before` is true for a prefix of the log.
    fn search(
        &self,
        segment_before: impl Fn(&Segment) -> bool,
        before: impl Fn(&Row) -> bool,
    ) -> Result<Option<Row>, ReadError> {
        let segment = {
            let state = self.state.lock();
            if state.tail.front().is_some_and(|t| before(&t.row)) || state.segments.is_empty() {
                let at = state.tail.partition_point(|t| before(&t.row));
                return Ok(state.tail.get(at).map(|t| t.row));
            }
            let at = state.segments.partition_point(&segment_before);
            match state.segments.get(at) {
                Some(segment) => segment.clone(),
                None => return Ok(None),
            }
        };
        let from = self.first_present(&segment);
        if segment.readable_rows() == 0 {
            // Nothing of it is in a file yet, so the entry is in the tail.
            return self.row_at_or_after(segment.file.base_index + from);
        }
        let (rows, ledger) = segment.readable()?;
        let at = ledger.partition_point(from.min(rows), &before)?;
        if at < rows {
            return ledger.row(at).map(Some);
        }
        // `before` is true for all entries in the files, so the next entry is the result. It is in
        // the tail, or in the files if it was copied since. A purge may have gone past the entries
        // in the files, hence `max`.
        self.row_at_or_after(segment.file.base_index + rows.max(from))
    }

    fn row_at_or_after(&self, index: u64) -> Result<Option<Row>, ReadError> {
        self.state.lock().row(index)
    }

    fn first_present(&self, segment: &Segment) -> u64 {
        let first = self.state.lock().first_index();
        first.saturating_sub(segment.file.base_index)
    }

    pub fn find_offset(&self, offset: i64) -> Result<Option<Row>, ReadError> {
        let state = self.state.lock();
        if is_in_tail(&state, offset) {
            let at = state.tail.partition_point(|t| t.row.end_offset() <= offset);
            return Ok(state.tail.get(at).map(|t| t.row));
        }
        drop(state);
        self.search(|s| s.next_offset <= offset, |r| r.end_offset() <= offset)
    }

    /// Adds what the tail has from `index` on.
    fn gather_tail(state: &State, index: u64, limit: &Limit, plan: &mut ReadPlan) {
        for entry in tail_from(state, index) {
            if !limit.takes(&entry.row, plan.bytes) {
                return;
            }
            plan.push(entry.head.clone());
            plan.push(entry.body.clone());
            plan.next_offset = entry.row.end_offset();
        }
    }

    /// Adds a segment's entries from the ordinal `from` on. Returns the ordinal at which it
    /// stopped, if the read can continue in the next segment.
    pub fn gather_segment(
        self: &Arc<Self>,
        segment: &Segment,
        from: u64,
        limit: &Limit,
        plan: &mut ReadPlan,
    ) -> Result<Option<u64>, ReadError> {
        let (rows, ledger) = segment.readable()?;
        let first = ledger.row(from)?;
        if !limit.takes(&first, plan.bytes) {
            return Ok(None);
        }
        let room = limit.bytes.saturating_sub(plan.bytes) as u64;
        let mut end_position = first
            .position
            .saturating_add(room.max(u64::from(first.length)));
        if limit.at_least_one && plan.bytes == 0 && first.length == 0 {
            // A control entry has no bytes: the next entry that has some is the one that is always
            // returned.
            let lead = ledger.partition_point(from, |r| r.end_position() == first.position)?;
            if lead < rows {
                end_position = end_position.max(ledger.row(lead)?.end_position());
            }
        }
        let to = ledger.partition_point(from + 1, |r| {
            r.base_offset < limit.offset && r.end_position() <= end_position
        })?;
        let last = ledger.row(to - 1)?;
        let range = first.position as usize..last.end_position() as usize;
        if !range.is_empty() {
            let map = segment.file.log(last.end_position())?;
            let piece = Piece {
                log: Log(self.clone()),
                file: segment.file.clone(),
                map,
                bytes: range,
                ordinals: from..to,
                verifies: limit.verifies,
            };
            self.add_piece(piece, plan)?;
        }
        plan.next_offset = last.end_offset();
        Ok((to == rows).then_some(to))
    }

    /// Checks a cached range at once, and leaves any other to [`ReadPlan::warm`]. While maps are
    /// scarce, the range is loaded and copied instead, which may block.
    fn add_piece(&self, piece: Piece, plan: &mut ReadPlan) -> Result<(), ReadError> {
        let range = piece.bytes.clone();
        if self.engine.open_files.may_lend_maps() {
            plan.push(piece.map.slice(range.clone()));
            if !piece.map.resident(range) {
                plan.resident = false;
                plan.cold.push(piece);
                return Ok(());
            }
        } else {
            load(&piece.file.log_path, &piece.map, range.clone())?;
            plan.push(Bytes::copy_from_slice(&piece.map[range]));
        }
        if piece.verifies || piece.file.is_unchecked(&piece.ordinals) {
            piece.check()?;
        }
        Ok(())
    }

    fn gather(
        self: &Arc<Self>,
        from: u64,
        limit: &Limit,
        plan: &mut ReadPlan,
    ) -> Result<(), ReadError> {
        let mut next = Some(from);
        while let Some(index) = next {
            let segment = {
                let state = self.state.lock();
                match place_of(&state, index) {
                    Place::Nowhere => return Ok(()),
                    Place::Tail => {
                        Self::gather_tail(&state, index, limit, plan);
                        return Ok(());
                    }
                    Place::Segment(segment) => segment,
                }
            };
            let base_index = segment.file.base_index;
            let stopped = self.gather_segment(&segment, index - base_index, limit, plan)?;
            next = stopped.map(|row| base_index + row);
        }
        Ok(())
    }

    /// Waits for the disk's I/O window, unless the entry's payload and the bytes `ahead` of it are
    /// cached.
    fn admit_if_cold(&self, map: &Mapped, row: &Row, ahead: usize) -> Option<IoPermit<'_>> {
        let scheduler = &self.engine.scheduler;
        let end = row.end_position() as usize + ahead.min(PROBE_BYTES_MAX);
        let range = row.position as usize..end.min(map.len());
        if !scheduler.protects() || map.resident(range.clone()) {
            return None;
        }
        scheduler.admit_read(range.len() as u64)
    }

    /// Entries of one segment from `index` on, with their payloads checked.
    fn entries_of(
        &self,
        segment: &Segment,
        range: Range<u64>,
        budget: &mut Budget,
        entries: &mut Vec<Entry>,
    ) -> Result<(), ReadError> {
        let base = segment.file.base_index;
        let (rows, ledger) = segment.readable()?;
        ledger.load(range.start - base)?;
        let mut loaded: usize = 0;
        let mut permit: Option<IoPermit<'_>> = None;
        for ordinal in range.start - base..rows.min(range.end - base) {
            let row = ledger.row(ordinal)?;
            if !budget.takes(row.length as usize) {
                return Ok(());
            }
            let entry = match row.kind {
                Kind::Data => {
                    let log = segment.file.log(row.end_position())?;
                    if permit.is_none() && row.end_position() > loaded as u64 {
                        permit = self.admit_if_cold(&log, &row, budget.left);
                    }
                    segment.file.check_payload(&row, &log, &mut loaded)?;
                    let range = row.position as usize..row.end_position() as usize;
                    let body = match self.engine.open_files.may_lend_maps() {
                        true => log.slice(range),
                        false => Bytes::copy_from_slice(&log[range]),
                    };
                    to_entry(&row, Bytes::new(), body)
                }
                Kind::Control(_) => match self.state.lock().control.get(&row.index) {
                    Some(body) => to_entry(&row, Bytes::new(), body.clone()),
                    // Purged or truncated since.
                    None => return Ok(()),
                },
            };
            entries.push(entry);
        }
        Ok(())
    }

    fn read_entries(
        &self,
        from: u64,
        to: u64,
        budget: &mut Budget,
    ) -> Result<Vec<Entry>, ReadError> {
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let next = from + entries.len() as u64;
            if next >= to || budget.spent {
                return Ok(entries);
            }
            let segment = {
                let state = self.state.lock();
                match place_of(&state, next) {
                    Place::Nowhere => return Ok(entries),
                    Place::Tail => {
                        tail_entries(&state, next, to, budget, &mut entries);
                        return Ok(entries);
                    }
                    Place::Segment(segment) => segment,
                }
            };
            let before = entries.len();
            self.entries_of(&segment, next..to, budget, &mut entries)?;
            if entries.len() == before {
                return Ok(entries);
            }
        }
    }
}

fn tail_entries(state: &State, from: u64, to: u64, budget: &mut Budget, entries: &mut Vec<Entry>) {
    for tail in tail_from(state, from).take_while(|t| t.row.index < to) {
        let entry = match tail.row.kind {
            Kind::Data => to_entry(&tail.row, tail.head.clone(), tail.body.clone()),
            Kind::Control(_) => {
                let body = state.control.get(&tail.row.index).cloned();
                to_entry(&tail.row, Bytes::new(), body.unwrap_or_default())
            }
        };
        if !budget.takes(entry.head.len() + entry.body.len()) {
            return;
        }
        entries.push(entry);
    }
}

/// Bytes that may still be returned; the first entry is always allowed.
struct Budget {
    left: usize,
    fresh: bool,
    spent: bool,
}

impl Budget {
    fn takes(&mut self, bytes: usize) -> bool {
        if !self.fresh && bytes > self.left {
            self.spent = true;
            return false;
        }
        self.fresh = false;
        self.left = self.left.saturating_sub(bytes);
        true
    }
}

impl Log {
    /// Entries `from..to`, at most `max_bytes` of payload but at least one if there is any.
    ///
    /// # Errors
    /// If they are purged, damaged or cannot be read.
    pub fn entries(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<Entry>, ReadError> {
        self.0.refuse_fenced()?;
        self.0.read_steadily(|| {
            let first = self.0.state.lock().first_index();
            if from < first && from < to {
                return Err(ReadError::Purged { index: from, first });
            }
            let mut budget = Budget {
                left: max_bytes,
                fresh: true,
                spent: false,
            };
            self.0.read_entries(from, to, &mut budget)
        })
    }

    /// Whether [`Log::read`] and [`Log::read_verified`] can plan this read from memory. If not, call them where blocking is
    /// allowed. Like [`ReadPlan::resident`], this is a hint: the kernel may evict a page at any time.
    pub fn can_plan_without_io(&self, mut offset: i64, max_bytes: usize) -> bool {
        let mut left = max_bytes as u64;
        loop {
            let Some(segment) = segment_to_read(&self.0.state.lock(), offset) else {
                return true;
            };
            if !self.0.engine.open_files.may_lend_maps() || !segment.file.is_index_cached() {
                return false;
            }
            if !segment.sealed {
                return true;
            }
            match segment.bytes_from(offset) {
                Ok(bytes) if bytes > left => return true,
                Ok(bytes) => (offset, left) = (segment.next_offset, left - bytes),
                // The read reports it.
                Err(_) => return false,
            }
        }
    }

    /// Plans a read of whole data entries from the one that contains `offset` up to `limit_offset`.
    ///
    /// # Errors
    /// If the offset is outside the log, or what is there is damaged or cannot be read.
    pub fn read(
        &self,
        offset: i64,
        limit_offset: i64,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<ReadPlan, ReadError> {
        self.0.refuse_fenced()?;
        let limit = Limit {
            offset: limit_offset,
            bytes: max_bytes,
            at_least_one,
            verifies: false,
        };
        self.0.read_steadily(|| self.plan(offset, &limit))
    }

    /// As [`Log::read`] with `at_least_one`, and compares every payload from a file with its checksum.
    /// For callers that interpret the bytes, or pass them to a client that has no checksum for them.
    ///
    /// # Errors
    /// As [`Log::read`]. Damage fences the log.
    pub fn read_verified(
        &self,
        offset: i64,
        limit_offset: i64,
        max_bytes: usize,
    ) -> Result<ReadPlan, ReadError> {
        self.0.refuse_fenced()?;
        let limit = Limit {
            offset: limit_offset,
            bytes: max_bytes,
            at_least_one: true,
            verifies: true,
        };
        self.0.read_steadily(|| self.plan(offset, &limit))
    }

    fn plan(&self, offset: i64, limit: &Limit) -> Result<ReadPlan, ReadError> {
        self.0.has_readers.store(true, Ordering::Relaxed);
        let bounds = self.bounds();
        if offset < bounds.start_offset || offset > bounds.end_offset {
            return Err(ReadError::OutOfRange {
                offset,
                start: bounds.start_offset,
                end: bounds.end_offset,
            });
        }
        let mut plan = ReadPlan::new(offset);
        if offset >= limit.offset {
            return Ok(plan);
        }
        let mut offset = offset;
        loop {
            match self.0.gather_base(offset, limit, &mut plan)? {
                None => return Ok(plan),
                Some(above) => offset = above,
            }
            if let Ok(found) = self.0.find_above(offset)? {
                if let Some(row) = found {
                    self.0.gather(row.index, limit, &mut plan)?;
                }
                return Ok(plan);
            }
        }
    }

    /// The entry that contains an offset, or the next one if there is a hole.
    pub fn row_at_offset(&self, offset: i64) -> Option<Row> {
        let start = self.0.state.lock().first_offset();
        if offset < start {
            return None;
        }
        let found = self.0.read_steadily(|| self.0.find(offset));
        found.ok().flatten()
    }

    /// As [`Log::try_row_at_time`], but also `None` if the index cannot be read.
    pub fn row_at_time(&self, timestamp: i64, from_offset: i64) -> Option<Row> {
        self.try_row_at_time(timestamp, from_offset).ok().flatten()
    }

    /// The first entry that ends after `from_offset` and has a record of `timestamp` or later.
    ///
    /// # Errors
    /// If a segment's index is damaged or cannot be read.
    pub fn try_row_at_time(
        &self,
        timestamp: i64,
        from_offset: i64,
    ) -> Result<Option<Row>, ReadError> {
        let may = |s: &Segment| s.max_timestamp >= timestamp;
        self.0.read_steadily(|| {
            self.0.scan(from_offset, i64::MAX, may, |row, _| {
                row.max_timestamp >= timestamp
            })
        })
    }

    /// As [`Log::try_row_max_time`], but also `None` if the index cannot be read.
    pub fn row_max_time(&self, from_offset: i64, limit_offset: i64) -> Option<Row> {
        self.try_row_max_time(from_offset, limit_offset)
            .ok()
            .flatten()
    }

    /// Of the entries between two offsets, the first one with the largest timestamp.
    ///
    /// # Errors
    /// If a segment's index is damaged or cannot be read.
    pub fn try_row_max_time(
        &self,
        from_offset: i64,
        limit_offset: i64,
    ) -> Result<Option<Row>, ReadError> {
        self.0.read_steadily(|| {
            let mut best: Option<Row> = None;
            let newest = |row: &Row, _| {
                if best.is_none_or(|b| row.max_timestamp > b.max_timestamp) {
                    best = Some(*row);
                }
                false
            };
            self.0.scan(from_offset, limit_offset, |_| true, newest)?;
            Ok(best)
        })
    }

    /// The first `limit` index entries of data entries that end after `from_offset` and begin
    /// before `limit_offset`. Reads no payloads.
    ///
    /// # Errors
    /// If a segment's index is damaged or cannot be read.
    pub fn rows(
        &self,
        from_offset: i64,
        limit_offset: i64,
        most: usize,
    ) -> Result<Vec<Row>, ReadError> {
        self.0.read_steadily(|| {
            let mut found = Vec::new();
            let collect = |row: &Row, _| {
                found.push(*row);
                found.len() >= most
            };
            self.0.scan(from_offset, limit_offset, |_| true, collect)?;
            found.truncate(most);
            Ok(found)
        })
    }

    /// The first `limit` index entries with a payload of `length` bytes that end after
    /// `from_offset` and begin before `limit_offset`.
    ///
    /// # Errors
    /// If a segment's index is damaged or cannot be read.
    pub fn rows_of_length(
        &self,
        length: usize,
        from_offset: i64,
        limit_offset: i64,
        most: usize,
    ) -> Result<Vec<Row>, ReadError> {
        self.0.read_steadily(|| {
            let mut found = Vec::new();
            let fits = |row: &Row, _| {
                if row.length as usize == length {
                    found.push(*row);
                }
                found.len() >= most
            };
            self.0.scan(from_offset, limit_offset, |_| true, fits)?;
            Ok(found)
        })
    }
}

impl LogInner {
    /// The first entry with records in a range of offsets that `matches` accepts. Segments that
    /// `may_match` rejects are skipped.
    fn scan(
        &self,
        from_offset: i64,
        limit_offset: i64,
        may: impl Fn(&Segment) -> bool,
        mut wanted: impl FnMut(&Row, i64) -> bool,
    ) -> Result<Option<Row>, ReadError> {
        let before = |row: &Row| row.end_offset() <= from_offset;
        let (base, segments, tail, tail_first, first) = {
            let state = self.state.lock();
            let skipped = state.tail.partition_point(|t| before(&t.row));
            let rows = state.tail.range(skipped..).map(|t| t.row);
            let tail: Vec<Row> = rows.take_while(|r| r.base_offset < limit_offset).collect();
            let tail_first = state.tail_first().unwrap_or(u64::MAX);
            let (base, segments) = (state.base.clone(), state.segments.clone());
            (base, segments, tail, tail_first, state.first_index())
        };
        let mut hit = |row: &Row| {
            let inside = !before(row) && row.base_offset < limit_offset;
            let holds = row.records > 0 && row.length > 0;
            holds && inside && wanted(row, from_offset)
        };
        for segment in base {
            let between =
                segment.next_offset > from_offset && segment.file.base_offset < limit_offset;
            if between && may(&segment) {
                let (rows, ledger) = segment.whole()?;
                for ordinal in ledger.partition_point(0, before)?..rows {
                    let row = ledger.row(ordinal)?;
                    if row.base_offset >= limit_offset {
                        return Ok(None);
                    }
                    if hit(&row) {
                        return Ok(Some(row));
                    }
                }
            }
        }
        let mut hit = |row: &Row| row.index >= first && hit(row);
        for segment in segments {
            let wanted = segment.next_offset > from_offset
                && segment.file.base_offset < limit_offset
                && segment.file.base_index < tail_first
                && may(&segment);
            // What was purged before it was copied leaves a segment that has no file yet.
            if wanted && segment.readable_rows() > 0 {
                let (rows, ledger) = segment.readable()?;
                let end = rows.min(tail_first - segment.file.base_index);
                for ordinal in ledger.partition_point(0, before)?..end {
                    let row = ledger.row(ordinal)?;
                    if row.base_offset >= limit_offset {
                        return Ok(None);
                    }
                    if hit(&row) {
                        return Ok(Some(row));
                    }
                }
            }
        }
        Ok(tail.into_iter().find(|row| hit(row)))
    }
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
