//! Tells the line breaks in quoted CSV fields from those that end a row. Pure.
//!
//! `csv-core` reads the input with each of [`SEPARATORS`] and the key delimiter as a separator. In well-formed CSV with
//! any separator, a line break is quoted if an odd number of quotation marks precede it. Where the two disagree, the
//! input has another separator or a stray quotation mark, and the end of the row is unknown.

/// The field separators that spreadsheets and databases write.
pub const SEPARATORS: &[u8] = b",;\t|";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineBreak {
    Unquoted,
    Quoted,
    Ambiguous,
}

pub struct CsvQuotes {
    parser: csv_core::Reader,
    key_delimiter: Vec<u8>,
    /// The last bytes of the input, as many as the key delimiter has.
    recent: Vec<u8>,
    has_odd_quotes: bool,
    is_after_word: bool,
}

impl CsvQuotes {
    pub fn new(key_delimiter: Option<&str>) -> CsvQuotes {
        let key_delimiter = key_delimiter.unwrap_or(",").as_bytes().to_vec();
        CsvQuotes {
            parser: csv_core::Reader::new(),
            recent: vec![0; key_delimiter.len()],
            key_delimiter,
            has_odd_quotes: false,
            is_after_word: false,
        }
    }

    /// Takes the next byte. The result is `None` unless it is CR or LF.
    pub fn advance(&mut self, byte: u8) -> Option<LineBreak> {
        self.recent.push(byte);
        self.recent.remove(0);
        let is_line_break = matches!(byte, b'\r' | b'\n');
        // The cells of a file with tabs hold unquoted commas.
        let is_usual_separator = self.key_delimiter != b"\t" && SEPARATORS.contains(&byte);
        let is_separator = is_usual_separator || self.recent == self.key_delimiter;
        // The parser knows only the comma as a separator.
        let byte = match byte {
            _ if is_separator && !is_line_break => b',',
            b',' => b' ',
            byte => byte,
        };
        // No field begins directly after a letter or a digit, so the mark in `5" pipe` is text.
        if byte != b'"' || self.has_odd_quotes || !self.is_after_word {
            self.has_odd_quotes ^= byte == b'"';
            self.is_after_word = byte.is_ascii_alphanumeric();
        }
        // The parser copies a line break only if it is part of a field.
        let (_, _, copied) = self.parser.read_field(&[byte], &mut [0]);
        is_line_break.then_some(match (copied == 1, self.has_odd_quotes) {
            (false, false) => LineBreak::Unquoted,
            (true, true) => LineBreak::Quoted,
            _ => LineBreak::Ambiguous,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::LineBreak::{Ambiguous, Quoted, Unquoted};
    use super::*;
    use proptest::prelude::*;

    fn line_break_after(text: &str, delimiter: Option<&str>) -> LineBreak {
        let mut quotes = CsvQuotes::new(delimiter);
        for byte in text.bytes() {
            quotes.advance(byte);
        }
        quotes.advance(b'\n').unwrap()
    }

    /// Writes the rows with the `csv` crate, and checks that no line break is misread. Returns whether none was ambiguous.
    fn finds_rows(rows: &[[String; 3]], separator: u8, delimiter: Option<&str>) -> bool {
        let mut quotes = CsvQuotes::new(delimiter);
        for row in rows {
            let mut writer = csv::WriterBuilder::new()
                .delimiter(separator)
                .from_writer(Vec::new());
            writer.write_record(row).unwrap();
            let text = writer.into_inner().unwrap();
            for (at, byte) in text.iter().enumerate() {
                match quotes.advance(*byte) {
                    Some(Ambiguous) => return false,
                    Some(found) => assert_eq!(found == Unquoted, at == text.len() - 1, "{row:?}"),
                    None => {}
                }
            }
        }
        true
    }

    fn rows() -> impl Strategy<Value = Vec<[String; 3]>> {
        prop::collection::vec(prop::array::uniform3("[a5é ,;:^|\t\"\r\n]{0,4}"), 1..6)
    }

    proptest! {
        #[test]
        fn rows_with_a_usual_or_named_separator_are_found(rows in rows()) {
            for separator in SEPARATORS {
                for delimiter in [None, Some(","), Some(";"), Some(":"), Some(" ")] {
                    assert!(finds_rows(&rows, *separator, delimiter));
                }
            }
            assert!(finds_rows(&rows, b'^', Some("^")));
        }

        #[test]
        fn rows_with_another_separator_are_never_misread(rows in rows()) {
            for separator in *b" :^~#\x01" {
                finds_rows(&rows, separator, None);
            }
        }
    }

    #[test]
    fn a_quotation_mark_opens_a_field_only_at_its_start() {
        for (text, expected) in [
            ("a,5\" x 3\" x 2\"", Unquoted),
            ("a,5\"\" pipe", Unquoted),
            ("a,say \"no\"", Unquoted),
            ("a^\"b\"", Unquoted),
            ("\",x", Quoted),
            ("5\",\"x", Quoted),
            ("5\"\n\"x", Quoted),
            ("a,5 \" pipe", Ambiguous),
            ("a,5 \" pipe,\"x", Ambiguous),
            ("a, \"x", Ambiguous),
            ("a^\"x", Ambiguous),
            ("a^\"x,\"", Ambiguous),
        ] {
            assert_eq!(line_break_after(text, None), expected, "{text}");
        }
    }

    #[test]
    fn the_key_delimiter_is_a_separator() {
        for delimiter in ["§", " ", "::", "<separator>", "x"] {
            let text = format!("a{delimiter}\"b");
            assert_eq!(line_break_after(&text, Some(delimiter)), Quoted);
        }
        let tab = Some("\t");
        assert_eq!(line_break_after("1\tsay \"hello,\" he said", tab), Unquoted);
        assert_eq!(line_break_after("1\tx,\"a", tab), Ambiguous);
        assert_eq!(line_break_after("a§ç\"x", Some("§")), Ambiguous);
    }
}
