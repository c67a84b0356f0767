//! Authenticates ZooKeeper clients, at the broker that holds their socket.
//!
//! A client logs in with a certificate, or with a SCRAM user's password in a `digest` auth packet over TLS. A failure
//! does not reveal whether the user exists. SASL is refused: SCRAM's stored keys cannot verify DIGEST-MD5.

use super::credentials::{Credentials, PasswordLogin, Proof};
use crate::tree::digest_id;
use logd_base::access::{Principal, shortened};
use logd_base::config::start::{ListenerSecurity, SaslMechanism};
use logd_base::login::{Access, Admission, ConnectionFacts, LoginAttempt, PasswordError, PortKind};
use logd_base::metrics;
use logd_base::tls::{Stream, subject};
use logd_cluster::View;
use logd_network::{ClientRegistration, ClientRegistry, HandshakeError, Handshaker, log_rejected};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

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
    facts: ConnectionFacts,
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
        }
    }

    /// Performs the TLS handshake, if any. `None`: the client is refused, and that has been audited.
    pub async fn accept(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
        first_byte_timeout: Duration,
    ) -> Option<(Stream, ClientLogin)> {
        let client = match self
            .handshaker
            .handshake(socket, peer.ip(), first_byte_timeout)
            .await
        {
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
        let (principal, proof) = match client.certificate_principal {
            Some(principal) => {
                let subject = subject(client.stream.certificate()?)?.name;
                (principal, Proof::Certificate { subject })
            }
            None => {
                let terms = &admission.borrow().terms;
                (
                    Principal::anonymous(),
                    proof_without_certificate(terms, &client.facts),
                )
            }
        };
        let encrypted = client.facts.encrypted;
        let login = ClientLogin {
            authenticator: self.clone(),
            admission,
            facts: client.facts,
            credentials: Credentials {
                peer,
                principal,
                proof,
                from_console: false,
                is_subject_to_acls: false,
            },
            resumes_session: false,
            failed_attempts: 0,
            registration: self.clients.register(peer.ip(), LISTENER.into(), encrypted),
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
        let (logins, users) = (&admission.logins, &metadata.users);
        let mut checked = logins
            .verify_password(users, (user, password), &mechanisms, peer)
            .await;
        // Unlike PLAIN, this port accepts the password of each enabled SCRAM mechanism.
        if checked == Err(PasswordError::Wrong)
            && let [_, weaker] = mechanisms[..]
            && admission
                .terms
                .mechanisms
                .contains(&SaslMechanism::Scram(weaker))
        {
            checked = logins
                .verify_password(users, (user, password), &[weaker], peer)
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
        if let Err(reason) = check_admission(&admission.terms, &self.facts, &self.credentials.proof)
        {
            self.refuse(&reason);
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
                admission.logins.unavailable(self.attempt(BY_PASSWORD));
                self.refuse(&error.to_string());
                return AuthOutcome::Overloaded;
            }
            Err(error) => match split_digest(auth) {
                Some((user, _)) => format!("{:?} did not log in: {error}", shortened(user)),
                // Without a colon the text may be a bare password, so no part of it is logged.
                None => "the digest is not of the form user:password".to_owned(),
            },
        };
        self.failed_attempts += 1;
        let (attempt, delay) = (self.attempt(BY_PASSWORD), admission.failure_delay);
        if required {
            admission.logins.rejected(attempt, &reason, delay).await;
            // A reconnecting client repeats its digests in any order, so its login may still follow.
            return match self.resumes_session && self.failed_attempts < ATTEMPTS_MAX {
                true => AuthOutcome::Forward,
                false => AuthOutcome::Failed,
            };
        }
        // Applications that predate the users have digests of their own for node ACLs, and stay anonymous.
        admission.logins.ignored(attempt, &reason, delay).await;
        AuthOutcome::Forward
    }

    /// Audits a SASL request. The connection must then close.
    pub fn refuse_sasl(&mut self) {
        let reason = "SASL is not supported on this port: use a certificate or the digest scheme (in Java: zookeeper.sasl.client=false)";
        let logins = self.admission.borrow().logins.clone();
        logins.refused(self.attempt(BY_SASL), reason);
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
                check_admission(&admission.terms, &self.facts, &self.credentials.proof)
            {
                return self.refuse(&reason);
            }
        }
    }

    fn attempt(&self, mechanism: &'static str) -> LoginAttempt<'static> {
        LoginAttempt {
            port: PortKind::ZooKeeper,
            listener: LISTENER,
            peer: self.credentials.peer,
            mechanism,
        }
    }

    fn record_login(&mut self, mechanism: &'static str) {
        let (principal, logins) = (
            &self.credentials.principal,
            self.admission.borrow().logins.clone(),
        );
        self.registration.identify(principal, LISTENER);
        logins.succeeded(self.attempt(mechanism), principal);
    }

    fn refuse(&self, reason: &str) {
        log_rejected(self.credentials.peer, LISTENER, reason);
    }
}

fn proof_without_certificate(terms: &ListenerSecurity, facts: &ConnectionFacts) -> Proof {
    match (
        PortKind::ZooKeeper.accepts_secrets(terms, facts)
            && !terms.password_mechanisms().is_empty(),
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
    facts: &ConnectionFacts,
    proof: &Proof,
) -> Result<(), String> {
    let access = PortKind::ZooKeeper.decide(terms, facts);
    let reason = match (proof, access.map_err(|refusal| refusal.to_string())?) {
        (Proof::Certificate { .. }, Access::Certified(_)) => return Ok(()),
        (Proof::Certificate { .. }, _) => "this port no longer accepts certificates",
        (Proof::Password(login), _) if !terms.password_mechanisms().contains(&login.mechanism) => {
            "the mechanism of the user's password is no longer in auth.mechanisms"
        }
        (Proof::Impossible, _)
        | (Proof::Anonymous | Proof::PasswordOptional, Access::CredentialsRequired) => {
            LOGIN_REQUIRED
        }
        _ => return Ok(()),
    };
    Err(reason.to_owned())
}

/// Splits at the first colon, as ZooKeeper does.
fn split_digest(auth: &[u8]) -> Option<(&str, &[u8])> {
    let mut parts = auth.splitn(2, |byte| *byte == b':');
    Some((std::str::from_utf8(parts.next()?).ok()?, parts.next()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_base::config::start::{ClientCertificates, TlsMode};
    use logd_base::login::CertificateOwner;
    use logd_proto::scram::Mechanism;

    fn secured() -> ListenerSecurity {
        ListenerSecurity {
            tls: TlsMode::Optional,
            client_certificates: ClientCertificates::Requested,
            mechanisms: vec![SaslMechanism::Scram(Mechanism::Sha512)],
            cleartext_without_tls: false,
            required: true,
            ..ListenerSecurity::OPEN
        }
    }

    fn facts(encrypted: bool) -> ConnectionFacts {
        ConnectionFacts {
            encrypted,
            ..ConnectionFacts::default()
        }
    }

    #[test]
    fn a_password_is_accepted_only_over_tls() {
        let terms = secured();
        assert_eq!(
            proof_without_certificate(&terms, &facts(true)),
            Proof::PasswordRequired
        );
        let plaintext = proof_without_certificate(&terms, &facts(false));
        assert!(check_admission(&terms, &facts(false), &plaintext).is_err());
        let optional = ListenerSecurity {
            required: false,
            ..terms
        };
        assert_eq!(
            proof_without_certificate(&optional, &facts(true)),
            Proof::PasswordOptional
        );
        assert_eq!(
            proof_without_certificate(&optional, &facts(false)),
            Proof::Anonymous
        );
        assert_eq!(
            check_admission(&optional, &facts(false), &Proof::Anonymous),
            Ok(())
        );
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
            assert_eq!(proof_without_certificate(&terms, &facts(encrypted)), proof);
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
            [&certificate, &password, &Proof::PasswordOptional].map(|proof| {
                let owner = CertificateOwner::Mapped(Principal::user("CN=ann"));
                let facts = ConnectionFacts {
                    certificate: (*proof == certificate).then_some(owner),
                    ..facts(true)
                };
                check_admission(&terms, &facts, proof).is_ok()
            })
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
