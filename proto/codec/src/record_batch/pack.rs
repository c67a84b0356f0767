//! Compresses what is written to it, piece by piece, into a limited number of bytes.
//!
//! Not here: decompression.

use std::io::{self, Write};

use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::compression::ZSTD_WINDOW_LOG_MAX;
use super::{Codec, Compression, CompressionError, snappy};

/// zstd's own default, and Kafka's.
const ZSTD_LEVEL: i32 = 3;

/// The smallest window that the library accepts.
const ZSTD_WINDOW_LOG_MIN: u32 = 10;

const XERIAL_BLOCK_BYTES: usize = 32 * 1024;

/// What is to be packed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load<'a> {
    /// The exact length, if it is known: zstd tells it to readers.
    pub bytes: Option<usize>,
    /// The earlier compressed form, if the same data is packed again with less in it. Repetitions
    /// are looked for as far back as there, or the result might grow unexpectedly; readers need as
    /// much memory as for the earlier form.
    pub packed: Option<&'a [u8]>,
}

/// How far back a frame refers at most, as a power of two. Source: RFC 8878, 3.1.1.1.
fn zstd_window_log(frame: &[u8]) -> Option<u32> {
    const SINGLE_SEGMENT: u8 = 0x20;
    let log = if frame.get(4)? & SINGLE_SEGMENT == 0 {
        let window = frame.get(5)?;
        // Larger ones are given in eighths of a power of two.
        u32::from((window >> 3).saturating_add(10)).saturating_add(u32::from(window & 7 > 0))
    } else {
        let bytes = zstd::zstd_safe::get_frame_content_size(frame).ok()??;
        bytes.checked_next_power_of_two()?.ilog2()
    };
    Some(log.clamp(ZSTD_WINDOW_LOG_MIN, ZSTD_WINDOW_LOG_MAX))
}

/// How much is packed at once. Source: the block descriptor of LZ4's frame format.
fn lz4_block_size(frame: &[u8]) -> Option<BlockSize> {
    Some(match frame.get(5)? >> 4 & 7 {
        5 => BlockSize::Max256KB,
        6 => BlockSize::Max1MB,
        7 => BlockSize::Max4MB,
        _ => BlockSize::Max64KB,
    })
}

pub(super) struct Packing {
    codec: Compression,
    limit: usize,
    packer: Packer,
}

enum Packer {
    Plain(Capped),
    Gzip(GzEncoder<Capped>),
    Snappy(XerialWriter),
    Lz4(Box<FrameEncoder<Capped>>),
    Zstd(zstd::stream::write::Encoder<'static, Capped>),
}

impl Packing {
    pub fn new(codec: Codec, load: Load<'_>, limit: usize) -> Result<Packing, CompressionError> {
        let Codec { compression, level } = codec;
        let sink = Capped {
            bytes: Vec::new(),
            limit,
        };
        let packer = match compression {
            Compression::None => Packer::Plain(sink),
            Compression::Gzip => {
                let level = level.and_then(|level| u32::try_from(level).ok());
                let level =
                    level.map_or_else(flate2::Compression::default, flate2::Compression::new);
                Packer::Gzip(GzEncoder::new(sink, level))
            }
            Compression::Snappy => Packer::Snappy(XerialWriter::new(sink)),
            Compression::Lz4 => {
                let block_size = load.packed.and_then(lz4_block_size);
                // Kafka's Java client reads independent blocks only.
                let info = FrameInfo::new()
                    .block_mode(BlockMode::Independent)
                    .block_size(block_size.unwrap_or(BlockSize::Max64KB));
                Packer::Lz4(Box::new(FrameEncoder::with_frame_info(info, sink)))
            }
            Compression::Zstd => {
                let encoder = zstd_encoder(sink, level.unwrap_or(ZSTD_LEVEL), load);
                Packer::Zstd(encoder.map_err(|error| compression.malformed(error))?)
            }
        };
        Ok(Packing {
            codec: compression,
            limit,
            packer,
        })
    }

    /// # Errors
    /// [`CompressionError::TooLarge`] when the limit is reached.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), CompressionError> {
        let written = match &mut self.packer {
            Packer::Plain(sink) => sink.write_all(bytes),
            Packer::Gzip(encoder) => encoder.write_all(bytes),
            Packer::Snappy(writer) => writer.write_all(bytes),
            Packer::Lz4(encoder) => encoder.write_all(bytes),
            Packer::Zstd(encoder) => encoder.write_all(bytes),
        };
        written.map_err(|error| self.failed(&error))
    }

    /// # Errors
    /// As [`write`](Packing::write).
    pub fn finish(self) -> Result<Vec<u8>, CompressionError> {
        let Packing {
            codec,
            limit,
            packer,
        } = self;
        let finished = match packer {
            Packer::Plain(sink) => Ok(sink),
            Packer::Gzip(encoder) => encoder.finish(),
            Packer::Snappy(writer) => writer.finish(),
            Packer::Lz4(encoder) => encoder.finish().map_err(io::Error::from),
            Packer::Zstd(encoder) => encoder.finish(),
        };
        let finished = finished.map_err(|error| failed(codec, limit, &error));
        finished.map(|sink| sink.bytes)
    }

    fn failed(&self, error: &io::Error) -> CompressionError {
        failed(self.codec, self.limit, error)
    }
}

fn failed(codec: Compression, limit: usize, error: &io::Error) -> CompressionError {
    match error.kind() {
        io::ErrorKind::FileTooLarge => CompressionError::TooLarge { codec, limit },
        _ => codec.malformed(error),
    }
}

fn zstd_encoder(
    sink: Capped,
    level: i32,
    load: Load<'_>,
) -> io::Result<zstd::stream::write::Encoder<'static, Capped>> {
    let mut encoder = zstd::stream::write::Encoder::new(sink, level)?;
    encoder.set_pledged_src_size(load.bytes.and_then(|bytes| u64::try_from(bytes).ok()))?;
    if let Some(log) = load.packed.and_then(zstd_window_log) {
        encoder.long_distance_matching(true)?;
        encoder.window_log(log)?;
    }
    Ok(encoder)
}

/// Accepts a limited number of bytes.
struct Capped {
    bytes: Vec<u8>,
    limit: usize,
}

impl Write for Capped {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len().saturating_add(bytes.len()) > self.limit {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Snappy in the framing of its Java library.
struct XerialWriter {
    sink: Capped,
    block: Vec<u8>,
    begun: bool,
}

impl XerialWriter {
    fn new(sink: Capped) -> XerialWriter {
        XerialWriter {
            sink,
            block: Vec::new(),
            begun: false,
        }
    }

    fn begin(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.begun, true) {
            return Ok(());
        }
        self.sink.write_all(snappy::XERIAL_MAGIC)?;
        // Its version, and the oldest version that can read it.
        self.sink.write_all(&1i32.to_be_bytes())?;
        self.sink.write_all(&1i32.to_be_bytes())
    }

    fn end_block(&mut self) -> io::Result<()> {
        self.begin()?;
        if self.block.is_empty() {
            return Ok(());
        }
        let compressed = snap::raw::Encoder::new().compress_vec(&self.block);
        let compressed = compressed.map_err(io::Error::other)?;
        let length = u32::try_from(compressed.len()).unwrap_or(u32::MAX);
        self.block.clear();
        self.sink.write_all(&length.to_be_bytes())?;
        self.sink.write_all(&compressed)
    }

    fn finish(mut self) -> io::Result<Capped> {
        self.end_block()?;
        Ok(self.sink)
    }
}

impl Write for XerialWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = XERIAL_BLOCK_BYTES.saturating_sub(self.block.len());
        let taken = bytes.get(..room).unwrap_or(bytes);
        self.block.extend_from_slice(taken);
        if self.block.len() == XERIAL_BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes as if by chance, twice.
    fn twice(half: usize) -> Vec<u8> {
        let mut dice = 1u32;
        let mut next = || {
            dice = dice.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (dice >> 24) as u8
        };
        let half: Vec<u8> = (0..half).map(|_| next()).collect();
        half.repeat(2)
    }

    fn packed(compression: Compression, load: Load<'_>, bytes: &[u8]) -> Vec<u8> {
        let level = None;
        let mut packing = Packing::new(Codec { compression, level }, load, usize::MAX).unwrap();
        packing.write(bytes).unwrap();
        packing.finish().unwrap()
    }

    #[test]
    fn what_is_packed_anew_finds_what_repeats_itself_and_asks_no_more_of_readers() {
        let text = twice(3 << 20);
        let sink = Capped {
            bytes: Vec::new(),
            limit: usize::MAX,
        };
        let mut encoder = zstd::stream::write::Encoder::new(sink, 1).unwrap();
        encoder.long_distance_matching(true).unwrap();
        encoder.window_log(23).unwrap();
        encoder.write_all(&text).unwrap();
        let before = encoder.finish().unwrap().bytes;
        assert!(before.len() < text.len() * 5 / 8);
        let load = Load {
            bytes: None,
            packed: Some(&before),
        };
        let after = packed(Compression::Zstd, load, &text);
        assert!(after.len() < before.len() * 9 / 8, "{}", after.len());
        assert_eq!(zstd_window_log(&after), Some(23));
        let forgetful = packed(Compression::Zstd, Load::default(), &text);
        assert!(forgetful.len() > before.len() * 3 / 2);
        // A frame that says how long it is may name no window.
        let bytes = Some(5_000);
        let short = Load {
            bytes,
            packed: None,
        };
        let short = packed(Compression::Zstd, short, &[0; 5_000]);
        assert_eq!(zstd_window_log(&short), Some(13));
    }

    #[test]
    fn lz4_is_packed_anew_in_blocks_of_the_same_size() {
        let text = twice(40 << 10);
        let info = FrameInfo::new().block_size(BlockSize::Max256KB);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&text).unwrap();
        let before = encoder.finish().unwrap();
        let load = Load {
            bytes: None,
            packed: Some(&before),
        };
        let after = packed(Compression::Lz4, load, &text);
        assert_eq!(after.get(5), before.get(5));
        assert!(after.len() < text.len() * 5 / 8);
    }
}
