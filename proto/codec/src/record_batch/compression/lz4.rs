//! The LZ4 frames that Kafka's clients write, coded between the caller's buffers. The library's streams allocate two
//! blocks for each frame, zero one of them and copy every byte through them. Go's clients declare blocks of 4 MiB.
//!
//! Output buffers are overwritten rather than cleared, so only what is added to a reused one is zeroed.

mod ending;

use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};
use twox_hash::XxHash32;

pub(super) const MAGIC: &[u8; 4] = &[0x04, 0x22, 0x4d, 0x18];

/// The bits of a frame's flag byte: version 1 with independent blocks, and the two options that clients add.
const INDEPENDENT_BLOCKS: u8 = 0x60;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
/// Clear if blocks are linked.
const INDEPENDENT: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;

/// The magic number, independent blocks without checksums, 64 KiB blocks, and the header's checksum.
const HEADER: &[u8] = &[0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const BLOCK_BYTES: usize = 64 << 10;
/// No byte of a block stands for more bytes than this.
const EXPANSION_MAX: usize = 255;
/// Set in the length of a block that is stored as it is.
const UNCOMPRESSED: u32 = 1 << 31;
const END_MARK: [u8; 4] = [0; 4];

fn grown(buffer: &mut Vec<u8>, start: usize, bytes: usize) -> Option<&mut [u8]> {
    let end = start.checked_add(bytes)?;
    buffer.resize(end.max(buffer.len()), 0);
    buffer.get_mut(start..end)
}

/// Returns the frame, which is at the start of `buffer`.
pub(super) fn encode<'a>(input: &[u8], buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let mut end = HEADER.len();
    grown(buffer, 0, end)?.copy_from_slice(HEADER);
    for block in input.chunks(BLOCK_BYTES) {
        let start = end.checked_add(size_of::<u32>())?;
        let output = grown(buffer, start, get_maximum_output_size(block.len()))?;
        let bytes = compress_into(block, output).ok()?.min(block.len());
        let mut length = u32::try_from(bytes).ok()?;
        if bytes == block.len() {
            output.get_mut(..bytes)?.copy_from_slice(block);
            length |= UNCOMPRESSED;
        }
        buffer
            .get_mut(end..start)?
            .copy_from_slice(&length.to_le_bytes());
        end = start.checked_add(bytes)?;
    }
    grown(buffer, end, END_MARK.len())?.copy_from_slice(&END_MARK);
    buffer.get(..end.checked_add(END_MARK.len())?)
}

/// What a frame's header declares.
struct FrameDescriptor {
    block_bytes: usize,
    content_bytes: Option<u64>,
    flags: u8,
}

impl FrameDescriptor {
    /// Also returns what follows the header.
    fn parse(frame: &[u8]) -> Option<(Self, &[u8])> {
        let descriptor = frame.strip_prefix(MAGIC)?;
        let (&[flags, block_size], mut rest) = descriptor.split_first_chunk()?;
        let block_bytes = match block_size {
            0x40 => BLOCK_BYTES,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return None,
        };
        let mut content_bytes = None;
        if flags & CONTENT_SIZE != 0 {
            let (size, following) = rest.split_first_chunk()?;
            (content_bytes, rest) = (Some(u64::from_le_bytes(*size)), following);
        }
        let hashed = descriptor.get(..descriptor.len().checked_sub(rest.len())?)?;
        let [_, expected, ..] = XxHash32::oneshot(0, hashed).to_le_bytes();
        let blocks = rest.strip_prefix(&[expected])?;
        let parsed = Self {
            block_bytes,
            content_bytes,
            flags,
        };
        Some((parsed, blocks))
    }

    fn is_usual(&self) -> bool {
        self.flags & !(CONTENT_SIZE | CONTENT_CHECKSUM) == INDEPENDENT_BLOCKS
    }

    /// The length of a checksum that the frame has if `flag` is set.
    fn checksum_bytes(&self, flag: u8) -> usize {
        match self.flags & flag {
            0 => 0,
            _ => size_of::<u32>(),
        }
    }

    /// Whether the content has the declared size, and `trailer` is exactly its checksum, if it has one.
    fn matches(&self, content: &[u8], trailer: &[u8]) -> bool {
        let has_size = |bytes| bytes == content.len() as u64;
        self.content_bytes.is_none_or(has_size)
            && match self.flags & CONTENT_CHECKSUM != 0 {
                true => trailer == XxHash32::oneshot(0, content).to_le_bytes(),
                false => trailer.is_empty(),
            }
    }
}

/// The blocks of a frame, as Java's clients find them, without decoding them.
pub(in crate::record_batch) struct Blocks<'a> {
    descriptor: FrameDescriptor,
    rest: &'a [u8],
}

enum Block<'a> {
    Compressed(&'a [u8]),
    Stored,
    End,
}

impl<'a> Blocks<'a> {
    pub fn new(frame: &'a [u8]) -> Option<Self> {
        let (descriptor, rest) = FrameDescriptor::parse(frame)?;
        Some(Self { descriptor, rest })
    }

    pub fn are_linked(&self) -> bool {
        self.descriptor.flags & INDEPENDENT == 0
    }

    /// Whether the frame is complete.
    pub fn reach_the_end(mut self) -> bool {
        std::iter::from_fn(|| self.next()).any(|block| matches!(block, Block::End))
    }

    /// Whether the next block, which was decoded to `content`, ends as LZ4's format demands.
    pub fn next_is_sound(&mut self, content: &[u8]) -> bool {
        match self.next() {
            Some(Block::Compressed(block)) => {
                ending::is_sound(block, content, self.descriptor.block_bytes)
            }
            _ => true,
        }
    }

    /// `None` if the frame is cut short.
    fn next(&mut self) -> Option<Block<'a>> {
        let (length, rest) = self.rest.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        let (bytes, rest) = rest.split_at_checked((length & !UNCOMPRESSED) as usize)?;
        let (block, checksum) = match length & UNCOMPRESSED {
            _ if bytes.is_empty() => (Block::End, CONTENT_CHECKSUM),
            0 => (Block::Compressed(bytes), BLOCK_CHECKSUMS),
            _ => (Block::Stored, BLOCK_CHECKSUMS),
        };
        self.rest = rest.get(self.descriptor.checksum_bytes(checksum)..)?;
        Some(block)
    }
}

/// Returns the length of the content, which is at the start of `buffer`. `None` for an unusual or malformed frame, and for
/// content that is longer than `limit`.
pub(in crate::record_batch) fn decode(
    frame: &[u8],
    limit: usize,
    buffer: &mut Vec<u8>,
) -> Option<usize> {
    let usual = FrameDescriptor::parse(frame).filter(|(descriptor, _)| descriptor.is_usual());
    let ((descriptor, mut rest), mut end) = (usual?, 0);
    loop {
        let (length, body) = rest.split_first_chunk()?;
        if *length == END_MARK {
            return descriptor.matches(buffer.get(..end)?, body).then_some(end);
        }
        let length = u32::from_le_bytes(*length);
        let (block, following) = body.split_at_checked((length & !UNCOMPRESSED) as usize)?;
        let room = descriptor.block_bytes.min(limit.checked_sub(end)?);
        let bytes = if length & UNCOMPRESSED == 0 {
            let room = room.min(block.len().saturating_mul(EXPANSION_MAX));
            let output = grown(buffer, end, room)?;
            let bytes = decompress_into(block, output).ok()?;
            ending::is_sound(block, output.get(..bytes)?, descriptor.block_bytes)
                .then_some(bytes)?
        } else {
            grown(buffer, end, room.min(block.len()))?
                .get_mut(..block.len())?
                .copy_from_slice(block);
            block.len()
        };
        if bytes == 0 || block.len() > descriptor.block_bytes {
            return None;
        }
        (rest, end) = (following, end.checked_add(bytes)?);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::record_batch::{Compression::Lz4, compress, decompress};

    fn frame_with(
        [large, size, checksum, linked, block_checksums]: [bool; 5],
        input: &[u8],
    ) -> Vec<u8> {
        let info = FrameInfo::new()
            .block_size(if large {
                BlockSize::Max4MB
            } else {
                BlockSize::Max64KB
            })
            .content_size(size.then_some(input.len() as u64))
            .content_checksum(checksum)
            .block_mode(if linked {
                BlockMode::Linked
            } else {
                BlockMode::Independent
            })
            .block_checksums(block_checksums);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(input).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn the_frames_of_go_and_python_clients_need_no_stream() {
        let input = b"one event and another ".repeat(9_000);
        for (large, size, checksum) in [(true, false, true), (false, true, false)] {
            let frame = frame_with([large, size, checksum, false, false], &input);
            let mut buffer = Vec::new();
            assert_eq!(decode(&frame, input.len() - 1, &mut buffer), None);
            assert_eq!(decode(&frame, input.len(), &mut buffer), Some(input.len()));
            assert!(buffer == input);
        }
    }

    proptest! {
        #[test]
        fn frames_are_interchangeable_with_those_of_the_library(
            pattern in vec(any::<u8>(), 1..300), repeats in prop_oneof![Just(1usize), 1..900usize]
        ) {
            let (input, mut used) = (pattern.repeat(repeats), vec![7; 500]);
            let ours = encode(&input, &mut used).unwrap();
            prop_assert!(decompress(Lz4, ours, input.len()).unwrap() == input);
            let theirs = compress(Lz4, &input).unwrap();
            prop_assert_eq!(decode(&theirs, input.len(), &mut used), Some(input.len()));
            prop_assert!(used.starts_with(&input));
        }

        #[test]
        fn damage_and_limits_have_the_same_result_as_in_the_library(
            input in vec(0..3u8, 1..99), at in 0..999usize, byte in any::<u8>(), cut in 0..2usize, limit in 0..300usize,
            options in any::<[bool; 5]>(),
        ) {
            let mut frame = frame_with(options, &input);
            let length = frame.len();
            frame[at % length] = byte;
            frame.truncate(length - cut);
            let mut used = vec![7; 500];
            let ours = Lz4.decompress_into(&frame, limit, &mut used);
            prop_assert_eq!(ours.ok().map(|()| used), decompress(Lz4, &frame, limit).ok());
        }
    }

    #[test]
    fn a_frame_mixes_stored_and_compressed_blocks() {
        let step = |state: &u64| {
            Some(
                state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1),
            )
        };
        let noise = std::iter::successors(Some(1), step).map(|state| (state >> 56) as u8);
        let input: Vec<u8> = noise.take(BLOCK_BYTES).chain([0; 1_000]).collect();
        let mut buffer = Vec::new();
        let frame = encode(&input, &mut buffer).unwrap().to_vec();
        assert_eq!(
            frame[7..11],
            (UNCOMPRESSED | BLOCK_BYTES as u32).to_le_bytes()
        );
        assert!(frame.len() < input.len());
        assert!(decompress(Lz4, &frame, input.len()).unwrap() == input);
        assert_eq!(decode(&frame, input.len(), &mut buffer), Some(input.len()));
        assert!(buffer.starts_with(&input));
    }
}
