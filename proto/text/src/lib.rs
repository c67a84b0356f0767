//! Turns the bytes of a text file into the text that an editor shows.
//!
//! Promise: a file is UTF-8, unless its byte order mark says UTF-16, and the mark is not part of the text. Nothing is
//! guessed. The text may be a password, so no error quotes it.
//! Not here: how lines end.

mod stream;

pub use encoding_rs::Encoding;
pub use stream::Stream;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The largest files without a limit of their own are bundles of certificates. That of all public CAs has about 250 KiB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A decoded file. Not `Debug`, because it may be a password.
pub struct Text {
    text: String,
    encoding: &'static Encoding,
    is_malformed: bool,
}

impl Text {
    pub fn decode(bytes: &[u8]) -> Self {
        let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
        Self {
            text: text.into_owned(),
            encoding,
            is_malformed,
        }
    }

    /// # Errors
    /// If the source cannot be read, or has more than `bytes_max` bytes.
    pub fn read(source: impl Read, bytes_max: u64) -> io::Result<Self> {
        let mut bytes = Vec::new();
        if source.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
            let why = format!("it is larger than {} MiB", bytes_max >> 20);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
        }
        Ok(Self::decode(&bytes))
    }

    /// # Errors
    /// If the file cannot be read, or is larger than 16 MiB.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::read(File::open(path)?, FILE_BYTES_MAX)
    }

    /// The text, if all of it could be decoded.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`], with the line and the encoding. No text has NUL, but UTF-16 without a mark and
    /// UTF-32 decode to it.
    pub fn checked(self) -> io::Result<String> {
        let is_wrong =
            |c: char| c == '\0' || (self.is_malformed && c == char::REPLACEMENT_CHARACTER);
        let Some(at) = self.text.find(is_wrong) else {
            return Ok(self.text);
        };
        let line = self.text[..at].matches('\n').count() + 1;
        let encoding = self.encoding.name();
        let why = format!("line {line} is not {encoding} text: save the file as UTF-8");
        Err(io::Error::new(io::ErrorKind::InvalidData, why))
    }

    /// The text, with U+FFFD for what could not be decoded. It serves formats whose comments may be in any encoding,
    /// and whose parser refuses that character elsewhere.
    pub fn lossy(self) -> String {
        self.text
    }
}

/// The text of a file.
///
/// # Errors
/// As [`Text::open`] and [`Text::checked`].
pub fn read_text(path: &Path) -> io::Result<String> {
    Text::open(path)?.checked()
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn each_unicode_encoding_of_windows_gives_the_visible_text() {
        let text = "Käse\r\n🧀\u{fffd}";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes(),
            marked.as_bytes(),
            &utf16(&marked, u16::to_le_bytes),
            &utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(Text::decode(bytes).checked().unwrap(), text, "{bytes:x?}");
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_line_and_encoding() {
        for (bytes, expected) in [
            (&b"a\r\nK\xe4se"[..], "line 2 is not UTF-8 text"),
            (b"a\0b\0", "line 1 is not UTF-8 text"),
            (b"\xff\xfea\0b", "line 1 is not UTF-16LE text"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1 is not UTF-16LE text"),
        ] {
            let error = Text::decode(bytes).checked().unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn an_endless_source_is_refused() {
        let error = Text::read(io::repeat(b'a'), 1 << 20).err().unwrap();
        assert_eq!(error.to_string(), "it is larger than 1 MiB");
    }
}
