//! Why a broker's admin API (gRPC on the inter-broker port) could not be used, and what the user can do about it.

use std::fmt;

use logctl_common::failure::{Exit, Failure};
use logd_client_core::ErrorCode;
use logd_client_core::error::AdminError;

/// In order of precedence when brokers fail for different reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectErrorKind {
    CertificateRequired,
    NotAuthorized,
    Unreachable,
}

/// A failed attempt to connect to one broker.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectError {
    pub kind: ConnectErrorKind,
    pub message: String,
}

impl ConnectError {
    pub fn certificate_required() -> ConnectError {
        ConnectError {
            kind: ConnectErrorKind::CertificateRequired,
            message: "a client certificate is required".to_owned(),
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<String> for ConnectError {
    fn from(message: String) -> ConnectError {
        ConnectError {
            kind: ConnectErrorKind::Unreachable,
            message,
        }
    }
}

impl From<AdminError> for ConnectError {
    fn from(error: AdminError) -> ConnectError {
        match error.kafka_code() {
            // The broker's message names DescribeConfigs, but this particular config needs only
            // Describe.
            Some(ErrorCode::ClusterAuthorizationFailed) => ConnectError {
                kind: ConnectErrorKind::NotAuthorized,
                message: "this user lacks the Describe permission on the cluster".to_owned(),
            },
            _ => error.to_string().into(),
        }
    }
}

/// Combines the errors of all brokers. If access was denied, the failure has the code `ClusterAuthorizationFailed`;
/// otherwise it has `network_hint`.
pub fn combine(mut errors: Vec<ConnectError>, network_hint: &str) -> Failure {
    errors.sort();
    errors.dedup();
    let details: Vec<String> = errors.iter().map(ToString::to_string).collect();
    let details = details.join("; ");
    let hint = match errors.first().map(|error| error.kind) {
        Some(ConnectErrorKind::CertificateRequired) => {
            "the inter-broker port authenticates by mTLS only, not by password: issue a client certificate with \
             `logctl ca issue DIR --user NAME`, pass it with `--tls DIR/NAME`, and authorize the principal User:CN=NAME"
        }
        Some(ConnectErrorKind::NotAuthorized) => {
            "as a super user, run `logctl acl allow User:CN=NAME --operation describe --on-cluster`, with the principal that \
             `logctl security denied` shows. Changes also need alter"
        }
        Some(ConnectErrorKind::Unreachable) | None => {
            let message = format!("cannot reach the admin API of any broker: {details}");
            return Failure::new(Exit::Unreachable, message).hint(network_hint);
        }
    };
    Failure::Reported {
        exit: Exit::Unreachable,
        message: format!("access to the admin API was denied: {details}"),
        hint: Some(hint.to_owned()),
        code: Some(ErrorCode::ClusterAuthorizationFailed),
    }
}
