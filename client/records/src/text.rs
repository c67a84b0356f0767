//! Text as Windows and spreadsheets save it, read as plain UTF-8.
//!
//! Promise: only what a file itself marks is changed, or what the user names. A byte order mark is
//! left out, UTF-16 and named encodings become UTF-8; every other byte passes as it is. What has
//! arrived is passed on at once.
//!
//! Not here: how lines end ([`crate::lines`]).

use std::io::{self, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use logctl_common::output::Out;

/// Bytes asked of the source at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// A mark of UTF-16 and the letter behind it: the mark alone may be data.
const BELIEVED_BYTES: usize = 4;

/// A name of an encoding, such as `windows-1252`.
pub fn encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label(name.trim().as_bytes())
        .ok_or_else(|| "expected a name such as windows-1252, utf-16le or shift_jis".to_owned())
}

/// Reads a source as UTF-8, and says on stderr what it changes.
pub struct Text<R> {
    source: R,
    /// What text without a mark is written in.
    named: Option<&'static Encoding>,
    out: Out,
    /// None until the first bytes have been looked at.
    decoder: Option<Option<Decoder>>,
    /// Ready to be handed out, from `taken` on.
    ready: Vec<u8>,
    taken: usize,
}

impl<R: Read> Text<R> {
    pub fn new(source: R, named: Option<&'static Encoding>, out: Out) -> Text<R> {
        Text {
            source,
            named,
            out,
            decoder: None,
            ready: Vec::new(),
            taken: 0,
        }
    }

    /// Looks at the first bytes, and keeps what is text of them.
    fn begin(&mut self) -> io::Result<()> {
        let mut first = Vec::new();
        while may_become_mark(&first) {
            let chunk = self.chunk()?;
            if chunk.is_empty() {
                break;
            }
            first.extend_from_slice(&chunk);
        }
        let marked = Encoding::for_bom(&first).filter(|(encoding, mark)| {
            *encoding == UTF_8
                || is_text(encoding.new_decoder_without_bom_handling(), &first[*mark..])
        });
        let (encoding, mark) = match marked {
            Some((encoding, mark)) => (Some(encoding), mark),
            None => (self.named, 0),
        };
        let mut decoder = None;
        match encoding {
            None => {}
            Some(encoding) if encoding == UTF_8 && mark == 0 => {}
            Some(encoding) if encoding == UTF_8 => {
                let out = self.out;
                out.note("left out the byte order mark (--exact keeps it)");
            }
            Some(encoding) => {
                if mark > 0 {
                    let name = encoding.name();
                    let kept = "(--exact keeps its bytes)";
                    self.out
                        .note(&format!("read {name}, stored as UTF-8 {kept}"));
                }
                decoder = Some(encoding.new_decoder_without_bom_handling());
            }
        }
        self.ready = first.split_off(mark);
        self.taken = 0;
        if let Some(decoder) = &mut decoder {
            self.ready = decoded(decoder, &self.ready, false)?;
        }
        self.decoder = Some(decoder);
        Ok(())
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
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.decoder.is_none() {
            self.begin()?;
        }
        while self.taken == self.ready.len() {
            if let Some(None) = self.decoder {
                return self.source.read(to);
            }
            let chunk = self.chunk()?;
            let Some(Some(decoder)) = &mut self.decoder else {
                return Ok(0);
            };
            self.ready = decoded(decoder, &chunk, chunk.is_empty())?;
            self.taken = 0;
            if chunk.is_empty() {
                // A decoder must not be asked again behind its end.
                self.decoder = Some(None);
            }
        }
        let ready = &self.ready[self.taken..];
        let length = ready.len().min(to.len());
        to[..length].copy_from_slice(&ready[..length]);
        self.taken += length;
        Ok(length)
    }
}

/// Whether more bytes could make a byte order mark of these, or are needed to believe one.
fn may_become_mark(first: &[u8]) -> bool {
    let wide: [&[u8]; 2] = [b"\xFF\xFE", b"\xFE\xFF"];
    let is_wide = wide.iter().any(|mark| first.starts_with(mark));
    let is_part = |mark: &&[u8]| mark.len() > first.len() && mark.starts_with(first);
    (is_wide && first.len() < BELIEVED_BYTES)
        || wide.iter().any(is_part)
        || is_part(&&b"\xEF\xBB\xBF"[..])
}

/// Binary data may begin like UTF-16, but does not read like text.
fn is_text(mut decoder: Decoder, bytes: &[u8]) -> bool {
    decoded(&mut decoder, bytes, false).is_ok_and(|text| !text.contains(&0))
}

fn decoded(decoder: &mut Decoder, bytes: &[u8], last: bool) -> io::Result<Vec<u8>> {
    let too_much = || io::Error::from(io::ErrorKind::OutOfMemory);
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = vec![0; room.ok_or_else(too_much)?];
    let (result, _, written) = decoder.decode_to_utf8_without_replacement(bytes, &mut text, last);
    text.truncate(written);
    match result {
        DecoderResult::InputEmpty => Ok(text),
        DecoderResult::OutputFull => Err(too_much()),
        DecoderResult::Malformed(..) => {
            let name = decoder.encoding().name();
            let what = format!("it is not all {name}; --exact stores its bytes as they are");
            Err(io::Error::new(io::ErrorKind::InvalidData, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logctl_common::output::Format;

    const QUIET: Out = Out {
        format: Format::Table,
        quiet: true,
    };

    /// Hands out so many bytes at a time, as a pipe may.
    struct Slow<'a>(&'a [u8], usize);

    impl Read for Slow<'_> {
        fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
            let length = self.1.min(self.0.len()).min(to.len());
            to[..length].copy_from_slice(&self.0[..length]);
            self.0 = &self.0[length..];
            Ok(length)
        }
    }

    fn read(bytes: &[u8], named: Option<&str>) -> io::Result<Vec<u8>> {
        let named = named.map(|name| encoding(name).unwrap());
        let mut all = Vec::new();
        Text::new(bytes, named, QUIET).read_to_end(&mut all)?;
        for at_a_time in 1..6 {
            let mut again = Vec::new();
            let slow = Slow(bytes, at_a_time);
            Text::new(slow, named, QUIET).read_to_end(&mut again)?;
            assert_eq!(again, all, "{at_a_time} at a time");
        }
        Ok(all)
    }

    fn utf16(mark: &[u8], text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let units = text.encode_utf16().flat_map(bytes);
        mark.iter().copied().chain(units).collect()
    }

    #[test]
    fn what_a_mark_says_is_read_as_utf_8() {
        let text = "Käse,1\r\n🧀\n";
        assert_eq!(
            read(format!("\u{feff}{text}").as_bytes(), None).unwrap(),
            text.as_bytes()
        );
        let little = utf16(b"\xFF\xFE", text, u16::to_le_bytes);
        assert_eq!(read(&little, None).unwrap(), text.as_bytes());
        let big = utf16(b"\xFE\xFF", text, u16::to_be_bytes);
        assert_eq!(read(&big, None).unwrap(), text.as_bytes());
        assert_eq!(read(&big, Some("windows-1252")).unwrap(), text.as_bytes());
    }

    #[test]
    fn bytes_that_mark_nothing_stay_as_they_are() {
        let all: Vec<u8> = (0..=255).collect();
        for bytes in [
            &b""[..],
            b"a",
            b"\xEF\xBB",
            b"\xFF",
            b"K\xE4se\n",
            b"\xFF\xFE\0\0\x01\0\0\0",
            &all,
        ] {
            assert_eq!(read(bytes, None).unwrap(), bytes, "{bytes:x?}");
        }
    }

    #[test]
    fn a_named_encoding_is_read_and_half_a_letter_is_an_error() {
        assert_eq!(
            read(b"K\xE4se \x80", Some("windows-1252")).unwrap(),
            "Käse €".as_bytes()
        );
        let mut cut = utf16(b"\xFF\xFE", "abc", u16::to_le_bytes);
        cut.pop();
        let error = read(&cut, None).unwrap_err();
        assert!(error.to_string().contains("--exact"), "{error}");
        assert!(encoding("klingon").is_err());
    }
}
