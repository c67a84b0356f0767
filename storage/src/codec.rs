//! Encodes and decodes the little-endian fields of the storage files.
//!
//! Decoding never reads past the end of its input, and never allocates more than the input's
//! length.

use crate::{EntryId, LogEntryKind, LogKey};
use bytes::Bytes;

/// Index entries and WAL descriptors store the kind as a number: 0 for data, and this bit plus its
/// subtype for a control entry.
const CONTROL: u16 = 0x100;

pub(crate) fn encode_kind(kind: LogEntryKind) -> u16 {
    match kind {
        LogEntryKind::Data => 0,
        LogEntryKind::Control(n) => CONTROL | u16::from(n),
    }
}

pub(crate) fn decode_kind(number: u16) -> Option<LogEntryKind> {
    match number {
        0 => Some(LogEntryKind::Data),
        n if n & !0xff == CONTROL => Some(LogEntryKind::Control(n as u8)),
        _ => None,
    }
}

/// Appends fields to a buffer.
#[derive(Debug, Default)]
pub(crate) struct Encoder(pub Vec<u8>);

impl Encoder {
    pub fn u8(&mut self, v: u8) {
        self.0.push(v);
    }
    pub fn u32(&mut self, v: u32) {
        self.0.extend_from_slice(&v.to_le_bytes());
    }
    pub fn u64(&mut self, v: u64) {
        self.0.extend_from_slice(&v.to_le_bytes());
    }
    pub fn i64(&mut self, v: i64) {
        self.0.extend_from_slice(&v.to_le_bytes());
    }
    pub fn u128(&mut self, v: u128) {
        self.0.extend_from_slice(&v.to_le_bytes());
    }
    pub fn key(&mut self, key: LogKey) {
        self.0.extend_from_slice(&key.topic);
        self.u32(key.partition);
    }
    pub fn id(&mut self, id: EntryId) {
        self.u64(id.term);
        self.u64(id.index);
    }
    pub fn bytes(&mut self, b: &[u8]) {
        self.u32(b.len() as u32);
        self.0.extend_from_slice(b);
    }
    pub fn option<T>(&mut self, v: Option<T>, encode: impl FnOnce(&mut Self, T)) {
        self.u8(u8::from(v.is_some()));
        if let Some(v) = v {
            encode(self, v);
        }
    }
    pub fn list<T>(&mut self, items: &[T], mut encode: impl FnMut(&mut Self, &T)) {
        self.u32(items.len() as u32);
        items.iter().for_each(|item| encode(self, item));
    }
}

/// Reads fields from the remaining input. Every method returns `None` if too little is left.
#[derive(Debug, Clone)]
pub(crate) struct Decoder(pub Bytes);

impl Decoder {
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, _) = self.0.split_first_chunk::<N>()?;
        let head = *head;
        let _ = self.0.split_to(N);
        Some(head)
    }
    pub fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[b]| b)
    }
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }
    pub fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }
    pub fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }
    pub fn key(&mut self) -> Option<LogKey> {
        Some(LogKey {
            topic: self.array()?,
            partition: self.u32()?,
        })
    }
    pub fn id(&mut self) -> Option<EntryId> {
        Some(EntryId {
            term: self.u64()?,
            index: self.u64()?,
        })
    }
    /// A copy, so that a vote does not keep the whole checkpoint in memory.
    pub fn bytes(&mut self) -> Option<Bytes> {
        let len = self.u32()? as usize;
        (len <= self.0.len()).then(|| Bytes::copy_from_slice(&self.0.split_to(len)))
    }
    pub fn option<T>(&mut self, decode: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        match self.u8()? {
            0 => Some(None),
            1 => decode(self).map(Some),
            _ => None,
        }
    }
    pub fn list<T>(&mut self, mut decode: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let len = self.u32()? as usize;
        // The count may be corrupt, so it is not used to preallocate.
        let mut items = Vec::new();
        for _ in 0..len {
            items.push(decode(self)?);
        }
        Some(items)
    }
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The checksum of all storage files. The seed binds it to a disk, a file or a log.
pub(crate) fn crc(seed: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    hasher.update(bytes);
    hasher.finalize()
}

/// Reads a number at a fixed position. The caller has checked the length.
pub(crate) fn u32_at(b: &[u8], at: usize) -> u32 {
    let mut raw = [0; 4];
    raw.copy_from_slice(&b[at..at + 4]);
    u32::from_le_bytes(raw)
}

pub(crate) fn u64_at(b: &[u8], at: usize) -> u64 {
    let mut raw = [0; 8];
    raw.copy_from_slice(&b[at..at + 8]);
    u64::from_le_bytes(raw)
}
