//! Errors, worded for operators.

use logd_base::metrics;
use logd_proto::rpc::backup::{ErrorKind, StatusError};
use std::fmt::Display;
use tonic::Status;

pub type Result<T, E = RemoteError> = std::result::Result<T, E>;

const NAMES_SHOWN_MAX: usize = 10;

/// The first names of a list that can be too long for a message.
pub(crate) fn abridged(names: &[String]) -> String {
    match names.len().checked_sub(NAMES_SHOWN_MAX) {
        Some(more @ 1..) => format!("{} and {more} more", names[..NAMES_SHOWN_MAX].join(", ")),
        _ => names.join(", "),
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    #[error("object {0} is missing")]
    Missing(String),
    #[error("object {path} is damaged: {why}")]
    Damaged { path: String, why: String },
    /// The bucket, the disk or the Raft group has failed. A later attempt may succeed.
    #[error("{0}")]
    Failed(String),
    /// A failure that does not affect the backup.
    #[error("deleting unused objects: {0}")]
    Deletion(String),
}

impl RemoteError {
    pub(crate) fn failed(cause: impl Display) -> Self {
        Self::Failed(cause.to_string())
    }

    pub(crate) fn damaged(path: &str, why: impl Display) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }

    pub(crate) fn in_deletion(self) -> Self {
        Self::Deletion(self.to_string())
    }

    /// Damage counts as a loss only once the metadata records it, because a leader may still repair it.
    pub(crate) fn to_status_error(&self) -> StatusError {
        let kind = match self {
            Self::Deletion(_) => ErrorKind::Deletion,
            Self::Missing(_) | Self::Damaged { .. } | Self::Failed(_) => ErrorKind::Failure,
        };
        StatusError {
            kind: kind.into(),
            topic: String::new(),
            message: self.to_string(),
        }
    }

    pub(crate) fn is_data_loss(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged { .. })
    }

    /// For the failed read of an object that should exist.
    pub(crate) fn count(&self) {
        if self.is_data_loss() {
            metrics::remote_damage_found();
        }
    }
}

impl From<RemoteError> for String {
    fn from(error: RemoteError) -> Self {
        error.to_string()
    }
}

impl From<RemoteError> for Status {
    fn from(error: RemoteError) -> Self {
        match error.is_data_loss() {
            true => Status::data_loss(error),
            false => Status::unavailable(error),
        }
    }
}
