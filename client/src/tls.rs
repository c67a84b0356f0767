//! TLS: whom this client trusts, what it shows of itself, and the streams that come of it.
//!
//! Promise: a broker's certificate must name the host that was dialled, and come from one of the authorities that the
//! caller gave; there is no switch that turns that off. What is wrong is said in words ([`TlsError`]).
//! Invariant: the cryptography is named here. rustls would panic if a program's crates brought two.
//!
//! Not here: passwords ([`crate::Login`]).

use std::fmt;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use logd_proto::pem;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, ClientConfig, Error, RootCertStore,
};

use crate::dialer::Dialer;
use crate::error::{RequestError, TlsError, TlsFileError};

/// Names of the files in a folder that `logctl ca issue` has made.
const AUTHORITIES: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// A client's TLS configuration. Cheap to clone; clones resume each other's sessions.
///
/// ```no_run
/// use logd_client::{Client, Tls};
///
/// # async fn connected() -> Result<(), Box<dyn std::error::Error>> {
/// let tls = Tls::read("pki/shop")?;
/// let client = Client::builder(["kafka-1:9092"]).tls(tls).connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Tls {
    authorities: Arc<RootCertStore>,
    config: Arc<ClientConfig>,
    shows_certificate: bool,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("authorities", &self.authorities.len())
            .field("shows_certificate", &self.shows_certificate)
            .finish_non_exhaustive()
    }
}

#[expect(
    deprecated,
    reason = "rustls would rather have the one with post-quantum exchanges, which brings a large C library"
)]
pub(crate) fn cryptography() -> CryptoProvider {
    CryptoProvider {
        // By default the slowest comes first, and the first is what brokers are offered.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..ring::default_provider()
    }
}

impl Tls {
    /// Loads a PEM file of CA certificates, or a directory as written by `logctl ca issue`: `ca.crt` and, for mTLS,
    /// the client's `tls.crt` and `tls.key`.
    ///
    /// # Errors
    /// Fails with the path of the file that is missing or unusable.
    pub fn read(path: impl AsRef<Path>) -> Result<Tls, TlsFileError> {
        let path = path.as_ref();
        if !path.is_dir() {
            let tls = Tls::new(&contents(path)?);
            return tls.map_err(|error| error.of(path));
        }
        let authorities = path.join(AUTHORITIES);
        let tls = Tls::new(&contents(&authorities)?).map_err(|error| error.of(&authorities))?;
        let (certificate, key) = (path.join(CERTIFICATE), path.join(KEY));
        if !certificate.exists() && !key.exists() {
            return Ok(tls);
        }
        let shown = (contents(&certificate)?, contents(&key)?);
        let tls = tls.certificate(&shown.0, &shown.1);
        tls.map_err(|error| match error {
            TlsFileError::Key(_) => error.of(&key),
            _ => error.of(&certificate),
        })
    }

    /// Trusts these PEM-encoded certificate authorities (`ssl.truststore.certificates`).
    /// `/etc/ssl/certs/ca-certificates.crt` holds the public ones.
    ///
    /// # Errors
    /// Fails if the input contains no certificate.
    pub fn new(authorities: &[u8]) -> Result<Tls, TlsFileError> {
        let found = pem::certificates(authorities).map_err(TlsFileError::Certificate)?;
        let mut trusted = RootCertStore::empty();
        // Bundles of an operating system may have a few that nobody can read any more.
        let (usable, skipped) = trusted.add_parsable_certificates(found);
        if usable == 0 {
            return Err(TlsFileError::Unusable(
                "no certificate in it can be read".to_owned(),
            ));
        }
        if skipped > 0 {
            tracing::warn!(
                skipped,
                usable,
                "some CA certificates cannot be parsed and are not trusted"
            );
        }
        let authorities = Arc::new(trusted);
        Ok(Tls {
            config: Arc::new(config(&authorities, None)?),
            authorities,
            shows_certificate: false,
        })
    }

    /// Sets the client certificate and key for mTLS (`ssl.keystore.certificate.chain`, `ssl.keystore.key`). Both are
    /// PEM; intermediate certificates follow the client's own.
    ///
    /// # Errors
    /// Fails if either cannot be parsed or the key does not match the certificate.
    pub fn certificate(self, certificate: &[u8], key: &[u8]) -> Result<Tls, TlsFileError> {
        let chain = pem::certificates(certificate).map_err(TlsFileError::Certificate)?;
        let key = pem::private_key(key).map_err(TlsFileError::Key)?;
        Ok(Tls {
            config: Arc::new(config(&self.authorities, Some((chain, key)))?),
            shows_certificate: true,
            ..self
        })
    }

    /// Trusts the same authorities, but presents no client certificate and resumes none of this client's sessions.
    ///
    /// # Errors
    /// If the TLS library rejects the configuration.
    pub fn without_certificate(&self) -> Result<Tls, TlsFileError> {
        Ok(Tls {
            config: Arc::new(config(&self.authorities, None)?),
            authorities: Arc::clone(&self.authorities),
            shows_certificate: false,
        })
    }

    /// Opens a TLS connection for another ALPN protocol, such as `h2` for gRPC.
    ///
    /// # Errors
    /// Fails if `addr` (`host:port`) is unreachable, or if the handshake or certificate verification fails.
    pub async fn connect(
        &self,
        addr: &str,
        protocol: &str,
        timeout: Duration,
    ) -> Result<TlsStream<TcpStream>, RequestError> {
        let mut config = (*self.config).clone();
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let config = Arc::new(config);
        let opening = async { handshake(config, addr, dial(addr).await?).await };
        within(timeout, addr, opening).await
    }
}

/// A certificate with those behind it, and its key.
type Shown = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn config(
    authorities: &Arc<RootCertStore>,
    shown: Option<Shown>,
) -> Result<ClientConfig, TlsFileError> {
    let unusable = |error: Error| TlsFileError::Unusable(said(&error));
    let config = ClientConfig::builder_with_provider(Arc::new(cryptography()))
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_root_certificates(Arc::clone(authorities));
    match shown {
        None => Ok(config.with_no_client_auth()),
        Some((chain, key)) => config.with_client_auth_cert(chain, key).map_err(unusable),
    }
}

fn contents(path: &Path) -> Result<Vec<u8>, TlsFileError> {
    fs::read(path).map_err(|source| TlsFileError::Read {
        path: path.to_owned(),
        source: Arc::new(source),
    })
}

/// A stream to a broker.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    InProcess(tokio::io::DuplexStream),
}

/// Connects to a broker, with TLS if the client was given any.
pub(crate) async fn open(
    addr: &str,
    tls: Option<&Tls>,
    timeout: Duration,
) -> Result<Stream, RequestError> {
    let opening = async {
        let stream = dial(addr).await?;
        let Some(tls) = tls else {
            return Ok(Stream::Plain(stream));
        };
        let stream = handshake(Arc::clone(&tls.config), addr, stream).await?;
        Ok(Stream::Tls(Box::new(stream)))
    };
    within(timeout, addr, opening).await
}

pub(crate) async fn open_in_process(
    addr: &str,
    dialer: &Dialer,
    timeout: Duration,
) -> Result<Stream, RequestError> {
    let opening = async { (dialer.0)(addr).await.map_err(|e| unreachable(addr, e)) };
    within(timeout, addr, opening).await.map(Stream::InProcess)
}

async fn within<T>(
    timeout: Duration,
    addr: &str,
    opening: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    let opened = tokio::time::timeout(timeout, opening).await;
    opened.unwrap_or_else(|_| Err(unreachable(addr, io::ErrorKind::TimedOut.into())))
}

fn unreachable(addr: &str, source: io::Error) -> RequestError {
    RequestError::Connect {
        addr: addr.into(),
        source: Arc::new(source),
    }
}

async fn dial(addr: &str) -> Result<TcpStream, RequestError> {
    let failed = |source| unreachable(addr, source);
    let stream = TcpStream::connect(addr).await.map_err(failed)?;
    // A request is written whole; waiting to fill a packet would only add latency.
    stream.set_nodelay(true).map_err(failed)?;
    Ok(stream)
}

async fn handshake(
    config: Arc<ClientConfig>,
    addr: &str,
    stream: TcpStream,
) -> Result<TlsStream<TcpStream>, RequestError> {
    let failed = |source| RequestError::Tls {
        addr: addr.into(),
        source,
    };
    let host = host_of(addr);
    let name = ServerName::try_from(host.to_owned());
    let name = name.map_err(|_| failed(TlsError::NoName(host.to_owned())))?;
    let connected = TlsConnector::from(config).connect(name, stream).await;
    connected.map_err(|error| failed(why(&error).unwrap_or(TlsError::HungUp)))
}

/// The host in `host:port` and `[::1]:port`.
fn host_of(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    bare.unwrap_or(host)
}

/// What is wrong with TLS, if that is why a stream failed.
pub(crate) fn why(error: &io::Error) -> Option<TlsError> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    Some(match error {
        Error::InvalidMessage(_) => TlsError::NotSpoken,
        Error::InvalidCertificate(error) => of_certificate(error),
        Error::AlertReceived(alert) => of_alert(*alert),
        other => TlsError::Other(said(other)),
    })
}

fn of_certificate(error: &CertificateError) -> TlsError {
    const DAY: u64 = 24 * 60 * 60;
    match error {
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => TlsError::OtherName {
            host: expected.to_str().into_owned(),
            names: presented.iter().filter_map(|name| readable(name)).collect(),
        },
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            TlsError::UnknownAuthority
        }
        CertificateError::ExpiredContext { time, not_after } => TlsError::Expired {
            days: time.as_secs().saturating_sub(not_after.as_secs()) / DAY,
        },
        CertificateError::Expired => TlsError::Expired { days: 0 },
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            TlsError::NotValidYet
        }
        other => {
            let said = format!("{other:?}");
            // What webpki calls two frequent mistakes with openssl.
            match () {
                () if said.contains("UnsupportedCertVersion") => TlsError::Version1,
                () if said.contains("CaUsedAsEndEntity") => TlsError::AuthorityItself,
                () => TlsError::Other(format!("its certificate cannot be used: {said}")),
            }
        }
    }
}

/// `DnsName("kafka-1")` as `kafka-1`. Names for other purposes than finding a host are left out.
fn readable(name: &str) -> Option<String> {
    let name = name
        .strip_prefix("DnsName(")
        .or_else(|| name.strip_prefix("IpAddress("))?;
    Some(name.trim_end_matches(')').trim_matches('"').to_owned())
}

/// What a broker says of this client before it hangs up.
fn of_alert(alert: AlertDescription) -> TlsError {
    use AlertDescription as Alert;
    TlsError::Refused(match alert {
        Alert::CertificateRequired | Alert::NoCertificate => {
            "it requires a client certificate (mTLS)".to_owned()
        }
        Alert::UnknownCA => "it does not trust the CA of this client's certificate".to_owned(),
        Alert::CertificateExpired => "this client's certificate has expired".to_owned(),
        Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateUnknown
        | Alert::CertificateRevoked
        | Alert::AccessDenied => {
            format!("it does not accept this client's certificate ({alert:?})")
        }
        // Before TLS 1.3 that is also how a missing certificate is told.
        Alert::HandshakeFailure => {
            "it requires a client certificate, or other cipher suites".to_owned()
        }
        Alert::ProtocolVersion => "it supports neither TLS 1.2 nor 1.3".to_owned(),
        other => format!("{other:?}"),
    })
}

fn said(error: &Error) -> String {
    match error {
        Error::InconsistentKeys(_) => "the key does not belong to the certificate".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_an_address_is_what_a_certificate_must_name() {
        assert_eq!(host_of("kafka-1:9092"), "kafka-1");
        assert_eq!(host_of("[::1]:9092"), "::1");
        assert_eq!(host_of("10.0.0.1:9092"), "10.0.0.1");
    }

    #[test]
    fn names_are_shown_as_people_write_them() {
        assert_eq!(readable("DnsName(\"a.b\")").as_deref(), Some("a.b"));
        assert_eq!(readable("IpAddress(10.0.0.1)").as_deref(), Some("10.0.0.1"));
        assert_eq!(
            readable("UniformResourceIdentifier(\"logd://broker/a\")"),
            None
        );
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named_with_what_to_do() {
        let folder = tempfile::tempdir().unwrap();
        let missing = Tls::read(folder.path()).unwrap_err().to_string();
        assert!(missing.contains("ca.crt"), "{missing}");
        let file = folder.path().join("store.jks");
        fs::write(&file, [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2]).unwrap();
        let said = Tls::read(&file).unwrap_err().to_string();
        assert!(
            said.contains("store.jks: ") && said.contains("keytool"),
            "{said}"
        );
    }
}
