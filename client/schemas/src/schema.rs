//! The text of a schema, and of those that it refers to.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::error::{Error, one_line};
use crate::limits::SCHEMA_BYTES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Avro,
    Protobuf,
    JsonSchema,
}

impl Format {
    pub const ALL: [Format; 3] = [Format::Avro, Format::Protobuf, Format::JsonSchema];

    /// As in the output of `logctl consume -o json`.
    pub fn name(self) -> &'static str {
        match self {
            Format::Avro => "avro",
            Format::Protobuf => "protobuf",
            Format::JsonSchema => "json-schema",
        }
    }

    pub fn title(self) -> &'static str {
        match self {
            Format::Avro => "Avro",
            Format::Protobuf => "Protobuf",
            Format::JsonSchema => "JSON Schema",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Schema {
    pub format: Format,
    pub text: String,
    pub references: Vec<Reference>,
    /// The ID in the registry.
    pub id: Option<u32>,
    /// Only a schema from a file may refer to other files.
    pub file: Option<PathBuf>,
}

#[derive(Clone, Debug)]
pub struct Reference {
    /// An Avro type, a Protobuf import or the URL in a `$ref`.
    pub name: String,
    pub text: String,
}

impl Schema {
    /// Reads a file, whose extension determines the format.
    pub fn read(path: &Path) -> Result<Schema, Error> {
        let describe = |why: &str| one_line(format!("schema file {}: {why}", path.display()));
        let format = match path.extension().and_then(|extension| extension.to_str()) {
            Some("avsc") => Format::Avro,
            Some("proto") => Format::Protobuf,
            Some("json") => Format::JsonSchema,
            _ => {
                let why = "its name must end in .avsc (Avro), .proto or .json (JSON Schema)";
                return Err(Error::Invalid(describe(why)));
            }
        };
        let text = read_text(path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::NotFound(describe(&error.to_string())),
            _ => Error::Invalid(describe(&error.to_string())),
        })?;
        Ok(Schema {
            format,
            text,
            references: Vec::new(),
            id: None,
            file: Some(path.to_owned()),
        })
    }

    /// Names the schema in a message.
    pub(crate) fn describe(&self) -> String {
        match (self.id, &self.file) {
            (Some(id), _) => format!("schema {id}"),
            (None, Some(file)) => format!("schema file {}", file.display()),
            (None, None) => "the schema".to_owned(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let references = self.references.iter().map(|other| other.text.len());
        self.text.len() + references.sum::<usize>()
    }
}

pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    logd_text::Text::read(File::open(path)?, SCHEMA_BYTES_MAX as u64)?.checked()
}
