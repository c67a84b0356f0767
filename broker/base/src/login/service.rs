//! Verifies credentials for all ports, and owns what follows an attempt: the metric, the audit entry and the delay.

use super::close_log::log_rejected;
use super::decision::{CertificateOwner, ConnectionFacts, PortKind};
use super::failures::Failures;
use super::oauth::TokenVerifier;
use super::passwords::PasswordError;
use super::verifiers::Verifiers;
use crate::access::{AUDIT, CertificateRules, Principal, Users, shortened};
use crate::metrics;
use crate::tls::subject;
use logd_proto::scram::Mechanism;
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{debug, info};

/// A broker has one, so that its limits and delays apply to all ports together.
#[derive(Debug)]
pub struct LoginService {
    certificate_rules: CertificateRules,
    pub(super) verifiers: Verifiers,
    failures: Mutex<Failures>,
}

impl PartialEq for LoginService {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

/// Who tries to log in, where and how.
#[derive(Debug, Clone, Copy)]
pub struct LoginAttempt<'a> {
    pub port: PortKind,
    /// Names the port in the audit log.
    pub listener: &'a str,
    pub peer: SocketAddr,
    /// The value of the login metric's label.
    pub mechanism: &'a str,
}

impl LoginService {
    pub fn new(certificate_rules: CertificateRules, verifiers: Verifiers) -> Self {
        Self {
            certificate_rules,
            verifiers,
            failures: Mutex::default(),
        }
    }

    /// `certificate` is in DER, and has passed the TLS handshake.
    pub fn connection_facts(
        &self,
        peer: IpAddr,
        encrypted: bool,
        certificate: Option<&[u8]>,
    ) -> ConnectionFacts {
        let owner = |certificate| {
            let Some(subject) = subject(certificate) else {
                return CertificateOwner::Unmapped("an unreadable subject".to_owned());
            };
            match self.certificate_rules.principal(&subject.name) {
                Some(principal) => CertificateOwner::Mapped(principal),
                None => CertificateOwner::Unmapped(subject.name),
            }
        };
        ConnectionFacts {
            encrypted,
            is_loopback: peer.to_canonical().is_loopback(),
            certificate: certificate.map(owner),
        }
    }

    /// Checks `password` against the user's keys for the first of `mechanisms` that has any, and returns that mechanism.
    ///
    /// # Errors
    /// If the user or password is wrong, or too many checks are waiting.
    pub async fn verify_password(
        &self,
        users: &Arc<Users>,
        (user, password): (&str, &[u8]),
        mechanisms: &[Mechanism],
        peer: IpAddr,
    ) -> Result<Mechanism, PasswordError> {
        let passwords = &self.verifiers.passwords;
        passwords
            .verify(users, user, password, mechanisms, peer)
            .await
    }

    /// `None` without `oauth.jwks`.
    pub fn tokens(&self) -> Option<&TokenVerifier> {
        self.verifiers.tokens.as_deref()
    }

    pub fn succeeded(&self, attempt: LoginAttempt<'_>, principal: &Principal) {
        let LoginAttempt {
            port,
            listener,
            peer,
            mechanism,
        } = attempt;
        metrics::logged_in(mechanism, true);
        let principal = shortened(principal.as_str());
        match port {
            // Their clients log in on every connection and renewal, or sign every request, which would flood the audit log.
            PortKind::Kafka | PortKind::S3 | PortKind::Rpc => {}
            // Applications log in here. The audit file takes this level too, and the broker's log does not.
            PortKind::ZooKeeper => {
                debug!(target: AUDIT, principal, %peer, listener, mechanism, "logged in")
            }
            PortKind::Console | PortKind::SchemaRegistry => {
                info!(target: AUDIT, principal, %peer, listener, mechanism, "logged in");
            }
        }
    }

    /// For wrong credentials. Returns when the port may respond, which takes longer with each failure from the address.
    pub async fn rejected(&self, attempt: LoginAttempt<'_>, reason: &str, first_delay: Duration) {
        self.refused(attempt, reason);
        let (address, now) = (attempt.peer.ip(), Instant::now());
        let delay = self.failures.lock().note(address, first_delay, now);
        tokio::time::sleep(delay).await;
    }

    /// For an attempt that fails without a check of any secret, and so needs no delay.
    pub fn refused(&self, attempt: LoginAttempt<'_>, reason: &str) {
        metrics::logged_in(attempt.mechanism, false);
        log_rejected(attempt.peer, attempt.listener, reason);
    }

    /// For wrong credentials of a client that stays anonymous. The delay does not grow, since it would outlast that client's session.
    pub async fn ignored(&self, attempt: LoginAttempt<'_>, reason: &str, delay: Duration) {
        metrics::logged_in(attempt.mechanism, false);
        let (peer, listener) = (attempt.peer, attempt.listener);
        debug!(target: AUDIT, %peer, listener, reason, "not logged in");
        tokio::time::sleep(delay).await;
    }

    /// The credentials could not be checked, so the client has to try again.
    pub fn unavailable(&self, attempt: LoginAttempt<'_>) {
        metrics::login_unavailable(attempt.mechanism);
    }
}
