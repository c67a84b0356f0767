//! The error type of all coordination calls.

use logd_proto::zookeeper::ErrorCode;

use crate::error::RequestError;

/// A failed coordination call. Unless its kind is [`ErrorKind::OutcomeUnknown`], a failed write changed nothing.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    failed_operation: Option<usize>,
    #[source]
    source: Option<Box<RequestError>>,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The node does not exist, or the parent of a new node.
    NoNode,
    /// The node already exists.
    NodeExists,
    /// The node's version is not the expected one.
    BadVersion,
    /// The node has children.
    NotEmpty,
    /// The node's ACL or the cluster's ACLs do not allow the operation.
    NotAuthorized,
    /// The ACL is empty or malformed, or uses the scheme `auth` in a session without an identity.
    InvalidAcl,
    /// The request cannot succeed as it is, for example because of a malformed path or its size.
    InvalidRequest,
    /// The server's memory or disk is full, or a cache has outgrown its limit.
    QuotaExceeded,
    /// No server could take the request in time. It can be sent again.
    Unavailable,
    /// The connection was lost after a write was sent. The write may or may not have been applied.
    OutcomeUnknown,
    /// The session has expired, and its ephemeral nodes and watches with it. Connect a new one.
    SessionExpired,
    /// The session was closed with [`Session::close`](super::Session::close).
    SessionClosed,
    /// The server rejected the password, or the TLS handshake failed.
    AuthenticationFailed,
    /// The server returned another error code, which the message names.
    Other,
}

impl Error {
    pub(super) fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        Error {
            kind,
            message: message.into(),
            failed_operation: None,
            source: None,
        }
    }

    /// Translates one of ZooKeeper's error codes.
    pub(super) fn from_code(code: ErrorCode, path: &str) -> Error {
        let (kind, text) = match code {
            ErrorCode::NO_NODE => (ErrorKind::NoNode, "the node or its parent does not exist"),
            ErrorCode::NODE_EXISTS => (ErrorKind::NodeExists, "the node already exists"),
            ErrorCode::BAD_VERSION => (ErrorKind::BadVersion, "the node has another version"),
            ErrorCode::NOT_EMPTY => (ErrorKind::NotEmpty, "the node has children"),
            ErrorCode::NO_AUTH => (ErrorKind::NotAuthorized, "not authorized"),
            ErrorCode::INVALID_ACL => (ErrorKind::InvalidAcl, "the ACL is invalid"),
            ErrorCode::BAD_ARGUMENTS => (
                ErrorKind::InvalidRequest,
                "the server rejected the arguments",
            ),
            ErrorCode::NO_CHILDREN_FOR_EPHEMERALS => (
                ErrorKind::InvalidRequest,
                "an ephemeral node cannot have children",
            ),
            ErrorCode::UNIMPLEMENTED => (
                ErrorKind::InvalidRequest,
                "the server does not support the operation",
            ),
            ErrorCode::QUOTA_EXCEEDED => (
                ErrorKind::QuotaExceeded,
                "the server's memory limit or disk is full",
            ),
            ErrorCode::THROTTLED => (ErrorKind::Unavailable, "the server is overloaded"),
            ErrorCode::SYSTEM_ERROR | ErrorCode::OPERATION_TIMEOUT => (
                ErrorKind::OutcomeUnknown,
                "the server failed; a write may or may not have been applied",
            ),
            ErrorCode::SESSION_EXPIRED => (ErrorKind::SessionExpired, "the session has expired"),
            ErrorCode::AUTH_FAILED | ErrorCode::SESSION_CLOSED_REQUIRE_AUTH => (
                ErrorKind::AuthenticationFailed,
                "the server requires a valid login",
            ),
            _ => {
                return Error::new(
                    ErrorKind::Other,
                    format!("{path}: the server returned {code:?}"),
                );
            }
        };
        Error::new(kind, format!("{path}: {text}"))
    }

    pub(super) fn closed() -> Error {
        Error::new(ErrorKind::SessionClosed, "the session is closed")
    }

    pub(super) fn malformed(kind: ErrorKind, subject: &str) -> Error {
        Error::new(
            kind,
            format!("{subject}: the server's response is malformed"),
        )
    }

    pub(super) fn in_operation(mut self, index: usize) -> Error {
        self.failed_operation = Some(index);
        self
    }

    /// Returns the class of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the index of the operation that made a [`multi`](super::Session::multi) fail.
    pub fn failed_operation(&self) -> Option<usize> {
        self.failed_operation
    }

    /// Whether the cause is an outage, after which the same session may work again.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::Unavailable | ErrorKind::OutcomeUnknown
        )
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Error {
        let kind = match error.is_retriable() {
            true => ErrorKind::Unavailable,
            false => ErrorKind::AuthenticationFailed,
        };
        Error {
            source: Some(Box::new(error.clone())),
            ..Error::new(kind, error.to_string())
        }
    }
}

/// Turns the error of a missing node into `None`.
pub(super) fn if_exists<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.kind == ErrorKind::NoNode => Ok(None),
        result => result.map(Some),
    }
}
