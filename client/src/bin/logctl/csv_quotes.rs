//! Finds the quoted fields of CSV, whose line breaks do not end a row. Pure.
//!
//! A quotation mark opens a field only at its start. A CSV parser would need the separator in advance, and would not
//! keep a row's exact bytes.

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

    /// Takes the next byte, and returns whether a quoted field is open after it.
    pub fn advance(&mut self, byte: u8) -> bool {
        use Position::{AfterQuoted, FieldStart, Phrase, Quoted, Unquoted};
        let before = self.recent;
        self.recent = before << 8 | u64::from(byte);
        self.position = match (self.position, byte) {
            (Quoted, b'"') => AfterQuoted,
            (Quoted, _) | (FieldStart | AfterQuoted, b'"') => Quoted,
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

    fn is_open(text: &str, delimiter: Option<&str>) -> bool {
        let mut quotes = CsvQuotes::new(delimiter);
        text.bytes().fold(false, |_, byte| quotes.advance(byte))
    }

    #[test]
    fn a_quotation_mark_opens_a_field_only_at_its_start() {
        for before in (' '..='\u{2200}').filter(|c| !",;|".contains(*c)) {
            assert!(!is_open(&format!("a,5{before}\" pipe"), None), "{before:?}");
        }
        for text in ["a,5\" x ⅜\"", "a,f\"(x)\"", "a,say \"no,\"", "\"a\" 5 \""] {
            assert!(!is_open(text, None), "{text}");
        }
        for before in [
            "", "5\",", "5 \",", "5\"\n", "5 \"a\n", "a, ", "\"5\"", "\u{feff}",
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
