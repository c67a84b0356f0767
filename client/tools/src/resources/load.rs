//! Reads a file of resources, and the passwords that it names.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use logd_crypto::Secret;
use logd_text::Text;

use super::file::{self, PasswordSource};
use super::model::{Problem, Resources};

const FILE_BYTES_MAX: u64 = 32 << 20;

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
        let text = Text::read(source, FILE_BYTES_MAX)?.checked()?;
        file::parse(&text, &|source| password(source, directory)).map_err(LoadError::Invalid)
    }
}

/// A variable's value, or a file's first line.
fn password(source: PasswordSource<'_>, directory: &Path) -> Result<Vec<u8>, String> {
    match source {
        PasswordSource::Variable(name) => std::env::var_os(name)
            .map(OsString::into_encoded_bytes)
            .ok_or_else(|| format!("password_env: the variable {name:?} is not set")),
        PasswordSource::File(path) => {
            let path = directory.join(path);
            let line =
                Secret::read(&path).map_err(|error| format!("password_file {path:?}: {error}"))?;
            Ok(line.expose().into())
        }
    }
}
