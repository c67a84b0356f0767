//! Refuses compressed data that our decoders read and those of Kafka's Java client do not.
//!
//! One such batch would stop every Java consumer of its partition for good. Only new batches are checked, so logd
//! still reads every stored one.
//!
//! Not here: data that our decoders refuse too, and how an LZ4 block ends, which is checked while it is decoded.

use std::io::{self, Read};

use flate2::bufread::GzDecoder;
use zstd::zstd_safe;

use super::compression::{ZSTD_WINDOW_LOG_MAX, lz4, unzstd};
use super::inflate::PIECE_BYTES;
use super::{Compression, snappy};

/// Java's gzip and snappy streams recurse for each empty member or repeated header, and some thousands overflow the
/// stack. Clients write none.
const RECURSIONS_MAX: usize = 100;

/// Checks data that was decompressed to its end without an error.
///
/// # Errors
/// The reason, for the producer.
pub(super) fn check(codec: Compression, input: &[u8]) -> Result<(), &'static str> {
    match codec {
        Compression::None => Ok(()),
        Compression::Gzip => check_gzip(input),
        Compression::Snappy => check_snappy(input),
        Compression::Lz4 => check_lz4(input),
        Compression::Zstd => check_zstd(input),
    }
}

fn check_lz4(frame: &[u8]) -> Result<(), &'static str> {
    let blocks = lz4::Blocks::new(frame).ok_or("the LZ4 frame's header is malformed")?;
    if blocks.are_linked() {
        return Err(
            "Java's clients cannot read an LZ4 frame with linked blocks; compress with independent blocks",
        );
    }
    match blocks.reach_the_end() {
        true => Ok(()),
        false => {
            Err("Java's clients cannot read an LZ4 frame without its end mark or its checksum")
        }
    }
}

fn check_gzip(mut rest: &[u8]) -> Result<(), &'static str> {
    // An empty member ends with eight zeros. Counting those is much faster than inflating again.
    let (words, _) = rest.as_chunks::<4>();
    if words.iter().filter(|word| **word == [0; 4]).count() <= RECURSIONS_MAX {
        return Ok(());
    }
    let mut empty = 0usize;
    while !rest.is_empty() && empty <= RECURSIONS_MAX {
        let bytes = io::copy(&mut GzDecoder::new(&mut rest), &mut io::sink());
        let bytes = bytes.map_err(|_| "a gzip member is malformed")?;
        empty = empty.saturating_add(usize::from(bytes == 0));
    }
    match empty <= RECURSIONS_MAX {
        true => Ok(()),
        false => Err("Java's clients cannot read gzip data with so many empty members"),
    }
}

fn check_snappy(input: &[u8]) -> Result<(), &'static str> {
    if !input.starts_with(snappy::XERIAL_MAGIC) {
        return Ok(());
    }
    let mut rest = input.get(snappy::XERIAL_HEADER_BYTES..).unwrap_or_default();
    let mut headers = 0usize;
    while let Some((length, after)) = rest.split_first_chunk() {
        let Some(versions) = rest.strip_prefix(snappy::XERIAL_MAGIC) else {
            let length = u32::from_be_bytes(*length) as usize;
            rest = after.get(length..).unwrap_or_default();
            headers = 0;
            continue;
        };
        // Java ignores the version in the first header only.
        if versions
            .first_chunk()
            .map(|bytes| i32::from_be_bytes(*bytes))
            < Some(1)
        {
            return Err(
                "Java's clients cannot read a further snappy stream with a version below 1",
            );
        }
        headers = headers.saturating_add(1);
        if headers > RECURSIONS_MAX {
            return Err("Java's clients cannot read snappy data with so many headers in a row");
        }
        rest = rest.get(snappy::XERIAL_HEADER_BYTES..).unwrap_or_default();
    }
    Ok(())
}

/// zstd ignores the window of a frame whose declared content fits into the reader's buffer, and Java's buffer is
/// smaller than ours.
fn check_zstd(mut rest: &[u8]) -> Result<(), &'static str> {
    while let Ok(bytes @ 1..) = zstd_safe::find_frame_compressed_size(rest)
        && let Some(frame) = rest.split_off(..bytes)
    {
        let Some(window) = declared_window(frame) else {
            continue;
        };
        if window > 1 << ZSTD_WINDOW_LOG_MAX {
            return Err("Java's clients cannot read a zstd frame with a window above 128 MiB");
        }
        let content = zstd_safe::get_frame_content_size(frame).ok().flatten();
        let is_unchecked = |bytes| window < bytes && bytes <= PIECE_BYTES as u64;
        if content.is_some_and(is_unchecked) && !keeps_to_its_window(frame) {
            return Err("Java's clients cannot read a zstd frame that exceeds its own window");
        }
    }
    Ok(())
}

/// In bytes (RFC 8878, 3.1.1.1.2). `None` for a skippable frame, and for one whose window is its content.
fn declared_window(frame: &[u8]) -> Option<u64> {
    const SINGLE_SEGMENT: u8 = 0x20;
    let header = frame.strip_prefix(&zstd_safe::MAGICNUMBER.to_le_bytes())?;
    let &[flags, window] = header.first_chunk()?;
    let eighths = u64::from(8 | window & 7);
    (flags & SINGLE_SEGMENT == 0).then(|| eighths << 7 << (window >> 3))
}

fn keeps_to_its_window(frame: &[u8]) -> bool {
    let mut smallest_window = [0; 1 << 10];
    unzstd(frame).is_ok_and(|mut decoder| {
        loop {
            match decoder.read(&mut smallest_window) {
                Ok(1..) => {}
                ended => return ended.is_ok(),
            }
        }
    })
}

#[cfg(test)]
mod tests;
