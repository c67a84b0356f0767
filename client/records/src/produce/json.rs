//! Parses the JSON lines that `logctl consume -o json` writes. Pure.
//!
//! `value` is required and unknown fields are errors: other JSON must not turn into tombstones or lose its keys.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use logd_client_core::{ConsumedRecord, Record};
use logd_schemas::{AvroJson, Format, Rejection};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::encoding::{Encoders, encode};
use crate::schemas::Part;

/// The years 1973 to 5138. A recent time in seconds or microseconds is outside of it.
const PLAUSIBLE_MS: Range<i64> = 100_000_000_000..100_000_000_000_000;

/// The longest line for a record of this size: JSON escapes a control character with six bytes.
pub(super) fn line_bytes_max(record_bytes: usize) -> usize {
    record_bytes.saturating_mul(6).saturating_add(64 << 10)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord {
    topic: Option<String>,
    partition: Option<i32>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    timestamp_ms: Option<i64>,
    /// Used only without `timestamp_ms`.
    timestamp: Option<Value>,
    key: Option<Value>,
    /// May be null, but not absent.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Value>,
    headers: Option<Vec<JsonHeader>>,
    key_encoding: Option<String>,
    value_encoding: Option<String>,
    key_schema_id: Option<IgnoredAny>,
    value_schema_id: Option<IgnoredAny>,
    key_schema_hash: Option<String>,
    value_schema_hash: Option<String>,
    key_error: Option<IgnoredAny>,
    value_error: Option<IgnoredAny>,
}

/// A record, and what its line says about where it comes from.
#[derive(Debug)]
pub(super) struct DumpLine {
    pub record: Record,
    pub topic: Option<String>,
    pub partition: Option<i32>,
    /// `None` if the line has none.
    pub timestamp_ms: Option<i64>,
    key_schema_hash: Option<String>,
    value_schema_hash: Option<String>,
}

impl DumpLine {
    pub fn schema_hash(&self, part: Part) -> Option<&String> {
        match part {
            Part::Key => self.key_schema_hash.as_ref(),
            Part::Value => self.value_schema_hash.as_ref(),
        }
    }
}

/// The fields of the key or of the value.
struct Content {
    json: Option<Value>,
    encoding: Option<String>,
    has_schema_id: bool,
    has_error: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonHeader {
    name: String,
    value: Option<String>,
    value_encoding: Option<String>,
}

/// Whether the input's first line opens an array or an indented object. Some of its later lines could pass for records.
pub(super) fn begins_document(line: &[u8]) -> bool {
    match line.trim_ascii() {
        [b'[' | b'{'] | [b'{', .., b'['] => true,
        [b'[', rest @ ..] => rest.trim_ascii_start().starts_with(b"{"),
        _ => false,
    }
}

/// `None` for a blank line. A record without a timestamp gets `now_ms`.
pub(super) fn parse(
    line: &[u8],
    now_ms: i64,
    encoders: &Encoders,
) -> Result<Option<DumpLine>, Rejection> {
    // Concatenated files have byte order marks after the first line.
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    match line.trim_ascii_start().first() {
        None => return Ok(None),
        Some(b'{') => {}
        Some(_) => {
            return Err("expected one JSON object per line, as `consume -o json` writes".into());
        }
    }
    let json: JsonRecord = serde_json::from_slice(line).map_err(|error| describe(line, &error))?;
    let timestamp_ms = timestamp_ms(json.timestamp_ms, json.timestamp)?;
    let mut headers = Vec::new();
    for header in json.headers.unwrap_or_default() {
        let value = decode(header.value, header.value_encoding)
            .map_err(|why| format!("header {:?} {why}", header.name))?;
        headers.push((header.name, value));
    }
    let key = Content {
        json: json.key,
        encoding: json.key_encoding,
        has_schema_id: json.key_schema_id.is_some(),
        has_error: json.key_error.is_some(),
    };
    let value = Content {
        json: json.value,
        encoding: json.value_encoding,
        has_schema_id: json.value_schema_id.is_some(),
        has_error: json.value_error.is_some(),
    };
    let (key, value) = (
        key.bytes(Part::Key, line, encoders),
        value.bytes(Part::Value, line, encoders),
    );
    let record = ConsumedRecord {
        topic: "".into(),
        partition: -1,
        offset: -1,
        timestamp: timestamp_ms.unwrap_or(now_ms),
        key: key.map_err(|why| why.with_prefix("the key"))?,
        value: value.map_err(|why| why.with_prefix("the value"))?,
        headers,
    };
    Ok(Some(DumpLine {
        record: record.into(),
        topic: json.topic,
        partition: json.partition,
        timestamp_ms,
        key_schema_hash: json.key_schema_hash,
        value_schema_hash: json.value_schema_hash,
    }))
}

fn timestamp_ms(ms: Option<i64>, timestamp: Option<Value>) -> Result<Option<i64>, String> {
    let ms = match (ms, timestamp) {
        (Some(ms), _) => ms,
        (None, Some(Value::String(text))) => text
            .parse::<Timestamp>()
            .map_err(|_| format!("timestamp {text:?} is not like 2026-12-17T10:00:00Z"))?
            .as_millisecond(),
        (None, Some(other)) => {
            let ms = other.as_i64().filter(|ms| PLAUSIBLE_MS.contains(ms));
            ms.ok_or("`timestamp` does not look like milliseconds since 1970; if it is, name it `timestamp_ms`")?
        }
        (None, None) => return Ok(None),
    };
    // -1 is Kafka's value for no timestamp.
    match ms < -1 {
        true => Err("the timestamp is before 1970".into()),
        false => Ok(Some(ms)),
    }
}

impl Content {
    /// The error message is written to follow "the key" or "the value".
    fn bytes(
        self,
        part: Part,
        line: &[u8],
        encoders: &Encoders,
    ) -> Result<Option<Bytes>, Rejection> {
        let (name, encoder) = (part.name(), encoders.for_part(part));
        // Serializing it again would reorder fields and round numbers.
        let as_written = || match fields(line).find(|(field, _)| field == name) {
            Some((_, range)) => Ok(Some(Bytes::copy_from_slice(line[range].trim_ascii()))),
            None => Err("is not valid JSON".to_owned()),
        };
        let mut formats = Format::ALL.into_iter().map(Format::name);
        let decoded_from = formats.find(|format| self.encoding.as_deref() == Some(*format));
        let bytes = match (self.json, decoded_from) {
            (_, Some(format)) if encoder.is_none() => Err(format!(
                "was decoded from {format}; pass --{name}-subject or --{name}-schema to encode it again"
            )),
            _ if self.has_schema_id && encoder.is_none_or(|it| !it.writes_prefix()) => {
                Err(format!(
                    "has a schema ID, which would be dropped; pass --{name}-subject, or remove `{name}_schema_id`"
                ))
            }
            _ if self.has_error && encoder.is_some() => Err(format!(
                "has `{name}_error`, so it was not decoded and cannot be encoded again; restore this line without a schema"
            )),
            (_, Some(_)) => as_written(),
            (None, None) => decode(None, self.encoding),
            (Some(Value::String(text)), None) => decode(Some(text), self.encoding),
            _ if self.encoding.is_some() => Err("has an encoding, but is not a string".into()),
            _ => as_written(),
        };
        let form = decoded_from
            .map(|_| AvroJson::Logctl)
            .or(encoders.avro_json);
        encode(encoder, bytes?, form)
    }
}

fn decode(text: Option<String>, encoding: Option<String>) -> Result<Option<Bytes>, String> {
    match (text, encoding.as_deref()) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some("base64")) => Ok(None),
        (Some(text), Some("base64")) => match STANDARD.decode(text) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(format!("is not valid base64: {error}")),
        },
        (_, Some(other)) => Err(format!("has the encoding {other:?}; expected \"base64\"")),
    }
}

/// The fields of an object with the positions of their values, up to the first syntax error.
fn fields(line: &[u8]) -> impl Iterator<Item = (String, Range<usize>)> {
    /// Parses what follows the next `{`, `:` or `,`.
    fn next<T: DeserializeOwned>(line: &[u8], from: usize) -> Option<(T, Range<usize>)> {
        let (_, rest) = line[from..].trim_ascii_start().split_first()?;
        let start = line.len() - rest.len();
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter();
        Some((values.next()?.ok()?, start..start + values.byte_offset()))
    }
    let mut position = 0;
    std::iter::from_fn(move || {
        let (name, range) = next::<String>(line, position)?;
        let (_, range) = next::<IgnoredAny>(line, range.end)?;
        position = range.end;
        Some((name, range))
    })
}

/// Names the field, and omits the parser's line number, which is always 1.
fn describe(line: &[u8], error: &serde_json::Error) -> String {
    let text = error.to_string();
    let (message, _) = text.rsplit_once(" at line ").unwrap_or((&text, ""));
    // The message may quote the input.
    let message = message.replace(char::is_control, "?");
    let column = error.column();
    match fields(line).find(|(_, at)| (at.start..=at.end).contains(&column)) {
        Some((name, _)) => format!("field {name:?}: {message} (column {column})"),
        None => format!("{message} (column {column})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Option<(Record, Option<i32>)> {
        let parsed = parse(line.as_bytes(), 7, &Encoders::default()).unwrap();
        parsed.map(|line| (line.record, line.partition))
    }

    #[test]
    fn only_the_value_is_required() {
        let plain = Record::value("v").timestamp(7);
        assert_eq!(parsed("\u{feff}{\"value\":\"v\"}\r"), Some((plain, None)));
        let line = r#"{"key":"k","value":null,"partition":2,"timestamp":"1970-01-01T00:00:01Z"}"#;
        let tombstone = Record::tombstone("k").timestamp(1000);
        assert_eq!(parsed(line), Some((tombstone, Some(2))));
        assert_eq!(parsed(" \r"), None);
    }

    #[test]
    fn errors_name_the_problem() {
        for (line, expected) in [
            ("[null]", "one JSON object per line"),
            (r#"{"key":"k"}"#, "missing field `value` (column 11)"),
            (r#"{"Key":"k","value":""}"#, "unknown field `Key`"),
            (r#"{"value":"","partition":"1"}"#, "field \"partition\""),
            (r#"{"headers":{},"value":""}"#, "field \"headers\""),
            (
                r#"{"value":1234,"value_encoding":"base64"}"#,
                "not a string",
            ),
            (r#"{"value":"","timestamp":1700000000}"#, "milliseconds"),
            (r#"{"value":""} {}"#, "trailing characters"),
            (r#"{"value":"?","value_encoding":"base64"}"#, "valid base64"),
            (r#"{"value":"","key_encoding":"hex"}"#, "the key has the"),
            (r#"{"value":"","timestamp":"now"}"#, "is not like"),
            (r#"{"value":"","timestamp_ms":-2}"#, "before 1970"),
            (r#"{"value":"{}","value_schema_id":7}"#, "would be dropped"),
        ] {
            let error = parse(line.as_bytes(), 0, &Encoders::default())
                .unwrap_err()
                .reason;
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn keys_and_values_that_are_not_strings_keep_their_text() {
        let value = r#"{"z": 1.10, "value": ["},", 123456789012345678901234567890]}"#;
        let line = format!(r#" {{ "timestamp":1700000000123, "value" : {value} ,"key":42}}"#);
        let record = Record::value(value).key("42").timestamp(1_700_000_000_123);
        assert_eq!(parsed(&line), Some((record, None)));
    }
}
