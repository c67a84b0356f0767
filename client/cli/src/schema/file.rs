//! A schema file with its references, as the body of a request.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use logctl_common::failure::{Exit, Failure};
use logd_schemas::limits::SCHEMA_BYTES_MAX;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub struct SchemaOptions {
    /// Subject; serializers use TOPIC-value and TOPIC-key
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub subject: String,
    /// An .avsc, .proto or .json file, or - for stdin
    file: PathBuf,
    /// Format of the schema [default: by the file's name; a .json file with an Avro record is Avro]
    #[arg(long = "type", value_name = "TYPE", value_enum, ignore_case = true)]
    schema_type: Option<SchemaType>,
    /// A registered schema that this one uses, by its Avro name, Protobuf import or $ref; repeat for more
    #[arg(long = "reference", value_name = "NAME=SUBJECT:VERSION", value_parser = Reference::parse)]
    references: Vec<Reference>,
}

#[derive(Clone, Copy, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    Avro,
    Protobuf,
    #[value(alias = "json-schema")]
    Json,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

impl Reference {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let parsed = text.rsplit_once(':').and_then(|(rest, version)| {
            let (name, subject) = rest.split_once('=')?;
            let version = version.parse().ok().filter(|version| *version > 0)?;
            (!name.is_empty() && !subject.is_empty()).then(|| Self {
                name: name.to_owned(),
                subject: subject.to_owned(),
                version,
            })
        });
        parsed.ok_or(
            "expected a name, a subject and a version number, such as shop.Address=address:1",
        )
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}:{}", self.name, self.subject, self.version)
    }
}

impl SchemaOptions {
    pub fn body(&self) -> Result<Value, Failure> {
        Ok(SchemaFile::load(&self.file, self.schema_type)?.body(&self.references))
    }
}

pub struct SchemaFile {
    pub text: String,
    pub schema_type: SchemaType,
}

impl SchemaFile {
    /// The path `-` is stdin.
    pub fn load(path: &Path, schema_type: Option<SchemaType>) -> Result<Self, Failure> {
        let name = format!("schema file {}", path.display());
        let text = Self::read(path).map_err(|error| Failure::io(&name, &error))?;
        let schema_type = match schema_type {
            Some(given) => given,
            None => Self::infer_type(path, &name, &text)?,
        };
        Ok(Self { text, schema_type })
    }

    pub fn body(&self, references: &[Reference]) -> Value {
        json!({"schema": self.text, "schemaType": self.schema_type, "references": references})
    }

    fn read(path: &Path) -> io::Result<String> {
        let source: Box<dyn Read> = match path.as_os_str() == "-" {
            true => Box::new(io::stdin()),
            false => Box::new(File::open(path)?),
        };
        let text = logd_text::Text::read(source, SCHEMA_BYTES_MAX as u64)?.checked()?;
        match text.trim().is_empty() {
            true => Err(io::Error::other("it is empty")),
            false => Ok(text),
        }
    }

    fn infer_type(path: &Path, name: &str, text: &str) -> Result<SchemaType, Failure> {
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        let json: Value = serde_json::from_str(text).unwrap_or_default();
        let is_avro = matches!(json["type"].as_str(), Some("record" | "enum" | "fixed"));
        match extension.to_str() {
            // A REST API document would otherwise be accepted as a JSON Schema that allows
            // everything.
            _ if json["schema"].is_string() && json["type"].is_null() => {
                let message =
                    format!("{name} has a request or response of the REST API, not a schema");
                Err(Failure::new(Exit::Failed, message)
                    .hint("extract the schema with `jq -r .schema`"))
            }
            Some("avsc") => Ok(SchemaType::Avro),
            Some("proto") => Ok(SchemaType::Protobuf),
            _ if is_avro => Ok(SchemaType::Avro),
            Some("json") => Ok(SchemaType::Json),
            _ => Err(Failure::usage(format!("the format of {name} is unknown"))
                .hint("pass --type avro, --type protobuf or --type json, or set `type` in a declared subject")),
        }
    }
}
