//! Users' bytes as JSON, text or hex, cut to a bounded size. Pure.

use std::borrow::Cow;
use std::fmt::Write;

use logd_schemas::Decoded;
use serde::Serialize;
use serde::de::IgnoredAny;

/// Deeper JSON is not indented further, so that its size stays proportional to its source.
const INDENT_LEVELS_MAX: usize = 12;

/// Longer JSON is indented but not coloured, which would take an element per token.
const COLOURED_BYTES_MAX: usize = 32 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Format {
    /// JSON or text if the bytes are that, otherwise hex.
    #[default]
    Auto,
    Json,
    Text,
    Hex,
}

impl Format {
    pub fn parse(name: Option<&str>) -> Format {
        match name {
            Some("json") => Format::Json,
            Some("text") => Format::Text,
            Some("hex") => Format::Hex,
            _ => Format::Auto,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// For a table cell. JSON is indented only if that format was chosen.
    Inline,
    Block,
}

/// The start of a key or value.
#[derive(Clone, Debug)]
pub(super) struct Excerpt {
    head: Vec<u8>,
    size: usize,
    /// Differs from `size` if `head` is decoded.
    stored_size: usize,
    decoding: Option<Decoding>,
}

/// What the schema registry made of a key or value.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Decoding {
    Done {
        format: &'static str,
        schema_id: Option<u32>,
    },
    Failed(String),
}

/// For the macro `payload`.
#[derive(Debug, Serialize)]
pub(super) struct Payload {
    format: Format,
    /// Pairs of CSS class and text.
    spans: Vec<(&'static str, String)>,
    size: usize,
    shown: usize,
    stored_size: usize,
    decoding: Option<Decoding>,
    schema_id: Option<u32>,
}

impl Excerpt {
    pub fn new(bytes: &[u8], bytes_max: usize) -> Excerpt {
        let mut head = &bytes[..bytes.len().min(bytes_max)];
        if let Err(error) = str::from_utf8(head)
            && error.error_len().is_none()
            && head.len() < bytes.len()
        {
            // The cut went through a character.
            head = &head[..error.valid_up_to()];
        }
        Excerpt {
            head: head.to_vec(),
            size: bytes.len(),
            stored_size: bytes.len(),
            decoding: None,
        }
    }

    /// The start of the decoded JSON, or of the stored bytes if there is none.
    pub fn decoded(
        stored: &[u8],
        attempt: Option<Result<Decoded, String>>,
        bytes_max: usize,
    ) -> Excerpt {
        match attempt {
            None => Excerpt::new(stored, bytes_max),
            Some(Ok(decoded)) => Excerpt {
                stored_size: stored.len(),
                decoding: Some(Decoding::Done {
                    format: decoded.format.title(),
                    schema_id: decoded.schema_id,
                }),
                ..Excerpt::new(&decoded.json, bytes_max)
            },
            Some(Err(reason)) => Excerpt {
                decoding: Some(Decoding::Failed(reason)),
                ..Excerpt::new(stored, bytes_max)
            },
        }
    }

    pub fn show(&self, wanted: Format, layout: Layout) -> Payload {
        let (format, spans) = render(&self.head, self.head.len() == self.size, wanted, layout);
        Payload {
            format,
            spans,
            size: self.size,
            shown: self.head.len(),
            stored_size: self.stored_size,
            decoding: self.decoding.clone(),
            schema_id: self.schema_id(),
        }
    }

    /// The text that a page shows for these bytes.
    pub fn text(&self, wanted: Format, layout: Layout) -> String {
        let spans = self.show(wanted, layout).spans;
        spans.into_iter().map(|(_, text)| text).collect()
    }

    /// A schema registry's serializers write a zero byte and a 32-bit id first. Other binary data can start alike, so
    /// this ignores implausible ids, and eight bytes, which are more often a 64-bit integer.
    fn schema_id(&self) -> Option<u32> {
        let id = u32::from_be_bytes(*self.head.strip_prefix(&[0])?.first_chunk()?);
        (self.size != 8 && (1..1 << 24).contains(&id)).then_some(id)
    }
}

/// Decides how a key, value or header appears, for pages and searches alike.
fn render(
    bytes: &[u8],
    is_whole: bool,
    wanted: Format,
    layout: Layout,
) -> (Format, Vec<(&'static str, String)>) {
    let text = str::from_utf8(bytes).ok();
    let json = text.filter(|text| {
        is_whole
            && (wanted == Format::Json || text.trim_start().starts_with(['{', '[']))
            && serde_json::from_str::<IgnoredAny>(text).is_ok()
    });
    let is_text = text.is_some_and(|text| !text.contains('\0'));
    match (wanted, json) {
        (Format::Auto | Format::Json, Some(json)) => {
            let indent = wanted == Format::Json || layout == Layout::Block;
            (Format::Json, json_spans(json, indent))
        }
        (Format::Hex, _) => (Format::Hex, vec![("", hex(bytes, layout))]),
        (Format::Auto, _) if !is_text => (Format::Hex, vec![("", hex(bytes, layout))]),
        _ => (Format::Text, text_spans(bytes)),
    }
}

/// Bytes that are not UTF-8 become escapes. The templates escape control characters.
fn text_spans(bytes: &[u8]) -> Vec<(&'static str, String)> {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    vec![("", text)]
}

/// As a block, in the layout of `hexdump -C`.
fn hex(bytes: &[u8], layout: Layout) -> String {
    let pairs = |bytes: &[u8]| Vec::from_iter(bytes.iter().map(|b| format!("{b:02x}"))).join(" ");
    if layout == Layout::Inline {
        return pairs(bytes);
    }
    let mut text = String::new();
    for (row, bytes) in bytes.chunks(16).enumerate() {
        let printable = |byte: &u8| match byte {
            b' '..=b'~' => char::from(*byte),
            _ => '.',
        };
        let ascii: String = bytes.iter().map(printable).collect();
        writeln!(text, "{:08x}  {:47}  |{ascii}|", row * 16, pairs(bytes)).ok();
    }
    text
}

/// Splits valid JSON into tokens. Unlike a round trip through a parser, this keeps the order of keys, duplicate keys
/// and the digits of numbers.
fn json_tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let length = match rest.bytes().next()? {
            b'{' | b'}' | b'[' | b']' | b',' | b':' => 1,
            b'"' => {
                let mut is_escaped = false;
                let closing = rest.bytes().skip(1).position(|byte| {
                    let closes = byte == b'"' && !is_escaped;
                    is_escaped = byte == b'\\' && !is_escaped;
                    closes
                });
                closing? + 2
            }
            _ => (rest.find([',', '}', ']', ' ', '\t', '\r', '\n'])).unwrap_or(rest.len()),
        };
        let (token, after) = rest.split_at(length);
        rest = after;
        Some(token)
    })
}

/// A JSON token with only the escapes that JSON requires, so that `"M\u00fcller"` reads `"Müller"`.
fn unescaped(token: &str) -> Cow<'_, str> {
    let rewrite = || serde_json::to_string(&serde_json::from_str::<String>(token).ok()?).ok();
    let rewritten = token.contains('\\').then(rewrite).flatten();
    rewritten.map_or(Cow::Borrowed(token), Cow::Owned)
}

fn json_spans(json: &str, indent: bool) -> Vec<(&'static str, String)> {
    let mut spans: Vec<(&'static str, String)> = Vec::new();
    let mut push = |class: &'static str, text: &str| {
        let class = if json.len() <= COLOURED_BYTES_MAX {
            class
        } else {
            ""
        };
        match spans.last_mut().filter(|last| last.0 == class) {
            Some(last) => last.1.push_str(text),
            None => spans.push((class, text.to_owned())),
        }
    };
    let (mut tokens, mut depth, mut previous) = (json_tokens(json).peekable(), 0, "");
    while let Some(token) = tokens.next() {
        let (follows_opening, closes) = (matches!(previous, "{" | "["), matches!(token, "}" | "]"));
        depth = depth + usize::from(follows_opening) - usize::from(closes);
        if indent && (previous == "," || follows_opening != closes) {
            push("", "\n");
            push("", &"  ".repeat(depth.min(INDENT_LEVELS_MAX)));
        } else if matches!(previous, "," | ":") {
            push("", " ");
        }
        let class = match token {
            "{" | "}" | "[" | "]" | "," | ":" => "",
            _ if tokens.peek() == Some(&":") => "json-key",
            _ if token.starts_with('"') => "json-string",
            _ => "json-literal",
        };
        push(class, &unescaped(token));
        previous = token;
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(bytes: &[u8], bytes_max: usize, wanted: Format) -> (Format, String) {
        let payload = Excerpt::new(bytes, bytes_max).show(wanted, Layout::Inline);
        let text = payload.spans.into_iter().map(|span| span.1).collect();
        (payload.format, text)
    }

    #[test]
    fn json_keeps_its_keys_and_digits() {
        let json = br#" {"b":12345678901234567890123,"a":[],"a":["\\","\",ok"]}"#;
        let inline = r#"{"b": 12345678901234567890123, "a": [], "a": ["\\", "\",ok"]}"#;
        assert_eq!(shown(json, 99, Format::Auto), (Format::Json, inline.into()));
        let indented = "{\n  \"a\": [\n    1.0,\n    {}\n  ]\n}";
        assert_eq!(shown(br#"{"a":[1.0,{}]}"#, 99, Format::Json).1, indented);
    }

    #[test]
    fn json_strings_keep_only_necessary_escapes() {
        let json = br#"["M\u00fcller \ud83d\ude00","a\/b\u000a","\\u00fc","\ud83d"]"#;
        let inline = r#"["Müller 😀", "a/b\n", "\\u00fc", "\ud83d"]"#;
        assert_eq!(shown(json, 99, Format::Auto).1, inline);
    }

    #[test]
    fn only_a_plausible_prefix_is_a_schema_id() {
        let id = |bytes: &[u8]| Excerpt::new(bytes, 99).schema_id();
        assert_eq!(id(b"\0\0\x01\x86\xa1\x08Lyon"), Some(100_001));
        let timestamp = 1_700_000_000_000_u64.to_be_bytes();
        for other in [&timestamp[..], &[0; 9], b"\0\0\0\x07", b"\0text", b""] {
            assert_eq!(id(other), None, "{other:?}");
        }
    }

    #[test]
    fn deep_json_does_not_grow_quadratically() {
        let json = "[".repeat(5000) + &"]".repeat(5000);
        assert!(shown(json.as_bytes(), 10_000, Format::Json).1.len() < 30 * json.len());
    }

    #[test]
    fn the_format_follows_the_bytes() {
        let auto = |bytes, bytes_max| shown(bytes, bytes_max, Format::Auto);
        assert_eq!(auto(b"\0\0\0\x07", 9), (Format::Hex, "00 00 00 07".into()));
        assert_eq!(auto("aä".as_bytes(), 2), (Format::Text, "a".into()));
        assert_eq!(auto(b"[1] tail", 3), (Format::Text, "[1]".into()));
        assert_eq!(shown(b"a\xff", 9, Format::Text).1, r"a\xff");
    }
}
