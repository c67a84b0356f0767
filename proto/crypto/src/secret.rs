//! Passwords of keystores and keys, and the files that hold them.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The bundle of all public CAs has about 250 KiB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Text that never shows in `Debug` output, and cannot be serialized.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn expose(&self) -> &str {
        &self.0
    }

    /// The first line of a password file, without byte order mark and line ending. Spaces count.
    pub(crate) fn from_first_line(contents: &[u8]) -> io::Result<Self> {
        let text = str::from_utf8(contents).map_err(|_| {
            let why =
                "the password file is not UTF-8 text; Windows PowerShell writes UTF-16 by default";
            io::Error::new(io::ErrorKind::InvalidData, why)
        })?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        Ok(Self::new(text.lines().next().unwrap_or_default()))
    }

    /// Reads the first line of a password file.
    ///
    /// # Errors
    /// If the file cannot be read or is not UTF-8.
    pub fn read(path: &Path) -> io::Result<Self> {
        Self::from_first_line(&read_file(path)?)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Where a password comes from. Only Kafka's settings have passwords inline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Password {
    File(PathBuf),
    Inline(Secret),
}

/// Reads a file of certificates, keys or a password.
///
/// # Errors
/// If it cannot be read, or is larger than 16 MiB.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    let mut file = File::open(path)?.take(FILE_BYTES_MAX + 1);
    file.read_to_end(&mut contents)?;
    match file.limit() {
        0 => Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            "the file is larger than 16 MiB",
        )),
        _ => Ok(contents),
    }
}
