//! Compares the messages of two files by name, and their fields by number.

use std::collections::HashMap;

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::super::proof::Proof;
use super::field_names::declared;
use super::identity::ProtobufSchema;

const FILES: u8 = 0;
const MESSAGES: u8 = 1;

pub(in crate::formats) fn incompatibilities(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
) -> Vec<String> {
    let (read, written) = (Messages::of(reader), Messages::of(writer));
    Proof::run((FILES, 0, 0), &mut |proof, goal| match goal {
        (FILES, ..) => compare_files(proof, &read, &written),
        (_, reader, writer) => {
            let (reader, writer) = (&read.all[reader], &written.all[writer]);
            compare_presence(proof, reader, writer);
            for field in &reader.descriptor_proto().field {
                let (name, number) = (declared(field.name()), field.number().cast_unsigned());
                if let (Some(reader), Some(writer)) =
                    (reader.get_field(number), writer.get_field(number))
                    && compare_fields(proof, name, &reader, &writer)
                    && let (Kind::Message(reader), Kind::Message(writer)) =
                        (reader.kind(), writer.kind())
                {
                    proof.require(
                        name,
                        (
                            MESSAGES,
                            read.indexes[reader.full_name()],
                            written.indexes[writer.full_name()],
                        ),
                    );
                }
            }
        }
    })
}

/// The messages of a schema and its imports.
struct Messages<'a> {
    schema: &'a ProtobufSchema,
    all: Vec<MessageDescriptor>,
    indexes: HashMap<String, usize>,
}

impl Messages<'_> {
    fn of(schema: &ProtobufSchema) -> Messages<'_> {
        let (mut all, mut indexes) = (Vec::new(), HashMap::new());
        for message in schema.file.parent_pool().all_messages() {
            indexes.insert(message.full_name().to_owned(), all.len());
            all.push(message);
        }
        Messages {
            schema,
            all,
            indexes,
        }
    }
}

fn compare_files<'a>(proof: &mut Proof<'a>, read: &Messages, written: &'a Messages) {
    let writer = written.schema;
    let (own, other) = (read.schema.file.package_name(), writer.file.package_name());
    if own != other {
        return proof.fail(
            "",
            format_args!("the reader's package is {own:?}, but the writer's is {other:?}"),
        );
    }
    // The records of a file without messages have those that it imports publicly.
    let exported = if writer.file.messages().len() == 0 {
        &writer.public_imports[..]
    } else {
        &[]
    };
    for (index, message) in written.all.iter().enumerate() {
        let file = message.parent_file();
        if !message.is_map_entry()
            && (file == writer.file || exported.iter().any(|name| name == file.name()))
        {
            match read.indexes.get(message.full_name()) {
                Some(reader) => proof.require(local_name(message), (MESSAGES, *reader, index)),
                None => proof.fail(
                    local_name(message),
                    format_args!("the reader lacks this message"),
                ),
            }
        }
    }
}

/// Checks required fields and oneofs.
fn compare_presence<'a>(
    proof: &mut Proof<'a>,
    reader: &'a MessageDescriptor,
    writer: &'a MessageDescriptor,
) {
    let is_required = |field: &FieldDescriptor| field.cardinality() == Cardinality::Required;
    for field in reader.fields() {
        let number = field.number();
        if proof.spend_on(field.name())
            && is_required(&field)
            && !writer.get_field(number).as_ref().is_some_and(is_required)
        {
            proof.fail(
                "",
                format_args!(
                    "the reader requires {}, but the writer does not",
                    describe(&field)
                ),
            );
        }
    }
    for field in writer.fields() {
        if proof.spend(1) && is_required(&field) && reader.get_field(field.number()).is_none() {
            proof.fail(
                "",
                format_args!(
                    "the reader lacks {}, which the writer requires",
                    describe(&field)
                ),
            );
        }
    }
    let mut names = HashMap::new();
    for (index, oneof) in reader.descriptor_proto().oneof_decl.iter().enumerate() {
        proof.spend_on(oneof.name());
        names.insert(oneof.name(), index);
    }
    for oneof in writer.oneofs().filter(|oneof| !is_implied(oneof)) {
        let is_kept = |field: &FieldDescriptor| reader.get_field(field.number()).is_some();
        // A oneof may be removed as a whole.
        if proof.spend_on(oneof.name())
            && (names.contains_key(oneof.name()) || oneof.fields().any(|field| is_kept(&field)))
        {
            for field in oneof.fields().filter(|field| !is_kept(field)) {
                proof.fail(
                    "",
                    format_args!(
                        "the reader lacks {} of the writer's oneof {}",
                        describe(&field),
                        oneof.name()
                    ),
                );
            }
        }
    }
    for oneof in reader.oneofs() {
        let mut written = oneof
            .fields()
            .filter_map(|field| writer.get_field(field.number()));
        let origin = |field: &FieldDescriptor| field.field_descriptor_proto().oneof_index;
        if let Some(first) = written.next()
            && let Some(second) =
                written.find(|field| origin(field).is_none() || origin(field) != origin(&first))
        {
            proof.fail(
                "",
                format_args!(
                    "the writer may set both {} and {}, but the reader has them in the oneof {}",
                    describe(&first),
                    describe(&second),
                    oneof.name()
                ),
            );
        }
    }
}

fn is_implied(oneof: &OneofDescriptor) -> bool {
    oneof
        .fields()
        .all(|field| field.field_descriptor_proto().proto3_optional())
}

/// Returns whether the types match, apart from the fields of messages.
fn compare_fields<'a>(
    proof: &mut Proof<'a>,
    name: &'a str,
    reader: &FieldDescriptor,
    writer: &FieldDescriptor,
) -> bool {
    let (read, written) = (reader.kind(), writer.kind());
    let is_match = match (&read, &written) {
        (Kind::Message(read), Kind::Message(written)) => {
            proof.spend_on(read.full_name());
            reader.is_group() == writer.is_group()
                && (reader.is_map() && writer.is_map() || local_name(read) == local_name(written))
        }
        _ => encoding(&read) == encoding(&written),
    };
    let number = reader.number();
    if !is_match {
        proof.fail(
            name,
            format_args!(
                "the reader's {read:?} cannot read the writer's {written:?} in field {number}"
            ),
        );
    } else if writer.is_list()
        && !reader.is_list()
        && !matches!(read, Kind::String | Kind::Bytes | Kind::Message(_))
    {
        proof.fail(
            name,
            format_args!(
                "the reader's single number cannot read the writer's repeated field {number}"
            ),
        );
    }
    is_match
}

/// Types with the same encoding can read each other.
fn encoding(kind: &Kind) -> &'static str {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
            "varint"
        }
        Kind::Sint32 | Kind::Sint64 => "zigzag",
        Kind::Fixed32 | Kind::Sfixed32 => "fixed32",
        Kind::Fixed64 | Kind::Sfixed64 => "fixed64",
        Kind::Float => "float",
        Kind::Double => "double",
        Kind::String | Kind::Bytes => "bytes",
        Kind::Message(_) => "message",
    }
}

/// The name without the package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

fn describe(field: &FieldDescriptor) -> String {
    format!("field {} ({:.100})", field.number(), declared(field.name()))
}
