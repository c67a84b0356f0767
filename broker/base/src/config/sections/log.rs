//! `[log]`: the broker's own log output.

use crate::config::convert::optional;
use crate::config::error::ConfigError;
use crate::config::setting::settings;
use std::path::PathBuf;

settings! {
    [log] RawLog => LogConfig {};

    /// Format of the broker's log output: text or json.
    format: String = "text" => (format: LogFormat = format);

    /// Log level, as a tracing filter.
    level: String = "info,openraft=off", dynamic => (level: String = level);

    /// File for the audit log of denied access and administrative changes; empty: disabled.
    audit_file: String = "" => (audit_file: Option<PathBuf> = optional);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

fn format(text: &str) -> Result<LogFormat, ConfigError> {
    match text {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        other => Err(ConfigError::invalid("log.format", other, "text or json")),
    }
}

/// Applying a filter takes time in proportion to its length, for every place that may log.
const LEVEL_CHARS_MAX: usize = 1_000;

fn level(text: &str) -> Result<String, ConfigError> {
    let understood = tracing_subscriber::EnvFilter::try_new(text).is_ok();
    if understood && text.len() <= LEVEL_CHARS_MAX {
        return Ok(text.to_owned());
    }
    Err(ConfigError::Range {
        key: "log.level",
        value: format!("`{text}`"),
        allowed: format!(
            "a level such as info, or info,logd_kafka=debug, of at most {LEVEL_CHARS_MAX} characters"
        ),
    })
}
