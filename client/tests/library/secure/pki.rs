//! Certificates for one test.

#![allow(
    deprecated,
    reason = "rustls would rather have a provider that brings a large C library"
)]

use std::sync::Arc;
use std::time::Duration;

use logd_client::Tls;
use logd_proto::pem;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A certificate authority for one test.
pub struct Pki {
    authority: CertifiedIssuer<'static, KeyPair>,
}

impl Pki {
    pub fn new() -> Pki {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let authority = CertifiedIssuer::self_signed(params, key);
        Pki {
            authority: authority.expect("an authority"),
        }
    }

    /// What its clients trust.
    pub fn tls(&self) -> Tls {
        Tls::new(self.authority.pem().as_bytes()).expect("an authority")
    }

    fn issue(&self, params: CertificateParams) -> (String, String) {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.authority);
        (
            certificate.expect("a certificate").pem(),
            key.serialize_pem(),
        )
    }

    pub fn user(&self, name: &str) -> (String, String) {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        self.issue(params)
    }

    fn broker(names: &[&str]) -> CertificateParams {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        CertificateParams::new(names).expect("names")
    }

    pub fn server(&self, names: &[&str]) -> Arc<ServerConfig> {
        self.serving(Pki::broker(names), false)
    }

    /// A server configuration that requires a client certificate.
    pub fn mtls_server(&self, names: &[&str]) -> Arc<ServerConfig> {
        self.serving(Pki::broker(names), true)
    }

    /// A server configuration whose certificate expired yesterday.
    pub fn expired(&self, names: &[&str]) -> Arc<ServerConfig> {
        let mut params = Pki::broker(names);
        let now = std::time::UNIX_EPOCH.elapsed().expect("a time after 1970");
        params.not_after = date_time_ymd(1970, 1, 1) + now - DAY - DAY / 2;
        self.serving(params, false)
    }

    fn serving(
        &self,
        params: CertificateParams,
        requires_client_certificate: bool,
    ) -> Arc<ServerConfig> {
        let provider = Arc::new(ring::default_provider());
        let (certificate, key) = self.issue(params);
        let chain = pem::certificates(certificate.as_bytes()).expect("a certificate");
        let key = pem::private_key(key.as_bytes()).expect("a key");
        let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let config = config.with_safe_default_protocol_versions();
        let config = config.expect("versions");
        let config = match requires_client_certificate {
            false => config.with_no_client_auth(),
            true => {
                let mut trusted = RootCertStore::empty();
                trusted
                    .add(self.authority.der().clone())
                    .expect("an authority");
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(trusted.into(), provider);
                config.with_client_cert_verifier(verifier.build().expect("a verifier"))
            }
        };
        Arc::new(config.with_single_cert(chain, key).expect("a pair"))
    }
}
