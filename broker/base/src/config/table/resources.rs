//! The rows of the section `resources`.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const FILE: Row = row(
    "resources.file",
    "logd.resources.file",
    Kind::String,
    Applies::AtRestart,
    "File with topics, users, ACLs and quotas, as for `logctl apply`. It is applied once per cluster, and deletes nothing.",
);
