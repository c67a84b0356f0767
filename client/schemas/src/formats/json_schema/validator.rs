//! Validates JSON against a JSON Schema.

use std::error::Error;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};

use boon::{Compiler, Draft, SchemaIndex, Schemas, UrlLoader};
use serde_json::Value;
use url::Url;

use super::super::json::Json;
use super::locations::{REGISTRY_BASE, find_reference};
use super::patterns;
use crate::conversion::too_slow;
use crate::limits::{ENCODED_VALUES_MAX, VALIDATION_TIME_MAX};
use crate::schema::{Reference, Schema, read_text};

/// The library takes about 12 KB for each subschema on the way to a value. Unused stack is only address space.
const STACK_BYTES: usize = 256 << 20;

pub(in crate::formats) struct Validator {
    schemas: Arc<Schemas>,
    root: SchemaIndex,
}

impl Validator {
    pub fn compile(schema: &Schema) -> Result<Validator, String> {
        with_large_stack(|| Validator::compile_here(schema))
    }

    fn compile_here(schema: &Schema) -> Result<Validator, String> {
        let location = match &schema.file {
            Some(file) => {
                let path = file.canonicalize().map_err(|error| error.to_string())?;
                let url = Url::from_file_path(path).map_err(|()| "its path is not a URL")?;
                url.into()
            }
            None => REGISTRY_BASE.to_owned(),
        };
        let mut compiler = Compiler::new();
        // As in Confluent's registry.
        compiler.set_default_draft(Draft::V7);
        compiler.use_loader(Box::new(Loader {
            references: schema.references.clone(),
            may_read_files: schema.file.is_some(),
        }));
        let root = parse(&schema.text).map_err(|error| format!("it is not JSON: {error}"))?;
        let mut schemas = Schemas::new();
        let describe = |error| joined(&format!("{error:#}"));
        compiler.add_resource(&location, root).map_err(describe)?;
        let root = compiler.compile(&location, &mut schemas);
        let root = root.map_err(describe)?;
        Ok(Validator {
            schemas: Arc::new(schemas),
            root,
        })
    }

    /// The library cannot be interrupted, so a validation that exceeds its time goes on in the background.
    pub fn validate(&self, json: &[u8]) -> Result<(), String> {
        let value = Json::parse(json, ENCODED_VALUES_MAX)?.into_value()?;
        let (schemas, root) = (self.schemas.clone(), self.root);
        let (sender, receiver) = mpsc::sync_channel(1);
        let builder = std::thread::Builder::new().stack_size(STACK_BYTES);
        let thread = builder.spawn(move || {
            let result = schemas.validate(&value, root).map_err(|error| {
                // The first line only names the schema.
                let text = error.to_string();
                joined(text.split_once('\n').map_or(&text, |(_, causes)| causes))
            });
            sender.send(result).ok();
        });
        thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        match receiver.recv_timeout(VALIDATION_TIME_MAX) {
            Ok(result) => result,
            Err(RecvTimeoutError::Timeout) => Err(too_slow()),
            Err(RecvTimeoutError::Disconnected) => Err("the validator has failed".to_owned()),
        }
    }
}

fn parse(text: &str) -> serde_json::Result<Value> {
    let mut schema = serde_json::from_str(text)?;
    patterns::rewrite(&mut schema);
    Ok(schema)
}

fn with_large_stack<T: Send>(work: impl FnOnce() -> Result<T, String> + Send) -> Result<T, String> {
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(STACK_BYTES);
        let thread = builder.spawn_scoped(scope, work);
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        thread.join().map_err(|_| "the validator has failed")?
    })
}

/// The library's nested list as one line.
fn joined(list: &str) -> String {
    let lines = list.lines().map(|line| line.trim_start_matches([' ', '-']));
    Vec::from_iter(lines).join("; ")
}

/// Replaces the library's loader, which would let any schema read files. Opens no connection.
struct Loader {
    references: Vec<Reference>,
    may_read_files: bool,
}

impl UrlLoader for Loader {
    fn load(&self, url: &str) -> Result<Value, Box<dyn Error>> {
        if let Some(index) = find_reference(&self.references, url) {
            return Ok(parse(&self.references[index].text)?);
        }
        let parsed = Url::parse(url)?;
        match parsed.to_file_path() {
            Ok(path) if self.may_read_files && parsed.scheme() == "file" => {
                Ok(parse(&read_text(&path)?)?)
            }
            _ if self.may_read_files => Err("only local files can be referenced".into()),
            _ => Err("it is not among the schema's references in the registry".into()),
        }
    }
}
