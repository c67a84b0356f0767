//! Refuses the `.proto` files on which the library would panic, or take far more time or memory than their size suggests.

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};

use super::super::json;
use super::super::sorting::order;
use super::descriptor::qualified;
use crate::limits::{DEPTH_MAX, FULL_NAME_BYTES_MAX, QUALIFIED_NAME_BYTES_MAX, REFERENCES_MAX};

/// Higher than the limit on references, to allow for the built-in files.
const IMPORTS_MAX: usize = 2 * REFERENCES_MAX;

/// Reserved ranges and extension ranges of one message or enum. The library compares each with each field.
const RANGES_MAX: usize = 1_000;

/// The library searches all source locations for each error. Errors in a file with more have no line number.
const LOCATIONS_MAX: usize = 5_000;

/// The parser copies the options of an `extensions` statement for each of its ranges.
const COPIED_BYTES_MAX: usize = 64 << 10;

/// Takes the next word, string or symbol, and skips comments.
pub(super) fn next_token<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    loop {
        let bytes = *rest;
        let (length, is_token) = match bytes {
            [] => return None,
            [b'/', b'*', inside @ ..] => (
                inside.windows(2).take_while(|pair| pair != b"*/").count() + 4,
                false,
            ),
            [b'/', b'/', ..] | [b'#', ..] => (
                bytes.iter().take_while(|byte| **byte != b'\n').count(),
                false,
            ),
            [quote @ (b'"' | b'\''), ..] => {
                let mut end = 1;
                while let Some(byte) = bytes
                    .get(end)
                    .filter(|byte| *byte != quote && **byte != b'\n')
                {
                    end += 1 + usize::from(*byte == b'\\');
                }
                (end + 1, true)
            }
            [first, ..] => {
                let word = bytes
                    .iter()
                    .take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_');
                (word.count().max(1), first.is_ascii_graphic())
            }
        };
        let token = rest.split_off(..length.min(bytes.len()));
        if is_token {
            return token;
        }
    }
}

/// Checks a file before it is parsed. The library limits the nesting of messages, but not that of an option's value.
pub(super) fn count_tokens(source: &str) -> Result<usize, String> {
    let (mut rest, mut count, mut depth) = (source.as_bytes(), 0, 0_usize);
    let (mut previous, mut name_bytes) = (&b";"[..], 0);
    // The depth of the current `extensions` statement.
    let mut statement = None;
    let (mut copies, mut copied_bytes) = (0, 0);
    while let Some(token) = next_token(&mut rest) {
        match token {
            b"{" | b"<" | b"[" => depth += 1,
            b"}" | b">" | b"]" => depth = depth.saturating_sub(1),
            [b'0'..=b'9', ..] if previous == b"extensions" && statement.is_none() => {
                (statement, copies) = (Some(depth), 0)
            }
            b"," if statement == Some(depth) => copies += 1,
            b";" if statement == Some(depth) => statement = None,
            _ => {}
        }
        if statement.is_some_and(|start| depth != start) {
            copied_bytes += copies * token.len();
        }
        name_bytes = match token {
            [b'"' | b'\'', ..] => 0,
            _ if token == b"." || previous == b"." => name_bytes + token.len(),
            _ => token.len(),
        };
        if depth > DEPTH_MAX {
            return Err(json::too_deep());
        }
        if name_bytes > FULL_NAME_BYTES_MAX {
            return Err(long_name());
        }
        if copied_bytes > COPIED_BYTES_MAX {
            return Err("too many of its extension ranges share their options".to_owned());
        }
        (previous, count) = (token, count + 1);
    }
    Ok(count + copied_bytes)
}

fn long_name() -> String {
    format!("a full name is longer than {FULL_NAME_BYTES_MAX} bytes")
}

pub(super) fn check_imports(file: &FileDescriptorProto) -> Result<(), String> {
    if file.dependency.len() > IMPORTS_MAX {
        return Err(format!("it imports more than {REFERENCES_MAX} files"));
    }
    match file
        .dependency
        .iter()
        .any(|name| name.len() > FULL_NAME_BYTES_MAX)
    {
        true => Err(long_name()),
        false => Ok(()),
    }
}

/// Checks a parsed file before it is compiled.
pub(super) fn enforce(file: &mut FileDescriptorProto) -> Result<(), String> {
    file.source_code_info
        .take_if(|info| info.location.len() > LOCATIONS_MAX);
    check_imports(file)?;
    let mut name_bytes = file.package().len() * file.extension.len();
    check_types(
        file.package(),
        &file.message_type,
        &file.enum_type,
        &mut name_bytes,
    )?;
    // The library keeps several copies of each.
    match name_bytes > QUALIFIED_NAME_BYTES_MAX / 4 {
        true => Err("its full names are too long".to_owned()),
        false => Ok(()),
    }
}

fn check_types(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    name_bytes: &mut usize,
) -> Result<(), String> {
    if scope.len() > FULL_NAME_BYTES_MAX {
        return Err(long_name());
    }
    if scope.bytes().filter(|byte| *byte == b'.').count() > DEPTH_MAX {
        return Err(json::too_deep());
    }
    for enumeration in enums {
        if enumeration.value.is_empty() {
            return Err(format!("the enum {} has no value", enumeration.name()));
        }
        let mut ranges = Vec::new();
        for range in &enumeration.reserved_range {
            ranges.push((range.start(), range.end()));
        }
        *name_bytes += scope.len() * (1 + enumeration.value.len());
        check_ranges(enumeration.name(), &ranges)?;
    }
    for message in messages {
        let (name, mut ranges) = (qualified(scope, message.name()), Vec::new());
        for range in &message.reserved_range {
            ranges.push((range.start(), range.end() - 1));
        }
        for range in &message.extension_range {
            ranges.push((range.start(), range.end() - 1));
        }
        *name_bytes += name.len() * (1 + message.field.len() + message.extension.len());
        check_ranges(&name, &ranges)?;
        check_standard_options(&name, message)?;
        check_types(&name, &message.nested_type, &message.enum_type, name_bytes)?;
    }
    Ok(())
}

/// The library would keep an error for each field in each of the overlapping ranges.
fn check_ranges(name: &str, ranges: &[(i32, i32)]) -> Result<(), String> {
    if ranges.len() > RANGES_MAX {
        return Err(format!(
            "{name} has more than {RANGES_MAX} ranges of numbers"
        ));
    }
    let mut end = None;
    for index in order(ranges.len(), &|index| (ranges[index].0, "")) {
        if end >= Some(ranges[index].0) {
            return Err(format!("{name} has overlapping ranges of numbers"));
        }
        end = Some(ranges[index].1);
    }
    Ok(())
}

/// The library encodes options with a file's own version of these messages, and panics if it cannot read the result.
fn check_standard_options(name: &str, message: &DescriptorProto) -> Result<(), String> {
    let number = match name {
        "google.protobuf.MessageOptions" => 7,
        "google.protobuf.FieldOptions" | "google.protobuf.EnumOptions" => 2,
        _ => return Ok(()),
    };
    match message.field.iter().find(|field| field.number() == number) {
        Some(field) if field.r#type() == Type::Bool && field.label() == Label::Optional => Ok(()),
        _ => Err(format!("its {name} differs from the standard one")),
    }
}
