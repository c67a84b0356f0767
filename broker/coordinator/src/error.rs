//! The errors of the runtime itself. A service's own errors are part of its responses.

/// Why a request got no response from its shard. Only after [`CoordinatorError::OutcomeUnknown`]
/// can the request have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorError {
    #[error("the service's internal topic does not exist")]
    NoTopic,
    #[error("this broker is not the coordinator")]
    NotCoordinator,
    #[error("the coordinator is loading its state")]
    Loading,
    #[error("the coordinator's request queue is full")]
    Overloaded,
    #[error("the coordinator's log has an unreadable record; the broker's log names its offset")]
    CorruptLog,
    #[error("the coordinator does not support the request")]
    Unsupported,
    #[error("the request is too large to forward to its coordinator")]
    TooLarge,
    #[error("the coordinator changed or timed out; the request may have taken effect")]
    OutcomeUnknown,
}

/// A wait for other brokers was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this broker cannot reach a majority of the brokers; try another one")]
pub struct Isolated;

/// Two services claim the same topic or peer message. This is a bug, and fails the broker's start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is registered twice")]
pub struct RegistrationError(pub String);
