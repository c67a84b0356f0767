//! Decompresses a batch of ordinary size at once, with a buffer and a zstd context that its thread keeps.
//!
//! For a batch of 16 KiB, allocating and zeroing a stream's buffers costs nearly as much as decompressing it.
//!
//! Invariant: the result is what [`super::inflate`] yields. Whatever is large, unusual or malformed is left to that module,
//! which also words the errors.

use std::cell::Cell;
use std::io::Read;

use zstd::zstd_safe::{self, DCtx};

use super::compression::{ZSTD_WINDOW_LOG_MAX, gunzip, lz4};
use super::inflate::PIECE_BYTES;
use super::{Compression, snappy};

/// A larger batch is unlikely to fit, and gains little.
const INPUT_BYTES_MAX: usize = 128 << 10;

/// Also the work that is wasted on a batch that does not fit. Pages that no batch has reached cost no memory.
const OUTPUT_BYTES_MAX: usize = 512 << 10;

/// A context keeps the buffer for the largest window that a frame has declared. Java's clients declare 2 MiB.
const ZSTD_CONTEXT_BYTES_MAX: usize = 16 << 20;

struct Scratch {
    output: Vec<u8>,
    zstd: Option<DCtx<'static>>,
}

thread_local! {
    static SCRATCH: Cell<Option<Scratch>> = const { Cell::new(None) };
}

/// Passes the decompressed bytes to `read`. `None` if the input needs a stream.
pub(super) fn with_decompressed<T>(
    codec: Compression,
    input: &[u8],
    read: impl FnOnce(&[u8]) -> T,
) -> Option<T> {
    if codec == Compression::None || input.len() > INPUT_BYTES_MAX {
        return None;
    }
    let mut scratch = SCRATCH.take().unwrap_or_else(|| Scratch {
        output: vec![0; OUTPUT_BYTES_MAX],
        zstd: None,
    });
    let bytes = scratch.decompress(codec, input);
    let result = bytes
        .and_then(|bytes| scratch.output.get(..bytes))
        .map(read);
    SCRATCH.set(Some(scratch));
    result
}

impl Scratch {
    /// Returns the length of the result, which is at the start of `output`.
    fn decompress(&mut self, codec: Compression, input: &[u8]) -> Option<usize> {
        match codec {
            Compression::None => None,
            Compression::Gzip => read_all(gunzip(input), &mut self.output, OUTPUT_BYTES_MAX),
            Compression::Snappy => unsnappy(input, &mut self.output),
            Compression::Lz4 => lz4::decode(input, OUTPUT_BYTES_MAX, &mut self.output),
            Compression::Zstd => self.unzstd(input),
        }
    }

    /// A reused context may have a larger buffer than the frame's window, and would then accept references that consumers
    /// reject. So the content must fit into the window. It is read in a stream's pieces because zstd checks less in one pass.
    fn unzstd(&mut self, input: &[u8]) -> Option<usize> {
        let window = zstd_window_bytes(input)?;
        let mut context = self.zstd.take().or_else(DCtx::try_create)?;
        let mut decoder = zstd::stream::read::Decoder::with_context(input, &mut context);
        decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).ok()?;
        let bytes = read_all(decoder, &mut self.output, PIECE_BYTES)?;
        self.zstd = Some(context).filter(|context| context.sizeof() <= ZSTD_CONTEXT_BYTES_MAX);
        (bytes <= window).then_some(bytes)
    }
}

/// At least so many bytes of content fit into the window (RFC 8878, 3.1.1.1). `None` unless the input is exactly one frame.
fn zstd_window_bytes(input: &[u8]) -> Option<usize> {
    const SINGLE_SEGMENT: u8 = 0x20;
    let header = input.strip_prefix(&zstd_safe::MAGICNUMBER.to_le_bytes())?;
    let &[flags, window] = header.first_chunk()?;
    if zstd_safe::find_frame_compressed_size(input) != Ok(input.len()) {
        return None;
    }
    match flags & SINGLE_SEGMENT {
        0 => 1_024usize.checked_shl(u32::from(window >> 3)),
        _ => Some(usize::MAX),
    }
}

/// `None` unless the data ends before `output` is full.
fn read_all(mut decoder: impl Read, output: &mut [u8], piece_bytes: usize) -> Option<usize> {
    let mut end = 0;
    loop {
        let room = output.get_mut(end..)?.chunks_mut(piece_bytes).next()?;
        match decoder.read(room).ok()? {
            0 => return Some(end),
            bytes => end = end.checked_add(bytes)?,
        }
    }
}

fn unsnappy(input: &[u8], output: &mut [u8]) -> Option<usize> {
    let (mut blocks, mut end) = (snappy::Blocks::new(input), 0usize);
    while let Some((block, length)) = blocks.next().ok()? {
        let start = end;
        end = start.checked_add(length)?;
        let room = output.get_mut(start..end)?;
        snap::raw::Decoder::new().decompress(block, room).ok()?;
    }
    Some(end)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::record_batch::compress;
    use crate::record_batch::inflate::Inflating;

    fn at_once(codec: Compression, input: &[u8]) -> Option<Vec<u8>> {
        with_decompressed(codec, input, <[u8]>::to_vec)
    }

    fn streamed(codec: Compression, input: &[u8]) -> Option<Vec<u8>> {
        let mut stream = Inflating::open(codec, input, &|_| true).ok()?;
        let mut all = Vec::new();
        loop {
            let piece = stream.piece().ok()?;
            let bytes = piece.len();
            all.extend_from_slice(piece);
            stream.consume(bytes);
            if bytes == 0 {
                return Some(all);
            }
        }
    }

    /// Without a content size, as Java's clients write it.
    fn zstd_stream(input: &[u8]) -> Vec<u8> {
        let mut encoder = zstd::Encoder::new(Vec::new(), 3).unwrap();
        encoder.write_all(input).unwrap();
        encoder.finish().unwrap()
    }

    proptest! {
        /// The thread's buffer and context hold what the previous cases have left.
        #[test]
        fn it_reads_every_sound_batch_and_no_damaged_one_differently_from_a_stream(
            codec in select(&Compression::ALL[1..]),
            (pattern, repeats) in (vec(any::<u8>(), 0..300), prop_oneof![1..4usize, 1..900usize]),
            (at, byte, cut) in (any::<Index>(), any::<u8>(), 0..2usize),
            tail in prop_oneof![Just(Vec::new()), vec(any::<u8>(), 1..9)],
        ) {
            let input = pattern.repeat(repeats);
            let mut data = compress(codec, &input).unwrap();
            prop_assert!(at_once(codec, &data) == Some(input));
            let at = at.index(data.len());
            data[at] = byte;
            data.truncate(data.len() - cut);
            data.extend(tail);
            let result = at_once(codec, &data);
            prop_assert!(result.is_none() || result == streamed(codec, &data));
        }
    }

    #[test]
    fn what_does_not_fit_is_left_to_a_stream() {
        for codec in &Compression::ALL[1..] {
            let data = compress(*codec, &vec![0; OUTPUT_BYTES_MAX + 1]).unwrap();
            assert_eq!(at_once(*codec, &data), None, "{codec:?}");
        }
    }

    #[test]
    fn a_reused_zstd_context_accepts_no_reference_beyond_the_window() {
        let noise = (0..40_000u64)
            .map(|n| (n.wrapping_pow(5).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8);
        let far: Vec<u8> = noise.collect();
        let input = [&far[..], &[0; 420_000], &far[..]].concat();
        let mut frame = zstd_stream(&input);
        assert!(frame.len() < 60_000, "the end refers to the start");
        assert!(at_once(Compression::Zstd, &frame).as_ref() == Some(&input));
        // Declares a window of 128 KiB.
        frame[5] = 7 << 3;
        assert!(streamed(Compression::Zstd, &frame) != Some(input));
        assert!(at_once(Compression::Zstd, &frame).is_none());
    }
}
