//! The LZ4 frames that Kafka's clients write, coded between the caller's buffers. The library's streams allocate two
//! blocks for each frame and copy every byte through them.
//!
//! Output buffers are overwritten rather than cleared, so only what is added to a reused one is zeroed.

use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};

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

/// Returns the decoded length, and stops once that exceeds `limit`. `None` for an unusual or malformed frame.
pub(super) fn decode(frame: &[u8], limit: usize, buffer: &mut Vec<u8>) -> Option<usize> {
    let (mut rest, mut end) = (frame.strip_prefix(HEADER)?, 0);
    while rest != END_MARK && end <= limit {
        let (length, body) = rest.split_first_chunk::<4>()?;
        let length = u32::from_le_bytes(*length);
        let (block, following) = body.split_at_checked((length & !UNCOMPRESSED) as usize)?;
        let output = grown(
            buffer,
            end,
            block.len().saturating_mul(EXPANSION_MAX).min(BLOCK_BYTES),
        )?;
        let bytes = if length & UNCOMPRESSED == 0 {
            decompress_into(block, output).ok()?
        } else {
            output.get_mut(..block.len())?.copy_from_slice(block);
            block.len()
        };
        if bytes == 0 || block.len() > BLOCK_BYTES {
            return None;
        }
        (rest, end) = (following, end.checked_add(bytes)?);
    }
    Some(end)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::record_batch::{Compression::Lz4, compress, decompress};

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
            input in vec(0..3u8, 1..99), at in 0..999usize, byte in any::<u8>(), cut in 0..2usize, limit in 0..300usize
        ) {
            let mut frame = compress(Lz4, &input).unwrap();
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
