//! An authority for one test, folders with what it signs (as `logctl ca issue` makes them), and how they are used.

use super::{LOG, PATIENCE};
use crate::common::until;
use logd_client::Tls;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
    SanType,
};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// Who may do everything at a closed broker.
pub const ADMIN: &str = "admin";

pub struct Pki {
    folder: tempfile::TempDir,
    pub authority: CertifiedIssuer<'static, KeyPair>,
}

impl Pki {
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let authority = CertifiedIssuer::self_signed(params, key);
        Self {
            folder: tempfile::tempdir().expect("a folder"),
            authority: authority.expect("an authority"),
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A broker of this machine, as `rpc.peers` knows one.
    pub fn broker(&self, name: &str) -> PathBuf {
        let identity = format!("logd://broker/{name}");
        let names = [
            SanType::IpAddress([127, 0, 0, 1].into()),
            SanType::DnsName("localhost".try_into().expect("a name")),
            SanType::URI(identity.try_into().expect("a name")),
        ];
        self.issue(name, name, &names)
    }

    /// Issues the certificate once: rewriting its files would race with a client that is reading them.
    pub fn user(&self, name: &str) -> PathBuf {
        match self.path(name) {
            issued if issued.exists() => issued,
            _ => self.issue(name, name, &[]),
        }
    }

    /// A folder with a certificate, its key and the authority.
    pub fn issue(&self, folder: &str, common_name: &str, names: &[SanType]) -> PathBuf {
        self.sign(folder, &about(common_name, names))
    }

    /// As [`Pki::issue`], for any certificate.
    pub fn sign(&self, folder: &str, params: &CertificateParams) -> PathBuf {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.authority);
        let folder = self.path(folder);
        fs::create_dir_all(&folder).expect("a folder");
        let write = |name: &str, pem: &str| fs::write(folder.join(name), pem).expect("written");
        write("tls.crt", &certificate.expect("a certificate").pem());
        write("tls.key", &key.serialize_pem());
        write("ca.crt", &self.authority.pem());
        folder
    }

    /// Settings of a broker that has this folder's certificate, and asks who connects. Its log is a file.
    pub fn closed(&self, folder: &Path) -> Vec<(&'static str, String)> {
        let file = |name: &str| folder.join(name).display().to_string();
        vec![
            ("LOGD_TLS__CERT_FILE", file("tls.crt")),
            ("LOGD_TLS__KEY_FILE", file("tls.key")),
            ("LOGD_TLS__CA_FILE", file("ca.crt")),
            ("LOGD_AUTH__SUPER_USERS", format!("User:CN={ADMIN}")),
            (LOG, self.log().display().to_string()),
        ]
    }

    pub fn log(&self) -> PathBuf {
        self.path("log")
    }

    /// Whether a broker has said this.
    pub fn was_said(&self, words: &str) -> bool {
        fs::read_to_string(self.log()).is_ok_and(|log| log.contains(words))
    }

    pub fn until_said(&self, words: &str) {
        until(words, || self.was_said(words));
    }
}

/// What a certificate says of its owner.
pub fn about(common_name: &str, names: &[SanType]) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.subject_alt_names = names.to_vec();
    params
}

/// How the owner of a folder connects.
pub fn tls(folder: &Path) -> Tls {
    Tls::read(folder).expect("certificates")
}

/// A connection to Kafka's port, for requests by hand.
pub async fn connect(folder: &Path, to: SocketAddr) -> TlsStream<TcpStream> {
    let connected = tls(folder)
        .connect(&to.to_string(), "kafka", PATIENCE)
        .await;
    connected.expect("the broker accepts")
}
