//! Parses the JSON lines that `logctl consume -o json` writes. Pure.
//!
//! `value` is required and unknown fields are errors: other JSON must not turn into tombstones or lose its keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use jiff::Timestamp;
use logd_client::{ConsumedRecord, Record};
use serde::Deserialize;
use serde::de::IgnoredAny;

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
    timestamp: Option<String>,
    key: Option<String>,
    /// May be null, but not absent.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    headers: Option<Vec<JsonHeader>>,
    key_encoding: Option<String>,
    value_encoding: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonHeader {
    name: String,
    value: Option<String>,
    value_encoding: Option<String>,
}

/// Returns the record and the partition that the line names; `None` for a blank line. A record without a timestamp gets
/// `now_ms`.
pub(super) fn parse(line: &[u8], now_ms: i64) -> Result<Option<(Record, Option<i32>)>, String> {
    // Concatenated files have byte order marks after the first line.
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    match line.trim_ascii_start().first() {
        None => return Ok(None),
        Some(b'{') => {}
        Some(_) => {
            return Err("expected one JSON object per line, as `consume -o json` writes".into());
        }
    }
    let json: JsonRecord = serde_json::from_slice(line).map_err(|error| describe(&error))?;
    let timestamp = match (json.timestamp_ms, json.timestamp) {
        // -1 is Kafka's value for no timestamp.
        (Some(ms), _) => ms,
        (None, Some(text)) => text
            .parse::<Timestamp>()
            .map_err(|_| format!("timestamp {text:?} is not like 2026-12-17T10:00:00Z"))?
            .as_millisecond(),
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
    let record = ConsumedRecord {
        topic: "".into(),
        partition: -1,
        offset: -1,
        timestamp,
        key: decode(json.key, json.key_encoding).map_err(|why| format!("the key {why}"))?,
        value: decode(json.value, json.value_encoding).map_err(|why| format!("the value {why}"))?,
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

/// Omits the parser's line number, which is always 1.
fn describe(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let (message, _) = text.rsplit_once(" at line ").unwrap_or((&text, ""));
    // The message may quote the input.
    let message = message.replace(char::is_control, "?");
    format!("{message} (column {})", error.column())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_value_is_required() {
        let parsed = |line: &str| parse(line.as_bytes(), 7).unwrap();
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
            (r#"{"value":{"a":1}}"#, "expected a string"),
            (r#"{"value":""} {}"#, "trailing characters"),
            (r#"{"value":"?","value_encoding":"base64"}"#, "valid base64"),
            (r#"{"value":"","key_encoding":"hex"}"#, "the key has the"),
            (r#"{"value":"","timestamp":"now"}"#, "is not like"),
            (r#"{"value":"","timestamp_ms":-2}"#, "before 1970"),
        ] {
            let error = parse(line.as_bytes(), 0).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
