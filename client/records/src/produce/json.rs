//! Parses the JSON lines that `logctl consume -o json` writes. Pure.
//!
//! `value` is required and unknown fields are errors: other JSON must not turn into tombstones or lose its keys.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use logd_client_core::{ConsumedRecord, Record};
use logd_schemas::{Encoder, Format};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::encoding::{Encoders, encode};

/// The years 1973 to 5138. A recent time in seconds or microseconds is outside of it.
const PLAUSIBLE_MS: Range<i64> = 100_000_000_000..100_000_000_000_000;

/// The longest line for a record of this size: JSON escapes a control character with six bytes.
pub(super) fn line_bytes_max(record_bytes: usize) -> usize {
    record_bytes.saturating_mul(6).saturating_add(64 << 10)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord {
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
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
    #[serde(rename = "key_error")]
    _key_error: Option<IgnoredAny>,
    #[serde(rename = "value_error")]
    _value_error: Option<IgnoredAny>,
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

/// Returns the record and the partition that the line names; `None` for a blank line. A record without a timestamp gets
/// `now_ms`.
pub(super) fn parse(
    line: &[u8],
    now_ms: i64,
    encoders: &Encoders,
) -> Result<Option<(Record, Option<i32>)>, String> {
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
    let timestamp = match (json.timestamp_ms, json.timestamp) {
        // -1 is Kafka's value for no timestamp.
        (Some(ms), _) => ms,
        (None, Some(Value::String(text))) => text
            .parse::<Timestamp>()
            .map_err(|_| format!("timestamp {text:?} is not like 2026-12-17T10:00:00Z"))?
            .as_millisecond(),
        (None, Some(other)) => {
            let ms = other.as_i64().filter(|ms| PLAUSIBLE_MS.contains(ms));
            ms.ok_or("`timestamp` does not look like milliseconds since 1970; if it is, name it `timestamp_ms`")?
        }
        (None, None) => now_ms,
    };
    if timestamp < -1 {
        return Err("the timestamp is before 1970".into());
    }
    let mut headers = Vec::new();
    for header in json.headers.unwrap_or_default() {
        let value = decode(header.value, header.value_encoding)
            .map_err(|why| format!("header {:?} {why}", header.name))?;
        headers.push((header.name, value));
    }
    let content = |name: &str,
                   value,
                   encoding: Option<String>,
                   id: Option<IgnoredAny>,
                   encoder: Option<&Encoder>| {
        // Serializing it again would reorder fields and round numbers.
        let as_written = || match fields(line).find(|(field, _)| field == name) {
            Some((_, range)) => Ok(Some(Bytes::copy_from_slice(line[range].trim_ascii()))),
            None => Err("is not valid JSON".to_owned()),
        };
        let mut formats = Format::ALL.into_iter().map(Format::name);
        let decoded_from = formats.find(|format| encoding.as_deref() == Some(*format));
        let bytes = match (value, decoded_from) {
            _ if id.is_some() && encoder.is_some_and(|encoder| !encoder.writes_prefix()) => {
                Err(format!(
                    "has a schema ID, which --{name}-schema would drop; pass --{name}-subject, or remove `{name}_schema_id`"
                ))
            }
            (_, Some(format)) if encoder.is_none() => Err(format!(
                "was decoded from {format}; pass --{name}-subject or --{name}-schema to encode it again"
            )),
            (_, Some(_)) => as_written(),
            (None, None) => decode(None, encoding),
            (Some(Value::String(text)), None) => decode(Some(text), encoding),
            _ if encoding.is_some() => Err("has an encoding, but is not a string".into()),
            _ => as_written(),
        };
        let bytes = bytes.and_then(|bytes| encode(encoder, bytes));
        bytes.map_err(|why| format!("the {name} {why}"))
    };
    let record = ConsumedRecord {
        topic: "".into(),
        partition: -1,
        offset: -1,
        timestamp,
        key: content(
            "key",
            json.key,
            json.key_encoding,
            json.key_schema_id,
            encoders.key.as_ref(),
        )?,
        value: content(
            "value",
            json.value,
            json.value_encoding,
            json.value_schema_id,
            encoders.value.as_ref(),
        )?,
        headers,
    };
    Ok(Some((record.into(), json.partition)))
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

    #[test]
    fn only_the_value_is_required() {
        let parsed = |line: &str| parse(line.as_bytes(), 7, &Encoders::default()).unwrap();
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
        ] {
            let error = parse(line.as_bytes(), 0, &Encoders::default()).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn keys_and_values_that_are_not_strings_keep_their_text() {
        let value = r#"{"z": 1.10, "value": ["},", 123456789012345678901234567890]}"#;
        let line = format!(r#" {{ "timestamp":1700000000123, "value" : {value} ,"key":42}}"#);
        let record = Record::value(value).key("42").timestamp(1_700_000_000_123);
        assert_eq!(
            parse(line.as_bytes(), 0, &Encoders::default()),
            Ok(Some((record, None)))
        );
    }
}
