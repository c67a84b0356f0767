//! The stored form of a checkpoint and of the logs and segments in it.

use crate::codec::{Put, Take, crc};
use crate::engine::Engine;
use crate::log::state::{Captured, LogOptions, Segment, State, TermStart};
use crate::segment::{Origin, SegmentFile};
use crate::wal::Position;
use crate::{EntryId, LogKey};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const MAGIC: [u8; 8] = *b"logd.chk";
/// Version 1 had no base.
pub(super) const VERSION: u32 = 2;

pub(super) fn put_state(put: &mut Put, s: &State) {
    put.key(s.key);
    put.option(s.purged, Put::id);
    put.option(s.last, Put::id);
    put.i64(s.start_offset);
    put.i64(s.end_offset);
    put.option(s.vote.as_ref(), |p, v| p.bytes(v));
    put.option(s.captured.as_ref(), |p, c| {
        p.id(c.applied);
        p.bytes(&c.state);
    });
    put.list(&s.terms, put_term);
    let control: Vec<_> = s.control.iter().collect();
    put.list(&control, |p, (index, bytes)| {
        p.u64(**index);
        p.bytes(bytes);
    });
    put.list(&s.segments, put_segment);
    put.list(&s.base, put_segment);
    put.u64(s.last_op);
}

/// Replaces `last_op` in the image at the end of `bytes`.
pub(crate) fn set_last_op(bytes: &mut [u8], op: u64) {
    if let Some(field) = bytes.last_chunk_mut() {
        *field = op.to_le_bytes();
    }
}

const SEALED: u8 = 1;
const CLEAN: u8 = 2;

/// Encodes a segment's description for the `Rewrite` operation.
pub(crate) fn encode_segment(segment: &Segment) -> Bytes {
    let mut put = Put::default();
    put_segment(&mut put, segment);
    put.0.into()
}

/// `None` if the bytes are not a valid segment description.
pub(crate) fn decode_segment(bytes: &Bytes) -> Option<SegmentImage> {
    let mut take = Take(bytes.clone());
    take_segment(&mut take).filter(|_| take.is_empty())
}

/// Encodes a base for the `Replace` operation, and as the manifest of a transfer to another disk.
pub(crate) fn encode_base<'a>(
    segments: impl Iterator<Item = &'a Segment>,
    terms: &[TermStart],
) -> Bytes {
    let mut put = Put::default();
    let segments: Vec<&Segment> = segments.collect();
    put.list(&segments, |p, s| put_segment(p, s));
    put.list(terms, put_term);
    put.0.into()
}

/// `None` if the bytes are not a valid base.
pub(crate) fn decode_base(bytes: &Bytes) -> Option<(Vec<SegmentImage>, Vec<TermStart>)> {
    let mut take = Take(bytes.clone());
    let segments = take.list(take_segment)?;
    let terms = take.list(take_term)?;
    take.is_empty().then_some((segments, terms))
}

fn put_term(put: &mut Put, term: &TermStart) {
    put.u64(term.term);
    put.u64(term.index);
    put.i64(term.offset);
}

fn take_term(take: &mut Take) -> Option<TermStart> {
    Some(TermStart {
        term: take.u64()?,
        index: take.u64()?,
        offset: take.i64()?,
    })
}

fn put_segment(put: &mut Put, s: &Segment) {
    put.u64(s.file.id);
    put.i64(s.file.base_offset);
    put.u64(s.file.base_index);
    put.u64(s.rows);
    put.u64(s.bytes);
    put.id(s.last);
    put.i64(s.next_offset);
    put.i64(s.max_timestamp);
    put.i64(s.first_timestamp);
    let flag = |set: bool, bit: u8| if set { bit } else { 0 };
    put.u8(flag(s.sealed, SEALED) | flag(s.clean, CLEAN));
}

/// A segment's description in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentImage {
    /// Unique among all segments that this disk ever had.
    pub id: u64,
    pub base_offset: i64,
    pub base_index: u64,
    /// The number of entries that belong to the log. The files may hold more.
    pub rows: u64,
    pub bytes: u64,
    pub last: EntryId,
    pub next_offset: i64,
    pub max_timestamp: i64,
    pub first_timestamp: i64,
    pub sealed: bool,
    pub clean: bool,
}

/// A log's state in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogImage {
    pub key: LogKey,
    pub purged: Option<EntryId>,
    pub last: Option<EntryId>,
    pub start_offset: i64,
    pub end_offset: i64,
    pub vote: Option<Bytes>,
    pub captured: Option<Captured>,
    pub terms: Vec<TermStart>,
    /// Payloads of control entries, by index.
    pub control: BTreeMap<u64, Bytes>,
    pub segments: Vec<SegmentImage>,
    /// The segments of purged entries, oldest first.
    pub base: Vec<SegmentImage>,
    /// The number of the last operation that the image includes.
    pub last_op: u64,
}

impl LogImage {
    /// The image of an empty log.
    pub(crate) fn of(key: LogKey) -> Self {
        Self {
            key,
            purged: None,
            last: None,
            start_offset: 0,
            end_offset: 0,
            vote: None,
            captured: None,
            terms: Vec::new(),
            control: BTreeMap::new(),
            segments: Vec::new(),
            base: Vec::new(),
            last_op: 0,
        }
    }
}

fn take_segment(take: &mut Take) -> Option<SegmentImage> {
    let mut image = SegmentImage {
        id: take.u64()?,
        base_offset: take.i64()?,
        base_index: take.u64()?,
        rows: take.u64()?,
        bytes: take.u64()?,
        last: take.id()?,
        next_offset: take.i64()?,
        max_timestamp: take.i64()?,
        first_timestamp: take.i64()?,
        sealed: false,
        clean: false,
    };
    let flags = take.u8()?;
    image.sealed = flags & SEALED != 0;
    image.clean = flags & CLEAN != 0;
    Some(image)
}

fn take_log(take: &mut Take, version: u32) -> Option<LogImage> {
    Some(LogImage {
        key: take.key()?,
        purged: take.option(Take::id)?,
        last: take.option(Take::id)?,
        start_offset: take.i64()?,
        end_offset: take.i64()?,
        vote: take.option(Take::bytes)?,
        captured: take.option(|t| {
            Some(Captured {
                applied: t.id()?,
                state: t.bytes()?,
            })
        })?,
        terms: take.list(take_term)?,
        control: take
            .list(|t| Some((t.u64()?, t.bytes()?)))?
            .into_iter()
            .collect(),
        segments: take.list(take_segment)?,
        base: match version {
            1 => Vec::new(),
            _ => take.list(take_segment)?,
        },
        last_op: take.u64()?,
    })
}

pub(crate) fn segment_of(image: &SegmentImage, key: LogKey, engine: &Engine) -> Segment {
    let origin = Origin {
        id: image.id,
        base_offset: image.base_offset,
        base_index: image.base_index,
        rows: image.rows,
        bytes: image.bytes,
    };
    let file: Arc<SegmentFile> = engine.segment(key, origin);
    file.name();
    if image.sealed {
        file.seal(image.rows);
    }
    Segment {
        file,
        rows: image.rows,
        bytes: image.bytes,
        last: image.last,
        next_offset: image.next_offset,
        max_timestamp: image.max_timestamp,
        first_timestamp: image.first_timestamp,
        look: None,
        sealed: image.sealed,
        clean: image.clean,
    }
}

fn state_of(image: LogImage, engine: &Engine) -> State {
    let key = image.key;
    let open = |images: &[SegmentImage]| -> Vec<Segment> {
        let images = images.iter();
        images.map(|s| segment_of(s, key, engine)).collect()
    };
    State {
        segments: open(&image.segments),
        base: open(&image.base),
        purged: image.purged,
        last: image.last,
        durable: image.last,
        start_offset: image.start_offset,
        end_offset: image.end_offset,
        vote: image.vote,
        captured: image.captured,
        terms: image.terms,
        control: image.control,
        last_op: image.last_op,
        unsaved: false,
        ..State::new(key, LogOptions::default())
    }
}

/// A checkpoint file with its header decoded. The logs can be opened only once there is an engine.
#[derive(Debug, Clone)]
pub(crate) struct Head {
    pub position: Position,
    /// The images include all operations up to this number.
    pub last_op: u64,
    version: u32,
    body: Bytes,
}

impl Head {
    /// `None` if the bytes are not a checkpoint of this disk.
    pub fn decode(bytes: &Bytes, disk: u128) -> Option<Head> {
        let body = bytes.len().checked_sub(4)?;
        let seed = disk_seed(disk);
        if Take(bytes.slice(body..)).u32()? != crc(seed, &bytes[..body]) {
            return None;
        }
        let mut take = Take(bytes.slice(..body));
        if take.array::<8>()? != MAGIC {
            return None;
        }
        let version = take.u32().filter(|v| (1..=VERSION).contains(v))?;
        let position = Position {
            sequence: take.u64()?,
            file: take.u64()?,
            at: take.u64()?,
        };
        Some(Head {
            position,
            last_op: take.u64()?,
            version,
            body: take.0,
        })
    }

    /// The logs' states; `None` if they do not decode.
    pub fn logs(&self, engine: &Engine) -> Option<Vec<State>> {
        let images = self.images();
        images.map(|i| i.map(|i| state_of(i, engine))).collect()
    }

    /// The logs one by one. Ends with a `None` at the first that does not decode.
    pub fn images(&self) -> impl Iterator<Item = Option<LogImage>> {
        let mut take = Take(self.body.clone());
        let mut left = take.u32();
        let version = self.version;
        std::iter::from_fn(move || {
            let count = left.take()?;
            let Some(next) = count.checked_sub(1) else {
                return if take.is_empty() { None } else { Some(None) };
            };
            let image = take_log(&mut take, version);
            if image.is_some() {
                left = Some(next);
            }
            Some(image)
        })
    }
}

pub(super) fn disk_seed(disk: u128) -> u32 {
    crc(0, &disk.to_le_bytes())
}
