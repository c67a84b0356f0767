//! Finds the quoted fields of CSV, whose line breaks do not end a row. Pure.
//!
//! A quotation mark opens a field only at its start. A CSV parser would need the separator in advance, and would not
//! keep a row's exact bytes. While the input is well-formed for some separator, that separator starts a field. The other
//! rules only give malformed input its most likely reading.

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// Nothing but spaces since the separator.
    #[default]
    FieldStart,
    Unquoted,
    /// In a quoted phrase of an unquoted field, whose closing mark may follow a separator: `say "no,"`.
    Phrase,
    Quoted,
    /// Another quotation mark here is an escaped one, and continues the field.
    AfterQuoted,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct CsvQuotes {
    position: Position,
    /// The last eight bytes of the input, the newest lowest.
    recent: u64,
    delimiter: Option<Suffix>,
    /// All usual separators count in a row until the delimiter occurs.
    row_has_delimiter: bool,
    separators: SeparatorCandidates,
    /// The last byte opened the first quoted field of the first row, after an unusual separator.
    is_guess: bool,
}

/// Infers the separator of well-formed CSV: it occurs in every row, and on both sides of a quoted field. The sets have one bit for
/// each ASCII character.
#[derive(Clone, Copy, Debug, Default)]
struct SeparatorCandidates {
    /// What the current row has outside of quoted fields.
    in_row: u128,
    /// `None` until a row or a quoted field has restricted them.
    remaining: Option<u128>,
    has_seen_delimiter: bool,
}

impl SeparatorCandidates {
    /// The control characters, `,`, `;` and `|`.
    const USUAL: u128 = ((1 << b' ') - 1) | (1 << b',') | (1 << b';') | (1 << b'|');

    fn bit(byte: u8) -> u128 {
        1u128.checked_shl(byte.into()).unwrap_or(0)
    }

    fn end_row(&mut self) {
        let in_row = std::mem::take(&mut self.in_row);
        if in_row != 0 {
            self.remaining = Some(self.remaining.unwrap_or(u128::MAX) & in_row);
        }
    }

    /// Takes the byte beside a quoted field, and returns whether it is the separator. If not, the input is malformed.
    fn confirm(&mut self, byte: u8) -> bool {
        let mut candidates = self.remaining.unwrap_or(self.in_row);
        if candidates & Self::USUAL != 0 || self.has_seen_delimiter {
            candidates &= Self::USUAL;
        }
        let is_separator = candidates & Self::bit(byte) != 0 && !byte.is_ascii_alphanumeric();
        self.remaining = Some(if is_separator { Self::bit(byte) } else { 0 });
        is_separator
    }
}

/// Up to eight bytes, to compare with [`CsvQuotes::recent`].
#[derive(Clone, Copy, Debug)]
struct Suffix {
    bits: u64,
    mask: u64,
}

impl Suffix {
    fn of(bytes: &[u8]) -> Suffix {
        Suffix {
            bits: bytes
                .iter()
                .fold(0, |bits, byte| bits << 8 | u64::from(*byte)),
            mask: bytes.iter().fold(0, |mask, _| mask << 8 | 0xff),
        }
    }

    fn ends(self, recent: u64) -> bool {
        recent & self.mask == self.bits
    }
}

impl CsvQuotes {
    pub fn new(key_delimiter: Option<&str>) -> CsvQuotes {
        CsvQuotes {
            delimiter: key_delimiter.map(|text| Suffix::of(text.as_bytes())),
            ..CsvQuotes::default()
        }
    }

    pub fn is_open(&self) -> bool {
        self.position == Position::Quoted
    }

    /// Returns whether `byte` is a quotation mark after the separator of input that is well-formed so far.
    fn track_separator(&mut self, byte: u8) -> bool {
        let separators = &mut self.separators;
        match (self.position, byte) {
            (Position::Quoted, _) | (Position::AfterQuoted, b'"') => {}
            (_, b'\r' | b'\n') => separators.end_row(),
            (Position::FieldStart, b'"') if separators.in_row == 0 => {}
            (_, b'"') => return separators.confirm(self.recent as u8),
            (position, _) => {
                separators.in_row |= SeparatorCandidates::bit(byte);
                if position == Position::AfterQuoted {
                    separators.confirm(byte);
                }
            }
        }
        false
    }

    /// Takes the next byte, and returns whether a quoted field is open after it.
    pub fn advance(&mut self, byte: u8) -> bool {
        use Position::{AfterQuoted, FieldStart, Phrase, Quoted, Unquoted};
        // Such a mark more likely ends a word than begins a field: `5 " pipe`.
        if std::mem::take(&mut self.is_guess) && b" ,;|\t\r\n)".contains(&byte) {
            self.position = Unquoted;
            self.separators.remaining = Some(0);
        }
        let has_evidence = self.separators.remaining.is_some();
        let opens_field = self.track_separator(byte);
        let before = self.recent;
        self.recent = before << 8 | u64::from(byte);
        self.position = match (self.position, byte) {
            (Quoted, b'"') => AfterQuoted,
            (Quoted, _) | (FieldStart | AfterQuoted, b'"') => Quoted,
            _ if opens_field => {
                self.is_guess = !has_evidence
                    && SeparatorCandidates::bit(before as u8) & SeparatorCandidates::USUAL == 0;
                Quoted
            }
            (_, b'"') => Unquoted,
            (_, b'\r' | b'\n') => {
                self.row_has_delimiter = false;
                FieldStart
            }
            (Phrase, _) => Phrase,
            _ if self
                .delimiter
                .is_some_and(|delimiter| delimiter.ends(self.recent)) =>
            {
                self.row_has_delimiter = true;
                self.separators.has_seen_delimiter = true;
                FieldStart
            }
            (_, b',' | b';' | b'|' | 0..b' ') if !self.row_has_delimiter => FieldStart,
            (FieldStart, b' ') => FieldStart,
            (Unquoted, _) if byte.is_ascii_alphanumeric() && Suffix::of(b" \"").ends(before) => {
                Phrase
            }
            _ if Suffix::of(BYTE_ORDER_MARK).ends(self.recent) => FieldStart,
            _ => Unquoted,
        };
        self.is_open()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn is_open(text: &str, delimiter: Option<&str>) -> bool {
        let mut quotes = CsvQuotes::new(delimiter);
        text.bytes().fold(false, |_, byte| quotes.advance(byte))
    }

    /// Writes the rows with the `csv` crate, and checks that exactly their last line breaks are unquoted.
    fn assert_rows_are_found(rows: &[[String; 3]], separator: u8, delimiter: Option<&str>) {
        let mut quotes = CsvQuotes::new(delimiter);
        for row in rows {
            let mut writer = csv::WriterBuilder::new()
                .delimiter(separator)
                .from_writer(Vec::new());
            writer.write_record(row).unwrap();
            let text = writer.into_inner().unwrap();
            let end = text
                .iter()
                .position(|byte| !quotes.advance(*byte) && *byte == b'\n');
            assert_eq!(end, Some(text.len() - 1), "{row:?}");
        }
    }

    fn rows() -> impl Strategy<Value = Vec<[String; 3]>> {
        prop::collection::vec(prop::array::uniform3("[a5é ,;:^|\t\"\r\n]{0,4}"), 1..6)
    }

    proptest! {
        #[test]
        fn no_heuristic_overrides_rfc_4180(rows in rows()) {
            for separator in *b",;|\t" {
                for delimiter in [None, Some(","), Some(";"), Some(":"), Some(" ")] {
                    assert_rows_are_found(&rows, separator, delimiter);
                }
            }
        }

        #[test]
        fn the_header_shows_any_other_separator(mut rows in rows()) {
            rows.insert(0, ["id", "first name", "e-mail"].map(String::from));
            for separator in *b" :^~#" {
                assert_rows_are_found(&rows, separator, None);
            }
        }
    }

    #[test]
    fn a_quotation_mark_opens_a_field_only_at_its_start() {
        for before in (' '..='\u{2200}').filter(|c| !",;|".contains(*c)) {
            assert!(!is_open(&format!("a,5{before}\" pipe"), None), "{before:?}");
        }
        for text in [
            "a,5\" x ⅜\"",
            "a,f\"(x)\"",
            "a,say \"no,\"",
            "b,\"a\" 5 \"",
            "5 \" pipe,a\n",
            "size\n5 \"",
            "a b,c\n5 \"",
        ] {
            assert!(!is_open(text, None), "{text}");
        }
        for before in [
            "",
            "5\",",
            "5 \",",
            "5\"\n",
            "b,5 \"a\n",
            "a, ",
            "\"5\"",
            "\u{feff}",
        ] {
            assert!(is_open(&format!("{before}\",x"), None), "{before}");
        }
    }

    #[test]
    fn the_key_delimiter_is_the_separator_of_rows_that_have_it() {
        for delimiter in ["§", " ", "::", "<separator>"] {
            assert!(is_open(&format!("a{delimiter}\"x"), Some(delimiter)));
        }
        assert!(!is_open("a§ç\"x", Some("§")));
        assert!(!is_open("a;inch, \" for short", Some(";")));
        assert!(is_open("a;b\nc,\"x", Some(";")));
    }
}
