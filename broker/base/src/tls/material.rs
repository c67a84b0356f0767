//! The certificate, its key and the authorities, read from their files and checked against each other.

use crate::config::start::{ClientCertificates, TlsFiles};
use logd_proto::pem;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, X25519};
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig, SupportedCipherSuite};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// Two providers in one program make rustls panic when it is to choose.
#[allow(
    deprecated,
    reason = "the other provider has an exchange of keys that quantum computers could not break, and takes a minute more to build"
)]
pub(super) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let mut provider = rustls::crypto::ring::default_provider();
    // Nobody breaks 128 bits either, and they cost less.
    let has_long_keys = |suite: &SupportedCipherSuite| {
        matches!(
            suite.suite(),
            CipherSuite::TLS13_AES_256_GCM_SHA384
                | CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
                | CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
        )
    };
    provider.cipher_suites.sort_by_key(has_long_keys);
    // rustls would choose the third, P-384, wherever a client has it, and it takes half of the time of a login. Everybody who
    // speaks TLS 1.3 has P-256.
    provider.kx_groups = vec![X25519, SECP256R1];
    Arc::new(provider)
});

/// What gRPC speaks, as TLS names it.
const HTTP_2: &[u8] = b"h2";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct TlsError {
    pub path: PathBuf,
    pub why: String,
}

/// What the files held when they were read.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Contents {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
}

/// Everything that connections need. Immutable: other contents make a new one, with new sessions, so that nobody
/// resumes one whose authority has been taken away.
pub struct Material {
    pub(super) contents: Contents,
    /// This broker's certificate, then the intermediate ones.
    pub chain: Vec<CertificateDer<'static>>,
    pub(super) roots: Arc<RootCertStore>,
    without_certificates: Arc<ServerConfig>,
    requested: Option<Arc<ServerConfig>>,
    required: Option<Arc<ServerConfig>>,
    /// For brokers among themselves, which speak HTTP/2.
    of_brokers: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// When the certificate expires, in seconds since the epoch.
    pub expires: i64,
    /// The names that the certificate is for.
    pub names: Vec<String>,
    /// What will probably not work as intended.
    pub warnings: Vec<String>,
}

impl std::fmt::Debug for Material {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Material")
            .field("names", &self.names)
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|error| wrong(path, error))
}

fn wrong(path: &Path, why: impl std::fmt::Display) -> TlsError {
    TlsError {
        path: path.to_owned(),
        why: why.to_string(),
    }
}

impl Contents {
    pub(super) fn with_ca_of(&self, other: Self) -> Self {
        Self {
            cert: self.cert.clone(),
            key: self.key.clone(),
            ca: other.ca,
        }
    }

    pub(super) fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        Ok(Self {
            cert: read(&files.cert)?,
            key: read(&files.key)?,
            ca: files
                .ca
                .as_deref()
                .map(read)
                .transpose()?
                .unwrap_or_default(),
        })
    }
}

impl Material {
    /// # Errors
    /// A file that cannot be read, or does not fit the others.
    pub fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        Self::new(files, Contents::read(files)?)
    }

    pub(super) fn new(files: &TlsFiles, contents: Contents) -> Result<Self, TlsError> {
        let chain = pem::certificates(&contents.cert).map_err(|why| wrong(&files.cert, why))?;
        let key = pem::private_key(&contents.key).map_err(|why| wrong(&files.key, why))?;
        if PROVIDER
            .key_provider
            .load_private_key(key.clone_key())
            .is_err()
        {
            let why = "the key is damaged or of an unsupported type, such as P-521: use RSA (2048 to 4096 bits), P-256, P-384 or Ed25519";
            return Err(wrong(&files.key, why));
        }
        let authorities = match &files.ca {
            Some(path) => pem::certificates(&contents.ca).map_err(|why| wrong(path, why))?,
            None => Vec::new(),
        };
        let leaf = chain.first();
        let leaf = leaf.ok_or_else(|| wrong(&files.cert, "there is no certificate in it"))?;
        let (names, expires) = about(leaf).map_err(|why| wrong(&files.cert, why))?;
        let server = |clients: Option<Arc<dyn rustls::server::danger::ClientCertVerifier>>| {
            let config = ServerConfig::builder_with_provider(PROVIDER.clone())
                .with_safe_default_protocol_versions()
                .map_err(|why| wrong(&files.cert, why))?;
            let config = match clients {
                Some(clients) => config.with_client_cert_verifier(clients),
                None => config.with_no_client_auth(),
            };
            config
                .with_single_cert(chain.clone(), key.clone_key())
                .map(|mut config| {
                    config.ignore_client_order = true;
                    Arc::new(config)
                })
                .map_err(|why| match why {
                    rustls::Error::InconsistentKeys(_) => wrong(
                        &files.key,
                        "the key does not belong to the certificate in tls.cert_file",
                    ),
                    why => wrong(&files.cert, why),
                })
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        let roots = Arc::new(roots);
        let mut client = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_safe_default_protocol_versions()
            .map_err(|why| wrong(&files.cert, why))?
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(|why| wrong(&files.cert, why))?;
        client.alpn_protocols = vec![HTTP_2.to_vec()];
        let (requested, required) = match &files.ca {
            Some(path) => {
                let clients =
                    |optional| clients(&authorities, optional).map_err(|w| wrong(path, w));
                (
                    Some(server(Some(clients(true)?))?),
                    Some(server(Some(clients(false)?))?),
                )
            }
            None => (None, None),
        };
        let without_certificates = server(None)?;
        let mut of_brokers = required.as_deref().unwrap_or(&without_certificates).clone();
        of_brokers.alpn_protocols = vec![HTTP_2.to_vec()];
        Ok(Self {
            without_certificates,
            of_brokers: Arc::new(of_brokers),
            client: Arc::new(client),
            requested,
            required,
            warnings: chain_warning(&chain, &authorities)
                .into_iter()
                .chain(crl_warning(&contents.ca))
                .collect(),
            contents,
            chain,
            roots,
            expires,
            names,
        })
    }

    /// How a listener that asks for certificates in this way answers TLS.
    pub fn server(&self, asked: ClientCertificates) -> Arc<ServerConfig> {
        let asking = match asked {
            ClientCertificates::None => None,
            ClientCertificates::Requested => self.requested.as_ref(),
            ClientCertificates::Required => self.required.as_ref(),
        };
        // The settings are checked: who asks for certificates has authorities.
        asking.unwrap_or(&self.without_certificates).clone()
    }

    /// How the broker-to-broker port answers TLS.
    pub fn server_of_brokers(&self) -> Arc<ServerConfig> {
        self.of_brokers.clone()
    }

    /// How the operators' HTTP port answers TLS.
    pub fn server_of_web(&self) -> Arc<ServerConfig> {
        self.without_certificates.clone()
    }

    /// How other brokers are dialled.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.client.clone()
    }
}

/// Checks certificates of clients. Intermediate ones among the authorities count as authorities, because some clients
/// do not send theirs.
fn clients(
    authorities: &[CertificateDer<'static>],
    optional: bool,
) -> Result<Arc<dyn rustls::server::danger::ClientCertVerifier>, String> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        let added = roots.add(authority.clone());
        added.map_err(|why| format!("an authority cannot be used: {why}"))?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), PROVIDER.clone());
    let builder = match optional {
        true => builder.allow_unauthenticated(),
        false => builder,
    };
    let verifier = builder.build().map_err(|why| why.to_string())?;
    Ok(verifier)
}

/// The names that a certificate is for, and when it expires.
fn about(certificate: &CertificateDer<'_>) -> Result<(Vec<String>, i64), String> {
    let parsed = X509Certificate::from_der(certificate).map_err(|why| why.to_string())?;
    let certificate = parsed.1;
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.map(|names| names.value.general_names.iter());
    let names = names.into_iter().flatten().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => address(bytes),
        _ => None,
    });
    Ok((
        names.collect(),
        certificate.validity().not_after.timestamp(),
    ))
}

fn address(bytes: &[u8]) -> Option<String> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(std::net::Ipv4Addr::from(four).to_string());
    }
    let sixteen = <[u8; 16]>::try_from(bytes).ok()?;
    Some(std::net::Ipv6Addr::from(sixteen).to_string())
}

fn crl_warning(ca_file: &[u8]) -> Option<String> {
    let has_crl = String::from_utf8_lossy(ca_file).contains("-----BEGIN X509 CRL-----");
    has_crl.then(|| {
        "the revocation list in tls.ca_file is ignored, so revoked certificates are accepted: deny their principals by ACL, \
         or replace the CA".to_owned()
    })
}

/// Clients that know only the root need all certificates between it and the broker's own.
fn chain_warning(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
) -> Option<String> {
    let parsed = |der: &CertificateDer<'static>| {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let ends = (certificate.issuer(), certificate.subject());
        Some((ends.0.as_raw().to_vec(), ends.1.as_raw().to_vec()))
    };
    let (issuer, subject) = parsed(chain.last()?)?;
    let known = authorities.iter().filter_map(parsed);
    let leads_to_one = issuer == subject || known.map(|(_, s)| s).any(|s| s == issuer);
    (!authorities.is_empty() && !leads_to_one).then(|| {
        "the certificates in tls.cert_file do not chain to a CA in tls.ca_file: clients that trust only that CA \
         will refuse this broker; append the intermediate certificates to tls.cert_file"
            .to_owned()
    })
}
