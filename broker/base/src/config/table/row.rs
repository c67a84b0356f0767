//! One row of the table of settings.

use crate::config::topic::Kind;

/// When a change of a setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applies {
    /// While the broker runs.
    AtOnce,
    /// When the broker is started with it.
    AtRestart,
}

impl Applies {
    /// Part of the setting's description.
    pub fn note(self) -> &'static str {
        match self {
            Applies::AtOnce => "Applies at once.",
            Applies::AtRestart => "Needs a restart.",
        }
    }
}

/// The same for what is shown beside the settings and has only one possible value.
pub const FIXED: &str = "Cannot be changed.";

#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// As it stands in the file: `section.key`.
    pub key: &'static str,
    /// Kafka's name for it, or ours behind `logd.`.
    pub name: &'static str,
    pub kind: Kind,
    pub applies: Applies,
    pub meaning: &'static str,
}

pub(super) const fn row(
    key: &'static str,
    name: &'static str,
    kind: Kind,
    applies: Applies,
    meaning: &'static str,
) -> Row {
    Row {
        key,
        name,
        kind,
        applies,
        meaning,
    }
}
