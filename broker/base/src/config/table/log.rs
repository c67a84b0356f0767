//! The rows of the section `log`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const FORMAT: Row = row(
    "log.format",
    "logd.log.format",
    Kind::String,
    Applies::AtRestart,
    "Format of the broker's log output: text or json.",
);

pub(super) const LEVEL: Row = row(
    "log.level",
    "logd.log.level",
    Kind::String,
    Applies::AtOnce,
    "Log level, as a tracing filter.",
);

pub(super) const AUDIT_FILE: Row = row(
    "log.audit_file",
    "logd.log.audit_file",
    Kind::String,
    Applies::AtRestart,
    "File for the audit log of denied access and administrative changes; empty: disabled.",
);
