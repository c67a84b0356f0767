//! Lets a message have fields whose names differ only in case and underscores, such as `id` and `_id`.
//!
//! protoc accepts them, but the library does not. It therefore gets the internal names `id@1` and `_id@2`.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{FieldDescriptor, MessageDescriptor};

/// No identifier contains it.
const SEPARATOR: char = '@';

pub(super) fn rename_similar(message: &mut DescriptorProto) {
    message.nested_type.iter_mut().for_each(rename_similar);
    let folded = |name: &str| name.replace('_', "").to_ascii_lowercase();
    let (mut names, mut counts) = (HashSet::new(), HashMap::<String, usize>::new());
    for field in &message.field {
        if !names.insert(field.name().to_owned()) {
            // The library reports the duplicate.
            return;
        }
        *counts.entry(folded(field.name())).or_default() += 1;
    }
    for field in &mut message.field {
        if counts[&folded(field.name())] == 1 {
            continue;
        }
        let internal = format!("{}{SEPARATOR}{}", field.name(), field.number());
        // A declared name takes precedence over the same name in camel case.
        let camel_case = Some(camel_case(field.name())).filter(|name| names.insert(name.clone()));
        field
            .json_name
            .get_or_insert(camel_case.unwrap_or_else(|| internal.clone()));
        field.name = Some(internal);
    }
}

/// Names the oneofs that `optional` implies as protoc does. The library calls that of `id` `_id`, even if a field is.
pub(super) fn rename_implied_oneofs(message: &mut DescriptorProto) {
    let mut taken = HashSet::new();
    for field in &message.field {
        taken.insert(field.name().to_owned());
        if let (Some(index), false) = (field.oneof_index, field.proto3_optional()) {
            taken.insert(message.oneof_decl[index as usize].name().to_owned());
        }
    }
    for field in &message.field {
        if let (Some(index), true) = (field.oneof_index, field.proto3_optional()) {
            let mut name = format!(
                "_{}",
                field.name().strip_prefix('_').unwrap_or(field.name())
            );
            while !taken.insert(name.clone()) {
                name.insert(0, 'X');
            }
            message.oneof_decl[index as usize].name = Some(name);
        }
    }
}

pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}

/// The name in the schema, for an internal one.
pub(super) fn declared(name: &str) -> &str {
    name.split_once(SEPARATOR)
        .map_or(name, |(declared, _)| declared)
}

/// Finds the field that a key in JSON names.
pub(super) fn find(message: &MessageDescriptor, key: &str) -> Option<FieldDescriptor> {
    let field = message.get_field_by_json_name(key);
    let field = field.or_else(|| message.get_field_by_name(key));
    field.or_else(|| message.fields().find(|field| declared(field.name()) == key))
}
