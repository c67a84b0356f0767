//! Finds text in records, as it is stored or as a page shows it. Pure.

use logd_client_tools::inspect::records::record_matches;
use logd_proto::record_batch::Record;
use regex::bytes::{Regex, RegexBuilder};

use super::super::payload::{Excerpt, Format, Layout};
use crate::format;

const FILTER_BYTES_MAX: usize = 256;

/// Beyond this, a key or value is searched only as it is stored. No page shows as much.
const SHOWN_BYTES_MAX: usize = 1 << 20;

const REQUIRED_WORDS_MAX: usize = 4;

/// Text to find, in any case. A run of white space matches any other, because a form field loses line breaks.
#[derive(Clone, Debug)]
pub(super) struct Filter {
    pub text: String,
    format: Format,
    regex: Regex,
    /// Every matching record has all of these in its stored bytes. They spare most records the cost of being rendered.
    required: Vec<Regex>,
    layouts: &'static [Layout],
}

impl Filter {
    pub fn new(text: &str, format: Format) -> Result<Filter, String> {
        if text.len() > FILTER_BYTES_MAX {
            return Err(format!(
                "A filter can have at most {FILTER_BYTES_MAX} bytes."
            ));
        }
        let mut pattern = String::new();
        let mut follows_space = false;
        for c in text.chars() {
            match c.is_ascii_whitespace() {
                true if follows_space => {}
                true => pattern.push_str(r"[ \t\n\x0C\r]+"),
                false => pattern.push_str(&regex::escape(c.encode_utf8(&mut [0; 4]))),
            }
            follows_space = c.is_ascii_whitespace();
        }
        let required = stored_words(text).into_iter();
        // A JSON string may spell any character as an escape.
        let required = required.map(|word| compile(&format!(r"{}|\\[u/]", regex::escape(word))));
        Ok(Filter {
            text: text.to_owned(),
            format,
            regex: compile(&pattern)?,
            required: required.collect::<Result<_, _>>()?,
            // The layouts of JSON differ only in white space.
            layouts: match text.contains(|c: char| c.is_ascii_whitespace()) {
                true => &[Layout::Inline, Layout::Block],
                false => &[Layout::Inline],
            },
        })
    }

    /// Whether the key, the value or a header contains the text.
    pub fn matches(&self, record: &Record<'_>) -> bool {
        if !self
            .required
            .iter()
            .all(|word| record_matches(record, word))
        {
            return false;
        }
        let headers = record.headers.iter().flat_map(|h| [Some(h.key), h.value]);
        let parts = [record.key, record.value].into_iter().chain(headers);
        parts.flatten().any(|bytes| self.is_in(bytes))
    }

    /// Whether a decoded key or value contains the text.
    pub fn matches_decoded(&self, json: &[u8]) -> bool {
        self.required.iter().all(|word| word.is_match(json)) && self.is_in(json)
    }

    /// Whether one key, value or header contains the text.
    fn is_in(&self, bytes: &[u8]) -> bool {
        self.regex.is_match(bytes) || {
            let excerpt = Excerpt::new(bytes, SHOWN_BYTES_MAX);
            self.layouts.iter().any(|layout| {
                let shown = excerpt.text(self.format, *layout);
                self.regex
                    .is_match(format::visible(&shown, &['\n', '\t']).as_bytes())
            })
        }
    }
}

fn compile(pattern: &str) -> Result<Regex, String> {
    let built = RegexBuilder::new(pattern).case_insensitive(true).build();
    built.map_err(|error| format!("This filter cannot be used: {error}."))
}

/// The longest words of a filter that only stored text can match.
fn stored_words(text: &str) -> Vec<&str> {
    let is_hex = |word: &str| word.len() <= 2 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_separator = |c: char| c.is_ascii_whitespace() || "{}[],:".contains(c);
    // Pages show some bytes as escapes, or in hex.
    if text.contains('\\') || text.split_ascii_whitespace().all(is_hex) {
        return Vec::new();
    }
    let mut words = Vec::from_iter(text.split(is_separator).filter(|word| !word.is_empty()));
    words.sort_by_key(|word| std::cmp::Reverse(word.len()));
    words.truncate(REQUIRED_WORDS_MAX);
    words
}

#[cfg(test)]
mod tests {
    use logd_proto::record_batch::Headers;

    use super::*;

    fn finds(text: &str, value: &[u8], format: Format) -> bool {
        Filter::new(text, format).unwrap().matches(&Record {
            offset: 0,
            offset_delta: 0,
            timestamp: 0,
            key: None,
            value: Some(value),
            headers: Headers::default(),
        })
    }

    #[test]
    fn json_is_found_as_stored_and_in_both_layouts() {
        let json = br#"{ "status":"paid","name":"M\u00fcller","url":"a\/b"}"#;
        for text in [
            r#""status":"paid""#,
            r#"{"status": "paid", "name""#,
            r#""a/b" }"#,
            r#""paid",   "name": "MÜLLER""#,
            r"M\u00fcller",
        ] {
            assert!(finds(text, json, Format::Auto), "{text}");
        }
        for text in [r#""status": "name""#, "pa id", "Muller"] {
            assert!(!finds(text, json, Format::Auto), "{text}");
        }
        assert!(finds(r#""a": 12, "b""#, br#"{"a":12,"b":1}"#, Format::Auto));
    }

    #[test]
    fn hex_escapes_and_lines_are_found_as_shown() {
        assert!(finds("00 00 07", b"\0\0\0\x07", Format::Auto));
        assert!(finds("Lyon", b"\0\0\0\x07Lyon", Format::Auto));
        assert!(finds("61 62", b"ab", Format::Hex) && !finds("61 62", b"ab", Format::Auto));
        assert!(finds(r"a\xff", b"a\xff", Format::Text));
        assert!(finds(r"\u{1b}[2J", b"\x1b[2J", Format::Auto));
        assert!(finds("one two", b"one\ntwo", Format::Auto));
    }
}
