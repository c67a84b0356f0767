//! The errors of loading a schema from a file or a registry.

use std::fmt::Display;

/// Messages quote schemas, records and responses, which can be of any length.
const MESSAGE_CHARS_MAX: usize = 500;

/// No message contains a password or a control character.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The registry does not respond, or fails. Another attempt may succeed.
    #[error("{0}")]
    Unreachable(String),
    /// The registry cannot be used with this URL, these certificates or these credentials.
    #[error("{0}")]
    Refused(String),
    /// The user may not read this schema or subject.
    #[error("{0}")]
    Forbidden(String),
    /// The schema, subject or file does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The schema is malformed, or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    /// Whether other schemas of the same registry may still be usable.
    pub fn concerns_one_schema(&self) -> bool {
        matches!(
            self,
            Error::Forbidden(_) | Error::NotFound(_) | Error::Invalid(_)
        )
    }

    pub(crate) fn invalid(message: impl Display) -> Error {
        Error::Invalid(one_line(message))
    }
}

/// Escapes control characters, and shortens a long message.
pub(crate) fn one_line(message: impl Display) -> String {
    let mut line = String::new();
    for (index, c) in message.to_string().chars().enumerate() {
        match c {
            _ if index == MESSAGE_CHARS_MAX => return line + "...",
            c if c.is_control() => line.extend(c.escape_default()),
            c => line.push(c),
        }
    }
    line
}
