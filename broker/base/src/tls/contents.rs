//! Reads the files of a certificate, its key, the CAs and their passwords.

use crate::config::start::TlsFiles;
use logd_crypto::{Password, Secret, read_file};
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct TlsError {
    pub path: PathBuf,
    pub why: String,
}

impl TlsError {
    pub fn new(path: &Path, why: impl std::fmt::Display) -> Self {
        Self {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }
}

/// What the files held when they were read.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Contents {
    pub cert: Vec<u8>,
    pub key: Vec<u8>,
    pub key_password: Option<Secret>,
    pub ca: Vec<u8>,
    pub ca_password: Option<Secret>,
}

impl Contents {
    pub(super) fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let cert = read(&files.cert)?;
        let without_ca = Self {
            // One read, so that a keystore that is being replaced is not seen in two versions.
            key: match files.key == files.cert {
                true => cert.clone(),
                false => read(&files.key)?,
            },
            cert,
            key_password: password(files.key_password.as_ref())?,
            ca: Vec::new(),
            ca_password: None,
        };
        without_ca.with_current_ca(files)
    }

    /// The same certificate and key, with what the CA file holds now.
    pub(super) fn with_current_ca(self, files: &TlsFiles) -> Result<Self, TlsError> {
        Ok(Self {
            ca: files.ca.as_deref().map_or(Ok(Vec::new()), read)?,
            ca_password: password(files.ca_password.as_ref())?,
            ..self
        })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    read_file(path).map_err(|error| TlsError::new(path, error))
}

fn password(source: Option<&Password>) -> Result<Option<Secret>, TlsError> {
    let read = source.map(|source| match source {
        Password::File(path) => Secret::read(path).map_err(|error| TlsError::new(path, error)),
        Password::Inline(secret) => Ok(secret.clone()),
    });
    read.transpose()
}
