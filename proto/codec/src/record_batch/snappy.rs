//! Snappy data handed out in pieces: in the framing of its Java library, and raw.
//!
//! Invariant: memory holds no more than a small block, or for a large one twice as much as its
//! copies refer back, and a piece.
//! Small blocks are decompressed by the `snap` crate. It wants room for a whole block at once, and most clients
//! write their whole batch as one: 22 times as large inside, which is gigabytes where batches may have 100 MB. So
//! large blocks are read here.
//! Source: Google's `format_description.txt` for the elements of a block.
//!
//! Not here: compression.

use std::io;

use super::Compression;
use super::compression::CompressionError;

/// The Java library's framing: a header, then blocks with their lengths.
pub(super) const XERIAL_MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
pub(super) const XERIAL_HEADER_BYTES: usize = 16;

/// A copy of 64 bytes takes three, so no block grows more than this.
const RATIO_MAX: usize = 22;

/// Blocks that grow to no more than this are decompressed at once.
const SMALL_BLOCK_BYTES: usize = 1 << 20;

/// How much of a large block is decompressed at a time.
const PIECE_BYTES: usize = 1 << 16;

/// Copies that refer back further are refused: as far as zstd's may.
const WINDOW_BYTES_MAX: usize = 128 << 20;

fn malformed(reason: impl ToString) -> CompressionError {
    Compression::Snappy.malformed(reason)
}

/// The blocks of snappy data, one after another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Blocks<'a> {
    rest: &'a [u8],
    framed: bool,
    /// A raw block is the whole input, also when that is empty.
    raw_is_next: bool,
}

impl<'a> Blocks<'a> {
    pub fn new(input: &'a [u8]) -> Blocks<'a> {
        let framed = input.starts_with(XERIAL_MAGIC);
        Blocks {
            rest: input,
            framed,
            raw_is_next: !framed,
        }
    }

    /// The next block, and how long it is when decompressed.
    pub fn next(&mut self) -> Result<Option<(&'a [u8], usize)>, CompressionError> {
        let cut_short = || malformed("cut short");
        let block = if self.framed {
            // Java's library reads several streams one after another.
            while self.rest.starts_with(XERIAL_MAGIC) {
                let after = self.rest.get(XERIAL_HEADER_BYTES..);
                self.rest = after.ok_or_else(cut_short)?;
            }
            if self.rest.is_empty() {
                return Ok(None);
            }
            let (length, after) = self.rest.split_first_chunk::<4>().ok_or_else(cut_short)?;
            let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
            let (block, after) = after.split_at_checked(length).ok_or_else(cut_short)?;
            self.rest = after;
            block
        } else {
            if !std::mem::take(&mut self.raw_is_next) {
                return Ok(None);
            }
            self.rest
        };
        let length = snap::raw::decompress_len(block).map_err(malformed)?;
        if length > block.len().saturating_mul(RATIO_MAX) {
            return Err(malformed("announces more than its bytes can hold"));
        }
        Ok(Some((block, length)))
    }
}

/// Adds a block of a known length to `output`.
pub(super) fn append_block(
    output: &mut Vec<u8>,
    block: &[u8],
    length: usize,
) -> Result<(), CompressionError> {
    let start = output.len();
    output.resize(start.saturating_add(length), 0);
    let room = output.get_mut(start..).unwrap_or_default();
    let written = snap::raw::Decoder::new().decompress(block, room);
    written.map(|_bytes| ()).map_err(malformed)
}

/// Hands out decompressed pieces.
#[derive(Debug)]
pub(super) struct Reader<'a> {
    blocks: Blocks<'a>,
    large: Option<LargeBlock<'a>>,
    /// First what was handed out and may still be referred to, then what was not handed out yet.
    output: Vec<u8>,
    unread_from: usize,
}

impl<'a> Reader<'a> {
    pub fn new(input: &'a [u8]) -> Reader<'a> {
        Reader {
            blocks: Blocks::new(input),
            large: None,
            output: Vec::new(),
            unread_from: 0,
        }
    }

    fn produce(&mut self) -> Result<(), CompressionError> {
        while self.unread_from >= self.output.len() {
            if let Some(large) = &mut self.large {
                if large.append_piece(&mut self.output, &mut self.unread_from)? {
                    continue;
                }
                self.large = None;
            }
            self.output.clear();
            self.unread_from = 0;
            match self.blocks.next()? {
                None => return Ok(()),
                Some((block, length)) if length <= SMALL_BLOCK_BYTES => {
                    append_block(&mut self.output, block, length)?;
                }
                Some((block, length)) => self.large = Some(LargeBlock::open(block, length)?),
            }
        }
        Ok(())
    }
}

impl io::Read for Reader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = io::Read::read(&mut io::BufRead::fill_buf(self)?, into)?;
        io::BufRead::consume(self, read);
        Ok(read)
    }
}

impl io::BufRead for Reader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.produce().map_err(io::Error::other)?;
        Ok(self.output.get(self.unread_from..).unwrap_or_default())
    }

    fn consume(&mut self, bytes: usize) {
        self.unread_from = self.unread_from.saturating_add(bytes);
    }
}

/// One element of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Element {
    /// This many bytes follow.
    Literal(usize),
    /// Repeats `length` bytes that begin `back` bytes earlier.
    Copy { length: usize, back: usize },
}

/// Takes an element's tag off `rest`; none if it is cut short.
fn element(rest: &mut &[u8]) -> Option<Element> {
    let mut little_endian = |bytes: usize| {
        let (number, after) = rest.split_at_checked(bytes)?;
        *rest = after;
        let digits = number.iter().rev();
        Some(digits.fold(0usize, |sum, digit| sum << 8 | usize::from(*digit)))
    };
    let tag = little_endian(1)?;
    let high = tag >> 2;
    Some(match tag & 3 {
        0 if high < 60 => Element::Literal(high.saturating_add(1)),
        0 => Element::Literal(little_endian(high.saturating_sub(59))?.saturating_add(1)),
        1 => Element::Copy {
            length: (high & 7).saturating_add(4),
            back: (tag >> 5) << 8 | little_endian(1)?,
        },
        2 => Element::Copy {
            length: high.saturating_add(1),
            back: little_endian(2)?,
        },
        _ => Element::Copy {
            length: high.saturating_add(1),
            back: little_endian(4)?,
        },
    })
}

/// A block that is not decompressed at once.
#[derive(Debug)]
struct LargeBlock<'a> {
    rest: &'a [u8],
    /// Bytes left of a literal that has begun.
    literal: usize,
    window: usize,
}

impl<'a> LargeBlock<'a> {
    /// Looks at every element first: how far back they refer is what has to be kept, and a block that is
    /// damaged is known before a byte of it is handed out.
    fn open(block: &'a [u8], announced: usize) -> Result<LargeBlock<'a>, CompressionError> {
        // The length in front, of seven bits a byte.
        let length_ends = block.iter().position(|byte| *byte < 0x80);
        let (_, elements) = length_ends
            .and_then(|last| block.split_at_checked(last.saturating_add(1)))
            .unwrap_or_default();
        let (mut rest, mut made, mut window) = (elements, 0usize, 0usize);
        while !rest.is_empty() {
            let length = match element(&mut rest).ok_or_else(|| malformed("cut short"))? {
                Element::Literal(length) => {
                    rest = rest.get(length..).ok_or_else(|| malformed("cut short"))?;
                    length
                }
                Element::Copy { back, .. } if back == 0 || back > made => {
                    return Err(malformed("refers back to before its beginning"));
                }
                Element::Copy { length, back } => {
                    window = window.max(back);
                    length
                }
            };
            made = made.saturating_add(length);
        }
        if made != announced {
            return Err(malformed("is not as long as it says"));
        }
        if window > WINDOW_BYTES_MAX {
            return Err(malformed("refers back further than 128 MiB"));
        }
        Ok(LargeBlock {
            rest: elements,
            literal: 0,
            window,
        })
    }

    /// Adds the next piece; false at the end.
    fn append_piece(
        &mut self,
        output: &mut Vec<u8>,
        unread_from: &mut usize,
    ) -> Result<bool, CompressionError> {
        // Grows to twice the window before it is moved, so that every byte is moved at most once.
        if output.len() > self.window.max(PIECE_BYTES).saturating_mul(2) {
            output.drain(..output.len().saturating_sub(self.window));
        }
        *unread_from = output.len();
        let enough = output.len().saturating_add(PIECE_BYTES);
        while output.len() < enough && !(self.rest.is_empty() && self.literal == 0) {
            if self.literal > 0 {
                let length = self.literal.min(enough.saturating_sub(output.len()));
                let (bytes, rest) = self.rest.split_at_checked(length).unwrap_or_default();
                output.extend_from_slice(bytes);
                self.rest = rest;
                self.literal = self.literal.saturating_sub(length);
                continue;
            }
            match element(&mut self.rest).ok_or_else(|| malformed("cut short"))? {
                Element::Literal(length) => self.literal = length,
                Element::Copy { length, back } => append_copy(output, length, back),
            }
        }
        Ok(output.len() > *unread_from)
    }
}

/// A copy may reach into what it writes: the bytes repeat then.
fn append_copy(output: &mut Vec<u8>, mut length: usize, back: usize) {
    let from = output.len().saturating_sub(back);
    while length > 0 {
        let part = length.min(output.len().saturating_sub(from));
        output.extend_from_within(from..from.saturating_add(part));
        length = length.saturating_sub(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Read;

    fn read(input: &[u8]) -> Result<Vec<u8>, String> {
        let mut output = Vec::new();
        let read = Reader::new(input).read_to_end(&mut output);
        read.map(|_| output).map_err(|e| e.to_string())
    }

    /// As [`Reader`] does, but large from the first byte on.
    fn read_as_large(block: &[u8]) -> Option<(Vec<u8>, usize)> {
        let length = snap::raw::decompress_len(block).ok()?;
        let mut large = LargeBlock::open(block, length).ok()?;
        let (mut kept, mut from, mut all) = (Vec::new(), 0, Vec::new());
        let mut most = 0;
        while large.append_piece(&mut kept, &mut from).unwrap() {
            all.extend_from_slice(&kept[from..]);
            most = most.max(kept.len());
        }
        Some((all, most))
    }

    /// Words that come again near and far.
    fn text() -> impl Strategy<Value = Vec<u8>> {
        let word = prop::collection::vec(any::<u8>(), 1..200);
        let words = prop::collection::vec(word, 1..12);
        let order = prop::collection::vec(any::<prop::sample::Index>(), 0..3_000);
        (words, order)
            .prop_map(|(words, order)| order.iter().flat_map(|at| at.get(&words).clone()).collect())
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(48) })]

        #[test]
        fn pieces_are_what_the_library_gives_at_once(
            text in text(),
            changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..3),
        ) {
            let mut block = snap::raw::Encoder::new().compress_vec(&text).unwrap();
            for (at, byte) in changes {
                let at = at.index(block.len());
                block[at] = byte;
            }
            let length = snap::raw::decompress_len(&block).unwrap_or(usize::MAX);
            if length <= 1 << 24 {
                let expected = snap::raw::Decoder::new().decompress_vec(&block).ok();
                prop_assert_eq!(read_as_large(&block).map(|(all, _)| all), expected);
            }
        }
    }

    #[test]
    fn a_large_block_takes_what_it_refers_back_to() {
        let zeros = vec![0; 64 << 20];
        let block = snap::raw::Encoder::new().compress_vec(&zeros).unwrap();
        let (all, most) = read_as_large(&block).unwrap();
        assert!(all == zeros);
        assert!(most <= 4 * PIECE_BYTES, "{most}");
        assert!(read(&block).unwrap() == zeros);
    }

    #[test]
    fn copies_reach_as_far_back_as_a_block_is_long() {
        // Two bytes, 100,000 more, and a copy of four from the beginning.
        let mut block = vec![
            0xa6,
            0x8d,
            0x06,
            1 << 2,
            b'a',
            b'b',
            62 << 2,
            0x9f,
            0x86,
            0x01,
        ];
        block.extend(vec![b'.'; 100_000]);
        block.extend([3 << 2 | 3, 0xa2, 0x86, 0x01, 0x00]);
        let (all, _) = read_as_large(&block).unwrap();
        assert_eq!((all.len(), &all[100_002..]), (100_006, &b"ab.."[..]));
        assert_eq!(
            Some(all),
            snap::raw::Decoder::new().decompress_vec(&block).ok()
        );
    }
}
