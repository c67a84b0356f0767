//! The framing of `aws-chunked` bodies. Pure.
//!
//! s3s decodes chunks only if the request is signed in a header, and accepts a body that ends before its final chunk. So
//! unsigned chunks are decoded here. Signed ones, which s3s holds in memory, are checked here before s3s verifies them.

use bytes::{Buf, Bytes};

/// SDKs sign chunks of 64 or 128 KiB.
const SIGNED_CHUNK_MAX: u64 = 8 << 20;
const LINE_MAX: usize = 256;
const TRAILERS_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChunkError {
    #[error("the aws-chunked framing of the body is invalid")]
    Malformed,
    #[error("a signed chunk is larger than {SIGNED_CHUNK_MAX} bytes")]
    TooLarge,
    #[error("the body ends before its final chunk")]
    Incomplete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    ChunkHeader,
    Data { remaining: u64 },
    EndOfData,
    Trailers,
}

#[derive(Debug)]
pub(crate) struct ChunkParser {
    signed: bool,
    position: Position,
    /// The current line so far, or all trailers.
    text: Vec<u8>,
}

impl ChunkParser {
    pub fn new(signed: bool) -> Self {
        Self {
            signed,
            position: Position::ChunkHeader,
            text: Vec::new(),
        }
    }

    /// Consumes `input` up to the end of the next data in it. `None` when it is used up.
    pub fn next_data(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, ChunkError> {
        while !input.is_empty() {
            match self.position {
                Position::Data { remaining } => {
                    let length = remaining.min(input.len() as u64);
                    self.position = match remaining - length {
                        0 => Position::EndOfData,
                        remaining => Position::Data { remaining },
                    };
                    return Ok(Some(input.split_to(length as usize)));
                }
                Position::Trailers => self.keep(input, input.len(), TRAILERS_MAX)?,
                Position::ChunkHeader | Position::EndOfData => {
                    let end = input.iter().position(|byte| *byte == b'\n');
                    self.keep(input, end.map_or(input.len(), |end| end + 1), LINE_MAX)?;
                    if end.is_some() {
                        self.position = self.after_line()?;
                        self.text.clear();
                    }
                }
            }
        }
        Ok(None)
    }

    fn keep(&mut self, input: &mut Bytes, length: usize, max: usize) -> Result<(), ChunkError> {
        if self.text.len() + length > max {
            return Err(ChunkError::Malformed);
        }
        self.text.extend_from_slice(&input[..length]);
        input.advance(length);
        Ok(())
    }

    fn after_line(&self) -> Result<Position, ChunkError> {
        let line = str::from_utf8(&self.text).ok();
        let line = line.and_then(|line| line.strip_suffix("\r\n"));
        let line = line.ok_or(ChunkError::Malformed)?;
        if self.position == Position::EndOfData {
            return match line {
                "" => Ok(Position::ChunkHeader),
                _ => Err(ChunkError::Malformed),
            };
        }
        let size = line.split_once(';').map_or(line, |(size, _)| size);
        // s3s reads only eight digits, and must find the same chunks.
        if !size.bytes().all(|byte| byte.is_ascii_hexdigit()) || (self.signed && size.len() > 8) {
            return Err(ChunkError::Malformed);
        }
        match u64::from_str_radix(size, 16).map_err(|_| ChunkError::Malformed)? {
            0 => Ok(Position::Trailers),
            size if self.signed && size > SIGNED_CHUNK_MAX => Err(ChunkError::TooLarge),
            remaining => Ok(Position::Data { remaining }),
        }
    }

    /// To be called at the end of the body.
    pub fn finish(&self) -> Result<(), ChunkError> {
        match self.position {
            Position::Trailers => Ok(()),
            _ => Err(ChunkError::Incomplete),
        }
    }

    pub fn trailer(&self, name: &str) -> Option<&str> {
        self.finish().ok()?;
        let lines = str::from_utf8(&self.text).ok()?.lines();
        let mut fields = lines.filter_map(|line| line.split_once(':'));
        let (_, value) = fields.find(|(found, _)| found.eq_ignore_ascii_case(name))?;
        Some(value.trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &[u8] = b"3\r\nab\n\r\nA;x=y\r\n0123456789\r\n0\r\nX-Sum: q=\r\n\r\n";

    fn parse(signed: bool, body: &[u8], step: usize) -> Result<(Vec<u8>, ChunkParser), ChunkError> {
        let (mut parser, mut data) = (ChunkParser::new(signed), Vec::new());
        for mut input in body.chunks(step).map(Bytes::copy_from_slice) {
            while let Some(more) = parser.next_data(&mut input)? {
                data.extend(more);
            }
        }
        parser.finish().map(|()| (data, parser))
    }

    #[test]
    fn data_and_trailers_are_found_however_the_body_is_split() {
        for step in 1..=BODY.len() {
            let (data, parser) = parse(false, BODY, step).unwrap();
            assert_eq!(data, b"ab\n0123456789");
            assert_eq!(parser.trailer("x-sum"), Some("q="));
        }
    }

    #[test]
    fn a_body_without_its_final_chunk_is_incomplete() {
        for length in 0..30 {
            let error = parse(false, &BODY[..length], 7).err();
            assert_eq!(error, Some(ChunkError::Incomplete), "{length}");
        }
    }

    #[test]
    fn sizes_and_lines_are_limited() {
        let error = |signed, body: &[u8]| parse(signed, body, 100).unwrap_err();
        assert_eq!(error(true, b"800001;s\r\n"), ChunkError::TooLarge);
        assert_eq!(error(false, b"800001\r\n"), ChunkError::Incomplete);
        let long_trailers = [b"0\r\n".as_slice(), &[b'x'; 5000]].concat();
        for body in [
            b"+1\r\n".as_slice(),
            b"\r\n",
            b"1\r\nab\r\n",
            b"000000001\r\n",
            &[b'1'; 300],
            &long_trailers,
        ] {
            assert_eq!(error(true, body), ChunkError::Malformed);
        }
    }
}
