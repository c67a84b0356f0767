//! Compiles a `.proto` file with its imports.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{FileDescriptor, Kind, MessageDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use super::indexes::ImpliedEntries;
use super::{builtin, field_names, options, packages, schema_limits};
use crate::limits::REFERENCES_MAX;
use crate::schema::{Schema, read_text};

pub(super) fn compile(schema: &Schema) -> Result<FileDescriptor, String> {
    let file_name = schema.file.as_ref().and_then(|path| path.file_name());
    // A schema in a registry has no name. This one is unlikely to be that of an import.
    let root = file_name.map_or("(schema)".into(), |name| name.to_string_lossy());
    let mut compiler = Compiler::with_file_resolver(Imports {
        root: root.to_string(),
        schema: schema.clone(),
        files_read: Cell::new(0),
        parsed: RefCell::default(),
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
    Ok(ImpliedEntries::of(&parse_as_written(&schema.text)?))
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

struct ParsedFile {
    name: String,
    public_imports: Vec<String>,
    /// `None` once the compiler has taken it.
    file: Option<FileDescriptorProto>,
}

struct Imports {
    root: String,
    schema: Schema,
    files_read: Cell<usize>,
    parsed: RefCell<Vec<ParsedFile>>,
}

impl FileResolver for Imports {
    /// Turns public imports into direct ones. The library misses a chain of them, and takes exponential time for others.
    fn open_file(&self, name: &str) -> Result<File, Error> {
        let index = self.parse_once(name)?;
        let file = self.parsed.borrow_mut()[index].file.take();
        let mut file = file.ok_or_else(|| Error::file_not_found(name))?;
        let mut next = 0;
        while let Some(import) = file.dependency.get(next) {
            let index = match self.parse_once(import) {
                // The compiler reports it with its line.
                Err(error) if error.is_file_not_found() => break,
                other => other?,
            };
            for public in &self.parsed.borrow()[index].public_imports {
                if !file.dependency.contains(public) {
                    file.dependency.push(public.clone());
                }
            }
            schema_limits::check_imports(&file).map_err(Error::new)?;
            next += 1;
        }
        Ok(file.into())
    }
}

impl Imports {
    fn parse_once(&self, name: &str) -> Result<usize, Error> {
        let mut parsed = self.parsed.borrow_mut();
        if let Some(index) = parsed.iter().position(|file| file.name == name) {
            return Ok(index);
        }
        let mut file = FileDescriptorProto::from(self.load(name)?);
        let mut public_imports = Vec::new();
        for index in std::mem::take(&mut file.public_dependency) {
            public_imports.push(file.dependency[index as usize].clone());
        }
        parsed.push(ParsedFile {
            name: name.to_owned(),
            public_imports,
            file: Some(file),
        });
        Ok(parsed.len() - 1)
    }

    fn load(&self, name: &str) -> Result<File, Error> {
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

    /// Imports are relative to the root of a source tree, which is the file's directory or one above it.
    fn find_file(&self, name: &str) -> Option<PathBuf> {
        let file = std::path::absolute(self.schema.file.as_ref()?).ok()?;
        let mut candidates = file.ancestors().skip(1).map(|root| root.join(name));
        candidates.find(|path| path.is_file())
    }
}

/// Leaves names unresolved and options uninterpreted.
pub(super) fn parse_as_written(source: &str) -> Result<FileDescriptorProto, String> {
    schema_limits::count_tokens(source)?;
    packages::parse("(schema)", source).map_err(|error| format!("{error:?}"))
}

fn parse(name: &str, source: &str) -> Result<File, Error> {
    schema_limits::count_tokens(source).map_err(Error::new)?;
    let mut file = packages::parse(name, source)?;
    schema_limits::enforce(&mut file).map_err(Error::new)?;
    options::remove_unneeded(&mut file);
    file.message_type
        .iter_mut()
        .for_each(field_names::rename_similar);
    Ok(file.into())
}
