//! The records of a batch one by one, however many bytes they are when decompressed.
//!
//! Promise: it finds in every batch what [`super::Records`] finds, and nothing is held but a window
//! of the decompressed bytes: even a record of gigabytes can be read. If the data is damaged, that
//! is the error reported, even if a record before the damage makes no sense.
//!
//! Not here: what callers want from the records.

use super::builder::{put_varint, put_varlong};
use super::inflate::{Inflating, Wanted};
use super::pack::Packing;
use super::records::{Broken, Cursor, VARINT_BITS, VARLONG_BITS, signed32, signed64, unsigned};
use super::{BatchHeader, CompressionError, HEADER_BYTES, Records, RecordsError};
use bytes::{BufMut, BytesMut};

/// What is known of a record besides its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passed {
    /// Its offset: the base offset of the batch plus the delta.
    pub offset: i64,
    /// Its offset minus the base offset.
    pub offset_delta: i32,
    /// Its timestamp, the producer's or the broker's as the batch says.
    pub timestamp: i64,
    /// Whether it has a key.
    pub has_key: bool,
    /// Whether it has a value; if not, it is a tombstone.
    pub has_value: bool,
    /// How many headers it has.
    pub headers: usize,
}

/// Which part of a record some bytes belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

/// Reads a batch from its first record to its last.
///
/// ```
/// use logd_codec::record_batch::{BatchBuilder, Compression, Part, RecordStream};
///
/// let mut batch = BatchBuilder::new().compression(Compression::Gzip);
/// batch.push(5, Some(b"key"), Some(&[7; 100_000]), &[])?;
/// let batch = batch.build()?;
/// let mut stream = RecordStream::open(&batch, &|_bytes| true)?;
/// let mut value_bytes = 0;
/// let passed = stream.next(|part, piece| match part {
///     Part::Key => assert_eq!(piece, b"key"),
///     Part::Value => value_bytes += piece.len(),
/// });
/// assert_eq!(passed.unwrap()?.timestamp, 5);
/// assert_eq!(value_bytes, 100_000);
/// assert!(stream.next(|_, _| {}).is_none());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct RecordStream<'a> {
    header: BatchHeader,
    bytes: Inflating<'a>,
    next: i32,
}

impl<'a> RecordStream<'a> {
    /// Opens a whole batch. `wanted` is asked while it is decompressed, with the bytes so far: when it says no, the
    /// next record is [`CompressionError::TooLarge`].
    ///
    /// # Errors
    /// As [`Records::open`], as far as that can be told from the first bytes.
    pub fn open(batch: &'a [u8], wanted: Wanted<'a>) -> Result<RecordStream<'a>, RecordsError> {
        let (header, codec) = super::records::opened(batch)?;
        let body = batch.get(HEADER_BYTES..header.size()).unwrap_or_default();
        Ok(RecordStream::new(
            header,
            Inflating::open(codec, body, wanted)?,
        ))
    }

    pub(super) fn new(header: BatchHeader, bytes: Inflating<'a>) -> RecordStream<'a> {
        RecordStream {
            header,
            bytes,
            next: 0,
        }
    }

    /// The header of the batch.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Bytes decompressed so far; after the last record, all there are.
    pub fn bytes(&self) -> usize {
        self.bytes.bytes()
    }

    /// Reads the next record, passing on its key and value in pieces. Ends after the first error.
    #[inline]
    pub fn next(
        &mut self,
        mut show: impl FnMut(Part, &[u8]),
    ) -> Option<Result<Passed, RecordsError>> {
        let index = match self.begin()? {
            Ok(index) => index,
            Err(error) => return Some(Err(error)),
        };
        let passed = self.pass(&mut show);
        Some(passed.map_err(|stuck| self.end(index, stuck)))
    }

    /// Reads on to the next record that is longer than `bytes_max`, and returns its index.
    ///
    /// # Errors
    /// If a record before it cannot be read.
    pub fn find_longer(mut self, bytes_max: usize) -> Result<Option<i32>, RecordsError> {
        while let Some(index) = self.begin().transpose()? {
            let is_longer = Pieces::record(&mut self.bytes).and_then(|mut record| {
                match record.left > bytes_max {
                    true => Ok(true),
                    false => record.each(record.left, &mut |_| Ok(())).map(|()| false),
                }
            });
            if is_longer.map_err(|stuck| self.end(index, stuck))? {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// The index of the next record, if there is one.
    #[inline]
    fn begin(&mut self) -> Option<Result<i32, RecordsError>> {
        if self.next < self.header.record_count {
            let index = self.next;
            self.next = index.saturating_add(1);
            return Some(Ok(index));
        }
        match self.bytes.drain() {
            Ok(0) => None,
            Ok(bytes) => Some(Err(RecordsError::Trailing { bytes })),
            Err(error) => Some(Err(error.into())),
        }
    }

    /// The error for a record that cannot be read. Nothing follows it.
    #[cold]
    fn end(&mut self, index: i32, stuck: Stuck) -> RecordsError {
        let error = match stuck {
            Stuck::Bytes(error) => error.into(),
            Stuck::Record(Broken(reason)) => match self.bytes.drain() {
                Ok(_) => RecordsError::Malformed { index, reason },
                Err(damaged) => damaged.into(),
            },
        };
        self.next = i32::MAX;
        self.bytes.end();
        error
    }

    #[inline]
    fn pass(&mut self, show: &mut impl FnMut(Part, &[u8])) -> Result<Passed, Stuck> {
        let piece = self.bytes.piece()?;
        let mut cursor = Cursor { rest: piece };
        // Most records are in one piece.
        if let Ok(length) = cursor.length()
            && let Ok(body) = cursor.take(length)
        {
            let taken = piece.len().saturating_sub(cursor.rest.len());
            let record = Cursor { rest: body }.fields(&self.header)?;
            if let Some(key) = record.key {
                show(Part::Key, key);
            }
            if let Some(value) = record.value {
                show(Part::Value, value);
            }
            let passed = Passed {
                offset: record.offset,
                offset_delta: record.offset_delta,
                timestamp: record.timestamp,
                has_key: record.key.is_some(),
                has_value: record.value.is_some(),
                headers: record.headers.len(),
            };
            self.bytes.consume(taken);
            return Ok(passed);
        }
        self.pass_in_pieces(show)
    }

    #[cold]
    fn pass_in_pieces(&mut self, show: &mut impl FnMut(Part, &[u8])) -> Result<Passed, Stuck> {
        let mut pieces = Pieces::record(&mut self.bytes)?;
        let _attributes = pieces.byte()?;
        let timestamp_delta = pieces.varlong()?;
        let offset_delta = pieces.varint()?;
        let has_key = pieces.nullable(&mut |piece| show(Part::Key, piece))?;
        let has_value = pieces.nullable(&mut |piece| show(Part::Value, piece))?;
        let headers = pieces.varint()?;
        let headers = usize::try_from(headers).map_err(|_| Broken("negative header count"))?;
        for _ in 0..headers {
            if !pieces.nullable(&mut |_| {})? {
                return Err(Broken("header without a key").into());
            }
            pieces.nullable(&mut |_| {})?;
        }
        if pieces.left > 0 {
            return Err(Broken("bytes follow the last header").into());
        }
        Ok(Passed {
            offset: self.header.offset_of(offset_delta),
            offset_delta,
            timestamp: self.header.timestamp_of(timestamp_delta),
            has_key,
            has_value,
            headers,
        })
    }

    /// Writes the next record to `out`, with its timestamp relative to another base.
    pub(super) fn copy(
        &mut self,
        base_timestamp: i64,
        out: &mut Packing,
    ) -> Option<Result<(), RecordsError>> {
        let index = match self.begin()? {
            Ok(index) => index,
            Err(error) => return Some(Err(error)),
        };
        let shift = self.header.base_timestamp.wrapping_sub(base_timestamp);
        let copied = Pieces::record(&mut self.bytes).and_then(|record| record.copy(shift, out));
        Some(copied.map_err(|stuck| self.end(index, stuck)))
    }
}

/// Cuts a batch into portions that are held in memory: each as many of the next records as fit, and one at least.
///
/// ```
/// use logd_codec::record_batch::{BatchBuilder, Compression, Portions};
///
/// let mut batch = BatchBuilder::new().compression(Compression::Lz4);
/// for n in 0..6 {
///     batch.push(n, None, Some(&[7; 1_000]), &[])?;
/// }
/// let batch = batch.build()?;
/// let portions = Portions::open(&batch, 1, 2_500, &|_bytes| true)?;
/// let counts: Result<Vec<usize>, _> = portions.map(|p| p.map(|records| records.iter().count())).collect();
/// assert_eq!(counts?, [2, 2, 1]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Portions<'a> {
    stream: RecordStream<'a>,
    from: i64,
    bytes_max: usize,
    /// A record that did not fit into the last portion.
    waiting: Option<Begun>,
}

/// A record of which the first fields were read.
struct Begun {
    fields: BytesMut,
    left: usize,
}

impl Begun {
    fn bytes(&self) -> usize {
        self.fields.len().saturating_add(self.left)
    }
}

impl<'a> Portions<'a> {
    /// Portions of at most `bytes_max` of a whole batch, beginning with the first record at or behind the offset
    /// `from`: those before it are not held, however large they are. `wanted` is as for [`RecordStream::open`].
    ///
    /// # Errors
    /// As [`RecordStream::open`].
    pub fn open(
        batch: &'a [u8],
        from: i64,
        bytes_max: usize,
        wanted: Wanted<'a>,
    ) -> Result<Portions<'a>, RecordsError> {
        Ok(Portions {
            stream: RecordStream::open(batch, wanted)?,
            from,
            bytes_max,
            waiting: None,
        })
    }

    /// The header of the batch.
    pub fn header(&self) -> &BatchHeader {
        self.stream.header()
    }

    /// The next record at or behind `from`, begun; none at the end.
    fn begin(&mut self) -> Option<Result<Begun, RecordsError>> {
        if let Some(begun) = self.waiting.take() {
            return Some(Ok(begun));
        }
        loop {
            let index = match self.stream.begin()? {
                Ok(index) => index,
                Err(error) => return Some(Err(error)),
            };
            match self.read_begin() {
                Ok(None) => {}
                Ok(Some(begun)) => return Some(Ok(begun)),
                Err(stuck) => return Some(Err(self.stream.end(index, stuck))),
            }
        }
    }

    fn read_begin(&mut self) -> Result<Option<Begun>, Stuck> {
        let mut record = Pieces::record(&mut self.stream.bytes)?;
        let mut fields = BytesMut::new();
        fields.put_u8(record.byte()?);
        put_varlong(&mut fields, record.varlong()?);
        let offset_delta = record.varint()?;
        put_varint(&mut fields, offset_delta);
        let left = record.left;
        if self.stream.header.offset_of(offset_delta) >= self.from {
            return Ok(Some(Begun { fields, left }));
        }
        record.each(left, &mut |_| Ok(()))?;
        Ok(None)
    }

    /// Adds what is left of a record.
    fn take(&mut self, begun: &Begun, body: &mut BytesMut) -> Result<(), Stuck> {
        let bytes = begun.bytes();
        if bytes > self.bytes_max {
            return Err(Stuck::Bytes(CompressionError::TooLarge {
                codec: self.header().attributes.compression().unwrap_or_default(),
                limit: self.bytes_max,
            }));
        }
        put_varint(body, i32::try_from(bytes).map_err(|_| Broken("too long"))?);
        body.put_slice(&begun.fields);
        let mut record = Pieces {
            bytes: &mut self.stream.bytes,
            left: begun.left,
        };
        record.each(begun.left, &mut |piece| {
            body.put_slice(piece);
            Ok(())
        })
    }
}

impl Iterator for Portions<'_> {
    type Item = Result<Records, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (mut body, mut count) = (BytesMut::new(), 0);
        while let Some(begun) = self.begin() {
            let begun = match begun {
                Ok(begun) => begun,
                Err(error) => return Some(Err(error)),
            };
            if count > 0 && body.len().saturating_add(begun.bytes()) > self.bytes_max {
                self.waiting = Some(begun);
                break;
            }
            if let Err(stuck) = self.take(&begun, &mut body) {
                return Some(Err(self.stream.end(count, stuck)));
            }
            count = count.saturating_add(1);
        }
        let header = BatchHeader {
            record_count: count,
            ..self.stream.header
        };
        (count > 0).then(|| Ok(Records::held(header, body.freeze())))
    }
}

/// Why a record cannot be read, or not be written elsewhere.
#[derive(Debug)]
enum Stuck {
    Record(Broken),
    Bytes(CompressionError),
}

impl From<Broken> for Stuck {
    fn from(broken: Broken) -> Stuck {
        Stuck::Record(broken)
    }
}

impl From<CompressionError> for Stuck {
    fn from(error: CompressionError) -> Stuck {
        Stuck::Bytes(error)
    }
}

/// A record that is read across pieces.
struct Pieces<'p, 'a> {
    bytes: &'p mut Inflating<'a>,
    /// Bytes left of the record.
    left: usize,
}

impl<'p, 'a> Pieces<'p, 'a> {
    /// Begins with the next record's length.
    fn record(bytes: &'p mut Inflating<'a>) -> Result<Pieces<'p, 'a>, Stuck> {
        let mut record = Pieces {
            bytes,
            left: usize::MAX,
        };
        let length = record.varint()?;
        record.left = usize::try_from(length).map_err(|_| Broken("negative length"))?;
        Ok(record)
    }

    fn byte(&mut self) -> Result<u8, Stuck> {
        let mut byte = 0;
        self.each(1, &mut |piece| {
            byte = piece.first().copied().unwrap_or_default();
            Ok(())
        })?;
        Ok(byte)
    }

    fn varint(&mut self) -> Result<i32, Stuck> {
        let zigzag = unsigned(VARINT_BITS, || self.byte())?;
        Ok(signed32(zigzag)?)
    }

    fn varlong(&mut self) -> Result<i64, Stuck> {
        let zigzag = unsigned(VARLONG_BITS, || self.byte())?;
        Ok(signed64(zigzag))
    }

    /// Shows so many of the record's bytes.
    fn each(
        &mut self,
        mut length: usize,
        show: &mut dyn FnMut(&[u8]) -> Result<(), CompressionError>,
    ) -> Result<(), Stuck> {
        self.left = self.left.checked_sub(length).ok_or(Broken("cut short"))?;
        while length > 0 {
            let piece = self.bytes.piece()?;
            let part = piece.get(..length).unwrap_or(piece);
            let taken = part.len();
            if taken == 0 {
                return Err(Broken("cut short").into());
            }
            show(part)?;
            self.bytes.consume(taken);
            length = length.saturating_sub(taken);
        }
        Ok(())
    }

    /// Shows bytes with their length in front; false if there are none, which is not an empty string.
    fn nullable(&mut self, show: &mut dyn FnMut(&[u8])) -> Result<bool, Stuck> {
        let length = self.varint()?;
        if length == -1 {
            return Ok(false);
        }
        let length = usize::try_from(length).map_err(|_| Broken("negative length"))?;
        self.each(length, &mut |piece| {
            show(piece);
            Ok(())
        })?;
        Ok(true)
    }

    /// Writes the record with a timestamp relative to a base that is `shift` earlier.
    fn copy(mut self, shift: i64, out: &mut Packing) -> Result<(), Stuck> {
        let _attributes = self.byte()?;
        let timestamp_delta = self.varlong()?.wrapping_add(shift);
        let mut begins = BytesMut::new();
        begins.put_i8(0);
        put_varlong(&mut begins, timestamp_delta);
        let length = begins.len().saturating_add(self.left);
        let length = i32::try_from(length).map_err(|_| Broken("too long with another time"))?;
        let mut written = BytesMut::new();
        put_varint(&mut written, length);
        written.put_slice(&begins);
        out.write(&written)?;
        self.each(self.left, &mut |piece| out.write(piece))
    }
}
