//! The stored form of a checkpoint and of the logs and segments in it.

use crate::codec::{Decoder, Encoder, crc};
use crate::engine::Engine;
use crate::log::state::{CapturedState, LogOptions, LogState, Segment, TermStart};
use crate::segment::{SegmentFile, SegmentOrigin};
use crate::wal::WalPosition;
use crate::{EntryId, LogKey};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const MAGIC: [u8; 8] = *b"logd.chk";
/// Version 1 had no base.
pub(super) const VERSION: u32 = 2;

pub(super) fn encode_state(encoder: &mut Encoder, s: &LogState) {
    encoder.key(s.key);
    encoder.option(s.purged, Encoder::id);
    encoder.option(s.last, Encoder::id);
    encoder.i64(s.start_offset);
    encoder.i64(s.end_offset);
    encoder.option(s.vote.as_ref(), |p, v| p.bytes(v));
    encoder.option(s.captured.as_ref(), |p, c| {
        p.id(c.applied);
        p.bytes(&c.state);
    });
    encoder.list(&s.terms, encode_term);
    let control: Vec<_> = s.control.iter().collect();
    encoder.list(&control, |p, (index, bytes)| {
        p.u64(**index);
        p.bytes(bytes);
    });
    encoder.list(&s.segments, encode_segment_image);
    encoder.list(&s.base, encode_segment_image);
    encoder.u64(s.last_op);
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
    let mut encoder = Encoder::default();
    encode_segment_image(&mut encoder, segment);
    encoder.0.into()
}

/// `None` if the bytes are not a valid segment description.
pub(crate) fn decode_segment(bytes: &Bytes) -> Option<SegmentImage> {
    let mut decoder = Decoder(bytes.clone());
    decode_segment_image(&mut decoder).filter(|_| decoder.is_empty())
}

/// Encodes a base for the `Replace` operation, and as the manifest of a transfer to another disk.
pub(crate) fn encode_base<'a>(
    segments: impl Iterator<Item = &'a Segment>,
    terms: &[TermStart],
) -> Bytes {
    let mut encoder = Encoder::default();
    let segments: Vec<&Segment> = segments.collect();
    encoder.list(&segments, |p, s| encode_segment_image(p, s));
    encoder.list(terms, encode_term);
    encoder.0.into()
}

/// `None` if the bytes are not a valid base.
pub(crate) fn decode_base(bytes: &Bytes) -> Option<(Vec<SegmentImage>, Vec<TermStart>)> {
    let mut decoder = Decoder(bytes.clone());
    let segments = decoder.list(decode_segment_image)?;
    let terms = decoder.list(decode_term)?;
    decoder.is_empty().then_some((segments, terms))
}

fn encode_term(encoder: &mut Encoder, term: &TermStart) {
    encoder.u64(term.term);
    encoder.u64(term.index);
    encoder.i64(term.offset);
}

fn decode_term(decoder: &mut Decoder) -> Option<TermStart> {
    Some(TermStart {
        term: decoder.u64()?,
        index: decoder.u64()?,
        offset: decoder.i64()?,
    })
}

fn encode_segment_image(encoder: &mut Encoder, s: &Segment) {
    encoder.u64(s.file.id);
    encoder.i64(s.file.base_offset);
    encoder.u64(s.file.base_index);
    encoder.u64(s.entry_count);
    encoder.u64(s.bytes);
    encoder.id(s.last);
    encoder.i64(s.next_offset);
    encoder.i64(s.max_timestamp);
    encoder.i64(s.first_timestamp);
    let flag = |set: bool, bit: u8| if set { bit } else { 0 };
    encoder.u8(flag(s.sealed, SEALED) | flag(s.clean, CLEAN));
}

/// A segment's description in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentImage {
    /// Unique among all segments that this disk ever had.
    pub id: u64,
    pub base_offset: i64,
    pub base_index: u64,
    /// The number of entries that belong to the log. The files may hold more.
    pub entry_count: u64,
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
    pub captured: Option<CapturedState>,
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
    pub(crate) fn empty(key: LogKey) -> Self {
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

fn decode_segment_image(decoder: &mut Decoder) -> Option<SegmentImage> {
    let mut image = SegmentImage {
        id: decoder.u64()?,
        base_offset: decoder.i64()?,
        base_index: decoder.u64()?,
        entry_count: decoder.u64()?,
        bytes: decoder.u64()?,
        last: decoder.id()?,
        next_offset: decoder.i64()?,
        max_timestamp: decoder.i64()?,
        first_timestamp: decoder.i64()?,
        sealed: false,
        clean: false,
    };
    let flags = decoder.u8()?;
    image.sealed = flags & SEALED != 0;
    image.clean = flags & CLEAN != 0;
    Some(image)
}

fn decode_log_image(decoder: &mut Decoder, version: u32) -> Option<LogImage> {
    Some(LogImage {
        key: decoder.key()?,
        purged: decoder.option(Decoder::id)?,
        last: decoder.option(Decoder::id)?,
        start_offset: decoder.i64()?,
        end_offset: decoder.i64()?,
        vote: decoder.option(Decoder::bytes)?,
        captured: decoder.option(|t| {
            Some(CapturedState {
                applied: t.id()?,
                state: t.bytes()?,
            })
        })?,
        terms: decoder.list(decode_term)?,
        control: decoder
            .list(|t| Some((t.u64()?, t.bytes()?)))?
            .into_iter()
            .collect(),
        segments: decoder.list(decode_segment_image)?,
        base: match version {
            1 => Vec::new(),
            _ => decoder.list(decode_segment_image)?,
        },
        last_op: decoder.u64()?,
    })
}

pub(crate) fn open_segment(image: &SegmentImage, key: LogKey, engine: &Engine) -> Segment {
    let origin = SegmentOrigin {
        id: image.id,
        base_offset: image.base_offset,
        base_index: image.base_index,
        entry_count: image.entry_count,
        bytes: image.bytes,
    };
    let file: Arc<SegmentFile> = engine.segment(key, origin);
    file.mark_recoverable();
    if image.sealed {
        file.seal(image.entry_count);
    }
    Segment {
        file,
        entry_count: image.entry_count,
        bytes: image.bytes,
        last: image.last,
        next_offset: image.next_offset,
        max_timestamp: image.max_timestamp,
        first_timestamp: image.first_timestamp,
        last_write: None,
        sealed: image.sealed,
        clean: image.clean,
    }
}

fn open_state(image: LogImage, engine: &Engine) -> LogState {
    let key = image.key;
    let open = |images: &[SegmentImage]| -> Vec<Segment> {
        let images = images.iter();
        images.map(|s| open_segment(s, key, engine)).collect()
    };
    LogState {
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
        ..LogState::new(key, LogOptions::default())
    }
}

/// A checkpoint file with its header decoded. The logs can be opened only once there is an engine.
#[derive(Debug, Clone)]
pub(crate) struct CheckpointFile {
    pub position: WalPosition,
    /// The images include all operations up to this number.
    pub last_op: u64,
    version: u32,
    body: Bytes,
}

impl CheckpointFile {
    /// `None` if the bytes are not a checkpoint of this disk.
    pub fn decode(bytes: &Bytes, disk: u128) -> Option<CheckpointFile> {
        let body = bytes.len().checked_sub(4)?;
        let seed = disk_seed(disk);
        if Decoder(bytes.slice(body..)).u32()? != crc(seed, &bytes[..body]) {
            return None;
        }
        let mut decoder = Decoder(bytes.slice(..body));
        if decoder.array::<8>()? != MAGIC {
            return None;
        }
        let version = decoder.u32().filter(|v| (1..=VERSION).contains(v))?;
        let position = WalPosition {
            sequence: decoder.u64()?,
            file: decoder.u64()?,
            at: decoder.u64()?,
        };
        Some(CheckpointFile {
            position,
            last_op: decoder.u64()?,
            version,
            body: decoder.0,
        })
    }

    /// The logs' states; `None` if they do not decode.
    pub fn logs(&self, engine: &Engine) -> Option<Vec<LogState>> {
        let images = self.images();
        images.map(|i| i.map(|i| open_state(i, engine))).collect()
    }

    /// The logs one by one. Ends with a `None` at the first that does not decode.
    pub fn images(&self) -> impl Iterator<Item = Option<LogImage>> {
        let mut decoder = Decoder(self.body.clone());
        let mut left = decoder.u32();
        let version = self.version;
        std::iter::from_fn(move || {
            let count = left.take()?;
            let Some(next) = count.checked_sub(1) else {
                return if decoder.is_empty() { None } else { Some(None) };
            };
            let image = decode_log_image(&mut decoder, version);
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
