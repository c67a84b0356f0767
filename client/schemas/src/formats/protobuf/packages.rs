//! Lets a package have parts such as `db-server` and `2024_orders`, which Kafka Connect takes from topic and table names.
//!
//! Java's parser accepts them, and a package never changes the encoding. The library's parser does not, so it gets such parts
//! in hexadecimal.

use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use protox::Error;
use protox::file::File;

use super::schema_limits::next_token;
use crate::limits::FULL_NAME_BYTES_MAX;

const ESCAPE_PREFIX: &str = "_x2d_";

pub(super) fn parse(name: &str, source: &str) -> Result<FileDescriptorProto, Error> {
    let Some(escaped) = escape_names(source) else {
        return Ok(File::from_source(name, source)?.into());
    };
    let mut file = FileDescriptorProto::from(File::from_source(name, &escaped)?);
    unescape(&mut file.package);
    unescape_types(&mut file.message_type, &mut file.extension);
    for method in file.service.iter_mut().flat_map(|s| &mut s.method) {
        unescape(&mut method.input_type);
        unescape(&mut method.output_type);
    }
    Ok(file)
}

fn needs_escape(part: &str) -> bool {
    part.contains('-') || part.starts_with(|c: char| c.is_ascii_digit())
}

/// Escapes the package, and the packages in the names of types. `None` if none needs it.
fn escape_names(source: &str) -> Option<String> {
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_.-".contains(byte);
    let (mut rest, mut escaped, mut copied) = (source.as_bytes(), String::new(), 0);
    // A value follows an equals sign, up to the end of its statement.
    let (mut previous, mut is_value, mut depth) = (&b""[..], false, 0_usize);
    let (mut starts_statement, mut is_package) = (true, false);
    while let Some(token) = next_token(&mut rest) {
        let start = source.len() - rest.len() - token.len();
        let length = source.as_bytes()[start..]
            .iter()
            .take_while(is_in_name)
            .count();
        match token {
            b"=" => is_value = true,
            b"{" if previous == b"=" || depth > 0 => depth += 1,
            b"}" if depth > 0 => depth -= 1,
            b";" | b"{" if depth == 0 => is_value = false,
            _ => {}
        }
        if length > 0 {
            let name = &source[start..start + length];
            rest = &source.as_bytes()[start + length..];
            let package = match is_package {
                true => name,
                false => name.rsplit_once('.').map_or("", |(package, _)| package),
            };
            if !is_value && length <= FULL_NAME_BYTES_MAX && package.split('.').any(needs_escape) {
                escaped += &source[copied..start];
                escape(package, &mut escaped);
                copied = start + package.len();
            }
        }
        is_package = starts_statement && token == b"package";
        (previous, starts_statement) = (token, matches!(token, b";" | b"}"));
    }
    (copied > 0).then(|| escaped + &source[copied..])
}

fn escape(package: &str, out: &mut String) {
    for part in package.split('.') {
        if needs_escape(part) {
            *out += ESCAPE_PREFIX;
            *out += &hex::encode(part);
        } else {
            *out += part;
        }
        out.push('.');
    }
    out.pop();
}

fn unescape(name: &mut Option<String>) {
    let original =
        |part: &str| String::from_utf8(hex::decode(part.strip_prefix(ESCAPE_PREFIX)?).ok()?).ok();
    if let Some(name) = name.as_mut().filter(|name| name.contains(ESCAPE_PREFIX)) {
        let parts = name
            .split('.')
            .map(|part| original(part).unwrap_or_else(|| part.to_owned()));
        *name = Vec::from_iter(parts).join(".");
    }
}

fn unescape_types(messages: &mut [DescriptorProto], fields: &mut [FieldDescriptorProto]) {
    for field in fields {
        unescape(&mut field.type_name);
        unescape(&mut field.extendee);
    }
    for message in messages {
        unescape_types(&mut message.nested_type, &mut message.field);
        unescape_types(&mut [], &mut message.extension);
    }
}
