//! The format of a WAL group: the operations that one write to the disk carries.
//!
//! ```text
//!      0  magic "logdgrp1"      8  sequence of the group     16  number of its first operation
//!     24  operations           28  payload bytes (8)         36  CRC of the descriptors
//!     40  zero ..              60  CRC of this header
//!     64  one 72-byte descriptor per operation, then their payloads without gaps, then zeros to 4 KiB
//! ```
//! A descriptor:
//! ```text
//!      0  type   1  flags   2  kind (2)   4  partition   8  topic (16)
//!     24  index  32  term  40  offset  48  max timestamp
//!     56  payload bytes  60  records  64  CRC of the payload  68  zero
//! ```
//! A *bypassed* entry's payload was already durable in its segment. Its `payload bytes` counts what
//! the group holds instead: the filled part of the segment's last 4 KiB block, with a checksum. The
//! entry's own length is at byte 68. The `term` of `Begin` is the id of the log's next segment. The
//! `records` of `Replace` is the length of the state, which is the first part of its payload.
//!
//! Flags:
//! - `Entry`: 1 means that it starts a segment.
//! - `Truncate`: 1 means that some entries are kept.
//! - `Truncate`, `Purge` and `Snapshot`: 2 means that the offset is where the log ends or starts
//!   afterwards.
//! - `Snapshot`: 4 means that it replaces the log.
//! - `MoveToBase`: 1 means that segments move into the base.
//!
//! The checksums of the header and the descriptors are seeded with the disk's id and the file's
//! number, so the old contents of a recycled file never validate. Each payload has its own
//! checksum, which is computed once on arrival and also stored in the segment index. `log::state`
//! applies the operations.

use crate::codec::{crc, decode_kind, encode_kind, u32_at, u64_at};
use crate::segment::index_format::IndexEntry;
use crate::types::BLOCK_BYTES;
use crate::{Entry, EntryId, LogEntryKind, LogKey};
use bytes::Bytes;
use std::io;

pub(crate) const HEADER_BYTES: usize = 64;
pub(crate) const DESCRIPTOR_BYTES: usize = 72;
const MAGIC: [u8; 8] = *b"logdgrp1";

/// The largest payload of one operation: Kafka's largest request (100 MiB), with a margin.
pub const PAYLOAD_BYTES_MAX: usize = 128 << 20;

const ENTRY: u8 = 1;
const VOTE: u8 = 2;
const TRUNCATE: u8 = 3;
const PURGE: u8 = 4;
const DELETE: u8 = 5;
const SNAPSHOT: u8 = 6;
const REWRITE: u8 = 7;
const MOVE_TO_BASE: u8 = 8;
const CAPTURE: u8 = 9;
const REPLACE: u8 = 10;
// Format 2.
const BEGIN: u8 = 11;
const BYPASSED_ENTRY: u8 = 12;
/// The entry starts a new segment.
const NEW_SEGMENT: u8 = 1;
/// The truncation keeps some entries, so its index is valid.
const KEEPS: u8 = 1;
/// A truncation, purge or snapshot records its outcome: the offset at which the log ends or starts
/// afterwards, and whether anything stays. Without this flag, as in older files, replay reads that
/// from the segment index, which a later operation may have removed.
const OUTCOME: u8 = 2;
/// Nothing of the log stays below or above the snapshot.
const REPLACES: u8 = 4;

/// One operation as it is written.
#[derive(Debug, Clone)]
pub(crate) enum Operation {
    Entry {
        index_entry: IndexEntry,
        head: Bytes,
        body: Bytes,
        new_segment: bool,
        /// Set if the payload is durable in its segment. Holds the result of
        /// [`encode_partial_block`].
        bypassed: Option<Bytes>,
    },
    /// Records the id of the segment that the next entry starts, so that recovery finds its
    /// bypassed payloads.
    Begin {
        segment: u64,
        base_index: u64,
        base_offset: i64,
    },
    Vote(Bytes),
    Truncate {
        keep: Option<u64>,
        /// Where the log ends after it.
        end_offset: Option<i64>,
    },
    Purge {
        upto: EntryId,
        /// Where the log starts after it.
        start_offset: Option<i64>,
    },
    Delete,
    Snapshot {
        upto: EntryId,
        next_offset: i64,
        state: Bytes,
        /// The log was damaged or differed: nothing of it stays.
        replaces: Option<bool>,
    },
    /// A segment of the base (as in the checkpoint) takes the place of those that hold the same entries.
    Rewrite(Bytes),
    /// Segments up to an entry move into the base; the base's segments below the floor are dropped.
    MoveToBase {
        upto: Option<EntryId>,
        floor: i64,
    },
    /// The owner's state after an entry that the log has.
    Capture {
        applied: EntryId,
        state: Bytes,
    },
    /// A snapshot and its files (as in the checkpoint) take the place of the whole log.
    Replace {
        upto: EntryId,
        next_offset: i64,
        state: Bytes,
        base: Bytes,
    },
}

impl Operation {
    pub fn payload(&self) -> [&[u8]; 2] {
        match self {
            Operation::Entry {
                bypassed: Some(partial_block),
                ..
            } => [partial_block, &[]],
            Operation::Entry { head, body, .. } => [head, body],
            Operation::Vote(b)
            | Operation::Snapshot { state: b, .. }
            | Operation::Capture { state: b, .. }
            | Operation::Rewrite(b) => [b, &[]],
            Operation::Replace { state, base, .. } => [state, base],
            Operation::Truncate { .. }
            | Operation::Purge { .. }
            | Operation::MoveToBase { .. }
            | Operation::Begin { .. }
            | Operation::Delete => [&[], &[]],
        }
    }

    pub fn payload_len(&self) -> usize {
        self.payload().iter().map(|p| p.len()).sum()
    }

    /// The bytes it takes in a group.
    pub fn encoded_bytes(&self) -> usize {
        DESCRIPTOR_BYTES + self.payload_len()
    }

    fn encode_descriptor(&self, key: LogKey) -> [u8; DESCRIPTOR_BYTES] {
        let mut b = [0; DESCRIPTOR_BYTES];
        b[4..8].copy_from_slice(&key.partition.to_le_bytes());
        b[8..24].copy_from_slice(&key.topic);
        let (mut index, mut term, mut offset, mut time, mut records) = (0u64, 0u64, 0i64, 0i64, 0);
        let mut payload_crc = None;
        b[0] = match self {
            Operation::Entry {
                index_entry,
                new_segment,
                bypassed,
                ..
            } => {
                b[1] = if *new_segment { NEW_SEGMENT } else { 0 };
                b[2..4].copy_from_slice(&encode_kind(index_entry.kind).to_le_bytes());
                (index, term, offset) =
                    (index_entry.index, index_entry.term, index_entry.base_offset);
                (time, records) = (index_entry.max_timestamp, index_entry.records);
                payload_crc = Some(index_entry.payload_crc);
                if bypassed.is_some() {
                    b[68..72].copy_from_slice(&index_entry.length.to_le_bytes());
                    BYPASSED_ENTRY
                } else {
                    ENTRY
                }
            }
            Operation::Begin {
                segment,
                base_index,
                base_offset,
            } => {
                (index, term, offset) = (*base_index, *segment, *base_offset);
                BEGIN
            }
            Operation::Vote(_) => VOTE,
            Operation::Rewrite(_) => REWRITE,
            Operation::Truncate { keep, end_offset } => {
                b[1] = flag(keep.is_some(), KEEPS) | flag(end_offset.is_some(), OUTCOME);
                (index, offset) = (keep.unwrap_or(0), end_offset.unwrap_or(0));
                TRUNCATE
            }
            Operation::Purge { upto, start_offset } => {
                b[1] = flag(start_offset.is_some(), OUTCOME);
                (index, term, offset) = (upto.index, upto.term, start_offset.unwrap_or(0));
                PURGE
            }
            Operation::Delete => DELETE,
            Operation::MoveToBase { upto, floor } => {
                b[1] = flag(upto.is_some(), KEEPS);
                (index, term) = upto.map_or((0, 0), |u| (u.index, u.term));
                offset = *floor;
                MOVE_TO_BASE
            }
            Operation::Capture { applied, .. } => {
                (index, term) = (applied.index, applied.term);
                CAPTURE
            }
            Operation::Replace {
                upto,
                next_offset,
                state,
                ..
            } => {
                (index, term, offset) = (upto.index, upto.term, *next_offset);
                records = state.len() as u32;
                REPLACE
            }
            Operation::Snapshot {
                upto,
                next_offset,
                replaces,
                ..
            } => {
                b[1] = flag(replaces.is_some(), OUTCOME) | flag(*replaces == Some(true), REPLACES);
                (index, term, offset) = (upto.index, upto.term, *next_offset);
                SNAPSHOT
            }
        };
        b[24..32].copy_from_slice(&index.to_le_bytes());
        b[32..40].copy_from_slice(&term.to_le_bytes());
        b[40..48].copy_from_slice(&offset.to_le_bytes());
        b[48..56].copy_from_slice(&time.to_le_bytes());
        b[56..60].copy_from_slice(&(self.payload_len() as u32).to_le_bytes());
        b[60..64].copy_from_slice(&records.to_le_bytes());
        let sum = payload_crc.unwrap_or_else(|| payload_checksum(self.payload()));
        b[64..68].copy_from_slice(&sum.to_le_bytes());
        b
    }
}

fn flag(set: bool, bit: u8) -> u8 {
    if set { bit } else { 0 }
}

pub(crate) fn payload_checksum(parts: [&[u8]; 2]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    parts.iter().for_each(|p| hasher.update(p));
    hasher.finalize()
}

/// The size on disk of a group whose operations encode to this many bytes.
pub(crate) fn group_bytes(encoded_bytes: usize) -> usize {
    (HEADER_BYTES + encoded_bytes).next_multiple_of(BLOCK_BYTES)
}

/// Encodes a group through a buffer, which consists of whole blocks and can hold the descriptors.
/// `write` gets the group in chunks of the buffer's length, so a buffer as long as the group causes
/// one write.
pub(crate) fn encode<'a>(
    buffer: &mut [u8],
    seed: u32,
    sequence: u64,
    first_op: u64,
    operations: impl ExactSizeIterator<Item = (LogKey, &'a Operation)> + Clone,
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut at = encode_head(buffer, seed, sequence, first_op, operations.clone());
    for (_, operation) in operations {
        for mut part in operation.payload() {
            while !part.is_empty() {
                if at == buffer.len() {
                    write(buffer)?;
                    at = 0;
                }
                let (next, rest) = part.split_at(part.len().min(buffer.len() - at));
                buffer[at..at + next.len()].copy_from_slice(next);
                at += next.len();
                part = rest;
            }
        }
    }
    let end = at.next_multiple_of(BLOCK_BYTES);
    buffer[at..end].fill(0);
    write(&buffer[..end])
}

/// Header and descriptors; returns where the payloads begin.
fn encode_head<'a>(
    out: &mut [u8],
    seed: u32,
    sequence: u64,
    first_op: u64,
    operations: impl ExactSizeIterator<Item = (LogKey, &'a Operation)>,
) -> usize {
    let count = operations.len();
    let payloads_at = HEADER_BYTES + count * DESCRIPTOR_BYTES;
    let (header, descriptors) = out[..payloads_at].split_at_mut(HEADER_BYTES);
    let mut payload_bytes = 0;
    for ((key, operation), descriptor) in
        operations.zip(descriptors.as_chunks_mut::<DESCRIPTOR_BYTES>().0)
    {
        descriptor.copy_from_slice(&operation.encode_descriptor(key));
        payload_bytes += operation.payload_len() as u64;
    }
    header.fill(0);
    header[0..8].copy_from_slice(&MAGIC);
    header[8..16].copy_from_slice(&sequence.to_le_bytes());
    header[16..24].copy_from_slice(&first_op.to_le_bytes());
    header[24..28].copy_from_slice(&(count as u32).to_le_bytes());
    header[28..36].copy_from_slice(&payload_bytes.to_le_bytes());
    header[36..40].copy_from_slice(&crc(seed, descriptors).to_le_bytes());
    let sum = crc(seed, &header[..60]);
    header[60..64].copy_from_slice(&sum.to_le_bytes());
    payloads_at
}

/// A group's header, once it validates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupHeader {
    pub sequence: u64,
    pub first_op: u64,
    pub operations: u32,
    pub payload_bytes: u64,
    descriptors_crc: u32,
}

impl GroupHeader {
    pub fn decode(b: &[u8], seed: u32) -> Option<GroupHeader> {
        let b = b.get(..HEADER_BYTES)?;
        let is_valid = b[..8] == MAGIC && crc(seed, &b[..60]) == u32_at(b, 60);
        is_valid.then(|| GroupHeader {
            sequence: u64_at(b, 8),
            first_op: u64_at(b, 16),
            operations: u32_at(b, 24),
            payload_bytes: u64_at(b, 28),
            descriptors_crc: u32_at(b, 36),
        })
    }

    /// Bytes of the whole group on the disk, if that is a number a file could hold.
    pub fn group_bytes(&self) -> Option<usize> {
        let descriptors = u64::from(self.operations) * DESCRIPTOR_BYTES as u64;
        let all = descriptors
            .checked_add(self.payload_bytes)?
            .checked_add(HEADER_BYTES as u64)?;
        let all = usize::try_from(all).ok().filter(|n| *n < 1 << 40)?;
        Some(all.next_multiple_of(BLOCK_BYTES))
    }

    /// The operations of a group whose bytes, header included, are `group`; `None` if it is torn.
    pub fn operations(&self, group: &Bytes, seed: u32) -> Option<Vec<(LogKey, Operation)>> {
        let payloads_at = HEADER_BYTES + self.operations as usize * DESCRIPTOR_BYTES;
        let descriptors = group.get(HEADER_BYTES..payloads_at)?;
        if crc(seed, descriptors) != self.descriptors_crc {
            return None;
        }
        let mut at = payloads_at;
        let mut operations = Vec::with_capacity(self.operations as usize);
        for descriptor in descriptors.as_chunks::<DESCRIPTOR_BYTES>().0 {
            let end = at.checked_add(u32_at(descriptor, 56) as usize)?;
            let payload = (end <= group.len()).then(|| group.slice(at..end))?;
            // The partial block of a bypassed entry carries its own checksum.
            if descriptor[0] != BYPASSED_ENTRY
                && crc32fast::hash(&payload) != u32_at(descriptor, 64)
            {
                return None;
            }
            operations.push(decode_operation(descriptor, payload)?);
            at = end;
        }
        Some(operations)
    }
}

fn decode_operation(b: &[u8], payload: Bytes) -> Option<(LogKey, Operation)> {
    let mut topic = [0; 16];
    topic.copy_from_slice(&b[8..24]);
    let key = LogKey {
        topic,
        partition: u32_at(b, 4),
    };
    let id = EntryId {
        index: u64_at(b, 24),
        term: u64_at(b, 32),
    };
    let offset = u64_at(b, 40) as i64;
    let recorded = (b[1] & OUTCOME != 0).then_some(offset);
    let operation = match b[0] {
        ENTRY => decode_entry(b, id, payload)?,
        BYPASSED_ENTRY => decode_bypassed_entry(b, id, &payload)?,
        BEGIN => Operation::Begin {
            segment: id.term,
            base_index: id.index,
            base_offset: offset,
        },
        VOTE => Operation::Vote(payload),
        TRUNCATE => Operation::Truncate {
            keep: (b[1] & KEEPS != 0).then_some(id.index),
            end_offset: recorded,
        },
        PURGE => Operation::Purge {
            upto: id,
            start_offset: recorded,
        },
        DELETE => Operation::Delete,
        REWRITE => Operation::Rewrite(payload),
        MOVE_TO_BASE => Operation::MoveToBase {
            upto: (b[1] & KEEPS != 0).then_some(id),
            floor: offset,
        },
        CAPTURE => Operation::Capture {
            applied: id,
            state: payload,
        },
        REPLACE => {
            let state_len = u32_at(b, 60) as usize;
            Operation::Replace {
                upto: id,
                next_offset: offset,
                state: (state_len <= payload.len()).then(|| payload.slice(..state_len))?,
                base: payload.slice(state_len..),
            }
        }
        SNAPSHOT => Operation::Snapshot {
            upto: id,
            next_offset: offset,
            state: payload,
            replaces: recorded.map(|_| b[1] & REPLACES != 0),
        },
        _ => return None,
    };
    Some((key, operation))
}

fn decode_entry(b: &[u8], id: EntryId, payload: Bytes) -> Option<Operation> {
    let kind = decode_kind(u16::from_le_bytes([b[2], b[3]]))?;
    let index_entry = IndexEntry {
        index: id.index,
        term: id.term,
        base_offset: u64_at(b, 40) as i64,
        max_timestamp: u64_at(b, 48) as i64,
        // Where it lies in its segment follows from the entries before it.
        position: 0,
        length: match kind {
            LogEntryKind::Data => payload.len() as u32,
            LogEntryKind::Control(_) => 0,
        },
        records: u32_at(b, 60),
        kind,
        payload_crc: u32_at(b, 64),
    };
    Some(Operation::Entry {
        index_entry,
        head: Bytes::new(),
        body: payload,
        new_segment: b[1] & NEW_SEGMENT != 0,
        bypassed: None,
    })
}

fn decode_bypassed_entry(b: &[u8], id: EntryId, payload: &Bytes) -> Option<Operation> {
    decode_partial_block(payload)?;
    let mut operation = decode_entry(b, id, Bytes::new())?;
    if let Operation::Entry {
        index_entry,
        bypassed,
        ..
    } = &mut operation
    {
        index_entry.length = u32_at(b, 68);
        *bypassed = Some(payload.clone());
    }
    Some(operation)
}

/// Encodes what a group stores for a bypassed entry: nothing, or its partial block and a checksum.
/// The partial block holds the bytes that share a block with the next entry, whose write may tear
/// them.
pub(crate) fn encode_partial_block(mut partial_block: Vec<u8>) -> Bytes {
    if !partial_block.is_empty() {
        let sum = crc32fast::hash(&partial_block);
        partial_block.extend_from_slice(&sum.to_le_bytes());
    }
    partial_block.into()
}

/// `None` if it does not match its checksum.
pub(crate) fn decode_partial_block(payload: &Bytes) -> Option<Bytes> {
    if payload.is_empty() {
        return Some(Bytes::new());
    }
    let end = payload.len().checked_sub(4)?;
    let partial_block = payload.slice(..end);
    (crc32fast::hash(&partial_block) == u32_at(payload, end)).then_some(partial_block)
}

/// For each operation of a group, the log it deletes, if it does; from the descriptors alone.
pub(crate) fn deletions(group: &[u8]) -> impl Iterator<Item = Option<LogKey>> {
    let descriptors = group.get(HEADER_BYTES..).unwrap_or_default();
    let (descriptors, _) = descriptors.as_chunks::<DESCRIPTOR_BYTES>();
    descriptors.iter().map(|b| {
        let mut topic = [0; 16];
        topic.copy_from_slice(&b[8..24]);
        (b[0] == DELETE).then(|| LogKey {
            topic,
            partition: u32_at(b, 4),
        })
    })
}

/// Builds an entry from its index entry and payload.
pub(crate) fn to_entry(index_entry: &IndexEntry, head: Bytes, body: Bytes) -> Entry {
    Entry {
        id: index_entry.id(),
        kind: index_entry.kind,
        base_offset: index_entry.base_offset,
        records: index_entry.records,
        max_timestamp: index_entry.max_timestamp,
        head,
        body,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: LogKey = LogKey {
        topic: [5; 16],
        partition: 2,
    };
    const ID: EntryId = EntryId { term: 3, index: 9 };

    fn truncate(keep: Option<u64>, end_offset: Option<i64>) -> Operation {
        Operation::Truncate { keep, end_offset }
    }

    fn operations() -> Vec<(LogKey, Operation)> {
        let head = Bytes::from_static(b"head");
        let body = Bytes::from_static(b" and body");
        let index_entry = IndexEntry {
            index: 9,
            term: 3,
            base_offset: 77,
            max_timestamp: 12,
            position: 0,
            length: 13,
            records: 2,
            kind: LogEntryKind::Data,
            payload_crc: payload_checksum([&head, &body]),
        };
        let data = Operation::Entry {
            index_entry,
            head,
            body,
            new_segment: true,
            bypassed: None,
        };
        let bypassed = Operation::Entry {
            index_entry: IndexEntry {
                length: 70_000,
                ..index_entry
            },
            head: Bytes::new(),
            body: Bytes::new(),
            new_segment: false,
            bypassed: Some(encode_partial_block(b"the end of a block".to_vec())),
        };
        let snapshot = Operation::Snapshot {
            upto: ID,
            next_offset: 5,
            state: Bytes::from_static(b"state"),
            replaces: Some(true),
        };
        let others = [
            Operation::Vote(Bytes::from_static(b"vote")),
            truncate(None, None),
            truncate(Some(4), Some(40)),
            Operation::Purge {
                upto: ID,
                start_offset: Some(6),
            },
            Operation::Delete,
            snapshot,
            bypassed,
            Operation::Begin {
                segment: 12,
                base_index: 9,
                base_offset: 77,
            },
            Operation::Rewrite(Bytes::from_static(b"segment")),
            Operation::MoveToBase {
                upto: Some(ID),
                floor: 7,
            },
            Operation::MoveToBase {
                upto: None,
                floor: 8,
            },
            Operation::Capture {
                applied: ID,
                state: Bytes::from_static(b"state"),
            },
            Operation::Replace {
                upto: ID,
                next_offset: 70,
                state: Bytes::from_static(b"state"),
                base: Bytes::from_static(b"segments"),
            },
        ];
        std::iter::once(data)
            .chain(others)
            .map(|o| (KEY, o))
            .collect()
    }

    fn encoded() -> Vec<u8> {
        let operations = operations();
        let encoded_bytes = operations.iter().map(|(_, o)| o.encoded_bytes()).sum();
        let pieces = pieces(&operations, group_bytes(encoded_bytes));
        assert_eq!(pieces.len(), 1, "one write");
        pieces.concat()
    }

    fn pieces(operations: &[(LogKey, Operation)], buffer_bytes: usize) -> Vec<Vec<u8>> {
        let (mut buffer, mut pieces) = (vec![0xff; buffer_bytes], Vec::new());
        let operations = operations.iter().map(|(k, o)| (*k, o));
        encode(&mut buffer, 7, 42, 100, operations, |piece| {
            pieces.push(piece.to_vec());
            Ok(())
        })
        .unwrap();
        pieces
    }

    #[test]
    fn a_group_is_the_same_in_pieces() {
        for payload in [0, 3 * BLOCK_BYTES - HEADER_BYTES - DESCRIPTOR_BYTES, 20_000] {
            let large: Vec<u8> = (0..payload).map(|n| n as u8).collect();
            let large = [(KEY, Operation::Vote(large.into()))];
            let whole = group_bytes(large[0].1.encoded_bytes());
            let in_pieces = pieces(&large, BLOCK_BYTES);
            assert_eq!(in_pieces.len(), whole / BLOCK_BYTES);
            assert_eq!(in_pieces.concat(), pieces(&large, whole).concat());
        }
    }

    fn decoded(bytes: Vec<u8>, seed: u32) -> Option<(GroupHeader, Vec<(LogKey, Operation)>)> {
        let header = GroupHeader::decode(&bytes, seed)?;
        let operations = header.operations(&bytes.into(), seed)?;
        Some((header, operations))
    }

    #[test]
    fn a_group_is_read_as_it_was_written() {
        let (header, found) = decoded(encoded(), 7).unwrap();
        assert_eq!((header.sequence, header.first_op), (42, 100));
        assert_eq!(header.group_bytes(), Some(encoded().len()));
        let flat = |o: &[(LogKey, Operation)]| -> Vec<String> {
            // Head and body come back as one piece.
            o.iter()
                .map(|(k, o)| {
                    format!(
                        "{k:?} {:?} {:?}",
                        o.encode_descriptor(*k),
                        o.payload().concat()
                    )
                })
                .collect()
        };
        assert_eq!(flat(&found), flat(&operations()));
    }

    #[test]
    fn a_group_of_another_file_does_not_validate() {
        assert!(decoded(encoded(), 8).is_none());
    }

    #[test]
    fn no_flipped_bit_in_its_content_goes_unseen() {
        let encoded_bytes: usize = operations().iter().map(|(_, o)| o.encoded_bytes()).sum();
        for at in 0..HEADER_BYTES + encoded_bytes {
            let mut bytes = encoded();
            bytes[at] ^= 0x10;
            assert!(decoded(bytes, 7).is_none(), "byte {at}");
        }
    }
}
