//! Converts options between text and descriptors.
//!
//! Registered schemas use options without importing their definitions. Confluent's are always known, and any other
//! stays in the descriptor as an `uninterpreted_option`.

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, ReflectMessage, Value};

use super::super::sorting::sorted;
use super::compile::compile;
use super::descriptor::{encode, flag, get, list, parts, qualified, resolve, text};
use super::field_names::declared;
use super::schema_limits::next_token;
use crate::limits::SCHEMA_BYTES_MAX;
use crate::schema::{Format, Reference, Schema};

const UNINTERPRETED: &str = "uninterpreted_option";
const CONFLUENT_NUMBER: u32 = 1088;

/// An option whose name has more parts stays uninterpreted, because each part is a level of recursion.
const NAME_PARTS_MAX: usize = 16;

/// The fields of a descriptor whose elements can have options.
static DECLARATIONS: [&str; 10] = [
    "message_type",
    "nested_type",
    "enum_type",
    "value",
    "field",
    "extension",
    "extension_range",
    "oneof_decl",
    "service",
    "method",
];

static STANDARD: LazyLock<Result<DescriptorPool, String>> = LazyLock::new(|| {
    let mut text = "syntax = 'proto3'; package confluent; import 'google/protobuf/descriptor.proto'; import 'confluent/meta.proto';".to_owned();
    for (kind, name) in [
        ("File", "file"),
        ("Message", "message"),
        ("Field", "field"),
        ("Enum", "enum"),
        ("EnumValue", "enum_value"),
    ] {
        text += &format!(
            "extend google.protobuf.{kind}Options {{ Meta {name}_meta = {CONFLUENT_NUMBER}; }}"
        );
    }
    let schema = Schema {
        format: Format::Protobuf,
        text: "import '(options)';".to_owned(),
        references: vec![Reference {
            name: "(options)".to_owned(),
            text,
        }],
        id: None,
        file: None,
    };
    Ok(compile(&schema)?.parent_pool().clone())
});

/// Defines the options of Protobuf, of Confluent, and of a compiled schema with its imports.
pub(super) fn definitions(own: &DescriptorPool) -> Result<DescriptorPool, String> {
    let standard = STANDARD.clone()?;
    if own
        .get_file_by_name("google/protobuf/descriptor.proto")
        .is_none()
    {
        return Ok(standard);
    }
    let mut both = own.clone();
    let has_conflict = own
        .all_extensions()
        .any(|option| option.number() == CONFLUENT_NUMBER)
        || standard.files().any(|file| {
            own.get_file_by_name(file.name()).is_none()
                && both
                    .add_file_descriptor_proto(file.file_descriptor_proto().clone())
                    .is_err()
        });
    Ok(if has_conflict { own.clone() } else { both })
}

/// Interprets the options of a declaration and of those inside it. `scope` is its full name.
pub(super) fn interpret(declaration: &mut DynamicMessage, scope: &str) -> Result<(), String> {
    if get(declaration, "options").is_some()
        && let Some(Value::Message(options)) = declaration.get_field_by_name_mut("options")
    {
        let (mut encoded, mut unknown) = (Vec::new(), Vec::new());
        for option in list(options, UNINTERPRETED) {
            match interpreted(options, option, scope) {
                Some(known) => encoded.extend_from_slice(&encode(&known)),
                None => unknown.push(option.clone()),
            }
        }
        options.set_field_by_name(UNINTERPRETED, Value::List(unknown));
        options
            .merge(&mut &encoded[..])
            .map_err(|error| error.to_string())?;
    }
    for field in &DECLARATIONS {
        if get(declaration, field).is_some()
            && let Some(Value::List(inner)) = declaration.get_field_by_name_mut(field)
        {
            for inner in inner.iter_mut().filter_map(Value::as_message_mut) {
                interpret(inner, &qualified(scope, text(inner, "name")))?;
            }
        }
    }
    Ok(())
}

/// A message like `options` that has only this option.
fn interpreted(options: &DynamicMessage, option: &Value, scope: &str) -> Option<DynamicMessage> {
    let (kind, option) = (options.descriptor(), option.as_message()?);
    let names = parts(option, "name");
    if names.len() > NAME_PARTS_MAX || text(names.first()?, "name_part") == UNINTERPRETED {
        return None;
    }
    // The library would encode the content of an expanded `Any` in a random order.
    let mut rest = text(option, "aggregate_value").as_bytes();
    while let Some(token) = next_token(&mut rest) {
        if token == b"/" {
            return None;
        }
    }
    let mut source = written_value(option);
    for part in names.iter().rev() {
        let name = text(part, "name_part");
        let exists = |name: &str| kind.parent_pool().get_extension_by_name(name).is_some();
        source = match flag(part, "is_extension") {
            true => format!("{{[{}]: {source}}}", resolve(scope, name, &exists)?),
            false => format!("{{{name}: {source}}}"),
        };
    }
    DynamicMessage::parse_text_format(kind, &source[1..source.len() - 1]).ok()
}

fn written_value(option: &DynamicMessage) -> String {
    for field in [
        "positive_int_value",
        "negative_int_value",
        "double_value",
        "string_value",
    ] {
        if let Some(value) = get(option, field) {
            return scalar(value);
        }
    }
    match text(option, "identifier_value") {
        "" => format!("{{ {} }}", respaced(text(option, "aggregate_value"))),
        identifier => identifier.to_owned(),
    }
}

/// The parser puts a space between all tokens, but Java's takes none after a sign or around a dot.
fn respaced(aggregate: &str) -> String {
    let (mut rest, mut out, mut previous) = (aggregate.as_bytes(), Vec::new(), &b"."[..]);
    loop {
        let had_space = rest.starts_with(b" ");
        let Some(token) = next_token(&mut rest) else {
            return String::from_utf8_lossy(&out).into_owned();
        };
        let is_word = |token: &[u8]| token[0].is_ascii_alphabetic();
        let is_joined = previous == b"-"
            || previous == b"." && is_word(token)
            || token == b"." && is_word(previous);
        if had_space && !is_joined {
            out.push(b' ');
        }
        out.extend_from_slice(token);
        previous = token;
    }
}

/// Writes options as text.
#[derive(Default)]
pub(super) struct OptionPrinter {
    /// An option or a part of one that was left out, because only its number is known.
    pub undefined: Option<String>,
    /// A descriptor has only numbers where the text repeats long names.
    bytes: usize,
}

impl OptionPrinter {
    /// Once it is true, options are incomplete.
    pub fn is_too_large(&self) -> bool {
        self.bytes > SCHEMA_BYTES_MAX
    }

    /// Each is `NAME = VALUE`. Standard options come first, then custom ones, each by number.
    pub fn assignments(&mut self, declaration: &DynamicMessage, scope: &str) -> Vec<String> {
        let Some(Value::Message(options)) = get(declaration, "options") else {
            return Vec::new();
        };
        let mut assignments = self.members(options, Some(scope));
        for option in parts(options, UNINTERPRETED) {
            let mut names = Vec::new();
            for part in parts(option, "name") {
                let name = text(part, "name_part");
                names.push(if flag(part, "is_extension") {
                    format!("({name})")
                } else {
                    name.to_owned()
                });
            }
            assignments.push(format!("{} = {}", names.join("."), written_value(option)));
        }
        assignments
    }

    /// With a `scope`, the fields are the options of a declaration, and without one the content of an option.
    fn members(&mut self, message: &DynamicMessage, scope: Option<&str>) -> Vec<String> {
        if let Some(unknown) = message.unknown_fields().next() {
            self.undefined = Some(format!(
                "field {} of {}",
                unknown.number(),
                message.descriptor().full_name()
            ));
        }
        let mut members = Vec::new();
        for (field, value) in message.fields() {
            let kind = field.kind();
            let name = match &kind {
                Kind::Message(group) if field.is_group() => group.name(),
                _ => declared(field.name()),
            };
            if scope.is_none() || name != UNINTERPRETED {
                self.member(name, &kind, value, scope.is_some(), &mut members);
            }
        }
        for (extension, value) in message.extensions() {
            let name = extension.full_name();
            let exists = |name: &str| {
                extension
                    .parent_pool()
                    .get_extension_by_name(name)
                    .is_some()
            };
            let name = match scope {
                Some(scope) if resolve(scope, name, &exists).as_deref() == Some(name) => {
                    format!("({name})")
                }
                Some(_) => format!("(.{name})"),
                None => format!("[{name}]"),
            };
            self.member(
                &name,
                &extension.kind(),
                value,
                scope.is_some(),
                &mut members,
            );
        }
        members
    }

    fn member(
        &mut self,
        name: &str,
        kind: &Kind,
        value: &Value,
        is_option: bool,
        out: &mut Vec<String>,
    ) {
        let mut items = Vec::new();
        match (value, kind) {
            (Value::List(values), _) => {
                for value in values {
                    items.push(self.value(kind, value));
                }
            }
            (Value::Map(entries), Kind::Message(entry)) => {
                let kind = entry.map_entry_value_field().kind();
                for (key, value) in entries {
                    items.push(format!(
                        "{{ key: {}, value: {} }}",
                        scalar(&key.clone().into()),
                        self.value(&kind, value)
                    ));
                }
                items = sorted(items);
            }
            _ => items.push(self.value(kind, value)),
        }
        if !is_option && matches!(value, Value::List(_) | Value::Map(_)) {
            items = vec![format!("[{}]", items.join(", "))];
        }
        for item in &items {
            self.bytes += name.len();
            if !self.is_too_large() {
                out.push(format!(
                    "{name}{} {item}",
                    if is_option { " =" } else { ":" }
                ));
            }
        }
    }

    fn value(&mut self, kind: &Kind, value: &Value) -> String {
        match (value, kind) {
            _ if self.is_too_large() => String::new(),
            (Value::Message(message), _) => {
                format!("{{ {} }}", self.members(message, None).join(", "))
            }
            (Value::EnumNumber(number), Kind::Enum(values)) => match values.get_value(*number) {
                Some(known) => {
                    self.bytes += known.name().len();
                    known.name().to_owned()
                }
                None => number.to_string(),
            },
            _ => scalar(value),
        }
    }
}

fn scalar(value: &Value) -> String {
    let float = |text: String| match text.as_str() {
        "NaN" => "nan".to_owned(),
        // The parser takes `-inf` only as a default.
        "-inf" => "-1e999".to_owned(),
        _ => text,
    };
    match value {
        Value::String(text) => quoted(text.as_bytes()),
        Value::Bytes(bytes) => quoted(bytes),
        Value::F32(number) => float(format!("{number:?}")),
        Value::F64(number) => float(format!("{number:?}")),
        other => other.to_string(),
    }
}

/// Leaves UTF-8 unescaped, because Java's parser reads each escaped byte as a character.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' => text += "\\\"",
                '\\' => text += "\\\\",
                '\n' => text += "\\n",
                _ if c.is_ascii_control() => text += &format!("\\{:03o}", c as u8),
                _ => text.push(c),
            }
        }
        for byte in chunk.invalid() {
            text += &format!("\\{byte:03o}");
        }
    }
    text + "\""
}
