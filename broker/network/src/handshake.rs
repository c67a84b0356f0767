//! Turns an accepted socket into a stream: detects TLS, performs its handshake and checks the
//! client's certificate. Passwords are checked in `login`.
//!
//! A client that uses the wrong protocol gets no reply that it could misread, and the log says
//! which setting to change.

use logd_base::access::Principal;
use logd_base::config::start::{ClientCertificates, ListenerSecurity, TlsMode};
use logd_base::login::{Access, Admission, ConnectionFacts, PortKind, Refusal};
use logd_base::metrics;
use logd_base::tls::{Certificates, Stream, speaks_tls};
use std::error::Error as _;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The time limit for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Detects TLS and performs its handshake, by the current settings of a listener.
#[derive(Debug, Clone)]
pub struct Handshaker {
    pub port: PortKind,
    /// Dynamic configuration, which applies to the next handshake.
    pub admission: watch::Receiver<Arc<Admission>>,
    /// Without certificates, the listener cannot offer TLS.
    pub certificates: Option<Certificates>,
}

/// A client whose stream is ready.
pub struct ClientStream {
    pub stream: Stream,
    pub facts: ConnectionFacts,
    pub certificate_principal: Option<Principal>,
}

#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("nothing came")]
    Silent,
    #[error(
        "a client without TLS spoke to a listener that has it (in Kafka's clients: security.protocol=SSL or SASL_SSL)"
    )]
    Plain,
    #[error("the TLS handshake took too long")]
    Timeout,
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl Handshaker {
    /// Whether a client must begin with TLS or a login.
    pub fn is_required(&self) -> bool {
        let security = &self.admission.borrow().terms;
        security.required
            || security.tls == TlsMode::On
            || security.client_certificates == ClientCertificates::Required
    }

    pub async fn handshake(
        &self,
        socket: TcpStream,
        peer: IpAddr,
        first_byte_timeout: Duration,
    ) -> Result<ClientStream, HandshakeError> {
        let admission = self.admission.borrow().clone();
        let security = &admission.terms;
        let stream = self.negotiate(socket, security, first_byte_timeout).await?;
        let (encrypted, certificate) = (!matches!(stream, Stream::Plain(_)), stream.certificate());
        let certificate = certificate.map(|der| &der[..]);
        let facts = admission
            .logins
            .connection_facts(peer, encrypted, certificate);
        let certificate_principal = match self.port.decide(security, &facts) {
            Ok(Access::Certified(owner)) => Some(owner),
            Ok(Access::Anonymous | Access::CredentialsRequired) => None,
            Err(Refusal::TlsRequired) => return Err(HandshakeError::Plain),
            Err(refusal) => return Err(refusal.into()),
        };
        Ok(ClientStream {
            stream,
            facts,
            certificate_principal,
        })
    }

    /// Performs a TLS handshake if the listener supports TLS and the client starts one.
    async fn negotiate(
        &self,
        socket: TcpStream,
        security: &ListenerSecurity,
        first_byte_timeout: Duration,
    ) -> Result<Stream, HandshakeError> {
        let certificates = self.certificates.as_ref();
        let (Some(certificates), true) = (certificates, security.tls != TlsMode::Off) else {
            return Ok(Stream::Plain(socket));
        };
        match tokio::time::timeout(first_byte_timeout, speaks_tls(&socket)).await {
            Ok(Ok(true)) => {}
            Ok(Ok(false)) => return Ok(Stream::Plain(socket)),
            _ => return Err(HandshakeError::Silent),
        }
        let acceptor = certificates.acceptor(security.client_certificates);
        let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket)).await;
        let failed = |why| {
            metrics::tls_handshake_failed();
            why
        };
        let stream = accepted.map_err(|_| failed(HandshakeError::Timeout))?;
        let stream = stream
            .map_err(|error| failed(HandshakeError::Handshake(describe_tls_error(&error))))?;
        Ok(stream.for_frames())
    }
}

/// Why a handshake failed, and what to do about the causes that are common.
fn describe_tls_error(error: &io::Error) -> String {
    use rustls::{AlertDescription as Alert, CertificateError, Error};
    if let Some(rejection) = logd_crypto::Rejection::of_stream(error) {
        return format!("the client's certificate {rejection}");
    }
    let inner = error.get_ref().and_then(|e| e.downcast_ref::<Error>());
    let hint = match inner {
        Some(Error::InvalidCertificate(why)) => match why {
            CertificateError::UnknownIssuer => {
                "the authority of the client's certificate is not in this listener's ca_file or, without one, in tls.ca_file, or certificates between them are missing"
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "the client's certificate has expired"
            }
            _ => "the client's certificate cannot be used",
        },
        Some(Error::AlertReceived(
            Alert::UnknownCA | Alert::BadCertificate | Alert::CertificateUnknown,
        )) => {
            "the client does not trust this broker's certificate: give it the authority (ssl.truststore.location, \
             ssl.ca.location), and a certificate that names the host that it connects to"
        }
        Some(Error::NoCertificatesPresented) => {
            "the client showed no certificate, which this listener requires (ssl.keystore.location)"
        }
        _ => return error.source().map_or(error.to_string(), |s| s.to_string()),
    };
    format!("{hint} ({error})")
}
