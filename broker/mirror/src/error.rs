//! Why mirroring does not proceed. The messages are for operators.

use logd_client_core::error::{AdminError, ConsumeError, RequestError};
use logd_proto::ErrorCode;
use logd_replication::partition::{AppendError, ReadError};
use std::fmt::Display;
use tonic::Status;

pub type Result<T, E = MirrorError> = std::result::Result<T, E>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    #[error("{0}")]
    Retriable(String),
    /// Copying more would give consumers wrong records, so the topic fails.
    #[error("{0}")]
    Diverged(String),
}

impl MirrorError {
    pub fn retriable(why: impl Display) -> Self {
        Self::Retriable(why.to_string())
    }

    /// For an error code that the source gave for a topic or a partition.
    pub fn check(code: i16) -> Result<()> {
        Err(match ErrorCode::from_code(code) {
            ErrorCode::None => return Ok(()),
            ErrorCode::TopicAuthorizationFailed => Self::retriable(
                "the source denies access: allow Read and DescribeConfigs on the topic",
            ),
            ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => Self::missing(),
            code => Self::Retriable(format!("the source responded with {code}")),
        })
    }

    pub fn missing() -> Self {
        Self::retriable("the source has no such topic or partition")
    }
}

macro_rules! retriable_from {
    ($($error:ty),*) => {$(
        impl From<$error> for MirrorError {
            fn from(error: $error) -> Self {
                Self::retriable(error)
            }
        }
    )*};
}

retriable_from!(
    AdminError,
    AppendError,
    ConsumeError,
    ReadError,
    RequestError,
    tokio::task::JoinError
);

impl From<MirrorError> for Status {
    fn from(error: MirrorError) -> Self {
        Status::failed_precondition(error.to_string())
    }
}

impl From<Status> for MirrorError {
    fn from(status: Status) -> Self {
        Self::retriable(status.message())
    }
}
