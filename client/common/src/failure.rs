//! The errors of `logctl`, which [`crate::output`] prints.
//!
//! Each has a one-line message with the name and number of Kafka's error code, a hint if a remedy
//! is known, and an exit code for its kind.

use std::error::Error as _;
use std::io;

use logd_client_core::ErrorCode;
use logd_client_core::coordination::{self, ErrorKind};
use logd_client_core::error::{
    AdminError, ConsumeError, LoginError, MetadataError, RequestError, SendError, TlsError,
};
use logd_client_tools::properties::SettingsError;

/// The exit status of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Done,
    /// The command failed, entirely or in part.
    Failed,
    Usage,
    NotFound,
    /// No broker responded in time.
    Unreachable,
    /// A check found damage.
    CheckFailed,
    /// SIGINT.
    Interrupted,
    /// SIGTERM.
    Terminated,
    /// A code of `logctl lock run`, which passes on that of its command.
    Code(u8),
}

impl Exit {
    pub fn code(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::Failed => 1,
            Exit::Usage => 2,
            Exit::NotFound => 3,
            Exit::Unreachable => 5,
            Exit::CheckFailed => 6,
            Exit::Interrupted => 130,
            Exit::Terminated => 143,
            Exit::Code(code) => code,
        }
    }
}

/// Why a command, or one of its items, failed.
#[derive(Clone, Debug)]
pub enum Failure {
    Reported {
        exit: Exit,
        message: String,
        hint: Option<String>,
        code: Option<ErrorCode>,
    },
    /// The reader of our output has closed the pipe.
    ClosedPipe,
}

impl Failure {
    pub fn new(exit: Exit, message: impl Into<String>) -> Failure {
        Failure::Reported {
            exit,
            message: message.into(),
            hint: None,
            code: None,
        }
    }

    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::new(Exit::Usage, message)
    }

    pub fn not_found(message: impl Into<String>) -> Failure {
        Failure::new(Exit::NotFound, message)
    }

    /// Sets the suggested remedy. It replaces an earlier hint, because the caller knows more.
    #[must_use]
    pub fn hint(mut self, text: impl Into<String>) -> Failure {
        if let Failure::Reported { hint, .. } = &mut self {
            *hint = Some(text.into());
        }
        self
    }

    /// Whether the failure carries this Kafka error code.
    pub fn has_code(&self, expected: ErrorCode) -> bool {
        matches!(self, Failure::Reported { code, .. } if *code == Some(expected))
    }

    pub fn exit(&self) -> Exit {
        match self {
            Failure::Reported { exit, .. } => *exit,
            Failure::ClosedPipe => Exit::Done,
        }
    }

    /// A local I/O error, such as that of a file.
    pub fn io(what: &str, error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::ClosedPipe,
            io::ErrorKind::NotFound => Failure::not_found(format!("{what}: {error}")),
            _ => Failure::new(Exit::Failed, format!("{what}: {error}")),
        }
    }

    fn classify(
        message: String,
        code: Option<ErrorCode>,
        request: Option<&RequestError>,
    ) -> Failure {
        let unreachable = request.is_some_and(RequestError::is_unreachable);
        let exit = match code {
            _ if unreachable => Exit::Unreachable,
            Some(code) => exit_for_code(code),
            None => Exit::Failed,
        };
        // A broker that requires TLS closes a plaintext connection without a response.
        let was_closed = |why: &String| why.contains(" closed: ");
        let hint = match request {
            Some(RequestError::Closed { .. }) => Some(CONNECTION_CLOSED_HINT),
            Some(RequestError::NoBroker { tried }) if tried.iter().any(was_closed) => {
                Some(CONNECTION_CLOSED_HINT)
            }
            Some(RequestError::Tls { source, .. }) => hint_for_tls_error(source),
            Some(RequestError::Login { source, .. }) => hint_for_login_error(source),
            Some(RequestError::Timeout { .. }) => Some("increase --timeout to wait longer"),
            Some(_) if unreachable => Some(
                "check that the broker is running and that --brokers or LOGCTL_BROKERS has its address",
            ),
            _ => code.and_then(hint_for_code),
        };
        Failure::Reported {
            exit,
            message,
            hint: hint.map(str::to_owned),
            code,
        }
    }
}

const CONNECTION_CLOSED_HINT: &str = "check that this is a Kafka listener; pass --tls if it requires TLS, and --user if it requires SASL";

fn exit_for_code(code: ErrorCode) -> Exit {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::GroupIdNotFound
        | ErrorCode::TransactionalIdNotFound => Exit::NotFound,
        ErrorCode::RequestTimedOut => Exit::Unreachable,
        _ => Exit::Failed,
    }
}

fn hint_for_code(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::TopicAlreadyExists => "pass --if-not-exists to accept an existing topic",
        ErrorCode::InvalidReplicationFactor => {
            "the replication factor cannot exceed the number of brokers"
        }
        ErrorCode::InvalidTopic => {
            "a topic name has up to 249 letters, digits, dots, underscores and hyphens"
        }
        ErrorCode::OffsetOutOfRange => {
            "`logctl topic describe` shows each partition's start and end offsets"
        }
        ErrorCode::RequestTimedOut => "increase --timeout to wait longer",
        ErrorCode::ThrottlingQuotaExceeded => {
            "increase --timeout to wait for the quota; `logctl quota list` shows it"
        }
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => {
            "an ACL is missing: an operator's `logctl security denied` names the principal, the resource and the command that grants it"
        }
        ErrorCode::KafkaStorageError => {
            "the disk is full or failing, or the partition's files are corrupt: run `logctl cluster health` for details, and `logctl backup verify` for a tiered topic"
        }
        _ => return None,
    })
}

fn hint_for_tls_error(error: &TlsError) -> Option<&'static str> {
    Some(match error {
        TlsError::Expected => {
            "set --tls or LOGCTL_TLS to a CA certificate file, or to a directory with certificates for mTLS"
        }
        TlsError::UnknownAuthority => {
            "--tls must include the certificate (ca.crt) of the CA that issued the broker's certificate"
        }
        TlsError::HostnameMismatch { .. } => {
            "add subject alternative names to the broker's certificate with `logctl ca issue --name`"
        }
        TlsError::Expired { .. } => "if `logctl ca` issued the certificate, run `logctl ca renew`",
        TlsError::Refused(_) => {
            "for mTLS, pass --tls a directory with a client certificate; create one with `logctl ca issue --user`"
        }
        _ => return None,
    })
}

fn hint_for_login_error(error: &LoginError) -> Option<&'static str> {
    Some(match error {
        LoginError::Refused { .. } => {
            "check --user and --password-file; a user may have SCRAM credentials for only one --mechanism"
        }
        LoginError::NotOffered { .. } => "select another SASL mechanism with --mechanism",
        LoginError::TlsRequired { .. } => {
            "pass --tls or, for a SASL_PLAINTEXT listener, --cleartext-without-tls"
        }
        LoginError::TokenDenied(_) => {
            "check --oauth-client-id, --oauth-client-secret-file and --oauth-scope"
        }
        _ => return None,
    })
}

impl From<coordination::Error> for Failure {
    fn from(error: coordination::Error) -> Failure {
        let request = error
            .source()
            .and_then(|source| source.downcast_ref::<RequestError>());
        if let Some(tls @ RequestError::Tls { .. }) = request {
            return tls.clone().into();
        }
        let (exit, hint) = match error.kind() {
            ErrorKind::NoNode => (Exit::NotFound, None),
            ErrorKind::Unavailable => (
                Exit::Unreachable,
                Some(
                    "check that the brokers are running, and --zookeeper if you set it; pass --tls if they require TLS",
                ),
            ),
            ErrorKind::OutcomeUnknown => (
                Exit::Unreachable,
                Some("`logctl tree get` shows the node's state"),
            ),
            ErrorKind::NotAuthorized => (
                Exit::Failed,
                Some(
                    "`logctl acl allow PRINCIPAL --tree PATH` grants access; a node's own ACL may need --digest-file",
                ),
            ),
            ErrorKind::AuthenticationFailed => (
                Exit::Failed,
                Some("check --tls, --user and --password-file"),
            ),
            _ => (Exit::Failed, None),
        };
        let failure = Failure::new(exit, error.to_string());
        match hint {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}

impl From<SettingsError> for Failure {
    fn from(error: SettingsError) -> Failure {
        let failure = Failure::usage(error.message);
        match error.logctl_hint {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        Failure::classify(error.to_string(), error.kafka_code(), Some(&error))
    }
}

impl From<MetadataError> for Failure {
    fn from(error: MetadataError) -> Failure {
        let request = match &error {
            MetadataError::Request(request) => Some(request),
            _ => None,
        };
        let failure = Failure::classify(error.to_string(), error.kafka_code(), request);
        match error {
            MetadataError::UnknownPartition { .. } => Failure::not_found(error.to_string())
                .hint("`logctl topic describe` lists a topic's partitions"),
            _ => failure,
        }
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Failure {
        match error {
            AdminError::Request(error) => error.into(),
            AdminError::Metadata(error) => error.into(),
            _ => Failure::classify(error.to_string(), error.kafka_code(), None),
        }
    }
}

impl From<ConsumeError> for Failure {
    fn from(error: ConsumeError) -> Failure {
        match error {
            ConsumeError::Request(error) => error.into(),
            ConsumeError::Metadata(error) => error.into(),
            _ => Failure::classify(error.to_string(), error.kafka_code(), None),
        }
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Failure {
        match error {
            SendError::Metadata(error) => error.into(),
            _ => Failure::classify(error.to_string(), error.kafka_code(), None),
        }
    }
}

/// Combines the results of a command's items into one exit status.
#[derive(Debug, Default)]
pub struct ExitSummary {
    succeeded: usize,
    failed: Vec<Exit>,
}

impl ExitSummary {
    pub fn record_success(&mut self) {
        self.succeeded += 1;
    }

    pub fn record_failure(&mut self, exit: Exit) {
        self.failed.push(exit);
    }

    /// If all items failed in the same way, their exit status. Any other failure gives
    /// `Exit::Failed`.
    pub fn exit(&self) -> Exit {
        match self.failed.split_first() {
            None => Exit::Done,
            Some((first, rest)) if self.succeeded == 0 && rest.iter().all(|exit| exit == first) => {
                *first
            }
            Some(_) => Exit::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_broker_and_a_rejected_request_have_different_exit_codes() {
        let tried = vec!["a".to_owned()];
        let failure = Failure::from(RequestError::NoBroker { tried });
        assert_eq!(failure.exit(), Exit::Unreachable);
        let (subject, code) = ("topic \"t\"".to_owned(), ErrorCode::TopicAlreadyExists);
        let failure = Failure::from(AdminError::Refused {
            subject,
            code,
            message: None,
        });
        assert_eq!(failure.exit(), Exit::Failed);
        let Failure::Reported { message, hint, .. } = failure else {
            panic!("it is told");
        };
        assert_eq!(message, "topic \"t\": TOPIC_ALREADY_EXISTS (36)");
        assert!(hint.unwrap().contains("--if-not-exists"));
    }

    #[test]
    fn items_that_all_fail_alike_keep_their_exit_code() {
        let mut summary = ExitSummary::default();
        assert_eq!(summary.exit(), Exit::Done);
        summary.record_failure(Exit::NotFound);
        summary.record_failure(Exit::NotFound);
        assert_eq!(summary.exit(), Exit::NotFound);
        summary.record_success();
        assert_eq!(summary.exit(), Exit::Failed, "partly failed");
    }

    #[test]
    fn a_reader_that_went_away_is_no_failure() {
        let gone = Failure::io("stdout", &io::ErrorKind::BrokenPipe.into());
        assert_eq!(gone.exit(), Exit::Done);
    }
}
