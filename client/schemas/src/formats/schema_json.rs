//! The JSON in which Avro schemas and JSON Schemas are written.

use super::json::Json;
use super::sorting::order;
use crate::limits::{SCHEMA_DEPTH_MAX, SCHEMA_ELEMENTS_MAX};

/// `values` counts those of a schema and its references.
pub(super) fn parse(bytes: &[u8], values: &mut usize) -> Result<Json, String> {
    Json::parse_within(bytes, SCHEMA_DEPTH_MAX, SCHEMA_ELEMENTS_MAX, values)
}

pub(super) fn to_text(json: &Json) -> String {
    let mut bytes = Vec::new();
    json.write(&mut bytes);
    String::from_utf8(bytes).unwrap_or_default()
}

/// Sorts keys, keeps the last of equal ones, and writes `1.0` as `1`.
pub(super) fn normalize(json: &mut Json) {
    match json {
        Json::Number(digits) if digits.contains('.') && !digits.contains(['e', 'E']) => {
            let short = digits.trim_end_matches('0').trim_end_matches('.');
            // As an integer, zero would lose its sign.
            digits.truncate(if short == "-0" {
                "-0.0".len()
            } else {
                short.len()
            });
        }
        Json::Array(items) => items.iter_mut().for_each(normalize),
        Json::Object(entries) => {
            let mut sorted: Vec<(String, Json)> = Vec::with_capacity(entries.len());
            for index in order(entries.len(), &|index| (0, &entries[index].0)) {
                let mut entry = std::mem::replace(&mut entries[index], (String::new(), Json::Null));
                normalize(&mut entry.1);
                sorted.pop_if(|last| last.0 == entry.0);
                sorted.push(entry);
            }
            *entries = sorted;
        }
        _ => {}
    }
}

/// Looks a key up in a normalized object.
pub(super) fn member<'a>(json: &'a Json, key: &str) -> Option<&'a Json> {
    let Json::Object(entries) = json else {
        return None;
    };
    let index = entries.binary_search_by(|entry| entry.0.as_str().cmp(key));
    Some(&entries[index.ok()?].1)
}

/// `None` unless it is an array of strings.
pub(super) fn strings(json: &Json) -> Option<Vec<String>> {
    let Json::Array(items) = json else {
        return None;
    };
    let mut strings = Vec::with_capacity(items.len());
    for item in items {
        strings.push(item.as_str()?.to_owned());
    }
    Some(strings)
}
