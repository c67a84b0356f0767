//! Reads a file of resources, and the passwords that it names.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::file::{self, PasswordSource};
use super::model::{Problem, Resources};

const FILE_BYTES_MAX: u64 = 32 << 20;
const PASSWORD_FILE_BYTES_MAX: u64 = 64 << 10;

/// Why a file of resources cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error("the file is invalid:{}", Problem::list(.0))]
    Invalid(Vec<Problem>),
}

impl Resources {
    /// Reads and validates a file. A relative `password_file` is relative to the file's directory.
    ///
    /// # Errors
    /// If the file or a password cannot be read, or the file is invalid.
    pub fn load(path: &Path) -> Result<Resources, LoadError> {
        Resources::read(File::open(path)?, path.parent().unwrap_or(Path::new("")))
    }

    /// As [`Resources::load`], from any source.
    ///
    /// # Errors
    /// As [`Resources::load`].
    pub fn read(source: impl Read, directory: &Path) -> Result<Resources, LoadError> {
        let bytes = read_limited(source, FILE_BYTES_MAX)?;
        file::parse(&bytes, &|source| password(source, directory)).map_err(LoadError::Invalid)
    }
}

fn read_limited(source: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(io::Error::other(format!("it exceeds {limit} bytes")));
    }
    Ok(bytes)
}

/// A variable's value, or a file's first line.
fn password(source: PasswordSource<'_>, directory: &Path) -> Result<Vec<u8>, String> {
    match source {
        PasswordSource::Variable(name) => std::env::var_os(name)
            .map(OsString::into_encoded_bytes)
            .ok_or_else(|| format!("password_env: the variable {name:?} is not set")),
        PasswordSource::File(path) => {
            let path = directory.join(path);
            let bytes = File::open(&path)
                .and_then(|file| read_limited(file, PASSWORD_FILE_BYTES_MAX))
                .map_err(|error| format!("password_file {path:?}: {error}"))?;
            let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
            let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
            Ok(line.strip_suffix(b"\r").unwrap_or(line).to_vec())
        }
    }
}
