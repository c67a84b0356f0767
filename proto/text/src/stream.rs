//! Decodes input that may be endless, or may not be text at all.
//!
//! Promise: only a byte order mark or the caller selects an encoding, and without one every byte passes as it is. What has
//! arrived is passed on at once.

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use std::io::{self, Cursor, Read};

/// Bytes asked of the source at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// The beginnings of byte order marks. Waiting for three bytes instead would hold back a short first line.
const PARTIAL_MARKS: [&[u8]; 5] = [b"", b"\xFF", b"\xFE", b"\xEF", b"\xEF\xBB"];

/// Reads a source as UTF-8. Malformed input fails with [`io::ErrorKind::InvalidData`].
pub struct Stream<R> {
    source: R,
    named: Option<&'static Encoding>,
    has_begun: bool,
    marked: Option<&'static Encoding>,
    /// `None` while bytes pass unchanged.
    decoder: Option<Decoder>,
    ready: Cursor<Vec<u8>>,
}

impl<R: Read> Stream<R> {
    /// `named`: the encoding of input without a byte order mark.
    pub fn new(source: R, named: Option<&'static Encoding>) -> Self {
        Self {
            source,
            named,
            has_begun: false,
            marked: None,
            decoder: None,
            ready: Cursor::default(),
        }
    }

    /// The encoding that a byte order mark has selected. It is known after the first read.
    pub fn marked(&self) -> Option<&'static Encoding> {
        self.marked
    }

    fn begin(&mut self) -> io::Result<()> {
        let mut first = Vec::new();
        while PARTIAL_MARKS.contains(&first.as_slice()) {
            let chunk = self.chunk()?;
            if chunk.is_empty() {
                break;
            }
            first.extend_from_slice(&chunk);
        }
        let (marked, mark_bytes) = Encoding::for_bom(&first).unzip();
        (self.has_begun, self.marked) = (true, marked);
        let encoding = marked.or(self.named).filter(|e| *e != UTF_8);
        self.decoder = encoding.map(Encoding::new_decoder_without_bom_handling);
        self.fill(first.split_off(mark_bytes.unwrap_or(0)), false)
    }

    /// What has arrived; nothing at the end.
    fn chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            match self.source.read(&mut chunk) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => {
                    chunk.truncate(read?);
                    return Ok(chunk);
                }
            }
        }
    }

    fn fill(&mut self, chunk: Vec<u8>, is_last: bool) -> io::Result<()> {
        self.ready = Cursor::new(match &mut self.decoder {
            Some(decoder) => decoded(decoder, &chunk, is_last)?,
            None => chunk,
        });
        // A decoder must not be used after its end.
        self.decoder.take_if(|_| is_last);
        Ok(())
    }
}

impl<R: Read> Read for Stream<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if !self.has_begun {
            self.begin()?;
        }
        while self.ready.position() == self.ready.get_ref().len() as u64 {
            if self.decoder.is_none() {
                return self.source.read(to);
            }
            let chunk = self.chunk()?;
            let is_last = chunk.is_empty();
            self.fill(chunk, is_last)?;
        }
        self.ready.read(to)
    }
}

fn decoded(decoder: &mut Decoder, bytes: &[u8], is_last: bool) -> io::Result<Vec<u8>> {
    let too_much = || io::Error::from(io::ErrorKind::OutOfMemory);
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = vec![0; room.ok_or_else(too_much)?];
    let (result, _, written) =
        decoder.decode_to_utf8_without_replacement(bytes, &mut text, is_last);
    text.truncate(written);
    // UTF-32 begins with the mark of UTF-16, and then decodes to NUL.
    match result {
        DecoderResult::InputEmpty if !text.contains(&0) => Ok(text),
        DecoderResult::OutputFull => Err(too_much()),
        _ => {
            let why = format!("it is not all {} text", decoder.encoding().name());
            Err(io::Error::new(io::ErrorKind::InvalidData, why))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::utf16;
    use encoding_rs::WINDOWS_1252;

    /// Hands out so many bytes at a time, as a pipe may.
    struct Slow<'a>(&'a [u8], usize);

    impl Read for Slow<'_> {
        fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
            let length = self.1.min(to.len());
            self.0.read(&mut to[..length])
        }
    }

    fn read(bytes: &[u8], named: Option<&'static Encoding>) -> io::Result<Vec<u8>> {
        let mut all = Vec::new();
        Stream::new(bytes, named).read_to_end(&mut all)?;
        for at_a_time in 1..6 {
            let mut again = Vec::new();
            Stream::new(Slow(bytes, at_a_time), named).read_to_end(&mut again)?;
            assert_eq!(again, all, "{at_a_time} at a time");
        }
        Ok(all)
    }

    #[test]
    fn a_mark_selects_the_encoding_even_if_another_is_named() {
        let text = "Käse,1\r\n🧀\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            marked.as_bytes(),
            &utf16(&marked, u16::to_le_bytes),
            &utf16(&marked, u16::to_be_bytes),
        ] {
            for named in [None, Some(WINDOWS_1252)] {
                assert_eq!(read(bytes, named).unwrap(), text.as_bytes());
            }
        }
        let named = read(b"K\xE4se \x80", Some(WINDOWS_1252));
        assert_eq!(named.unwrap(), "Käse €".as_bytes());
    }

    #[test]
    fn bytes_that_mark_nothing_stay_as_they_are() {
        let all: Vec<u8> = (0..=255).collect();
        for bytes in [&b""[..], b"a", b"\xEF\xBB", b"\xFF", b"K\xE4se\n", &all] {
            assert_eq!(read(bytes, None).unwrap(), bytes, "{bytes:x?}");
        }
    }

    #[test]
    fn what_does_not_fit_its_mark_is_refused() {
        for bytes in [&b"\xFF\xFEa\0b"[..], b"\xFF\xFE\0\0a\0\0\0"] {
            let error = read(bytes, None).unwrap_err();
            assert_eq!(error.to_string(), "it is not all UTF-16LE text");
        }
    }
}
