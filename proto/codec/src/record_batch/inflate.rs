//! The records of a batch, decompressed in pieces.
//!
//! Invariant: what is held is the codec's window and one piece, however much comes out: 128 MiB for the
//! largest that zstd may name, twice 4 MiB for LZ4, 32 KiB for gzip.
//!
//! Not here: where records begin and end.

use std::io::{self, BufRead, BufReader};

use super::compression::{Gunzip, Unlz4, Unzstd, gunzip, lz4, unlz4, unzstd};
use super::{Compression, CompressionError, snappy};

/// Small enough to stay in a processor's cache, large enough to hold many records.
pub(super) const PIECE_BYTES: usize = 1 << 15;

/// Decides, by the number of bytes decompressed so far, whether there may be more. If not, the
/// result is [`CompressionError::TooLarge`]. It is asked for every piece, so it can also stop for
/// other reasons.
pub type Wanted<'a> = &'a dyn Fn(usize) -> bool;

enum Source<'a> {
    Plain(&'a [u8]),
    Gzip(BufReader<Gunzip<'a>>),
    Snappy(snappy::Reader<'a>),
    Lz4(Unlz4<'a>),
    Zstd(BufReader<Unzstd<'a>>),
}

impl Source<'_> {
    #[inline]
    fn piece(&mut self) -> io::Result<&[u8]> {
        match self {
            Source::Plain(all) => Ok(all),
            Source::Gzip(reader) => reader.fill_buf(),
            Source::Snappy(reader) => reader.fill_buf(),
            Source::Lz4(reader) => reader.fill_buf(),
            Source::Zstd(reader) => reader.fill_buf(),
        }
    }

    #[inline]
    fn consume(&mut self, bytes: usize) {
        match self {
            Source::Plain(all) => *all = all.get(bytes..).unwrap_or_default(),
            Source::Gzip(reader) => reader.consume(bytes),
            Source::Snappy(reader) => reader.consume(bytes),
            Source::Lz4(reader) => reader.consume(bytes),
            Source::Zstd(reader) => reader.consume(bytes),
        }
    }
}

pub(super) struct Inflating<'a> {
    codec: Compression,
    source: Source<'a>,
    /// Bytes of the current piece that were not consumed.
    left: usize,
    /// All bytes decompressed, the current piece included.
    bytes: usize,
    ended: bool,
    wanted: Wanted<'a>,
    /// The LZ4 blocks that are still to be checked. Each piece is the content of one.
    unchecked: Option<lz4::Blocks<'a>>,
}

impl<'a> Inflating<'a> {
    pub fn open(
        codec: Compression,
        input: &'a [u8],
        wanted: Wanted<'a>,
    ) -> Result<Inflating<'a>, CompressionError> {
        let source = match codec {
            Compression::None => Source::Plain(input),
            Compression::Gzip => Source::Gzip(BufReader::with_capacity(PIECE_BYTES, gunzip(input))),
            Compression::Snappy => Source::Snappy(snappy::Reader::new(input)),
            Compression::Lz4 => Source::Lz4(unlz4(input)?),
            Compression::Zstd => {
                Source::Zstd(BufReader::with_capacity(PIECE_BYTES, unzstd(input)?))
            }
        };
        Ok(Inflating {
            codec,
            source,
            left: 0,
            bytes: 0,
            ended: false,
            wanted,
            unchecked: None,
        })
    }

    /// As [`open`](Self::open), but an LZ4 block that Java's clients cannot decode is an error.
    pub fn open_strictly(
        codec: Compression,
        input: &'a [u8],
        wanted: Wanted<'a>,
    ) -> Result<Inflating<'a>, CompressionError> {
        let mut inflating = Inflating::open(codec, input, wanted)?;
        if codec == Compression::Lz4 {
            inflating.unchecked = lz4::Blocks::new(input);
        }
        Ok(inflating)
    }

    /// What is left of the current piece, or the next one; nothing at the end.
    ///
    /// # Errors
    /// If the data is damaged, or no more is wanted. Nothing follows an error.
    #[inline]
    pub fn piece(&mut self) -> Result<&[u8], CompressionError> {
        if self.left == 0 {
            self.next_piece()?;
        }
        if self.ended {
            return Ok(&[]);
        }
        let codec = self.codec;
        self.source.piece().map_err(|error| codec.malformed(error))
    }

    fn next_piece(&mut self) -> Result<(), CompressionError> {
        // A reader that is asked again after its end may go on with bytes that do not belong to it.
        if self.ended {
            return Ok(());
        }
        self.ended = true;
        let codec = self.codec;
        let piece = self
            .source
            .piece()
            .map_err(|error| codec.malformed(error))?;
        if let Some(blocks) = &mut self.unchecked
            && !blocks.next_is_sound(piece)
        {
            return Err(codec.malformed("a block's last match is too close to its end"));
        }
        self.left = piece.len();
        self.bytes = self.bytes.saturating_add(self.left);
        // Uncompressed records are in memory already.
        if codec != Compression::None && !(self.wanted)(self.bytes) {
            let limit = self.bytes;
            self.left = 0;
            return Err(CompressionError::TooLarge { codec, limit });
        }
        self.ended = self.left == 0;
        Ok(())
    }

    /// Consumes bytes of the current piece.
    #[inline]
    pub fn consume(&mut self, bytes: usize) {
        self.source.consume(bytes);
        self.left = self.left.saturating_sub(bytes);
    }

    /// Nothing more is to come.
    pub fn end(&mut self) {
        self.ended = true;
        self.left = 0;
    }

    /// How many bytes were decompressed, consumed or not.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reads to the end and returns how many bytes were left.
    ///
    /// # Errors
    /// As [`piece`](Inflating::piece).
    pub fn drain(&mut self) -> Result<usize, CompressionError> {
        let mut drained = 0usize;
        loop {
            let piece = self.piece()?.len();
            if piece == 0 {
                return Ok(drained);
            }
            self.consume(piece);
            drained = drained.saturating_add(piece);
        }
    }
}
