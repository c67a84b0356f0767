//! The five ways to store the records of a batch.
//!
//! Invariant: decompression stops at the caller's limit, however small the input that promises more.
//!
//! Not here: where the compressed bytes begin and end.

pub(super) mod lz4;

use std::borrow::Cow;
use std::io::{self, BufRead, Read};

use flate2::bufread::MultiGzDecoder;
use lz4_flex::frame::{Error as Lz4Error, FrameDecoder};

use super::pack::{Load, Packing};
use super::snappy;

/// How records are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Compression {
    /// Not at all.
    #[default]
    None,
    /// gzip.
    Gzip,
    /// Snappy, in the framing of its Java library; raw blocks are understood too.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard frames.
    Zstd,
}

/// Why bytes could not be compressed or decompressed.
#[derive(Debug, thiserror::Error)]
pub enum CompressionError {
    /// The bytes are not what the codec writes.
    #[error("malformed {} data: {reason}", codec.name())]
    Malformed { codec: Compression, reason: String },
    /// The output grew beyond the limit: too large for us, or made to exhaust memory.
    #[error("{} data decompresses to more than {limit} bytes", codec.name())]
    TooLarge { codec: Compression, limit: usize },
}

impl Compression {
    /// All codecs, in the order of their numbers.
    pub const ALL: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    /// The number in a batch's attributes.
    pub const fn id(self) -> u8 {
        match self {
            Compression::None => 0,
            Compression::Gzip => 1,
            Compression::Snappy => 2,
            Compression::Lz4 => 3,
            Compression::Zstd => 4,
        }
    }

    /// The codec of a number, if there is one.
    pub const fn from_id(id: u8) -> Option<Compression> {
        match id {
            0 => Some(Compression::None),
            1 => Some(Compression::Gzip),
            2 => Some(Compression::Snappy),
            3 => Some(Compression::Lz4),
            4 => Some(Compression::Zstd),
            _ => None,
        }
    }

    /// Its name in configurations.
    pub const fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    /// The codec of a name, if there is one.
    pub fn from_name(name: &str) -> Option<Compression> {
        Compression::ALL
            .into_iter()
            .find(|codec| codec.name() == name)
    }

    /// Like [`decompress`], but replaces the contents of `output`, so that its memory is reused.
    ///
    /// # Errors
    /// As [`decompress`].
    pub fn decompress_into(
        self,
        input: &[u8],
        limit: usize,
        output: &mut Vec<u8>,
    ) -> Result<(), CompressionError> {
        if self == Compression::Lz4
            && let Some(bytes) = lz4::decode(input, limit, output)
        {
            output.truncate(bytes);
            return Ok(());
        }
        output.clear();
        decode(self, input, limit, output)
    }

    /// Like [`compress`], but the result may be in `scratch`.
    pub(super) fn compress_in<'a>(
        self,
        input: &[u8],
        scratch: &'a mut Vec<u8>,
    ) -> Result<Cow<'a, [u8]>, CompressionError> {
        if self == Compression::Lz4
            && let Some(frame) = lz4::encode(input, scratch)
        {
            return Ok(Cow::Borrowed(frame));
        }
        compress(self, input).map(Cow::Owned)
    }

    pub(super) fn malformed(self, reason: impl ToString) -> CompressionError {
        CompressionError::Malformed {
            codec: self,
            reason: reason.to_string(),
        }
    }
}

/// How records are to be compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Codec {
    pub compression: Compression,
    /// A level that the codec knows. `None` means its default; a codec with a single level ignores
    /// this.
    pub level: Option<i32>,
}

/// Compresses the records of a batch.
///
/// # Errors
/// When the codec itself fails, which none does when it writes to memory.
pub fn compress(compression: Compression, input: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let level = None;
    compress_at(Codec { compression, level }, input)
}

/// As [`compress`], at a level.
///
/// # Errors
/// As [`compress`].
pub fn compress_at(codec: Codec, input: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let load = Load {
        bytes: Some(input.len()),
        ..Load::default()
    };
    let mut packing = Packing::new(codec, load, usize::MAX)?;
    packing.write(input)?;
    packing.finish()
}

/// Decompresses the records of a batch to at most `limit` bytes.
///
/// # Errors
/// When the bytes are malformed, or would become longer than the limit.
pub fn decompress(
    codec: Compression,
    input: &[u8],
    limit: usize,
) -> Result<Vec<u8>, CompressionError> {
    let mut output = Vec::new();
    decode(codec, input, limit, &mut output)?;
    Ok(output)
}

/// `output` is empty.
fn decode(
    codec: Compression,
    input: &[u8],
    limit: usize,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    match codec {
        Compression::None => {
            check_limit(codec, input.len(), limit).map(|()| output.extend_from_slice(input))
        }
        Compression::Gzip => read_capped(codec, gunzip(input), limit, output),
        Compression::Snappy => unsnappy(input, limit, output),
        Compression::Lz4 => read_capped(codec, unlz4(input)?, limit, output),
        Compression::Zstd => read_capped(codec, unzstd(input)?, limit, output),
    }
}

fn check_limit(codec: Compression, bytes: usize, limit: usize) -> Result<(), CompressionError> {
    if bytes > limit {
        return Err(CompressionError::TooLarge { codec, limit });
    }
    Ok(())
}

fn read_capped(
    codec: Compression,
    decoder: impl Read,
    limit: usize,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    let one_more = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
    let read = decoder.take(one_more).read_to_end(output);
    check_limit(codec, output.len(), limit)?;
    read.map(drop).map_err(|error| codec.malformed(error))
}

pub(super) type Gunzip<'a> = MultiGzDecoder<&'a [u8]>;

pub(super) fn gunzip(input: &[u8]) -> Gunzip<'_> {
    MultiGzDecoder::new(input)
}

/// Ends a frame at an empty stored block, as Java's clients do. The library refuses such a block.
pub(super) struct Unlz4<'a>(FrameDecoder<NeverEnding<'a>>);

impl BufRead for Unlz4<'_> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.0.fill_buf().or_else(|error| {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
            match cause {
                Some(Lz4Error::InvalidBlockInfo) => Ok(&[][..]),
                _ => Err(error),
            }
        })
    }

    #[inline]
    fn consume(&mut self, bytes: usize) {
        self.0.consume(bytes);
    }
}

impl Read for Unlz4<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(into)?;
        self.consume(bytes);
        Ok(bytes)
    }
}

/// An input whose end is an error. Java's clients need a frame's end mark, and cannot read on without it.
struct NeverEnding<'a>(&'a [u8]);

impl Read for NeverEnding<'_> {
    #[inline]
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.0.read(into)? {
            0 if !into.is_empty() => Err(io::Error::other("cut short")),
            read => Ok(read),
        }
    }
}

/// Reads one frame, as Kafka does. Holds two blocks of up to 4 MiB at most, and one more where blocks refer to each
/// other.
pub(super) fn unlz4(input: &[u8]) -> Result<Unlz4<'_>, CompressionError> {
    // The library would also read a legacy format, which no Kafka client writes.
    if !input.starts_with(lz4::MAGIC) {
        return Err(Compression::Lz4.malformed("not an LZ4 frame"));
    }
    Ok(Unlz4(FrameDecoder::new(NeverEnding(input))))
}

/// 128 MiB: the largest window of zstd's own levels, and what Kafka's clients read. Untouched pages of it
/// cost nothing.
pub(super) const ZSTD_WINDOW_LOG_MAX: u32 = 27;

pub(super) type Unzstd<'a> = zstd::stream::read::Decoder<'static, &'a [u8]>;

pub(super) fn unzstd(input: &[u8]) -> Result<Unzstd<'_>, CompressionError> {
    let malformed = |error| Compression::Zstd.malformed(error);
    let mut decoder = Unzstd::with_buffer(input).map_err(malformed)?;
    // A frame names the window its reader must keep.
    let set = decoder.window_log_max(ZSTD_WINDOW_LOG_MAX);
    set.map(|()| decoder).map_err(malformed)
}

fn unsnappy(input: &[u8], limit: usize, output: &mut Vec<u8>) -> Result<(), CompressionError> {
    let mut blocks = snappy::Blocks::new(input);
    while let Some((block, length)) = blocks.next()? {
        check_limit(
            Compression::Snappy,
            output.len().saturating_add(length),
            limit,
        )?;
        snappy::append_block(output, block, length)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_codec_gives_back_what_it_got() {
        let text = b"the same words again and the same words again ".repeat(5_000);
        for codec in Compression::ALL {
            let small = compress(codec, &text).unwrap();
            assert_eq!(
                decompress(codec, &small, text.len()).unwrap(),
                text,
                "{codec:?}"
            );
            assert!(
                codec == Compression::None || small.len() < text.len() / 4,
                "{codec:?}"
            );
        }
    }

    #[test]
    fn a_bomb_stops_at_the_limit() {
        let zeros = vec![0u8; 64 << 20];
        for codec in Compression::ALL {
            let bomb = compress(codec, &zeros).unwrap();
            let error = decompress(codec, &bomb, 1 << 20).unwrap_err();
            assert!(
                matches!(error, CompressionError::TooLarge { .. }),
                "{codec:?}: {error}"
            );
        }
    }

    #[test]
    fn an_empty_batch_of_each_codec_is_empty() {
        for codec in Compression::ALL {
            let nothing = compress(codec, b"").unwrap();
            assert_eq!(decompress(codec, &nothing, 10).unwrap(), b"", "{codec:?}");
        }
    }

    #[test]
    fn raw_snappy_is_understood_as_well() {
        let raw = snap::raw::Encoder::new()
            .compress_vec(b"from librdkafka")
            .unwrap();
        assert_eq!(
            decompress(Compression::Snappy, &raw, 100).unwrap(),
            b"from librdkafka"
        );
    }

    #[test]
    fn a_snappy_block_that_promises_gigabytes_gets_no_memory() {
        let promise = [0xff, 0xff, 0xff, 0xff, 0x0f, 0x00];
        let error = decompress(Compression::Snappy, &promise, usize::MAX).unwrap_err();
        assert!(
            error.to_string().contains("more than its bytes can hold"),
            "{error}"
        );
    }

    #[test]
    fn gzip_members_may_follow_each_other() {
        let mut two = compress(Compression::Gzip, b"one ").unwrap();
        two.extend(compress(Compression::Gzip, b"two").unwrap());
        assert_eq!(
            decompress(Compression::Gzip, &two, 100).unwrap(),
            b"one two"
        );
    }

    #[test]
    fn names_and_numbers_are_kafkas() {
        for (id, name) in ["none", "gzip", "snappy", "lz4", "zstd"]
            .into_iter()
            .enumerate()
        {
            let codec = Compression::from_id(id as u8).unwrap();
            assert_eq!(
                (codec.name(), Compression::from_name(name)),
                (name, Some(codec))
            );
        }
        assert_eq!(Compression::from_id(5), None);
        assert_eq!(Compression::from_name("brotli"), None);
    }
}
