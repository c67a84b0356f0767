//! Prints a descriptor as a `.proto` file. The descriptor may be malformed, so the caller compiles the result.

use std::collections::HashMap;
use std::fmt::{Arguments, Write};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{DynamicMessage, Value};

use super::super::sorting::{order, sorted};
use super::custom_options::{OptionPrinter, quoted};
use super::descriptor::{flag, get, list, number, parts, qualified, text};
use super::field_names::camel_case;
use crate::limits::{FULL_NAME_BYTES_MAX, SCHEMA_BYTES_MAX};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    /// Keeps the order of declarations, and the index of every message.
    Faithful,
    /// Sorts what has no meaningful order.
    Normalized,
}

pub(super) struct PrintedFile {
    pub text: String,
    /// An option that the text lacks, because the descriptor's pool does not define it.
    pub undefined_option: Option<String>,
}

pub(super) fn print(file: &DynamicMessage, style: Style) -> Result<PrintedFile, String> {
    let is_proto3 = match text(file, "syntax") {
        "proto3" => true,
        "proto2" | "" => false,
        other => {
            return Err(format!(
                "the syntax {other:?} is not supported; use proto2 or proto3"
            ));
        }
    };
    let mut printer = ProtoPrinter {
        style,
        is_proto3,
        options: OptionPrinter::default(),
        out: String::new(),
        depth: 0,
        error: None,
    };
    printer.file(file);
    match printer.error {
        Some(error) => Err(error),
        None => Ok(PrintedFile {
            text: printer.out,
            undefined_option: printer.options.undefined,
        }),
    }
}

struct ProtoPrinter {
    style: Style,
    is_proto3: bool,
    options: OptionPrinter,
    out: String,
    depth: usize,
    /// The first error. Nothing is printed after it.
    error: Option<String>,
}

impl ProtoPrinter {
    #[cold]
    fn fail(&mut self, why: Arguments) {
        self.error.get_or_insert_with(|| why.to_string());
    }

    #[inline(never)]
    fn line(&mut self, line: Arguments) {
        if self.out.len() > SCHEMA_BYTES_MAX || self.options.is_too_large() {
            self.fail(format_args!(
                "it is larger than {} MiB as text",
                SCHEMA_BYTES_MAX >> 20
            ));
        }
        if self.error.is_none() {
            writeln!(self.out, "{:1$}{line}", "", 2 * self.depth).ok();
        }
    }

    fn open(&mut self, header: Arguments) {
        if self.depth == 0 {
            self.out.push('\n');
        }
        self.line(format_args!("{header} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line(format_args!("}}"));
    }

    fn name<'a>(&mut self, part: &'a DynamicMessage, field: &str) -> &'a str {
        let name = text(part, field);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
        if (1..=FULL_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
            return name;
        }
        self.fail(format_args!("{name:?} is not a valid {field}"));
        ""
    }

    /// The normalized order is that of the number `key`, and then of the extended message.
    fn ordered<'a>(&self, parts: &[&'a DynamicMessage], key: &str) -> Vec<&'a DynamicMessage> {
        let mut ordered = parts.to_vec();
        if self.style == Style::Normalized {
            let indexes = order(parts.len(), &|index| {
                (number(parts[index], key), text(parts[index], "extendee"))
            });
            for (part, index) in ordered.iter_mut().zip(indexes) {
                *part = parts[index];
            }
        }
        ordered
    }

    fn unordered_lines(&mut self, mut lines: Vec<String>) {
        if self.style == Style::Normalized {
            lines = sorted(lines);
        }
        for line in &lines {
            self.line(format_args!("{line}"));
        }
    }

    fn option_lines(&mut self, declaration: &DynamicMessage, scope: &str) {
        for assignment in &self.options.assignments(declaration, scope) {
            self.line(format_args!("option {assignment};"));
        }
    }

    fn bracketed_options(
        &mut self,
        declaration: &DynamicMessage,
        scope: &str,
        mut all: Vec<String>,
    ) -> String {
        all.append(&mut self.options.assignments(declaration, scope));
        if all.is_empty() {
            String::new()
        } else {
            format!(" [{}]", all.join(", "))
        }
    }

    fn file(&mut self, file: &DynamicMessage) {
        let version = if self.is_proto3 { 3 } else { 2 };
        self.line(format_args!("syntax = \"proto{version}\";"));
        let mut package = "";
        if !text(file, "package").is_empty() {
            package = self.name(file, "package");
            self.line(format_args!("package {package};"));
        }
        self.imports(file);
        self.option_lines(file, package);
        for message in parts(file, "message_type") {
            self.message(message, package);
        }
        self.enums_and_extensions(file, package);
        for service in parts(file, "service") {
            self.service(service, package);
        }
    }

    fn imports(&mut self, file: &DynamicMessage) {
        let names = list(file, "dependency");
        let mut modifiers = vec![""; names.len()];
        for (field, modifier) in [
            ("weak_dependency", "weak "),
            ("public_dependency", "public "),
        ] {
            for index in list(file, field).iter().filter_map(Value::as_i32) {
                match modifiers.get_mut(index as usize) {
                    Some(slot) => *slot = modifier,
                    None => self.fail(format_args!("its {field} {index} does not exist")),
                }
            }
        }
        let mut lines = Vec::new();
        for (name, modifier) in names.iter().filter_map(Value::as_str).zip(modifiers) {
            lines.push(format!("import {modifier}{};", quoted(name.as_bytes())));
        }
        self.unordered_lines(lines);
    }

    fn message(&mut self, message: &DynamicMessage, scope: &str) {
        let name = self.name(message, "name");
        self.open(format_args!("message {name}"));
        self.body(message, &qualified(scope, name));
    }

    /// Nested messages come before the fields, so that the entries that maps imply do not shift their indexes.
    fn body(&mut self, message: &DynamicMessage, scope: &str) {
        if scope.len() > FULL_NAME_BYTES_MAX {
            self.fail(format_args!(
                "a full name is longer than {FULL_NAME_BYTES_MAX} bytes"
            ));
            return self.close();
        }
        self.option_lines(message, scope);
        let fields = self.ordered(&parts(message, "field"), "number");
        let implied = self.nested_messages(message, &fields, scope);
        self.enums_and_extensions(message, scope);
        self.ranges(message, "extension_range", "extensions", scope);
        self.reserved(message, scope);
        let oneofs = parts(message, "oneof_decl");
        let mut members = vec![Vec::new(); oneofs.len()];
        for field in &fields {
            match oneof_index(field).map(|index| members.get_mut(index)) {
                Some(Some(members)) => members.push(*field),
                Some(None) => self.fail(format_args!(
                    "a field of {scope} is in a oneof that does not exist"
                )),
                None => {}
            }
        }
        for (field, implied) in fields.iter().zip(implied) {
            let Some(index) = oneof_index(field) else {
                if implied.is_none() || !is_group(field) {
                    self.field(field, implied, scope);
                }
                continue;
            };
            if let Some(members) = members.get_mut(index).filter(|members| !members.is_empty()) {
                let name = self.name(oneofs[index], "name");
                self.open(format_args!("oneof {name}"));
                self.option_lines(oneofs[index], scope);
                for member in std::mem::take(members) {
                    self.field(member, None, scope);
                }
                self.close();
            }
        }
        self.close();
    }

    /// Prints messages and groups. Returns for each field the group or the map entry that it implies.
    fn nested_messages<'a>(
        &mut self,
        message: &'a DynamicMessage,
        fields: &[&DynamicMessage],
        scope: &str,
    ) -> Vec<Option<&'a DynamicMessage>> {
        let mut users = HashMap::new();
        for (index, field) in fields.iter().enumerate() {
            let name = text(field, "type_name");
            if oneof_index(field).is_none() && (is_group(field) || is_named_like_map(field)) {
                users.insert(name, index);
            }
        }
        let nested = parts(message, "nested_type");
        // The writer of a descriptor counts map entries, so those before another message must be declared.
        let last_counted = nested
            .iter()
            .rposition(|inner| self.style == Style::Faithful && !is_plain_entry(inner));
        let mut implied = vec![None; fields.len()];
        for (position, inner) in nested.iter().enumerate() {
            let name = text(inner, "name");
            let user = users
                .get(format!(".{scope}.{name}").as_str())
                .or(users.get(name));
            match user.copied().filter(|user| implied[*user].is_none()) {
                Some(user) if is_group(fields[user]) => {
                    implied[user] = Some(*inner);
                    self.field(fields[user], Some(inner), scope);
                }
                Some(user) if Some(position) > last_counted && is_plain_entry(inner) => {
                    implied[user] = Some(*inner)
                }
                _ => self.message(inner, scope),
            }
        }
        implied
    }

    fn field(&mut self, field: &DynamicMessage, implied: Option<&DynamicMessage>, scope: &str) {
        let (name, tag) = (self.name(field, "name"), number(field, "number"));
        let label = match Label::try_from(number(field, "label")) {
            Ok(Label::Repeated) => "repeated ",
            Ok(Label::Required) => "required ",
            _ if oneof_index(field).is_some()
                || self.is_proto3 && !flag(field, "proto3_optional") =>
            {
                ""
            }
            _ => "optional ",
        };
        let mut options = Vec::new();
        if let Some(Value::String(value)) = get(field, "default_value") {
            options.push(format!(
                "default = {}",
                default_value(number(field, "type"), value)
            ));
        }
        if let Some(Value::String(json_name)) = get(field, "json_name")
            && *json_name != camel_case(name)
        {
            options.push(format!("json_name = {}", quoted(json_name.as_bytes())));
        }
        let options = self.bracketed_options(field, scope, options);
        match (implied, is_group(field)) {
            (Some(group), true) => {
                let name = self.name(group, "name");
                self.open(format_args!("{label}group {name} = {tag}{options}"));
                self.body(group, &qualified(scope, name));
            }
            (None, true) => self.fail(format_args!(
                "the group {name} is in a oneof or an extension, which is not supported"
            )),
            (Some(entry), false) => {
                let pair = parts(entry, "field");
                let (key, value) = (self.type_name(pair[0]), self.type_name(pair[1]));
                self.line(format_args!("map<{key}, {value}> {name} = {tag}{options};"));
            }
            (None, false) => {
                let kind = self.type_name(field);
                self.line(format_args!("{label}{kind} {name} = {tag}{options};"));
            }
        }
    }

    fn type_name(&mut self, field: &DynamicMessage) -> String {
        match Type::try_from(number(field, "type")) {
            Ok(Type::Message | Type::Enum | Type::Group) | Err(_) => {
                self.name(field, "type_name").to_owned()
            }
            Ok(scalar) => scalar.as_str_name()["TYPE_".len()..].to_ascii_lowercase(),
        }
    }

    fn enums_and_extensions(&mut self, parent: &DynamicMessage, scope: &str) {
        for enumeration in parts(parent, "enum_type") {
            let name = self.name(enumeration, "name");
            self.open(format_args!("enum {name}"));
            self.option_lines(enumeration, scope);
            self.reserved(enumeration, scope);
            let mut values = parts(enumeration, "value");
            // The first value is the default.
            if let [_, others @ ..] = &mut values[..] {
                others.copy_from_slice(&self.ordered(others, "number"));
            }
            for value in values {
                let (name, options) = (
                    self.name(value, "name"),
                    self.bracketed_options(value, scope, Vec::new()),
                );
                self.line(format_args!(
                    "{name} = {}{options};",
                    number(value, "number")
                ));
            }
            self.close();
        }
        for extension in self.ordered(&parts(parent, "extension"), "number") {
            let extendee = self.name(extension, "extendee");
            self.open(format_args!("extend {extendee}"));
            self.field(extension, None, scope);
            self.close();
        }
    }

    fn reserved(&mut self, parent: &DynamicMessage, scope: &str) {
        self.ranges(parent, "reserved_range", "reserved", scope);
        let mut lines = Vec::new();
        for name in list(parent, "reserved_name")
            .iter()
            .filter_map(Value::as_str)
        {
            lines.push(format!("reserved {};", quoted(name.as_bytes())));
        }
        self.unordered_lines(lines);
    }

    fn ranges(&mut self, parent: &DynamicMessage, field: &str, keyword: &str, scope: &str) {
        // Only the ranges of an enum include their end.
        let (excess, max) = if list(parent, "value").is_empty() {
            (1, FIELD_NUMBER_MAX)
        } else {
            (0, i32::MAX)
        };
        for range in self.ordered(&parts(parent, field), "start") {
            let (start, options) = (
                number(range, "start"),
                self.bracketed_options(range, scope, Vec::new()),
            );
            match number(range, "end").saturating_sub(excess) {
                end if end == start => self.line(format_args!("{keyword} {start}{options};")),
                end if end >= max => self.line(format_args!("{keyword} {start} to max{options};")),
                end => self.line(format_args!("{keyword} {start} to {end}{options};")),
            }
        }
    }

    fn service(&mut self, service: &DynamicMessage, scope: &str) {
        let name = self.name(service, "name");
        self.open(format_args!("service {name}"));
        self.option_lines(service, scope);
        for method in parts(service, "method") {
            let stream = |field| if flag(method, field) { "stream " } else { "" };
            let (name, input, output) = (
                self.name(method, "name"),
                self.name(method, "input_type"),
                self.name(method, "output_type"),
            );
            self.open(format_args!(
                "rpc {name}({}{input}) returns ({}{output})",
                stream("client_streaming"),
                stream("server_streaming")
            ));
            self.option_lines(method, scope);
            self.close();
        }
        self.close();
    }
}

fn default_value(kind: i32, value: &str) -> String {
    match (Type::try_from(kind), value.parse::<f64>()) {
        (Ok(Type::String), _) => quoted(value.as_bytes()),
        // A descriptor has them escaped.
        (Ok(Type::Bytes), _) => format!("\"{value}\""),
        (Ok(Type::Float), Ok(number)) => format!("{:?}", number as f32).to_ascii_lowercase(),
        (Ok(Type::Double), Ok(number)) => format!("{number:?}").to_ascii_lowercase(),
        _ => value.to_owned(),
    }
}

/// `None` also for the oneof that `optional` implies.
fn oneof_index(field: &DynamicMessage) -> Option<usize> {
    let index = get(field, "oneof_index")?.as_i32()?;
    (!flag(field, "proto3_optional")).then_some(index as usize)
}

fn is_group(field: &DynamicMessage) -> bool {
    number(field, "type") == Type::Group as i32
}

fn is_named_like_map(field: &DynamicMessage) -> bool {
    number(field, "label") == Label::Repeated as i32
        && text(field, "type_name").rsplit('.').next()
            == Some(&camel_case(&format!("_{}Entry", text(field, "name"))))
}

/// Whether `map<K, V>` says all that the message does.
fn is_plain_entry(message: &DynamicMessage) -> bool {
    let options = |part| get(part, "options").and_then(Value::as_message);
    let count = |part: &DynamicMessage| {
        part.fields().count() + part.extensions().count() + part.unknown_fields().count()
    };
    let is_plain = |field, name, tag| {
        (text(field, "name"), number(field, "number")) == (name, tag)
            && number(field, "label") <= Label::Optional as i32
            && ["", name].contains(&text(field, "json_name"))
            && get(field, "default_value").is_none()
            && options(field).map_or(0, count) == 0
    };
    // It has only a name, fields and options.
    options(message).is_some_and(|options| flag(options, "map_entry") && count(options) == 1)
        && count(message) == 3
        && matches!(parts(message, "field")[..], [key, value] if is_plain(key, "key", 1) && is_plain(value, "value", 2))
}
