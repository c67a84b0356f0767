//! Removes what does not affect the encoding from a parsed file.
//!
//! Registries do not resolve options, so registered schemas use them without importing their definitions.

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};

pub(super) fn remove_unneeded(file: &mut FileDescriptorProto) {
    file.options = None;
    file.service.clear();
    file.message_type.iter_mut().for_each(reduce_message);
    file.enum_type.iter_mut().for_each(reduce_enum);
    file.extension.iter_mut().for_each(reduce_field);
}

fn reduce_message(message: &mut DescriptorProto) {
    if let Some(options) = &mut message.options {
        let parsed = std::mem::take(&mut options.uninterpreted_option);
        options.map_entry = options.map_entry.or(flag(&parsed, "map_entry"));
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
        let parsed = std::mem::take(&mut options.uninterpreted_option);
        options.allow_alias = flag(&parsed, "allow_alias");
    }
    for value in &mut enumeration.value {
        value.options = None;
    }
}

fn reduce_field(field: &mut FieldDescriptorProto) {
    if let Some(options) = &mut field.options {
        // The library decides whether a field is packed before it interprets options.
        let parsed = std::mem::take(&mut options.uninterpreted_option);
        options.packed = flag(&parsed, "packed");
    }
}

fn flag(options: &[UninterpretedOption], name: &str) -> Option<bool> {
    let option = options
        .iter()
        .find(|option| standard_name(option) == Some(name));
    option?.identifier_value().parse().ok()
}

fn standard_name(option: &UninterpretedOption) -> Option<&str> {
    match &option.name[..] {
        [part] if !part.is_extension => Some(&part.name_part),
        _ => None,
    }
}
