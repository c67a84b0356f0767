//! The messages of an exchange between two brokers, as gRPC frames them, with the records by reference.
//!
//! Promise: what goes out is what `prost` and `tonic` would write, and what they write is read. A record's bytes are
//! not copied on the way out, and on the way in only if they arrive in several pieces.
//! Not here: connections, and everything else that brokers say.

use super::peer::group_message::Kind;
use super::peer::{AppendRequest, Entry, Envelope, GroupMessage, envelope::Body};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use std::collections::VecDeque;

/// Before each message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// Shorter payloads are copied: a piece of its own would cost more.
const BY_REFERENCE_BYTES_MIN: usize = 1 << 10;

/// Numbers of fields in broker.proto.
mod field {
    pub const ENVELOPE_GROUP: u32 = 2;
    pub const GROUP_APPEND: u32 = 4;
    pub const APPEND_ENTRIES: u32 = 4;
    pub const ENTRY_BODY: u32 = 7;
}

/// A message with its prefix, in pieces that follow each other.
pub fn pieces(envelope: Envelope) -> VecDeque<Bytes> {
    let mut out = Encoder::new(BY_REFERENCE_BYTES_MIN);
    out.prefix(envelope.encoded_len());
    match envelope.body {
        Some(Body::Group(group)) if out.references(&group) => out.group(envelope.id, group),
        _ => out.whole(&envelope),
    }
    out.finish()
}

/// Encodes consecutive messages into as few pieces as possible.
#[derive(Debug)]
pub struct Encoder {
    done: VecDeque<Bytes>,
    /// The copied bytes that follow `done`.
    open: BytesMut,
    bytes: usize,
    by_reference_bytes_min: usize,
}

impl Encoder {
    /// Payloads shorter than `by_reference_bytes_min` are copied; each longer one becomes a piece.
    pub fn new(by_reference_bytes_min: usize) -> Self {
        Self {
            done: VecDeque::new(),
            open: BytesMut::new(),
            bytes: 0,
            by_reference_bytes_min,
        }
    }

    /// Reserves space for so many more copied bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.open.reserve(bytes);
    }

    /// Appends a message with its prefix.
    pub fn push(&mut self, envelope: Envelope) {
        self.prefix(envelope.encoded_len());
        match envelope.body {
            Some(Body::Group(group)) if self.references(&group) => self.group(envelope.id, group),
            _ => envelope.encode_raw(&mut self.open),
        }
    }

    /// The encoded length of the messages so far.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn prefix(&mut self, length: usize) {
        self.bytes = self
            .bytes
            .saturating_add(PREFIX_BYTES)
            .saturating_add(length);
        self.open.put_u8(0);
        self.open.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    }

    fn references(&self, group: &GroupMessage) -> bool {
        matches!(&group.kind, Some(Kind::Append(append)) if append.entries.iter().any(|entry| self.is_long(entry)))
    }

    fn is_long(&self, entry: &Entry) -> bool {
        entry.body.len() >= self.by_reference_bytes_min
    }

    fn whole(&mut self, message: &impl Message) {
        self.open.reserve(message.encoded_len());
        message.encode_raw(&mut self.open);
    }

    /// The beginning of a field whose content follows.
    fn field(&mut self, number: u32, length: usize) {
        encode_key(number, WireType::LengthDelimited, &mut self.open);
        encode_varint(length as u64, &mut self.open);
    }

    fn reference(&mut self, bytes: Bytes) {
        self.done.push_back(self.open.split().freeze());
        self.done.push_back(bytes);
    }

    /// Fields may come in any order: first what is small, then what it holds.
    fn group(&mut self, id: u64, mut group: GroupMessage) {
        self.whole(&Envelope { id, body: None });
        self.field(field::ENVELOPE_GROUP, group.encoded_len());
        let kind = group.kind.take();
        self.whole(&group);
        if let Some(Kind::Append(append)) = kind {
            self.field(field::GROUP_APPEND, append.encoded_len());
            self.append(append);
        }
    }

    fn append(&mut self, mut append: AppendRequest) {
        let entries = std::mem::take(&mut append.entries);
        self.whole(&append);
        for mut entry in entries {
            self.field(field::APPEND_ENTRIES, entry.encoded_len());
            if !self.is_long(&entry) {
                self.whole(&entry);
                continue;
            }
            let body = std::mem::take(&mut entry.body);
            self.whole(&entry);
            self.field(field::ENTRY_BODY, body.len());
            self.reference(body);
        }
    }

    /// The pieces, in order.
    pub fn finish(mut self) -> VecDeque<Bytes> {
        if !self.open.is_empty() {
            self.done.push_back(self.open.freeze());
        }
        self.done
    }
}

/// What arrives does not make a message.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    #[error("a message of {bytes} bytes, where at most {limit} are allowed")]
    TooLarge { bytes: usize, limit: usize },
    #[error("a compressed message, which nobody asked for")]
    Compressed,
    #[error("a message does not decode: {0}")]
    Decode(#[from] prost::DecodeError),
}

/// Puts messages together from the pieces that arrive.
#[derive(Debug)]
pub struct Arriving {
    pieces: Chain,
    message_bytes_max: usize,
}

impl Arriving {
    pub fn new(message_bytes_max: usize) -> Self {
        Self {
            pieces: Chain::default(),
            message_bytes_max,
        }
    }

    pub fn push(&mut self, piece: Bytes) {
        self.pieces.push(piece);
    }

    /// Whether a message has begun to arrive.
    pub fn is_in_the_middle(&self) -> bool {
        self.pieces.has_remaining()
    }

    /// The next message, if all of it is here.
    ///
    /// # Errors
    /// On what is no message; nothing behind it can be understood.
    pub fn message(&mut self) -> Result<Option<Envelope>, ExchangeError> {
        self.decode()
    }

    /// As [`Arriving::message`], for any type of message.
    ///
    /// # Errors
    /// As [`Arriving::message`].
    pub fn decode<M: Message + Default>(&mut self) -> Result<Option<M>, ExchangeError> {
        let Some([compressed, length @ ..]) = self.pieces.prefix() else {
            return Ok(None);
        };
        if compressed != 0 {
            return Err(ExchangeError::Compressed);
        }
        let bytes = u32::from_be_bytes(length) as usize;
        let limit = self.message_bytes_max;
        if bytes > limit {
            return Err(ExchangeError::TooLarge { bytes, limit });
        }
        if self.pieces.remaining() < bytes.saturating_add(PREFIX_BYTES) {
            return Ok(None);
        }
        self.pieces.advance(PREFIX_BYTES);
        Ok(Some(M::decode((&mut self.pieces).take(bytes))?))
    }
}

/// Pieces that are read like one.
#[derive(Debug, Default)]
struct Chain {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl Chain {
    fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.bytes = self.bytes.saturating_add(piece.len());
            self.pieces.push_back(piece);
        }
    }

    fn prefix(&self) -> Option<[u8; PREFIX_BYTES]> {
        let mut prefix = [0; PREFIX_BYTES];
        let bytes = self.pieces.iter().flatten();
        prefix
            .iter_mut()
            .zip(bytes)
            .for_each(|(to, from)| *to = *from);
        (self.bytes >= PREFIX_BYTES).then_some(prefix)
    }

    /// Takes bytes off the front piece, which has as many.
    fn split(&mut self, bytes: usize) -> Bytes {
        let Some(front) = self.pieces.front_mut() else {
            return Bytes::new();
        };
        let taken = front.split_to(bytes);
        if front.is_empty() {
            self.pieces.pop_front();
        }
        self.bytes = self.bytes.saturating_sub(bytes);
        taken
    }
}

impl Buf for Chain {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |front| front)
    }

    fn advance(&mut self, mut bytes: usize) {
        while bytes > 0 {
            let step = bytes.min(self.chunk().len());
            assert!(step > 0, "nothing is left to pass over");
            self.split(step);
            bytes = bytes.saturating_sub(step);
        }
    }

    /// By reference from one piece, copied from several.
    fn copy_to_bytes(&mut self, bytes: usize) -> Bytes {
        if bytes <= self.chunk().len() {
            return self.split(bytes);
        }
        let mut whole = BytesMut::with_capacity(bytes);
        whole.put(self.take(bytes));
        whole.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::super::peer::{LogId, Vote};
    use super::*;
    use proptest::prelude::*;

    fn entry(body: usize) -> Entry {
        Entry {
            term: 3,
            index: 9,
            records: 2,
            max_timestamp: -1,
            head: Bytes::from_static(b"head"),
            body: (0..body).map(|n| n as u8).collect(),
            ..Entry::default()
        }
    }

    fn append(bodies: &[usize]) -> Envelope {
        let append = AppendRequest {
            vote: Some(Vote::default()),
            previous: Some(LogId { term: 2, index: 8 }),
            entries: bodies.iter().copied().map(entry).collect(),
            ..AppendRequest::default()
        };
        let group = GroupMessage {
            topic_id: Bytes::from_static(&[7; 16]),
            partition: 5,
            to: u64::MAX,
            in_order: true,
            generation: 1,
            kind: Some(Kind::Append(append)),
        };
        Envelope {
            id: 77,
            body: Some(Body::Group(group)),
        }
    }

    #[test]
    fn small_appends_share_a_piece_and_decode_as_they_were_sent() {
        let sent = [
            append(&[1_024]),
            append(&[]),
            append(&[5, 20_000]),
            append(&[2_000, 1]),
        ];
        let mut encoder = Encoder::new(16 << 10);
        for envelope in &sent {
            encoder.push(envelope.clone());
        }
        let (bytes, pieces) = (encoder.bytes(), encoder.finish());
        assert_eq!((pieces.len(), joined(pieces.clone()).len()), (3, bytes));
        let mut arriving = Arriving::new(1 << 20);
        pieces.into_iter().for_each(|piece| arriving.push(piece));
        let received: Vec<_> = std::iter::from_fn(|| arriving.message().unwrap()).collect();
        assert_eq!(received, sent);
    }

    fn joined(pieces: VecDeque<Bytes>) -> Vec<u8> {
        pieces.into_iter().flatten().collect()
    }

    #[test]
    fn other_readers_understand_what_goes_out() {
        let done = Envelope {
            id: 1,
            body: Some(Body::Done(super::super::peer::Done {})),
        };
        for envelope in [
            append(&[]),
            append(&[10, 0]),
            append(&[5_000, 10, 70_000]),
            done,
        ] {
            let out = joined(pieces(envelope.clone()));
            let (prefix, message) = out.split_at(PREFIX_BYTES);
            let length = (message.len() as u32).to_be_bytes();
            assert_eq!(prefix, [&[0][..], &length].concat());
            assert_eq!(Envelope::decode(message).unwrap(), envelope);
        }
    }

    #[test]
    fn large_records_are_not_copied() {
        let envelope = append(&[100_000]);
        let body = |envelope: &Envelope| match &envelope.body {
            Some(Body::Group(GroupMessage {
                kind: Some(Kind::Append(append)),
                ..
            })) => append.entries[0].body.as_ptr(),
            other => panic!("{other:?}"),
        };
        let before = body(&envelope);
        let mut arriving = Arriving::new(1 << 20);
        pieces(envelope).into_iter().for_each(|p| arriving.push(p));
        assert_eq!(body(&arriving.message().unwrap().unwrap()), before);
        assert!(!arriving.is_in_the_middle());
    }

    #[test]
    fn what_is_no_message_is_refused() {
        let arriving = |bytes: &[u8]| {
            let mut arriving = Arriving::new(1_000);
            arriving.push(Bytes::copy_from_slice(bytes));
            arriving.message()
        };
        assert!(matches!(arriving(&[0, 0, 0, 0]), Ok(None)));
        assert!(matches!(arriving(&[0, 0, 0, 0, 9, 1]), Ok(None)));
        assert!(matches!(
            arriving(&[1, 0, 0, 0, 0]),
            Err(ExchangeError::Compressed)
        ));
        assert!(matches!(
            arriving(&[0, 0xff, 0, 0, 0]),
            Err(ExchangeError::TooLarge { .. })
        ));
        assert!(matches!(
            arriving(&[0, 0, 0, 0, 1, 0xff]),
            Err(ExchangeError::Decode(_))
        ));
    }

    proptest! {
        #[test]
        fn messages_arrive_however_they_were_cut(
            bodies in prop::collection::vec(prop::collection::vec(0_usize..4_000, 0..4), 1..4),
            cuts in prop::collection::vec(1_usize..3_000, 1..50),
        ) {
            let sent: Vec<_> = bodies.iter().map(|bodies| append(bodies)).collect();
            let mut left = Bytes::from(sent.iter().cloned().flat_map(|e| joined(pieces(e))).collect::<Vec<_>>());
            let mut arriving = Arriving::new(1 << 20);
            let mut arrived = Vec::new();
            for cut in cuts.iter().cycle() {
                if left.is_empty() {
                    break;
                }
                arriving.push(left.split_to((*cut).min(left.len())));
                while let Some(envelope) = arriving.message().unwrap() {
                    arrived.push(envelope);
                }
            }
            prop_assert_eq!(arrived, sent);
        }
    }
}
