//! Formats a record with kcat's format language, or as one JSON object per line. Pure.
//!
//! Keys and values are written unchanged, except that control characters are escaped on a terminal.
//! In JSON, bytes that are not UTF-8 are written as base64 and marked as such.

use std::io::Write;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use logctl_common::terminal;
use logd_client_core::ConsumedRecord;
use logd_client_tools::inspect::times;
use serde::Serialize;

use super::decoding::{DecodeOutcome, DecodeOutcomes};

/// What may follow a `%`.
const FIELDS: &str = "%t topic, %p partition, %o offset, %k key, %v or %s value, %h headers, \
                      %T timestamp in milliseconds, %d date and time, %K and %S lengths of key and value, %% a percent sign";

/// A parsed format string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Key,
    Value,
    KeyBytes,
    ValueBytes,
    Headers,
    Timestamp,
    Date,
}

impl Default for Template {
    /// A value per line.
    fn default() -> Template {
        Template(vec![Piece::Value, Piece::Text(b"\n".to_vec())])
    }
}

impl FromStr for Template {
    type Err = String;

    fn from_str(format: &str) -> Result<Template, String> {
        if !format.contains('%') {
            return Err(format!(
                "{format:?} names no field such as %v, so every record would look the same; \
                 -o json and -o csv print those formats"
            ));
        }
        let mut template = Template(Vec::new());
        let mut chars = format.chars();
        while let Some(c) = chars.next() {
            match c {
                '%' => template.field(chars.next())?,
                '\\' => {
                    let byte = escape(&mut chars)?;
                    template.text(&[byte]);
                }
                c => template.text(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        Ok(template)
    }
}

/// Parses the escape sequence after a backslash.
fn escape(chars: &mut std::str::Chars<'_>) -> Result<u8, String> {
    match chars.next() {
        Some('n') => Ok(b'\n'),
        Some('r') => Ok(b'\r'),
        Some('t') => Ok(b'\t'),
        Some('0') => Ok(0),
        Some('\\') => Ok(b'\\'),
        Some('x') => {
            let digits: String = chars.by_ref().take(2).collect();
            let hex = digits.len() == 2 && digits.bytes().all(|b| b.is_ascii_hexdigit());
            let byte = hex.then(|| u8::from_str_radix(&digits, 16).ok()).flatten();
            byte.ok_or_else(|| format!("\\x{digits}: expected two hexadecimal digits"))
        }
        Some(c) => Err(format!(
            "\\{c} is unknown; expected \\n \\r \\t \\0 \\xNN \\\\"
        )),
        None => Err("a backslash at the end".to_owned()),
    }
}

impl Template {
    fn field(&mut self, letter: Option<char>) -> Result<(), String> {
        let piece = match letter {
            Some('t') => Piece::Topic,
            Some('p') => Piece::Partition,
            Some('o') => Piece::Offset,
            Some('k') => Piece::Key,
            Some('v' | 's') => Piece::Value,
            Some('K') => Piece::KeyBytes,
            Some('S') => Piece::ValueBytes,
            Some('h') => Piece::Headers,
            Some('T') => Piece::Timestamp,
            Some('d') => Piece::Date,
            Some('%') => {
                self.text(b"%");
                return Ok(());
            }
            Some(other) => return Err(format!("%{other} is unknown; expected {FIELDS}")),
            None => return Err(format!("a percent sign at the end; there are {FIELDS}")),
        };
        self.0.push(piece);
        Ok(())
    }

    fn text(&mut self, bytes: &[u8]) {
        match self.0.last_mut() {
            Some(Piece::Text(text)) => text.extend_from_slice(bytes),
            _ => self.0.push(Piece::Text(bytes.to_vec())),
        }
    }

    /// Appends a record.
    pub fn write(&self, record: &ConsumedRecord, is_terminal: bool, to: &mut Vec<u8>) {
        let stored = |bytes: Option<&[u8]>, to: &mut Vec<u8>| {
            write_escaped(bytes.unwrap_or_default(), is_terminal, to);
        };
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => to.extend_from_slice(text),
                Piece::Topic => to.extend_from_slice(record.topic.as_bytes()),
                Piece::Partition => number(record.partition.into(), to),
                Piece::Offset => number(record.offset, to),
                Piece::Key => stored(record.key.as_deref(), to),
                Piece::Value => stored(record.value.as_deref(), to),
                Piece::KeyBytes => number(length(record.key.as_deref()), to),
                Piece::ValueBytes => number(length(record.value.as_deref()), to),
                Piece::Headers => headers(record, is_terminal, to),
                Piece::Timestamp => number(record.timestamp, to),
                Piece::Date => {
                    to.extend_from_slice(times::format_local(record.timestamp).as_bytes())
                }
            }
        }
    }
}

/// Appends stored bytes, with control characters escaped if the output is a terminal.
fn write_escaped(bytes: &[u8], is_terminal: bool, to: &mut Vec<u8>) {
    match is_terminal {
        true => terminal::escape(bytes, to),
        false => to.extend_from_slice(bytes),
    }
}

/// The length, or -1 for null, as in kcat.
fn length(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(-1, |bytes| i64::try_from(bytes.len()).unwrap_or(i64::MAX))
}

fn number(number: i64, to: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    write!(to, "{number}").ok();
}

/// Appends the headers as `a=1,b=2`.
pub fn headers(record: &ConsumedRecord, is_terminal: bool, to: &mut Vec<u8>) {
    for (at, (name, value)) in record.headers.iter().enumerate() {
        if at > 0 {
            to.push(b',');
        }
        write_escaped(name.as_bytes(), is_terminal, to);
        to.push(b'=');
        write_escaped(value.as_deref().unwrap_or(b"NULL"), is_terminal, to);
    }
}

/// The fields before `key` and `value`.
#[derive(Debug, Serialize)]
struct JsonPosition<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    /// For people, and for tools that know no milliseconds.
    timestamp: Option<String>,
}

#[derive(Debug, Serialize)]
struct JsonHeader<'a> {
    name: &'a str,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_encoding: Option<&'static str>,
}

/// Appends a record as one line of JSON.
pub fn write_json(
    record: &ConsumedRecord,
    outcomes: &DecodeOutcomes,
    is_terminal: bool,
    to: &mut Vec<u8>,
) -> serde_json::Result<()> {
    let start = to.len();
    let position = JsonPosition {
        topic: &record.topic,
        partition: record.partition,
        offset: record.offset,
        timestamp_ms: record.timestamp,
        timestamp: times::utc(record.timestamp),
    };
    serde_json::to_writer(&mut *to, &position)?;
    // Remove the closing brace, because more fields follow.
    to.pop();
    let key_encoding = content("key", record.key.as_deref(), &outcomes.key, to)?;
    let value_encoding = content("value", record.value.as_deref(), &outcomes.value, to)?;
    let headers = record.headers.iter().map(|(name, value)| {
        let (value, value_encoding) = text(value.as_deref());
        JsonHeader {
            name,
            value,
            value_encoding,
        }
    });
    field("headers", &Vec::from_iter(headers), to)?;
    for (name, encoding) in [
        ("key_encoding", key_encoding),
        ("value_encoding", value_encoding),
    ] {
        encoding.map_or(Ok(()), |encoding| field(name, &encoding, to))?;
    }
    for (outcome, [id_name, hash_name, error_name]) in [
        (
            &outcomes.key,
            ["key_schema_id", "key_schema_hash", "key_error"],
        ),
        (
            &outcomes.value,
            ["value_schema_id", "value_schema_hash", "value_error"],
        ),
    ] {
        match outcome {
            DecodeOutcome::Decoded {
                schema_id: Some(id),
                ..
            } => field(id_name, id, to)?,
            DecodeOutcome::Encoded { schema_hash } => field(hash_name, &&**schema_hash, to)?,
            DecodeOutcome::Failed(reason) => field(error_name, reason, to)?,
            _ => {}
        }
    }
    to.push(b'}');
    if is_terminal {
        let line = to.split_off(start);
        terminal::escape_json(&String::from_utf8_lossy(&line), to);
    }
    to.push(b'\n');
    Ok(())
}

fn field_name(name: &str, to: &mut Vec<u8>) {
    for piece in [",\"", name, "\":"] {
        to.extend_from_slice(piece.as_bytes());
    }
}

fn field(name: &str, value: &impl Serialize, to: &mut Vec<u8>) -> serde_json::Result<()> {
    field_name(name, to);
    serde_json::to_writer(to, value)
}

/// Appends the key or the value, and returns its encoding. Decoded JSON is copied, which keeps its order and digits.
fn content(
    name: &str,
    bytes: Option<&[u8]>,
    outcome: &DecodeOutcome,
    to: &mut Vec<u8>,
) -> serde_json::Result<Option<&'static str>> {
    if let (Some(json), DecodeOutcome::Decoded { format, .. }) = (bytes, outcome) {
        field_name(name, to);
        to.extend_from_slice(json);
        return Ok(Some(format.name()));
    }
    let (text, encoding) = text(bytes);
    field(name, &text, to).map(|()| encoding)
}

/// Converts bytes to a JSON string, and also returns its encoding if they are not UTF-8.
fn text(bytes: Option<&[u8]>) -> (Option<String>, Option<&'static str>) {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => (None, None),
        Some((_, Ok(text))) => (Some(text.to_owned()), None),
        Some((bytes, Err(_))) => (Some(STANDARD.encode(bytes)), Some("base64")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn order() -> ConsumedRecord {
        ConsumedRecord {
            topic: "orders".into(),
            partition: 2,
            offset: 41,
            timestamp: 1_700_000_000_123,
            key: Some(Bytes::from_static(b"order-7")),
            value: Some(Bytes::from_static(b"42 cents")),
            headers: vec![
                ("source".into(), Some(Bytes::from_static(b"shop"))),
                ("trace".into(), None),
            ],
        }
    }

    fn written(format: &str, record: &ConsumedRecord) -> String {
        let mut bytes = Vec::new();
        let template: Template = format.parse().unwrap();
        template.write(record, false, &mut bytes);
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn every_field_has_a_letter() {
        let record = order();
        let format = r"%t/%p@%o %T %k(%K)=%s(%S) [%h] 100%%\t\x41\n";
        let expected = "orders/2@41 1700000000123 order-7(7)=42 cents(8) [source=shop,trace=NULL] \
                        100%\tA\n";
        assert_eq!(written(format, &record), expected);
        assert_eq!(written("%v%s", &record), "42 cents42 cents");
        assert_eq!(written("é%%", &record), "é%");
        assert!(written("%d", &record).starts_with("2023-11-1"));
    }

    #[test]
    fn what_is_absent_is_empty_and_its_length_says_so() {
        let record = ConsumedRecord {
            key: None,
            value: None,
            headers: vec![],
            ..order()
        };
        assert_eq!(written("%k|%v|%K|%S|%h", &record), "||-1|-1|");
    }

    #[test]
    fn an_invalid_format_is_rejected_with_the_valid_fields() {
        for wrong in ["%", "%q", "%\\", "%v\\q", "%v\\x4", "%v\\x4g", "json", ""] {
            assert!(wrong.parse::<Template>().is_err(), "{wrong}");
        }
        let error = "%q".parse::<Template>().unwrap_err();
        assert!(error.contains("%t topic"), "{error}");
        let error = "json".parse::<Template>().unwrap_err();
        assert!(error.contains("-o json"), "{error}");
    }

    #[test]
    fn the_default_is_a_value_per_line() {
        assert_eq!("%v\\n".parse(), Ok(Template::default()));
    }

    #[test]
    fn a_json_line_has_everything() {
        let mut line = Vec::new();
        write_json(&order(), &DecodeOutcomes::default(), false, &mut line).unwrap();
        let expected = concat!(
            r#"{"topic":"orders","partition":2,"offset":41,"timestamp_ms":1700000000123,"#,
            r#""timestamp":"2023-11-14T22:13:20.123Z","#,
            r#""key":"order-7","value":"42 cents","headers":[{"name":"source","value":"shop"},"#,
            r#"{"name":"trace","value":null}]}"#,
            "\n"
        );
        assert_eq!(String::from_utf8(line).unwrap(), expected);
    }

    #[test]
    fn what_is_not_text_is_base64_and_marked() {
        let mut line = Vec::new();
        let record = ConsumedRecord {
            value: Some(Bytes::from_static(&[0xff, 0x00])),
            headers: vec![],
            ..order()
        };
        write_json(&record, &DecodeOutcomes::default(), false, &mut line).unwrap();
        let line = String::from_utf8(line).unwrap();
        assert!(line.contains(r#""value":"/wA=""#), "{line}");
        assert!(line.contains(r#""value_encoding":"base64""#), "{line}");
        assert!(!line.contains("key_encoding"), "{line}");
    }
}
