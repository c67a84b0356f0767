//! Conversions that several `settings!` declarations use. Every conversion returns a `Result`.

use super::address::split_host_port;
use super::error::ConfigError;
use std::path::PathBuf;
use std::time::Duration;

pub fn unchanged<T: Clone>(value: &T) -> Result<T, ConfigError> {
    Ok(value.clone())
}

pub fn millis(ms: &u64) -> Result<Duration, ConfigError> {
    Ok(Duration::from_millis(*ms))
}

pub fn seconds(seconds: &u64) -> Result<Duration, ConfigError> {
    Ok(Duration::from_secs(*seconds))
}

pub fn path(text: &str) -> Result<PathBuf, ConfigError> {
    Ok(text.into())
}

/// `None` for an empty text.
pub fn optional<T: From<String>>(text: &str) -> Result<Option<T>, ConfigError> {
    Ok((!text.is_empty()).then(|| text.to_owned().into()))
}

pub fn host_port(key: &str, text: &str) -> Result<(String, u16), ConfigError> {
    let wrong = || ConfigError::Address {
        key: key.to_owned(),
        value: text.to_owned(),
    };
    let (host, port) = split_host_port(text).ok_or_else(wrong)?;
    Ok((host.to_owned(), port))
}
