//! Authenticates ZooKeeper clients, at the broker that holds their socket.
//!
//! A client logs in with a certificate, or with a SCRAM user's password in a `digest` auth packet over TLS. A failure
//! does not reveal whether the user exists. SASL is refused: SCRAM's stored keys cannot verify DIGEST-MD5.

use super::credentials::{Credentials, PasswordLogin, Proof};
use crate::tree::digest_id;
use logd_base::access::{AUDIT, Principal, shortened};
use logd_base::config::start::{ClientCertificates, ListenerSecurity, SaslMechanism, TlsMode};
use logd_base::login::{Admission, Failures, PasswordError};
use logd_base::metrics;
use logd_base::tls::{Stream, subject};
use logd_cluster::View;
use logd_network::{ClientRegistration, ClientRegistry, HandshakeError, Handshaker, log_rejected};
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tracing::debug;

/// Names the port in the audit log and the metrics, and stands in for the client id, which the protocol lacks.
pub(super) const LISTENER: &str = "zookeeper";

/// Values of the `mechanism` label of the login metric.
const BY_CERTIFICATE: &str = "zookeeper-x509";
const BY_PASSWORD: &str = "zookeeper-digest";
const BY_SASL: &str = "zookeeper-sasl";

const LOGIN_REQUIRED: &str = "this port requires a login: a client certificate, or a password over TLS if auth.mechanisms has SCRAM or PLAIN";

/// How many of a connection's `digest` packets are tried as a login.
const ATTEMPTS_MAX: u8 = 4;

/// Shared by a broker's ZooKeeper connections.
#[derive(Debug, Clone)]
pub struct Authenticator {
    handshaker: Handshaker,
    metadata: View,
    clients: ClientRegistry,
    failures: Arc<Mutex<Failures>>,
}

/// What the connection does with an auth packet.
#[derive(Debug)]
pub enum AuthOutcome {
    /// The packet is no login. The tree handles it.
    Forward,
    /// The tree gets these credentials instead of the packet, which contains the password.
    LoggedIn(Credentials),
    /// The packet repeats the login's password. It succeeds without reaching the tree.
    Repeated,
    /// The client gets `AuthFailed`, and the connection closes.
    Failed,
    /// The password was not checked. The connection closes without an answer, because clients take `AuthFailed` as final.
    Overloaded,
}

/// The login state of one connection.
#[derive(Debug)]
pub struct ClientLogin {
    authenticator: Authenticator,
    admission: watch::Receiver<Arc<Admission>>,
    encrypted: bool,
    credentials: Credentials,
    resumes_session: bool,
    failed_attempts: u8,
    registration: ClientRegistration,
}

impl Authenticator {
    pub fn new(handshaker: Handshaker, metadata: View, clients: ClientRegistry) -> Self {
        Self {
            handshaker,
            metadata,
            clients,
            failures: Arc::default(),
        }
    }

    /// Performs the TLS handshake, if any. `None`: the client is refused, and that has been audited.
    pub async fn accept(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
        first_byte_timeout: Duration,
    ) -> Option<(Stream, ClientLogin)> {
        let client = match self.handshaker.handshake(socket, first_byte_timeout).await {
            Ok(client) => client,
            Err(HandshakeError::Silent) => return None,
            Err(error) => {
                let reason = match error {
                    HandshakeError::Plain => "the client did not use TLS, which this port requires (in Java: zookeeper.client.secure=true)".into(),
                    other => other.to_string(),
                };
                metrics::connection_closed("tls");
                log_rejected(peer, LISTENER, &reason);
                return None;
            }
        };
        let admission = self.handshaker.admission.clone();
        let (principal, proof) = match client.certified {
            Some(principal) => {
                let subject = subject(client.stream.certificate()?)?.name;
                (principal, Proof::Certificate { subject })
            }
            None => {
                let terms = &admission.borrow().terms;
                (
                    Principal::anonymous(),
                    proof_without_certificate(terms, client.encrypted),
                )
            }
        };
        let login = ClientLogin {
            authenticator: self.clone(),
            admission,
            encrypted: client.encrypted,
            credentials: Credentials {
                peer,
                principal,
                proof,
                from_console: false,
            },
            resumes_session: false,
            failed_attempts: 0,
            registration: self
                .clients
                .register(peer.ip(), LISTENER.into(), client.encrypted),
        };
        Some((client.stream, login))
    }

    /// Checks `user:password` against the SCRAM users.
    async fn verify(
        &self,
        admission: &Admission,
        auth: &[u8],
        peer: IpAddr,
    ) -> Result<(Principal, PasswordLogin), PasswordError> {
        let (user, password) = split_digest(auth).ok_or(PasswordError::Wrong)?;
        let metadata = self.metadata.borrow().clone();
        let mechanisms = admission.terms.password_mechanisms();
        let passwords = &admission.verifiers.passwords;
        let users = &metadata.users;
        let mut checked = passwords
            .verify(users, user, password, &mechanisms, peer)
            .await;
        // Unlike PLAIN, this port accepts the password of each enabled SCRAM mechanism.
        if checked == Err(PasswordError::Wrong)
            && let [_, weaker] = mechanisms[..]
            && admission
                .terms
                .mechanisms
                .contains(&SaslMechanism::Scram(weaker))
        {
            checked = passwords
                .verify(users, user, password, &[weaker], peer)
                .await;
        }
        let login = PasswordLogin {
            mechanism: checked?,
            digest: digest_id(auth).id,
            metadata_index: metadata.applied,
        };
        Ok((Principal::user(user), login))
    }
}

impl ClientLogin {
    pub fn credentials(&self) -> Credentials {
        self.credentials.clone()
    }

    /// Called for the connect request. `None`: the client has no way to log in, and the connection must close.
    pub fn begin_session(&mut self, resumes: bool) -> Option<Credentials> {
        self.resumes_session = resumes;
        let admission = self.admission.borrow().clone();
        if let Err(reason) =
            check_admission(&admission.terms, self.encrypted, &self.credentials.proof)
        {
            self.refuse(reason);
            return None;
        }
        match self.credentials.proof {
            Proof::Certificate { .. } => self.record_login(BY_CERTIFICATE),
            Proof::PasswordRequired => {}
            _ => self
                .registration
                .identify(&self.credentials.principal, LISTENER),
        }
        Some(self.credentials())
    }

    /// The size limit for the next frame.
    pub fn frame_bytes_max(&self, usual: usize) -> usize {
        match self.credentials.proof {
            Proof::PasswordRequired => usual.min(self.admission.borrow().frame_bytes_max),
            _ => usual,
        }
    }

    /// Handles an auth packet. A failure returns only after its delay.
    pub async fn add_auth(&mut self, scheme: &str, auth: &[u8]) -> AuthOutcome {
        let required = match &self.credentials.proof {
            Proof::PasswordRequired if scheme != "digest" => {
                self.refuse("the client must log in with a certificate or the digest scheme");
                return AuthOutcome::Failed;
            }
            _ if scheme != "digest" => return AuthOutcome::Forward,
            Proof::PasswordRequired => true,
            Proof::PasswordOptional if self.failed_attempts < ATTEMPTS_MAX => false,
            Proof::Password(login) if login.digest == digest_id(auth).id => {
                return AuthOutcome::Repeated;
            }
            _ => return AuthOutcome::Forward,
        };
        let admission = self.admission.borrow().clone();
        let address = self.credentials.peer.ip();
        let reason = match self.authenticator.verify(&admission, auth, address).await {
            Ok((principal, login)) => {
                self.credentials.principal = principal;
                self.credentials.proof = Proof::Password(login);
                self.record_login(BY_PASSWORD);
                return AuthOutcome::LoggedIn(self.credentials());
            }
            Err(error @ PasswordError::Overloaded) => {
                self.refuse(&error.to_string());
                return AuthOutcome::Overloaded;
            }
            Err(error) => match split_digest(auth) {
                Some((user, _)) => format!("{:?} did not log in: {error}", shortened(user)),
                // Without a colon the text may be a bare password, so no part of it is logged.
                None => "the digest is not of the form user:password".to_owned(),
            },
        };
        metrics::logged_in(BY_PASSWORD, false);
        self.failed_attempts += 1;
        let (peer, delay) = (self.credentials.peer, admission.failure_delay);
        if required {
            self.refuse(&reason);
            let delay = self
                .authenticator
                .failures
                .lock()
                .note(peer.ip(), delay, Instant::now());
            tokio::time::sleep(delay).await;
            // A reconnecting client repeats its digests in any order, so its login may still follow.
            return match self.resumes_session && self.failed_attempts < ATTEMPTS_MAX {
                true => AuthOutcome::Forward,
                false => AuthOutcome::Failed,
            };
        }
        // Applications that predate the users have digests of their own for node ACLs. They stay anonymous, and the delay
        // does not grow, since it would outlast their sessions.
        debug!(target: AUDIT, %peer, listener = LISTENER, reason, "not logged in");
        tokio::time::sleep(delay).await;
        AuthOutcome::Forward
    }

    /// Audits a SASL request. The connection must then close.
    pub fn refuse_sasl(&mut self) {
        metrics::logged_in(BY_SASL, false);
        self.refuse("SASL is not supported on this port: use a certificate or the digest scheme (in Java: zookeeper.sasl.client=false)");
    }

    /// Resolves when changed settings no longer admit this connection. Cancel safe.
    pub async fn revoked(&mut self) {
        loop {
            if self.admission.changed().await.is_err() {
                // The broker is stopping, and closes its connections itself.
                return std::future::pending().await;
            }
            let admission = self.admission.borrow_and_update().clone();
            if let Err(reason) =
                check_admission(&admission.terms, self.encrypted, &self.credentials.proof)
            {
                return self.refuse(reason);
            }
        }
    }

    fn record_login(&mut self, mechanism: &str) {
        let Credentials {
            peer, principal, ..
        } = &self.credentials;
        self.registration.identify(principal, LISTENER);
        metrics::logged_in(mechanism, true);
        let principal = shortened(principal.as_str());
        debug!(target: AUDIT, principal, %peer, listener = LISTENER, mechanism, "logged in");
    }

    fn refuse(&self, reason: &str) {
        log_rejected(self.credentials.peer, LISTENER, reason);
    }
}

fn proof_without_certificate(terms: &ListenerSecurity, encrypted: bool) -> Proof {
    match (
        encrypted && !terms.password_mechanisms().is_empty(),
        terms.required,
    ) {
        (true, true) => Proof::PasswordRequired,
        (true, false) => Proof::PasswordOptional,
        (false, true) => Proof::Impossible,
        (false, false) => Proof::Anonymous,
    }
}

/// Whether a connection may have a session under these terms. The error is the reason for the audit log.
fn check_admission(
    terms: &ListenerSecurity,
    encrypted: bool,
    proof: &Proof,
) -> Result<(), &'static str> {
    if !encrypted && terms.tls == TlsMode::On {
        return Err("this port requires TLS");
    }
    match (proof, terms.client_certificates) {
        (Proof::Certificate { .. }, ClientCertificates::None) => {
            Err("this port no longer accepts certificates")
        }
        (Proof::Certificate { .. }, _) => Ok(()),
        (_, ClientCertificates::Required) => Err("this port requires a client certificate"),
        (Proof::Password(login), _) if !terms.password_mechanisms().contains(&login.mechanism) => {
            Err("the mechanism of the user's password is no longer in auth.mechanisms")
        }
        (Proof::Impossible, _) => Err(LOGIN_REQUIRED),
        (Proof::Anonymous | Proof::PasswordOptional, _) if terms.required => Err(LOGIN_REQUIRED),
        _ => Ok(()),
    }
}

/// Splits at the first colon, as ZooKeeper does.
fn split_digest(auth: &[u8]) -> Option<(&str, &[u8])> {
    let mut parts = auth.splitn(2, |byte| *byte == b':');
    Some((std::str::from_utf8(parts.next()?).ok()?, parts.next()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_base::config::start::SaslMechanism;
    use logd_proto::scram::Mechanism;

    fn secured() -> ListenerSecurity {
        ListenerSecurity {
            tls: TlsMode::Optional,
            client_certificates: ClientCertificates::Requested,
            mechanisms: vec![SaslMechanism::Scram(Mechanism::Sha512)],
            cleartext_without_tls: false,
            required: true,
            session: None,
        }
    }

    #[test]
    fn a_password_is_accepted_only_over_tls() {
        let terms = secured();
        assert_eq!(
            proof_without_certificate(&terms, true),
            Proof::PasswordRequired
        );
        let plaintext = proof_without_certificate(&terms, false);
        assert!(check_admission(&terms, false, &plaintext).is_err());
        let optional = ListenerSecurity {
            required: false,
            ..terms
        };
        assert_eq!(
            proof_without_certificate(&optional, true),
            Proof::PasswordOptional
        );
        assert_eq!(
            proof_without_certificate(&optional, false),
            Proof::Anonymous
        );
        assert_eq!(check_admission(&optional, false, &Proof::Anonymous), Ok(()));
    }

    #[test]
    fn plain_enables_passwords_only_over_tls_and_oauth_bearer_enables_nothing() {
        for (mechanism, encrypted, proof) in [
            (SaslMechanism::Plain, true, Proof::PasswordRequired),
            (SaslMechanism::Plain, false, Proof::Impossible),
            (SaslMechanism::OAuthBearer, true, Proof::Impossible),
        ] {
            let terms = ListenerSecurity {
                mechanisms: vec![mechanism],
                cleartext_without_tls: true,
                ..secured()
            };
            assert_eq!(proof_without_certificate(&terms, encrypted), proof);
        }
    }

    #[test]
    fn stricter_terms_revoke_the_connections_that_no_longer_qualify() {
        let certificate = Proof::Certificate {
            subject: "CN=ann".into(),
        };
        let password = Proof::Password(PasswordLogin {
            mechanism: Mechanism::Sha512,
            digest: String::new(),
            metadata_index: 0,
        });
        let admitted = |change: fn(&mut ListenerSecurity)| {
            let mut terms = secured();
            change(&mut terms);
            [&certificate, &password, &Proof::PasswordOptional]
                .map(|proof| check_admission(&terms, true, proof).is_ok())
        };
        assert_eq!(admitted(|terms| terms.required = false), [true, true, true]);
        assert_eq!(admitted(|_| ()), [true, true, false]);
        assert_eq!(
            admitted(|terms| terms.mechanisms.clear()),
            [true, false, false]
        );
        assert_eq!(
            admitted(|terms| terms.client_certificates = ClientCertificates::Required),
            [true, false, false]
        );
        assert_eq!(
            admitted(|terms| terms.client_certificates = ClientCertificates::None),
            [false, true, false]
        );
    }

    #[test]
    fn a_password_may_contain_colons() {
        assert_eq!(split_digest(b"ann:a:b"), Some(("ann", &b"a:b"[..])));
        assert_eq!(split_digest(b"secret"), None);
    }
}
