//! What a registry needs to know about a schema. `docs/schema-compatibility.md` states the rules.

use super::avro::{self, AvroSchema};
use super::java_json::{as_big_decimal, merge_repeated_keys, reprint_numbers};
use super::json_schema::{self, Subschemas};
use super::protobuf::{self, ProtobufSchema};
use super::schema_json;
use crate::error::Error;
use crate::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use crate::schema::{Format, Schema};

/// A valid schema. Parsing and comparing take bounded time, memory and stack, and do no I/O.
pub struct ParsedSchema {
    format: Format,
    model: Model,
    text: String,
    normalized: String,
}

enum Model {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    JsonSchema(Subschemas),
}

impl ParsedSchema {
    /// `schema.references` has all direct and indirect references, in any order. The text of a Protobuf schema may be a
    /// `FileDescriptorProto` in base64. Fails with [`Error::Invalid`].
    pub fn parse(schema: &Schema) -> Result<ParsedSchema, Error> {
        let title = schema.format.title();
        parse(schema)
            .map_err(|why| Error::invalid(format!("the schema is not valid {title}: {why}")))
    }

    /// Like [`parse`](Self::parse), but an Avro schema then defines the referenced types itself. Java's serializer looks
    /// schemas up in that form, and `format=resolved` requests it.
    pub fn parse_resolved(schema: &Schema) -> Result<ParsedSchema, Error> {
        let parsed = ParsedSchema::parse(schema)?;
        if schema.format != Format::Avro || schema.references.is_empty() {
            return Ok(parsed);
        }
        let text = avro::with_references_inlined(schema);
        let text =
            text.map_err(|why| Error::invalid(format!("cannot resolve the schema: {why}")))?;
        ParsedSchema::parse(&Schema {
            text,
            references: Vec::new(),
            file: None,
            ..*schema
        })
    }

    /// Compact JSON, or the source of a `.proto` file.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// What Java's clients make of [`text`](Self::text), if that differs: they parse a schema and print it again before
    /// each request. `None` for Protobuf, whose normalized form covers that.
    pub fn as_java_prints(&self) -> Option<String> {
        let printed = match &self.model {
            Model::Avro(model) => avro::as_java_prints(model, &self.text).ok()?,
            Model::JsonSchema(_) => {
                let mut json = schema_json::parse(self.text.as_bytes(), &mut 0).ok()?;
                merge_repeated_keys(&mut json);
                reprint_numbers(&mut json, as_big_decimal);
                schema_json::to_text(&json)
            }
            Model::Protobuf(_) => return None,
        };
        (printed != self.text).then_some(printed)
    }

    /// The same valid schema for all equivalent spellings. Registries store its hash, so the form must not change.
    pub fn normalized(&self) -> &str {
        &self.normalized
    }

    /// Equal only if records of one [`text`](Self::text) can be read with the other. That is the normalized form, unless
    /// normalizing changes the index of a Protobuf message.
    pub fn identity(&self) -> String {
        match &self.model {
            Model::Protobuf(schema) => self.normalized.clone() + &schema.shifted_messages,
            _ => self.normalized.clone(),
        }
    }

    /// The `FileDescriptorProto` of a Protobuf schema, in base64.
    pub fn serialized(&self) -> Option<String> {
        match &self.model {
            Model::Protobuf(schema) => Some(schema.serialized()),
            _ => None,
        }
    }

    /// Why this schema cannot read all data that was written with `writer`. Empty if it can.
    pub fn incompatibilities(&self, writer: &ParsedSchema) -> Vec<String> {
        match (&self.model, &writer.model) {
            (Model::Avro(reader), Model::Avro(writer)) => avro::incompatibilities(reader, writer),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => {
                protobuf::incompatibilities(reader, writer)
            }
            (Model::JsonSchema(reader), Model::JsonSchema(writer)) => {
                json_schema::incompatibilities(reader, writer)
            }
            _ => vec![format!(
                "at /: the reader's format is {}, but the writer's is {}",
                self.format.title(),
                writer.format.title()
            )],
        }
    }
}

fn parse(schema: &Schema) -> Result<ParsedSchema, String> {
    let check_size = |text: &str| match schema.bytes() - schema.text.len() + text.len() {
        ..=SCHEMA_BYTES_MAX => Ok(()),
        _ => Err(format!(
            "with its references, it is larger than {} MiB",
            SCHEMA_BYTES_MAX >> 20
        )),
    };
    check_size(&schema.text)?;
    if schema.references.len() > REFERENCES_MAX {
        return Err(format!("it has more than {REFERENCES_MAX} references"));
    }
    let (model, [text, normalized]) = match schema.format {
        Format::Avro => {
            let (model, texts) = avro::parse_with_texts(schema)?;
            (Model::Avro(model), texts)
        }
        Format::Protobuf => {
            let (model, texts) = ProtobufSchema::parse_with_texts(schema)?;
            (Model::Protobuf(model), texts)
        }
        Format::JsonSchema => {
            let (model, texts) = Subschemas::parse_with_texts(schema)?;
            (Model::JsonSchema(model), texts)
        }
    };
    // Either text may be stored, and must then still be within the size limit when it is parsed
    // again.
    check_size(&text)?;
    check_size(&normalized)?;
    Ok(ParsedSchema {
        format: schema.format,
        model,
        text,
        normalized,
    })
}
