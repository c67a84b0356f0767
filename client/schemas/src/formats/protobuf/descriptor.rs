//! Reads the parts of a `FileDescriptorProto` as dynamic messages, which unlike the generated types keep custom options.

use std::borrow::Cow;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Value};

use super::limits;

/// Decodes a file, with the custom options that `pool` defines.
pub(super) fn decode(pool: &DescriptorPool, bytes: &[u8]) -> Result<DynamicMessage, String> {
    let kind = pool.get_message_by_name("google.protobuf.FileDescriptorProto");
    let kind = kind.ok_or("descriptor.proto is missing")?;
    limits::check(&kind, bytes)?;
    DynamicMessage::decode(kind, bytes).map_err(|error| error.to_string())
}

pub(super) fn encode(message: &DynamicMessage) -> Vec<u8> {
    message.encode_to_vec()
}

/// `None` if the field is not set.
#[inline(never)]
pub(super) fn get<'a>(part: &'a DynamicMessage, field: &str) -> Option<&'a Value> {
    match part.get_field_by_name(field)? {
        Cow::Borrowed(value) => Some(value),
        Cow::Owned(_) => None,
    }
}

pub(super) fn text<'a>(part: &'a DynamicMessage, field: &str) -> &'a str {
    get(part, field).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn number(part: &DynamicMessage, field: &str) -> i32 {
    match get(part, field) {
        Some(Value::I32(number) | Value::EnumNumber(number)) => *number,
        _ => 0,
    }
}

pub(super) fn flag(part: &DynamicMessage, field: &str) -> bool {
    matches!(get(part, field), Some(Value::Bool(true)))
}

pub(super) fn list<'a>(part: &'a DynamicMessage, field: &str) -> &'a [Value] {
    get(part, field)
        .and_then(Value::as_list)
        .unwrap_or_default()
}

pub(super) fn parts<'a>(part: &'a DynamicMessage, field: &str) -> Vec<&'a DynamicMessage> {
    list(part, field)
        .iter()
        .filter_map(Value::as_message)
        .collect()
}

pub(super) fn qualified(scope: &str, name: &str) -> String {
    match scope {
        "" => name.to_owned(),
        _ => format!("{scope}.{name}"),
    }
}

/// Searches a scope and those around it, and returns the full name.
pub(super) fn resolve(
    mut scope: &str,
    name: &str,
    exists: &dyn Fn(&str) -> bool,
) -> Option<String> {
    if let Some(absolute) = name.strip_prefix('.') {
        return exists(absolute).then(|| absolute.to_owned());
    }
    loop {
        let candidate = qualified(scope, name);
        if exists(&candidate) {
            return Some(candidate);
        }
        if scope.is_empty() {
            return None;
        }
        scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer);
    }
}
