//! The certificate, its key and the authorities, read from their files and checked against each other.

use super::contents::{Contents, TlsError};
use super::warnings;
use crate::config::start::{ClientCertificates, TlsFiles};
use logd_crypto::{FormatError, Identity, IdentityError, RevocationLists, Secret, TrustStore};
use logd_proto::pem::PemError;
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, X25519};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{NoClientAuth, ParsedCertificate};
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig, SupportedCipherSuite};
use std::sync::{Arc, LazyLock};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The shared provider, with the preferences of a server.
static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let mut provider = Arc::unwrap_or_clone(logd_crypto::provider());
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

/// Everything that connections need. Immutable: other contents make a new one, with new sessions, so that nobody
/// resumes one whose authority has been taken away.
pub struct Material {
    pub(super) contents: Contents,
    /// This broker's certificate, then the intermediate ones.
    pub chain: Vec<CertificateDer<'static>>,
    identity: Identity,
    pub(super) trust: Option<TrustStore>,
    /// `None` unless `tls.crl_file` is set.
    pub(super) revocations: Option<Arc<RevocationLists>>,
    without_certificates: Arc<ServerConfig>,
    requested: Option<Arc<ServerConfig>>,
    required: Option<Arc<ServerConfig>>,
    /// For brokers among themselves, which speak HTTP/2.
    of_brokers: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// When the certificate or a CA above it expires, in seconds since the epoch.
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

impl Material {
    /// # Errors
    /// A file that cannot be read, or does not fit the others.
    pub fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        Self::new(files, Contents::read(files)?, None)
    }

    /// Opening a keystore can take seconds of CPU time.
    pub(super) fn new(
        files: &TlsFiles,
        contents: Contents,
        revocations: Option<Arc<RevocationLists>>,
    ) -> Result<Self, TlsError> {
        let (identity, trust) = (identity(files, &contents)?, trust_store(files, &contents)?);
        Self::build(files, contents, identity, trust, revocations)
    }

    /// The same certificate and CAs, with other revocation lists.
    ///
    /// # Errors
    /// If rustls rejects the configuration.
    pub fn with_revocations(
        &self,
        files: &TlsFiles,
        revocations: Arc<RevocationLists>,
    ) -> Result<Self, TlsError> {
        Self::build(
            files,
            self.contents.clone(),
            self.identity.clone(),
            self.trust.clone(),
            Some(revocations),
        )
    }

    fn build(
        files: &TlsFiles,
        contents: Contents,
        identity: Identity,
        trust: Option<TrustStore>,
        revocations: Option<Arc<RevocationLists>>,
    ) -> Result<Self, TlsError> {
        let trust =
            trust.map(|trust| trust.with_revocations(revocations.clone().unwrap_or_default()));
        let unusable = |why: rustls::Error| TlsError::new(&files.cert, why);
        let server = |clients| {
            let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(clients)
                .with_cert_resolver(identity.resolver());
            config.ignore_client_order = true;
            Ok::<_, rustls::Error>(Arc::new(config))
        };
        let asking = |optional| {
            let config = trust.as_ref().map(|t| server(t.client_verifier(optional)?));
            config.transpose().map_err(unusable)
        };
        let (requested, required) = (asking(true)?, asking(false)?);
        let without_certificates = server(Arc::new(NoClientAuth)).map_err(unusable)?;
        let mut of_brokers = required.as_deref().unwrap_or(&without_certificates).clone();
        of_brokers.alpn_protocols = vec![HTTP_2.to_vec()];
        let client = client(&identity, trust.as_ref()).map_err(unusable)?;

        let chain = identity.chain().to_vec();
        let leaf = chain.first().map_or(&[][..], |leaf| &leaf[..]);
        let (_, leaf) =
            X509Certificate::from_der(leaf).map_err(|why| TlsError::new(&files.cert, why))?;
        let names = host_names(&leaf);
        let trusted = trust.as_ref().map_or(&[][..], TrustStore::certificates);
        let expires = logd_crypto::chain_expiration(&chain, trusted)
            .unwrap_or(leaf.validity().not_after.timestamp());
        let mut warnings = Vec::from_iter(warnings::of_certificate(files, &leaf, &names));
        if let Some(trust) = &trust {
            warnings.extend(warnings::of_ca_file(files, trust, &chain));
        }
        Ok(Self {
            without_certificates,
            of_brokers: Arc::new(of_brokers),
            client: Arc::new(client),
            requested,
            required,
            warnings,
            contents,
            chain,
            identity,
            trust,
            revocations,
            expires,
            names,
        })
    }

    /// The CAs of `ca_file`.
    pub fn trusted(&self) -> &[CertificateDer<'static>] {
        self.trust.as_ref().map_or(&[], TrustStore::certificates)
    }

    /// Whether the first certificate of `chain`, or a CA above it, is revoked.
    pub(super) fn revokes(&self, chain: &[CertificateDer<'_>]) -> bool {
        let (Some(trust), [leaf, intermediates @ ..]) = (&self.trust, chain) else {
            return false;
        };
        trust.revokes(leaf, intermediates)
    }

    /// As [`Material::revokes`], for an open connection. That can outlive its CA, whose successor then revokes its key.
    pub(super) fn ends_connection(&self, chain: &[CertificateDer<'_>]) -> bool {
        let is_mentioned = self
            .revocations
            .as_ref()
            .is_some_and(|lists| chain.iter().any(|certificate| lists.mentions(certificate)));
        self.revokes(chain)
            || is_mentioned && logd_crypto::trusted_issuer(chain, self.trusted()).is_none()
    }

    /// Whether a client that connects to this host finds it among the certificate's subject alternative names.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let name = ServerName::try_from(host.trim_matches(['[', ']']));
        let leaf = self.chain.first().map(ParsedCertificate::try_from);
        matches!((leaf, name), (Some(Ok(leaf)), Ok(name)) if verify_server_name(&leaf, &name).is_ok())
    }

    /// How a listener that asks for certificates in this way answers TLS.
    pub(super) fn server(&self, asked: ClientCertificates) -> Arc<ServerConfig> {
        let asking = match asked {
            ClientCertificates::None => None,
            ClientCertificates::Requested => self.requested.as_ref(),
            ClientCertificates::Required => self.required.as_ref(),
        };
        // The settings are checked: who asks for certificates has authorities.
        asking.unwrap_or(&self.without_certificates).clone()
    }

    /// How the broker-to-broker port answers TLS.
    pub(super) fn server_of_brokers(&self) -> Arc<ServerConfig> {
        self.of_brokers.clone()
    }

    /// How other brokers are dialled.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.client.clone()
    }
}

fn identity(files: &TlsFiles, contents: &Contents) -> Result<Identity, TlsError> {
    let password = contents.key_password.as_ref().map(Secret::expose);
    Identity::parse(&contents.cert, &contents.key, password).map_err(|error| match error {
        IdentityError::Certificate(why) => TlsError::new(&files.cert, why),
        IdentityError::Key(why) => {
            let setting = match &why {
                FormatError::MissingPassword | FormatError::WrongPassword => "key_password_file",
                FormatError::Pem(PemError::Missing { .. }) | FormatError::SeparateKey => "key_file",
                FormatError::KeyMismatch => "cert_file",
                _ => return TlsError::new(&files.key, why),
            };
            TlsError::new(
                &files.key,
                format!("{why} (see {})", files.setting(setting)),
            )
        }
    })
}

/// Intermediate certificates in the file count as authorities, because some clients do not send theirs.
fn trust_store(files: &TlsFiles, contents: &Contents) -> Result<Option<TrustStore>, TlsError> {
    let Some(path) = &files.ca else {
        return Ok(None);
    };
    let password = contents.ca_password.as_ref().map(Secret::expose);
    let why = match TrustStore::parse(&contents.ca, password) {
        // Only the lists in tls.crl_file end open connections, survive a damaged file, and have an alert.
        Ok(trust) if trust.has_revocation_lists() => {
            "it has a revocation list: move that to the file in tls.crl_file".to_owned()
        }
        Ok(trust) if trust.skipped() == 0 => return Ok(Some(trust)),
        Ok(_) => "an authority cannot be used: its certificate cannot be parsed".to_owned(),
        Err(why @ (FormatError::MissingPassword | FormatError::WrongPassword)) => {
            format!("{why} (see {})", files.setting("ca_password_file"))
        }
        Err(why) => why.to_string(),
    };
    Err(TlsError::new(path, why))
}

/// Without a trust store, no other broker is trusted.
fn client(identity: &Identity, trust: Option<&TrustStore>) -> Result<ClientConfig, rustls::Error> {
    let builder = match trust {
        Some(trust) => trust.client_config()?,
        None => ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(RootCertStore::empty()),
    };
    let mut config = builder.with_client_cert_resolver(identity.resolver());
    config.alpn_protocols = vec![HTTP_2.to_vec()];
    Ok(config)
}

/// The DNS names and IP addresses among the subject alternative names.
fn host_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.map(|names| names.value.general_names.iter());
    let names = names.into_iter().flatten().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => address(bytes),
        _ => None,
    });
    names.collect()
}

fn address(bytes: &[u8]) -> Option<String> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(std::net::Ipv4Addr::from(four).to_string());
    }
    let sixteen = <[u8; 16]>::try_from(bytes).ok()?;
    Some(std::net::Ipv6Addr::from(sixteen).to_string())
}
