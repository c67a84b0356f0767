//! Removes what does not affect the encoding from a parsed file.
//!
//! Registries do not resolve options, so registered schemas use them without importing their definitions.

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};

/// Of messages and enums.
const NEEDED: [&str; 3] = ["allow_alias", "map_entry", "message_set_wire_format"];

pub(super) fn remove_unneeded(file: &mut FileDescriptorProto) {
    file.options = None;
    file.service.clear();
    file.message_type.iter_mut().for_each(reduce_message);
    file.enum_type.iter_mut().for_each(reduce_enum);
    file.extension.iter_mut().for_each(reduce_field);
}

fn reduce_message(message: &mut DescriptorProto) {
    if let Some(options) = &mut message.options {
        options.uninterpreted_option.retain(is_needed);
    }
    for oneof in &mut message.oneof_decl {
        oneof.options = None;
    }
    for range in &mut message.extension_range {
        range.options = None;
    }
    message.field.iter_mut().for_each(reduce_field);
    message.extension.iter_mut().for_each(reduce_field);
    message.enum_type.iter_mut().for_each(reduce_enum);
    message.nested_type.iter_mut().for_each(reduce_message);
}

fn reduce_enum(enumeration: &mut EnumDescriptorProto) {
    if let Some(options) = &mut enumeration.options {
        options.uninterpreted_option.retain(is_needed);
    }
    for value in &mut enumeration.value {
        value.options = None;
    }
}

fn reduce_field(field: &mut FieldDescriptorProto) {
    if let Some(options) = &mut field.options {
        // The library decides whether a field is packed before it interprets options.
        let parsed = std::mem::take(&mut options.uninterpreted_option);
        let packed = parsed
            .iter()
            .find(|option| standard_name(option) == Some("packed"));
        options.packed = packed.and_then(|option| option.identifier_value().parse().ok());
    }
}

fn is_needed(option: &UninterpretedOption) -> bool {
    standard_name(option).is_some_and(|name| NEEDED.contains(&name))
}

fn standard_name(option: &UninterpretedOption) -> Option<&str> {
    match &option.name[..] {
        [part] if !part.is_extension => Some(&part.name_part),
        _ => None,
    }
}
