//! Converts between the two forms in which clients register a schema: its source, and its descriptor in base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::print::{Style, print};
use super::{compile, custom_options, descriptor, field_names, schema_limits};
use crate::limits::SCHEMA_ELEMENTS_MAX;
use crate::schema::Schema;

pub(in crate::formats) struct ProtobufSchema {
    pub(super) file: FileDescriptor,
    pub(super) public_imports: Vec<String>,
    /// Unlike `file`, it has all options and services.
    descriptor: Vec<u8>,
    /// Names the messages whose indexes are shifted by declared map entries. The normalized form has none.
    pub shifted_messages: String,
}

impl ProtobufSchema {
    /// Also returns the text to store and the normalized one.
    pub fn parse_with_texts(schema: &Schema) -> Result<(ProtobufSchema, [String; 2]), String> {
        let mut schema = schema.clone();
        schema.file = None;
        // Every statement has a character that base64 lacks.
        let file = match STANDARD.decode(schema.text.trim_ascii()) {
            Ok(bytes) if bytes.is_empty() => return Err("it is empty".to_owned()),
            Ok(bytes) => compile_descriptor(&mut schema, &bytes)?,
            Err(_) => compile_source(&schema)?,
        };
        let written = with_full_names(&schema.text, &file)?;
        let definitions = custom_options::definitions(file.parent_pool())?;
        let mut complete = descriptor::decode(&definitions, &written.encode_to_vec())?;
        custom_options::interpret(&mut complete, file.package_name())?;
        let normalized = print(&complete, Style::Normalized)?.text;
        check_tokens(&normalized, &schema)?;
        let mut public_imports = Vec::new();
        for index in &written.public_dependency {
            public_imports.push(written.dependency[*index as usize].clone());
        }
        let descriptor = descriptor::encode(&complete);
        Ok((
            ProtobufSchema {
                file,
                public_imports,
                descriptor,
                shifted_messages: shifted_messages("", &written.message_type),
            },
            [schema.text, normalized],
        ))
    }

    pub fn serialized(&self) -> String {
        STANDARD.encode(&self.descriptor)
    }
}

/// `messages` are parsed but not compiled, so a declared entry still has its option as it was written.
fn shifted_messages(scope: &str, messages: &[DescriptorProto]) -> String {
    let (mut found, mut entries) = (String::new(), 0);
    for message in messages {
        let options = message.options.as_ref();
        let mut written = options
            .iter()
            .flat_map(|options| &options.uninterpreted_option);
        if written.any(|option| matches!(&option.name[..], [name] if name.name_part == "map_entry"))
        {
            entries += 1;
        } else if !options.is_some_and(|options| options.map_entry()) {
            let name = format!("{scope}.{}", message.name());
            if entries > 0 {
                found += &format!("// {name} follows {entries}\n");
            }
            found += &shifted_messages(&name, &message.nested_type);
        }
    }
    found
}

fn check_tokens(text: &str, schema: &Schema) -> Result<(), String> {
    let mut tokens = schema_limits::count_tokens(text)?;
    for reference in &schema.references {
        tokens += schema_limits::count_tokens(&reference.text)?;
    }
    match tokens > SCHEMA_ELEMENTS_MAX {
        true => Err(format!("it has more than {SCHEMA_ELEMENTS_MAX} tokens")),
        false => Ok(()),
    }
}

fn compile_source(schema: &Schema) -> Result<FileDescriptor, String> {
    check_tokens(&schema.text, schema)?;
    compile::compile(schema)
}

/// Replaces the schema's text with source. The definitions of custom options are known only once that is compiled.
fn compile_descriptor(schema: &mut Schema, bytes: &[u8]) -> Result<FileDescriptor, String> {
    let decode = |pool| {
        descriptor::decode(&pool, bytes)
            .map_err(|why| format!("it is neither a .proto file nor a usable descriptor: {why}"))
    };
    schema.text = print(&decode(DescriptorPool::global())?, Style::Faithful)?.text;
    let file = compile_source(schema)?;
    let printed = print(
        &decode(custom_options::definitions(file.parent_pool())?)?,
        Style::Faithful,
    )?;
    // Some clients register Protobuf's own files, which may be newer than the built-in ones that replace them.
    if let Some(option) = printed.undefined_option
        && file.package_name() != "google.protobuf"
    {
        return Err(format!(
            "an option sets {option}, which neither it nor its references define"
        ));
    }
    if printed.text == schema.text {
        return Ok(file);
    }
    schema.text = printed.text;
    compile_source(schema)
}

/// Parses the source again with all that compiling leaves out, and takes the resolved types from `compiled`.
fn with_full_names(source: &str, compiled: &FileDescriptor) -> Result<FileDescriptorProto, String> {
    let (mut file, resolved) = (
        compile::parse_as_written(source)?,
        compiled.file_descriptor_proto(),
    );
    // Clients expect this name.
    file.name = Some("default".to_owned());
    file.source_code_info = None;
    copy_message_types(&mut file.message_type, &resolved.message_type);
    copy_field_types(&mut file.extension, &resolved.extension);
    let exists = |name: &str| compiled.parent_pool().get_message_by_name(name).is_some();
    for service in &mut file.service {
        for method in &mut service.method {
            for name in [&mut method.input_type, &mut method.output_type]
                .into_iter()
                .flatten()
            {
                let found = descriptor::resolve(compiled.package_name(), name, &exists);
                *name = format!(
                    ".{}",
                    found.ok_or_else(|| format!("the message {name} is not defined"))?
                );
            }
        }
    }
    Ok(file)
}

fn copy_message_types(messages: &mut [DescriptorProto], resolved: &[DescriptorProto]) {
    for (message, resolved) in messages.iter_mut().zip(resolved) {
        field_names::rename_implied_oneofs(message);
        copy_message_types(&mut message.nested_type, &resolved.nested_type);
        copy_field_types(&mut message.field, &resolved.field);
        copy_field_types(&mut message.extension, &resolved.extension);
    }
}

fn copy_field_types(fields: &mut [FieldDescriptorProto], resolved: &[FieldDescriptorProto]) {
    for (field, resolved) in fields.iter_mut().zip(resolved) {
        field.r#type = resolved.r#type;
        field.type_name = resolved.type_name.clone();
        field.extendee = resolved.extendee.clone();
    }
}
