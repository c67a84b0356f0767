//! Encodes the broker's side of a SASL exchange.

use super::error::{AuthError, Rejection};
use crate::config::start::SaslMechanism;
use bytes::{BufMut, Bytes, BytesMut};
use logd_proto::api::served::{RequestHeader, Response};
use logd_proto::messages::SaslAuthenticateResponse;
use logd_proto::{ErrorCode, message};
use std::time::Duration;

/// The result of an authentication attempt, for the metrics and the failure delay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempt {
    Succeeded,
    Rejected(Rejection),
    /// The credentials could not be checked.
    Unavailable,
}

/// The response to one SASL frame.
#[derive(Debug, Default)]
pub struct Reply {
    pub chunks: Vec<Bytes>,
    /// Set once per attempt, when its result is known.
    pub attempt: Option<(SaslMechanism, Attempt)>,
    /// The connection closes after the response.
    pub closes: Option<AuthError>,
}

impl Reply {
    pub(super) fn response(header: &RequestHeader, response: impl Into<Response>) -> Self {
        let response: Response = response.into();
        match response.encode(header.version, header.correlation_id) {
            Ok(frame) => Self {
                chunks: frame.into_chunks(),
                ..Self::default()
            },
            Err(_) => Self::default().closing(AuthError::Malformed),
        }
    }

    pub(super) fn closing(self, error: AuthError) -> Self {
        Self {
            closes: Some(error),
            ..self
        }
    }

    pub(super) fn concluding(self, mechanism: SaslMechanism, attempt: Attempt) -> Self {
        Self {
            attempt: Some((mechanism, attempt)),
            ..self
        }
    }
}

/// How a SASL message arrived, and so how its response is sent.
#[derive(Debug)]
pub(super) enum SaslFraming {
    /// After SaslHandshake version 0, messages have only a length prefix.
    Raw,
    SaslAuthenticate(RequestHeader),
}

impl SaslFraming {
    /// `lifetime`: of the session that this message completes, if it expires.
    pub fn message(&self, message: impl Into<Bytes>, lifetime: Option<Duration>) -> Reply {
        let message: Bytes = message.into();
        match self {
            Self::Raw => {
                let mut frame = BytesMut::with_capacity(4 + message.len());
                frame.put_u32(message.len() as u32);
                frame.put_slice(&message);
                Reply {
                    chunks: vec![frame.freeze()],
                    ..Reply::default()
                }
            }
            Self::SaslAuthenticate(header) => {
                let lifetime = lifetime.map_or(0, |l| i64::try_from(l.as_millis()).unwrap_or(0));
                let response = message!(SaslAuthenticateResponse {
                    auth_bytes: message,
                    session_lifetime_ms: lifetime,
                });
                Reply::response(header, response)
            }
        }
    }

    pub fn error(&self, code: ErrorCode, text: String) -> Reply {
        match self {
            // Raw framing cannot carry an error: the client only sees the connection close.
            Self::Raw => Reply::default(),
            Self::SaslAuthenticate(header) => {
                let response = message!(SaslAuthenticateResponse {
                    error_code: code.code(),
                    error_message: Some(text.into()),
                });
                Reply::response(header, response)
            }
        }
    }
}
