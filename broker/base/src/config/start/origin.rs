//! Where a value came from, and what may be wrong with how it is written.

use std::fmt;
use std::path::PathBuf;

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Origin {
    #[default]
    Default,
    /// A file, and the line in it.
    File(PathBuf, usize),
    Env(String),
    Flag(String),
}

impl Origin {
    /// Whether neither of two beats the other.
    pub(super) fn is_beside(&self, other: &Origin) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File(path, line) => write!(f, "file {}:{line}", path.display()),
            Origin::Env(name) => write!(f, "environment {name}"),
            Origin::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("{}: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{}: {}", path.display(), source.to_string().trim_end())]
    Syntax {
        path: PathBuf,
        source: Box<toml::de::Error>,
    },
    #[error("{origin}: unknown key `{key}`{}", hint(suggestion))]
    Unknown {
        origin: Origin,
        key: String,
        suggestion: Option<String>,
    },
    #[error("{origin}: `{key}` is {found}, expected {expected}")]
    Type {
        origin: Origin,
        key: String,
        found: String,
        expected: String,
    },
    #[error("{origin}: `{name}` is a Kafka property: move it to the section [kafka_names]")]
    Misplaced { origin: Origin, name: String },
    #[error("{origin}: `{name}`: {why}")]
    Kafkas {
        origin: Origin,
        name: String,
        why: String,
    },
    #[error("{origin}: `{name}` means `{key}`, which {other} sets too: keep one of them")]
    Twice {
        origin: Origin,
        name: String,
        key: String,
        other: Origin,
    },
}

impl LoadError {
    /// Whether nothing is known of what the file says.
    pub(super) fn is_of_whole_file(&self) -> bool {
        matches!(self, LoadError::Read { .. } | LoadError::Syntax { .. })
    }
}

fn hint(suggestion: &Option<String>) -> String {
    suggestion
        .as_ref()
        .map(|s| format!("; did you mean `{s}`?"))
        .unwrap_or_default()
}
