//! Checks all files of a data directory for corruption, without repairing any.
//!
//! It finds everything that recovery or a read would refuse. The normal remains of a crash are at
//! most a note. The checkpoint says what the segments must hold, and the WAL says what may have
//! been removed since.

use super::bypassed::BypassedPayloads;
use super::{DataDirectory, Finding, LogChange, LogImage, SegmentImage, SegmentReader};
use crate::segment::index_format::{IndexEntry, IndexLayout};
use crate::wal::WalPosition;
use crate::wal::group::Operation;
use crate::wal::reader::{GroupChain, WalFiles};
use crate::{EntryId, LogEntryKind, LogKey};
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

/// Where a payload was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadSource {
    Segment,
    WriteAheadLog,
}

/// A data entry with a valid checksum, for the caller to check its contents.
#[derive(Debug)]
pub struct Payload<'a> {
    pub key: LogKey,
    pub source: PayloadSource,
    pub path: &'a Path,
    pub position: u64,
    pub index_entry: IndexEntry,
    pub bytes: Bytes,
}

/// Counts of what was verified.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VerifyStats {
    pub logs: u64,
    pub segments: u64,
    pub entry_count: u64,
    pub payload_bytes: u64,
    pub groups: u64,
    pub operations: u64,
}

/// What operations after the checkpoint remove from a log.
#[derive(Debug, Default)]
struct Removals {
    all: bool,
    upto: Option<u64>,
    after: Option<u64>,
    /// Segments up to this index moved into the base, and those without records were dropped.
    moved_to_base: Option<u64>,
    /// The base's segments below this offset were dropped.
    floor: Option<i64>,
    /// The first and last index of each rewritten range.
    rewritten: Vec<(u64, u64)>,
    /// The new segments that no later operation removes.
    new: Vec<SegmentImage>,
}

impl Removals {
    fn add(&mut self, change: &LogChange) {
        self.new.retain(|segment| !removes_segment(change, segment));
        match change {
            LogChange::Delete
            | LogChange::Truncate { keep: None, .. }
            | LogChange::Snapshot {
                replaces: Some(true),
                ..
            } => self.all = true,
            LogChange::Truncate {
                keep: Some(keep), ..
            } => self.after = Some(self.after.map_or(*keep, |a| a.min(*keep))),
            LogChange::Purge { upto, .. } | LogChange::Snapshot { upto, .. } => {
                self.upto = self.upto.max(Some(upto.index));
            }
            LogChange::Rewrite(Some(new)) => {
                self.rewritten.push((new.base_index, new.last.index));
                self.new.push(new.clone());
            }
            LogChange::MoveToBase { upto, floor } => {
                self.moved_to_base = self.moved_to_base.max(upto.map(|u| u.index));
                self.floor = self.floor.max(Some(*floor));
            }
            LogChange::Replace { base, .. } => {
                self.all = true;
                self.new.extend(base.iter().flatten().cloned());
            }
            LogChange::Rewrite(None)
            | LogChange::Entry { .. }
            | LogChange::BypassedEntry { .. }
            | LogChange::Begin { .. }
            | LogChange::Vote(_)
            | LogChange::Capture { .. } => {}
        }
    }

    fn removes(&self, segment: &SegmentImage) -> bool {
        if self.new.iter().any(|new| new.id == segment.id) {
            return false;
        }
        self.all
            || self.upto.is_some_and(|upto| segment.last.index <= upto)
            || self.after.is_some_and(|after| segment.base_index > after)
            || self.moved_to_base.is_some_and(|upto| {
                segment.last.index <= upto && segment.next_offset == segment.base_offset
            })
            || self.floor.is_some_and(|floor| segment.next_offset <= floor)
            || self.rewritten.iter().any(|(first, last)| {
                (*first..=*last).contains(&segment.base_index) && segment.last.index <= *last
            })
    }
}

/// Whether a change removes a segment of the base.
fn removes_segment(change: &LogChange, segment: &SegmentImage) -> bool {
    match change {
        LogChange::Delete
        | LogChange::Replace { .. }
        | LogChange::Snapshot {
            replaces: Some(true),
            ..
        } => true,
        LogChange::MoveToBase { floor, .. } => segment.next_offset <= *floor,
        LogChange::Purge { upto, .. } | LogChange::Snapshot { upto, .. } => {
            segment.last.index <= upto.index
        }
        LogChange::Rewrite(Some(new)) => {
            (new.base_index..=new.last.index).contains(&segment.base_index)
        }
        // The base is never truncated.
        LogChange::Truncate { .. }
        | LogChange::Rewrite(None)
        | LogChange::Entry { .. }
        | LogChange::BypassedEntry { .. }
        | LogChange::Begin { .. }
        | LogChange::Vote(_)
        | LogChange::Capture { .. } => false,
    }
}

type CheckPayload<'a> = dyn FnMut(&Payload<'_>) -> Option<String> + 'a;
type Report<'a> = dyn FnMut(Finding) + 'a;

struct Verifier<'a> {
    dir: &'a DataDirectory,
    check_payload: &'a mut CheckPayload<'a>,
    report: &'a mut Report<'a>,
    removals: HashMap<LogKey, Removals>,
    /// The payloads that are only in segments.
    bypassed: HashMap<LogKey, BypassedPayloads>,
    /// Logs that the write-ahead log mentions.
    logs_in_wal: HashSet<LogKey>,
    stats: VerifyStats,
}

impl DataDirectory {
    /// Verifies the whole directory. `check_payload` sees each payload once, and may return what is
    /// wrong with it. `report` receives each finding as it is made.
    pub fn verify<'a>(
        &'a self,
        check_payload: &'a mut dyn FnMut(&Payload<'_>) -> Option<String>,
        report: &'a mut dyn FnMut(Finding),
    ) -> VerifyStats {
        let mut verifier = Verifier {
            dir: self,
            check_payload,
            report,
            removals: HashMap::new(),
            bypassed: HashMap::new(),
            logs_in_wal: HashSet::new(),
            stats: VerifyStats::default(),
        };
        verifier.run();
        verifier.stats
    }
}

impl Verifier<'_> {
    fn ok_or_report<T>(&mut self, result: Result<T, Finding>) -> Option<T> {
        result.map_err(|finding| (self.report)(finding)).ok()
    }

    fn run(&mut self) {
        if self.dir.is_running() {
            let what = "a running process has the directory: findings may be false";
            (self.report)(Finding::note(self.dir.root(), 0, what));
        }
        self.ok_or_report(self.dir.format());
        // Without the identity no other checksum can be computed, so this one finding is enough.
        let Some(_) = self.ok_or_report(self.dir.identity()) else {
            return;
        };
        let checkpoint = self.ok_or_report(self.dir.checkpoint());
        if let Some(Some(checkpoint)) = &checkpoint {
            let images = checkpoint.logs().map_while(Result::ok);
            let bypassed =
                images.map(|image| (image.key, BypassedPayloads::from(self.dir, &image)));
            self.bypassed.extend(bypassed);
        }
        if let Some(checkpoint) = &checkpoint {
            let from = checkpoint.as_ref().map_or(
                WalPosition {
                    sequence: 1,
                    ..WalPosition::default()
                },
                |c| c.head.position,
            );
            self.check_wal(from);
            self.check_bypassed();
        }
        let mut known = HashMap::new();
        if let Some(Some(checkpoint)) = &checkpoint {
            for image in checkpoint.logs() {
                let Some(image) = self.ok_or_report(image) else {
                    break;
                };
                self.check_log(&image);
                let files = image.base.iter().chain(&image.segments);
                let files = files.map(|s| self.dir.index_path(image.key, s));
                known.insert(image.key, files.collect::<HashSet<PathBuf>>());
            }
        }
        self.check_rewritten();
        if checkpoint.is_some() {
            self.check_unreferenced(&known);
        }
    }

    fn check_wal(&mut self, from: WalPosition) {
        let Some(files) = self.ok_or_report(self.dir.wal()) else {
            return;
        };
        let chain = files.valid_chain(from).map_err(Finding::from);
        let Some(chain) = self.ok_or_report(chain) else {
            return;
        };
        self.check_groups(&files, &chain);
        if let Some(torn) = chain.torn {
            let what = format!(
                "the last group, {}, is torn: a crash leaves that, and it was not acknowledged",
                torn.header.sequence
            );
            (self.report)(Finding::note(&files.path(torn.file), torn.at, what));
        }
    }

    fn check_groups(&mut self, files: &WalFiles, chain: &GroupChain) {
        for found in &chain.groups {
            let path = files.path(found.file);
            let operations = files.operations(found).map_err(Finding::from);
            let operations = match self.ok_or_report(operations) {
                Some(Some(operations)) => operations,
                Some(None) => {
                    let what = format!(
                        "group {} does not match its checksums",
                        found.header.sequence
                    );
                    (self.report)(Finding::damage(&path, found.at, what));
                    continue;
                }
                None => continue,
            };
            self.stats.groups += 1;
            for (number, (key, operation)) in (found.header.first_op..).zip(operations) {
                self.stats.operations += 1;
                let new = || BypassedPayloads::new(self.dir, key);
                let bypassed = self.bypassed.entry(key).or_insert_with(new);
                bypassed.apply(number, &operation);
                self.operation(key, operation, &path, found.at);
            }
        }
    }

    fn operation(&mut self, key: LogKey, operation: Operation, path: &Path, position: u64) {
        self.logs_in_wal.insert(key);
        let change = LogChange::from(operation);
        if matches!(
            change,
            LogChange::Rewrite(None) | LogChange::Replace { base: None, .. }
        ) {
            let what = format!("log {key}: an operation that names segments does not decode");
            (self.report)(Finding::damage(path, position, what));
        }
        self.removals.entry(key).or_default().add(&change);
        if let LogChange::Entry {
            index_entry,
            payload,
            ..
        } = change
            && index_entry.kind == LogEntryKind::Data
            && index_entry.length > 0
        {
            self.payload(&Payload {
                key,
                source: PayloadSource::WriteAheadLog,
                path,
                position,
                index_entry,
                bytes: payload,
            });
        }
    }

    fn check_bypassed(&mut self) {
        for (key, bypassed) in std::mem::take(&mut self.bypassed) {
            for found in bypassed.payloads(self.dir) {
                if let Some((path, index_entry, bytes)) = self.ok_or_report(found) {
                    self.payload(&Payload {
                        key,
                        source: PayloadSource::Segment,
                        path,
                        position: index_entry.position,
                        index_entry,
                        bytes,
                    });
                }
            }
        }
    }

    fn payload(&mut self, payload: &Payload<'_>) {
        self.stats.payload_bytes += payload.bytes.len() as u64;
        if let Some(what) = (self.check_payload)(payload) {
            (self.report)(Finding::damage(payload.path, payload.position, what));
        }
    }

    /// Checks the segments that operations after the checkpoint have installed.
    fn check_rewritten(&mut self) {
        let logs: Vec<_> = self
            .removals
            .iter()
            .map(|(k, g)| (*k, g.new.clone()))
            .collect();
        for (key, segments) in logs {
            for segment in segments {
                // The payloads of its control entries are in the WAL, or were checked with the
                // checkpoint.
                let image = LogImage {
                    purged: Some(segment.last),
                    ..LogImage::empty(key)
                };
                self.check_segment(&image, &segment);
            }
        }
    }

    fn check_log(&mut self, image: &LogImage) {
        self.stats.logs += 1;
        let checkpoint = self.dir.root().join(crate::checkpoint::FILE);
        let mut previous: Option<&SegmentImage> = None;
        for segment in &image.base {
            let follows = previous.is_none_or(|p| {
                p.last.index < segment.base_index && p.next_offset <= segment.base_offset
            });
            if !follows || image.purged.is_none_or(|p| p.index < segment.last.index) {
                let what = format!(
                    "log {}: segment {:016x} has no place in the base",
                    image.key, segment.id
                );
                (self.report)(Finding::damage(&checkpoint, 0, what));
            }
            previous = Some(segment);
            self.check_segment(image, segment);
        }
        previous = None;
        for segment in &image.segments {
            let follows = previous.is_none_or(|p| {
                p.base_index + p.entry_count == segment.base_index
                    && p.next_offset == segment.base_offset
            });
            if !follows {
                let what = format!(
                    "log {}: segment {:016x} does not follow the one before it",
                    image.key, segment.id
                );
                (self.report)(Finding::damage(&checkpoint, 0, what));
            }
            previous = Some(segment);
            self.check_segment(image, segment);
        }
    }

    fn check_segment(&mut self, image: &LogImage, known: &SegmentImage) {
        let path = self.dir.index_path(image.key, known);
        let removals = self.removals.get(&image.key);
        let missing = |path: &Path| !self.dir.fs.exists(path);
        let is_dropped = removals.is_some_and(|g| g.removes(known));
        if is_dropped && missing(&path) {
            return;
        }
        // Recovery requires the file even if the segment has no payload whose check would report it.
        let log_path = path.with_extension("log");
        if known.bytes == 0 && !is_dropped && missing(&log_path) {
            (self.report)(Finding::damage(&log_path, 0, "the file is missing"));
        }
        let Some(reader) = self.ok_or_report(self.dir.segment(&path)) else {
            return;
        };
        self.stats.segments += 1;
        let header = (reader.key, reader.base_offset, reader.base_index);
        if header != (image.key, known.base_offset, known.base_index) {
            let what = "the header is not that of this segment";
            (self.report)(Finding::damage(&path, 0, what));
            return;
        }
        let last = self.check_entries(image, known, &reader);
        let whole = last.is_none_or(|index_entry| match reader.layout {
            IndexLayout::Dense => index_entry.id() == known.last,
            IndexLayout::Sparse => index_entry.index <= known.last.index,
        });
        if !whole {
            let what = format!(
                "the checkpoint says that the last entry is {:?}",
                known.last
            );
            (self.report)(Finding::damage(&path, known.entry_count * 64, what));
        }
    }

    /// Checks the index entries and payloads that must exist. Returns the last index entry, unless
    /// it is missing or invalid.
    fn check_entries(
        &mut self,
        image: &LogImage,
        known: &SegmentImage,
        reader: &SegmentReader,
    ) -> Option<IndexEntry> {
        let first = image.purged.map_or(0, |p| p.index + 1);
        let mut next = Some(ExpectedEntry {
            id: EntryId {
                term: 0,
                index: known.base_index,
            },
            offset: known.base_offset,
            position: 0,
        });
        let mut last = None;
        let readable = known.entry_count.min(reader.entry_capacity());
        if readable < known.entry_count {
            let what = format!(
                "the file ends here, and {} rows must be in it",
                known.entry_count
            );
            let end = reader.index_bytes;
            (self.report)(Finding::damage(&reader.index_path, end, what));
        }
        for index_entry in reader.index_entries(readable) {
            last = None;
            let Some(found) = self.ok_or_report(index_entry) else {
                // Index entries have fixed positions, so the later ones can still be read.
                next = None;
                continue;
            };
            let index_entry = found.index_entry;
            self.stats.entry_count += 1;
            if let Some(what) = next.and_then(|next| next.differs(&index_entry, reader.layout)) {
                (self.report)(Finding::damage(&reader.index_path, found.at, what));
            }
            next = Some(ExpectedEntry::after(&index_entry));
            match index_entry.kind {
                LogEntryKind::Data => self.check_data(image.key, reader, index_entry),
                LogEntryKind::Control(_) if index_entry.index >= first => {
                    self.check_control(image, index_entry)
                }
                LogEntryKind::Control(_) => {}
            }
            last = (readable == known.entry_count).then_some(index_entry);
        }
        last
    }

    fn check_data(&mut self, key: LogKey, reader: &SegmentReader, index_entry: IndexEntry) {
        if let Some(bytes) = self.ok_or_report(reader.payload(&index_entry)) {
            self.payload(&Payload {
                key,
                source: PayloadSource::Segment,
                path: &reader.log_path,
                position: index_entry.position,
                index_entry,
                bytes,
            });
        }
    }

    fn check_control(&mut self, image: &LogImage, index_entry: IndexEntry) {
        let is_valid = image
            .control
            .get(&index_entry.index)
            .is_some_and(|bytes| crc32fast::hash(bytes) == index_entry.payload_crc);
        if !is_valid {
            let path = self.dir.root().join(crate::checkpoint::FILE);
            let what = format!(
                "log {}: control entry {} is missing or does not match its row",
                image.key, index_entry.index
            );
            (self.report)(Finding::damage(&path, 0, what));
        }
    }

    /// Reports the segments that no log refers to.
    fn check_unreferenced(&mut self, known: &HashMap<LogKey, HashSet<PathBuf>>) {
        let Some(folders) = self.ok_or_report(self.dir.log_folders()) else {
            return;
        };
        for key in folders {
            if self.logs_in_wal.contains(&key) {
                // These segments may have been created after the checkpoint, and the WAL has their
                // contents.
                continue;
            }
            let Some(segments) = self.ok_or_report(self.dir.segments(key)) else {
                continue;
            };
            for path in segments {
                if known.get(&key).is_none_or(|files| !files.contains(&path)) {
                    let what = "no log needs this segment: it only takes space";
                    (self.report)(Finding::note(&path, 0, what));
                }
            }
        }
    }
}

/// The values that the next index entry must have.
struct ExpectedEntry {
    id: EntryId,
    offset: i64,
    position: u64,
}

impl ExpectedEntry {
    fn after(index_entry: &IndexEntry) -> Self {
        Self {
            id: EntryId {
                term: index_entry.term,
                index: index_entry.index + 1,
            },
            offset: index_entry.end_offset(),
            position: index_entry.end_position(),
        }
    }

    fn differs(&self, index_entry: &IndexEntry, layout: IndexLayout) -> Option<String> {
        let offset_follows = match layout {
            IndexLayout::Dense => index_entry.base_offset == self.offset,
            IndexLayout::Sparse => index_entry.base_offset >= self.offset,
        };
        let follows = offset_follows
            && index_entry.position == self.position
            && index_entry.term >= self.id.term;
        (!follows).then(|| {
            format!(
                "entry {} of term {} at offset {} and byte {} does not follow the one before it: \
                 offset {} and byte {} are next",
                index_entry.index,
                index_entry.term,
                index_entry.base_offset,
                index_entry.position,
                self.offset,
                self.position
            )
        })
    }
}
