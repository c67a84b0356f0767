//! Structured logs on stderr, as text or JSON. `RUST_LOG` wins over the level that the process was started with, and
//! what is set while it runs over both.

use super::{audit, log_lines};
use crate::config::start::{Config, LogFormat};
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::OnceLock;
use tracing::warn;
use tracing_subscriber::filter::{FilterExt, LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, fmt, reload};

/// A level that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("`log.level` is `{level}`: {why}; write a level such as info, or info,logd_kafka=debug")]
pub struct LevelError {
    level: String,
    why: String,
}

/// How much is logged, to be changed. The process has one log, however many brokers it has.
struct Level {
    /// As the settings had it at the start.
    configured: String,
    /// As it was at the start.
    begun: String,
    change: Box<dyn Fn(EnvFilter) -> Result<(), tracing_subscriber::reload::Error> + Send + Sync>,
}

static LEVEL: OnceLock<Level> = OnceLock::new();

fn filter(level: &str) -> Result<EnvFilter, LevelError> {
    EnvFilter::try_new(level).map_err(|e| LevelError {
        level: level.to_owned(),
        why: e.to_string(),
    })
}

/// s3s logs whole requests with their credentials, and the correct signature of a request that has a wrong one. No level may
/// turn that on.
fn without_s3s() -> Targets {
    let all = Targets::new().with_default(LevelFilter::TRACE);
    all.with_target("s3s", LevelFilter::OFF)
}

/// Why a process cannot log as it was told.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(transparent)]
    Level(#[from] LevelError),
    #[error("the audit log {path:?} (`log.audit_file`) cannot be written: {source}")]
    Audit { path: PathBuf, source: io::Error },
}

/// Counts and logs every panic of the process, after the usual message and backtrace.
pub fn report_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        crate::metrics::panicked();
        let location = panic.location().map(tracing::field::display);
        tracing::error!(location, "the broker panicked; please report this bug");
    }));
}

/// Starts logging for the whole process.
///
/// # Errors
/// If the level is not a filter, or the audit log cannot be written.
pub fn start(config: &Config) -> Result<(), LogError> {
    let begun = std::env::var("RUST_LOG").unwrap_or_else(|_| config.log.level.clone());
    let (level, handle) = reload::Layer::new(filter(&begun)?);
    let lines = match config.log.format {
        LogFormat::Text => {
            let plain = std::env::var_os("NO_COLOR").is_some_and(|said| !said.is_empty());
            let colours = io::stderr().is_terminal() && !plain;
            log_lines::layer(colours, io::stderr).boxed()
        }
        LogFormat::Json => {
            let lines = fmt::layer().with_writer(io::stderr);
            lines.json().flatten_event(true).boxed()
        }
    };
    let audit = config.log.audit_file.as_deref().map(|path| {
        audit::layer(path).map_err(|source| LogError::Audit {
            path: path.to_owned(),
            source,
        })
    });
    tracing_subscriber::registry()
        .with(lines.with_filter(level.and(without_s3s())))
        .with(audit.transpose()?)
        .init();
    let level = Level {
        configured: config.log.level.clone(),
        begun,
        change: Box::new(move |next| handle.reload(next)),
    };
    // `start` is called once.
    drop(LEVEL.set(level));
    Ok(())
}

/// Logs as much as the settings say from now on; nothing happens in a process that does not log.
pub fn change(level: &str) {
    let Some(now) = LEVEL.get() else { return };
    let wanted = if level == now.configured {
        &now.begun
    } else {
        level
    };
    let changed = filter(wanted).map_err(|e| e.to_string());
    let changed = changed.and_then(|f| (now.change)(f).map_err(|e| e.to_string()));
    if let Err(why) = changed {
        warn!(
            level,
            why, "the log level cannot be changed; it stays as it was"
        );
    }
}
