//! Reads input as UTF-8, and says on stderr what that changes.
//!
//! Not here: decoding ([`logd_text`]), and how lines end ([`crate::lines`]).

use std::io::{self, Read};

use encoding_rs::{Encoding, UTF_8};
use logctl_common::output::OutputWriter;
use logd_text::Stream;

/// A name of an encoding, such as `windows-1252`.
pub fn encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label(name.trim().as_bytes())
        .ok_or_else(|| "expected a name such as windows-1252, utf-16le or shift_jis".to_owned())
}

pub struct Text<R> {
    stream: Stream<R>,
    /// Taken when the conversion is reported.
    out: Option<OutputWriter>,
}

impl<R: Read> Text<R> {
    /// `named`: the encoding of input without a byte order mark.
    pub fn new(source: R, named: Option<&'static Encoding>, out: OutputWriter) -> Text<R> {
        Text {
            stream: Stream::new(source, named),
            out: Some(out),
        }
    }
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let length = self.stream.read(to).map_err(|error| match error.kind() {
            kind @ io::ErrorKind::InvalidData => io::Error::new(
                kind,
                format!("{error}; --exact stores its bytes as they are"),
            ),
            _ => error,
        })?;
        if let (Some(out), Some(encoding)) = (self.out.take(), self.stream.marked()) {
            let name = encoding.name();
            out.note(&match encoding == UTF_8 {
                true => "left out the byte order mark (--exact keeps it)".to_owned(),
                false => format!("read {name}, stored as UTF-8 (--exact keeps its bytes)"),
            });
        }
        Ok(length)
    }
}
