//! Compiles a `.proto` file with its imports.

use std::cell::Cell;
use std::path::PathBuf;

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{FileDescriptor, Kind, MessageDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use super::super::json;
use super::indexes::ImpliedEntries;
use super::{builtin, field_names, options};
use crate::limits::{DEPTH_MAX, REFERENCES_MAX};
use crate::schema::{Schema, read_text};

pub(super) fn compile(schema: &Schema) -> Result<FileDescriptor, String> {
    let file_name = schema.file.as_ref().and_then(|path| path.file_name());
    // A schema in a registry has no name. This one is unlikely to be that of an import.
    let root = file_name.map_or("(schema)".into(), |name| name.to_string_lossy());
    let mut compiler = Compiler::with_file_resolver(Imports {
        root: root.to_string(),
        schema: schema.clone(),
        files_read: Cell::new(0),
    });
    // Only `Debug` has the line and column.
    compiler
        .open_file(&*root)
        .map_err(|error| format!("{error:?}"))?;
    let pool = compiler.descriptor_pool();
    let mut entries = pool.all_messages().filter(MessageDescriptor::is_map_entry);
    if let Some(entry) = entries.find(|entry| !is_valid_map_entry(entry)) {
        return Err(format!("{} is not a valid map entry", entry.full_name()));
    }
    let file = pool.get_file_by_name(&root);
    file.ok_or_else(|| "its file name is not valid".to_owned())
}

pub(super) fn implied_entries(schema: &Schema) -> Result<ImpliedEntries, String> {
    let file = parse("(schema)", &schema.text).map_err(|error| format!("{error:?}"))?;
    Ok(ImpliedEntries::of(file.file_descriptor_proto()))
}

/// A schema can declare map entries itself, and the library panics on a malformed one.
fn is_valid_map_entry(entry: &MessageDescriptor) -> bool {
    let (Some(key), Some(value)) = (entry.get_field(1), entry.get_field(2)) else {
        return false;
    };
    let is_key = !matches!(
        key.kind(),
        Kind::Float | Kind::Double | Kind::Bytes | Kind::Message(_) | Kind::Enum(_)
    );
    is_key && !key.is_list() && !value.is_list() && !value.is_map()
}

struct Imports {
    root: String,
    schema: Schema,
    files_read: Cell<usize>,
}

impl FileResolver for Imports {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if name == self.root {
            return parse(name, &self.schema.text);
        }
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        let mut references = self.schema.references.iter();
        if let Some(reference) = references.find(|reference| reference.name == name) {
            return parse(name, &reference.text);
        }
        if let Some(path) = self.find_file(name) {
            if self.files_read.replace(self.files_read.get() + 1) == REFERENCES_MAX {
                let why = format!("it imports more than {REFERENCES_MAX} files");
                return Err(Error::new(why));
            }
            let text = read_text(&path);
            let text = text.map_err(|error| Error::new(format!("{}: {error}", path.display())))?;
            return parse(name, &text);
        }
        let source = builtin::source(name).ok_or_else(|| Error::file_not_found(name))?;
        File::from_source(name, &source)
    }
}

impl Imports {
    /// Imports are relative to the root of a source tree, which is the file's directory or one above it.
    fn find_file(&self, name: &str) -> Option<PathBuf> {
        let file = std::path::absolute(self.schema.file.as_ref()?).ok()?;
        let mut candidates = file.ancestors().skip(1).map(|root| root.join(name));
        candidates.find(|path| path.is_file())
    }
}

fn parse(name: &str, source: &str) -> Result<File, Error> {
    if nesting(source) > DEPTH_MAX {
        return Err(Error::new(json::too_deep()));
    }
    let mut file = FileDescriptorProto::from(File::from_source(name, source)?);
    options::remove_unneeded(&mut file);
    file.message_type
        .iter_mut()
        .for_each(field_names::rename_similar);
    Ok(file.into())
}

/// The deepest level of brackets outside of comments and strings. The library limits the nesting of messages, but not
/// that of an option's value.
fn nesting(source: &str) -> usize {
    let (mut depth, mut deepest) = (0_usize, 0);
    let mut bytes = source.bytes().peekable();
    while let Some(byte) = bytes.next() {
        match byte {
            b'{' | b'<' | b'[' => depth += 1,
            b'}' | b'>' | b']' => depth = depth.saturating_sub(1),
            b'/' if bytes.next_if_eq(&b'*').is_some() => {
                while let Some(byte) = bytes.next()
                    && (byte != b'*' || bytes.next_if_eq(&b'/').is_none())
                {}
            }
            b'/' if bytes.peek() != Some(&b'/') => {}
            b'/' | b'#' => while bytes.next_if(|byte| *byte != b'\n').is_some() {},
            b'"' | b'\'' => {
                while let Some(inside) = bytes.next().filter(|inside| *inside != byte) {
                    if inside == b'\\' {
                        bytes.next();
                    }
                }
            }
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}
