//! Lines of a file or a pipe, as they come.
//!
//! Promise: a line that has arrived is handed on at once, and many that have arrived together; a
//! line longer than a record may be is skipped and reported, and never held in memory whole. Bytes
//! stay as they are, except in text from Windows: where every line ends with CRLF, neither
//! character belongs to the line. CSV rows may also end with CR alone.
//!
//! Not here: what a line means; encodings ([`crate::text`]).

use std::fs::File;
use std::io::{self, BufRead, Read, Seek, SeekFrom};

use bytes::Bytes;
use encoding_rs::Encoding;
use logctl_common::output::Out;
use tokio::sync::mpsc;

use crate::csv_quotes::CsvQuotes;
use crate::text::Text;

/// Chunks read ahead of the producer; each is about one buffer of the reader, or one long line.
const CHUNKS: usize = 16;

/// What long lines may take of the memory while they wait.
const AHEAD_BYTES: usize = 32 << 20;

/// Bytes asked of the file at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// A line without its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Counted from 1.
    pub number: u64,
    pub text: Result<Bytes, Unfit>,
}

/// Why a line cannot be handed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfit {
    /// It had so many bytes.
    TooLong(usize),
    /// The input ended between quotation marks.
    OpenQuote,
}

/// Where lines come from.
pub enum Source {
    /// It can be read twice.
    File(File),
    Stream(Box<dyn Read + Send>),
}

/// How to read them.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// The longest line.
    pub bytes_max: usize,
    /// Every byte as it is.
    pub exact: bool,
    /// Rows of CSV: a line end between quotation marks does not end one.
    pub csv: Option<CsvQuotes>,
    /// What text without a byte order mark is written in.
    pub encoding: Option<&'static Encoding>,
    /// Says what is changed.
    pub out: Out,
}

/// Reads on a thread of its own, since a pipe may be silent for ever; the process does not wait
/// for it.
pub fn spawn(source: Source, reading: Reading) -> mpsc::Receiver<io::Result<Vec<Line>>> {
    let ahead = AHEAD_BYTES / reading.bytes_max.max(1);
    let (send, receive) = mpsc::channel(ahead.clamp(1, CHUNKS));
    std::thread::spawn(move || {
        let mut lines = match Lines::open(source, reading) {
            Ok(lines) => lines,
            Err(error) => return drop(send.blocking_send(Err(error))),
        };
        loop {
            let chunk = lines.next_chunk();
            if matches!(&chunk, Ok(lines) if lines.is_empty()) {
                return;
            }
            let failed = chunk.is_err();
            if send.blocking_send(chunk).is_err() || failed {
                return;
            }
        }
    });
    receive
}

/// What stands at the end of each line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ends {
    /// The first lines will tell.
    Unknown,
    Lf,
    CrLf,
    /// As in "CSV (Macintosh)".
    Cr,
}

struct Lines<R> {
    reader: R,
    bytes_max: usize,
    number: u64,
    quotes: Option<CsvQuotes>,
    /// Line ends within the line that has begun.
    held: u64,
    /// The beginning of a line whose end has not arrived, and how long it is so far.
    begun: Vec<u8>,
    begun_bytes: usize,
    ends: Ends,
    out: Out,
}

impl Lines<io::BufReader<Box<dyn Read + Send>>> {
    fn open(source: Source, reading: Reading) -> io::Result<Self> {
        let Reading {
            exact,
            encoding,
            out,
            ..
        } = reading;
        let text = |source| Box::new(Text::new(source, encoding, out));
        let (mut source, mut ends): (Box<dyn Read + Send>, Ends) = match source {
            Source::File(file) if exact => (Box::new(file), Ends::Lf),
            Source::Stream(stream) if exact => (stream, Ends::Lf),
            Source::Stream(stream) => (text(stream), Ends::Unknown),
            Source::File(file) => {
                let ends = ends_of(&file, reading)?;
                (Box::new(Text::new(file, encoding, out)), ends)
            }
        };
        if let Some(quotes) = reading.csv
            && !exact
        {
            let (mut rest, mut head) = (
                io::BufReader::with_capacity(CHUNK_BYTES, source),
                Vec::new(),
            );
            let text = (&mut rest).take(reading.bytes_max as u64);
            if first_row_ends_with_cr(text, quotes, &mut head)? {
                ends = Ends::Cr;
            }
            head.extend_from_slice(rest.buffer());
            source = Box::new(io::Cursor::new(head).chain(rest.into_inner()));
        }
        let reader = io::BufReader::with_capacity(CHUNK_BYTES, source);
        let mut lines = Lines::new(reader, reading.bytes_max, out);
        lines.quotes = reading.csv;
        if ends != Ends::Unknown {
            lines.found(ends);
        }
        Ok(lines)
    }
}

impl<R: BufRead> Lines<R> {
    fn new(reader: R, bytes_max: usize, out: Out) -> Lines<R> {
        Lines {
            reader,
            bytes_max,
            ends: Ends::Unknown,
            out,
            quotes: None,
            held: 0,
            number: 0,
            begun: Vec::new(),
            begun_bytes: 0,
        }
    }

    /// At least one line; none at the end.
    fn next_chunk(&mut self) -> io::Result<Vec<Line>> {
        loop {
            let arrived = match self.reader.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                result => result?,
            };
            let bytes = arrived.len();
            if bytes == 0 {
                if self.begun_bytes == 0 {
                    return Ok(Vec::new());
                }
                // Nothing has ended this line, so a CR in it is the line's own.
                let mut rest = self.finish();
                if self.quotes.take().is_some_and(|quotes| quotes.is_open()) {
                    rest.text = Err(Unfit::OpenQuote);
                }
                return Ok(vec![rest]);
            }
            // One copy for all lines of the chunk.
            let arrived = Bytes::copy_from_slice(arrived);
            self.reader.consume(bytes);
            let mut lines = self.split(&arrived);
            if self.ends == Ends::Cr {
                // A CRLF among such rows must not add a record.
                lines.retain(|line| line.text != Ok(Bytes::new()));
            }
            if !lines.is_empty() {
                self.end(&mut lines);
                return Ok(lines);
            }
        }
    }

    fn split(&mut self, arrived: &Bytes) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut from = 0;
        while let Some(length) = self.find_end(&arrived[from..]) {
            let text = arrived.slice(from..from + length);
            from += length + 1;
            if self.begun_bytes == 0 && text.len() <= self.bytes_max {
                let (number, text) = (self.count(), Ok(text));
                lines.push(Line { number, text });
            } else {
                self.begin(&text);
                lines.push(self.finish());
            }
        }
        self.begin(&arrived[from..]);
        lines
    }

    fn find_end(&mut self, arrived: &[u8]) -> Option<usize> {
        let Some(quotes) = &mut self.quotes else {
            return arrived.iter().position(|byte| *byte == b'\n');
        };
        for (at, byte) in arrived.iter().enumerate() {
            match (quotes.advance(*byte), byte) {
                (true, b'\n') => self.held += 1,
                (false, b'\n') => return Some(at),
                (false, b'\r') if self.ends == Ends::Cr => return Some(at),
                _ => {}
            }
        }
        None
    }

    /// The number of the line that is complete: of the first, if it has several.
    fn count(&mut self) -> u64 {
        let number = self.number + 1;
        self.number = number + std::mem::take(&mut self.held);
        number
    }

    /// Leaves out what ends lines in text from Windows.
    fn end(&mut self, lines: &mut [Line]) {
        if self.ends == Ends::Unknown {
            let texts = lines.iter().filter_map(|line| line.text.as_ref().ok());
            let windows = texts.clone().count() > 0
                && texts
                    .clone()
                    .all(|text| ends_with_cr(text, self.quotes.is_some()));
            self.found(if windows { Ends::CrLf } else { Ends::Lf });
        }
        if self.ends == Ends::CrLf {
            for text in lines.iter_mut().filter_map(|line| line.text.as_mut().ok()) {
                if text.ends_with(b"\r") {
                    text.truncate(text.len() - 1);
                }
            }
        }
    }

    fn found(&mut self, ends: Ends) {
        self.ends = ends;
        if ends == Ends::CrLf {
            let note = "lines end with CRLF, as on Windows; the CR is left out (--exact keeps it)";
            self.out.note(note);
        } else if ends == Ends::Cr {
            self.out.note("rows end with CR; empty rows are skipped");
        }
    }

    fn begin(&mut self, part: &[u8]) {
        self.begun_bytes = self.begun_bytes.saturating_add(part.len());
        if self.begun_bytes <= self.bytes_max {
            self.begun.extend_from_slice(part);
        }
    }

    fn finish(&mut self) -> Line {
        let bytes = std::mem::take(&mut self.begun_bytes);
        let text = Bytes::from(std::mem::take(&mut self.begun));
        Line {
            number: self.count(),
            text: match bytes <= self.bytes_max {
                true => Ok(text),
                false => Err(Unfit::TooLong(bytes)),
            },
        }
    }
}

/// Whether the first CSV row ends with a CR that no LF follows. Appends what it reads to `head`.
fn first_row_ends_with_cr(
    text: impl BufRead,
    mut quotes: CsvQuotes,
    head: &mut Vec<u8>,
) -> io::Result<bool> {
    let mut after_cr = false;
    for byte in text.bytes() {
        let byte = byte?;
        head.push(byte);
        match (quotes.advance(byte), byte) {
            (false, b'\n') => return Ok(false),
            (false, b'\r') => after_cr = true,
            _ if after_cr => break,
            _ => {}
        }
    }
    Ok(after_cr)
}

/// Whether a line is text but for the CR at its end.
fn ends_with_cr(line: &[u8], is_csv: bool) -> bool {
    let text = line.strip_suffix(b"\r");
    let is_strange = |byte: &u8| is_binary(*byte) && !(is_csv && *byte == b'\r');
    text.is_some_and(|text| !text.iter().any(is_strange))
}

/// What text does not have, whose line ends are looked at elsewhere.
fn is_binary(byte: u8) -> bool {
    byte < b' ' && byte != b'\t' && byte != b'\n'
}

/// Looks through a file, from where it is read: a CR at the end of some lines only is part of
/// them. An ordinary file says so with its first line.
fn ends_of(mut file: &File, reading: Reading) -> io::Result<Ends> {
    let begin = file.stream_position()?;
    let silent = Out {
        quiet: true,
        ..reading.out
    };
    let text = Text::new(file, reading.encoding, silent);
    let text = io::BufReader::with_capacity(CHUNK_BYTES, text);
    let all = all_end_with_crlf(text, reading.csv)?;
    file.seek(SeekFrom::Start(begin))?;
    Ok(if all { Ends::CrLf } else { Ends::Lf })
}

fn all_end_with_crlf(mut text: impl BufRead, mut quotes: Option<CsvQuotes>) -> io::Result<bool> {
    let (mut previous, mut any) = (0, false);
    loop {
        let chunk = text.fill_buf()?;
        if chunk.is_empty() {
            return Ok(any && previous != b'\r');
        }
        for &byte in chunk {
            match (previous, byte) {
                _ if quotes.as_mut().is_some_and(|quotes| quotes.advance(byte)) || byte == b'"' => {
                }
                (b'\r', b'\n') => any = true,
                (b'\r', _) | (_, b'\n') => return Ok(false),
                (_, byte) if byte != b'\r' && is_binary(byte) => return Ok(false),
                _ => {}
            }
            previous = byte;
        }
        let length = chunk.len();
        text.consume(length);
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

    /// Reads with a buffer of so many bytes, which is how a pipe's arrivals are cut.
    fn lines(text: &str, buffer: usize, bytes_max: usize) -> Vec<Result<String, usize>> {
        let reader = io::BufReader::with_capacity(buffer, text.as_bytes());
        let mut lines = Lines::new(reader, bytes_max, QUIET);
        let mut all = Vec::new();
        loop {
            let chunk = lines.next_chunk().unwrap();
            if chunk.is_empty() {
                return all;
            }
            for line in chunk {
                all.push(match line.text {
                    Ok(text) => Ok(String::from_utf8(text.to_vec()).unwrap()),
                    Err(Unfit::TooLong(bytes)) => Err(bytes),
                    Err(Unfit::OpenQuote) => panic!("these are lines"),
                });
                assert_eq!(line.number, all.len() as u64);
            }
        }
    }

    #[test]
    fn lines_are_the_same_however_they_arrive() {
        let text = "one\n\nthree\nno end";
        let expected = ["one", "", "three", "no end"].map(|line| Ok(line.to_owned()));
        for buffer in 1..20 {
            assert_eq!(lines(text, buffer, 100), expected, "{buffer} at a time");
        }
        assert!(lines("", 8, 100).is_empty());
        assert_eq!(lines("\n", 8, 100), [Ok(String::new())]);
    }

    #[test]
    fn a_line_longer_than_allowed_is_skipped_and_the_next_one_is_not() {
        for buffer in 1..20 {
            let seen = lines("12345\n123456789\nab", buffer, 5);
            let expected = [Ok("12345".to_owned()), Err(9), Ok("ab".to_owned())];
            assert_eq!(seen, expected, "{buffer} at a time");
        }
    }

    #[test]
    fn lines_from_windows_end_before_the_cr() {
        for buffer in 3..20 {
            let seen = lines("a\r\n\r\nb\r\nc", buffer, 100);
            assert_eq!(
                seen,
                ["a", "", "b", "c"].map(|line| Ok(line.to_owned())),
                "{buffer} at a time"
            );
        }
        for other in ["a\nb\r\n", "a\u{1}\r\n", "a\r\r\n"] {
            let expected = other.trim_end_matches('\n').split('\n');
            let expected: Vec<_> = expected.map(|line| Ok(line.to_owned())).collect();
            assert_eq!(lines(other, 100, 100), expected, "{other:?}");
        }
    }

    #[test]
    fn a_file_is_from_windows_if_all_its_lines_are() {
        let all = |text: &str| {
            let reader = io::BufReader::with_capacity(3, text.as_bytes());
            all_end_with_crlf(reader, Some(CsvQuotes::default())).unwrap()
        };
        for text in ["a\r\n", "a\r\nb\r\n", "a\r\nb", "\r\n"] {
            assert!(all(text), "{text:?}");
        }
        for text in ["", "a", "a\n", "a\r\nb\n", "a\r\nb\r", "a\rb\r\n", "\0\r\n"] {
            assert!(!all(text), "{text:?}");
        }
    }

    #[test]
    fn a_row_of_csv_ends_where_its_last_cell_does() {
        let text = "a,b\r\n1,\"x\ny \"\"z\"\"\r\n\"\r\n2,\r\n3,\"open\r\n";
        for buffer in 5..40 {
            let reader = io::BufReader::with_capacity(buffer, text.as_bytes());
            let mut lines = Lines::new(reader, 100, QUIET);
            lines.quotes = Some(CsvQuotes::default());
            let chunks = std::iter::from_fn(|| Some(lines.next_chunk().unwrap()));
            let rows = chunks.take_while(|chunk| !chunk.is_empty()).flatten();
            let rows: Vec<_> = rows.map(|row| (row.number, row.text)).collect();
            let row =
                |number, text: &'static str| (number, Ok(Bytes::from_static(text.as_bytes())));
            let expected = [
                row(1, "a,b"),
                row(2, "1,\"x\ny \"\"z\"\"\r\n\""),
                row(5, "2,"),
                (6, Err(Unfit::OpenQuote)),
            ];
            assert_eq!(rows, expected, "{buffer} at a time");
        }
        let quotes = Some(CsvQuotes::default());
        assert!(all_end_with_crlf("\"a\nb\"\r\n".as_bytes(), quotes).unwrap());
    }
}
