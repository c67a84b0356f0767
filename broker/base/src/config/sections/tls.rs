//! `[tls]`: encryption. Settings name files; none holds a secret.

use crate::config::setting::{AUTO, settings};
use logd_crypto::Password;
use std::path::PathBuf;

settings! {
    [tls] RawTls;

    /// The broker's certificate and any intermediates: a PEM file or a PKCS#12 keystore. Changed
    /// contents are reloaded without a restart.
    cert_file: String = "", alias "ssl.keystore.location";

    /// PEM file with the certificate's private key; empty if tls.cert_file has the key.
    key_file: String = "";

    /// File whose first line is the password of the keystore or of an encrypted key.
    key_password_file: String = "";

    /// The trusted certificate authorities (CAs) for client and broker certificates: a PEM file or
    /// a PKCS#12 truststore.
    ca_file: String = "", alias "ssl.truststore.location";

    /// File whose first line is the password of the truststore.
    ca_password_file: String = "";

    /// Certificate revocation lists for all ports: PEM with any number of lists, or one in DER. Changed
    /// contents are reloaded without a restart, and end the connections of revoked certificates.
    crl_file: String = "";

    /// TLS for clients. on: required; optional: TLS and plaintext on the same port; off; auto: on
    /// if a certificate is set.
    mode: String = AUTO, dynamic;

    /// Client certificate authentication (mTLS): none, requested, required; auto: requested if
    /// tls.ca_file is set. The certificate's subject becomes the principal.
    client_certificates: String = AUTO, alias "ssl.client.auth", dynamic;
}

/// Whether a port uses TLS, from the least strict to the strictest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsMode {
    Off,
    /// TLS and plaintext on the same port.
    Optional,
    On,
}

impl TlsMode {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        match name {
            "off" => Some(Self::Off),
            "optional" => Some(Self::Optional),
            "on" => Some(Self::On),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCertificates {
    None,
    Requested,
    Required,
}

impl ClientCertificates {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        match name {
            "none" => Some(Self::None),
            "requested" => Some(Self::Requested),
            "required" => Some(Self::Required),
            _ => None,
        }
    }
}

/// The files that TLS takes, each in PEM or PKCS#12.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The Kafka listener that they are for; `None` for those of `[tls]`.
    pub listener: Option<String>,
    pub cert: PathBuf,
    /// The same as `cert` if that file has the key too.
    pub key: PathBuf,
    /// Of the keystore, or of an encrypted key.
    pub key_password: Option<Password>,
    pub ca: Option<PathBuf>,
    /// Of the truststore.
    pub ca_password: Option<Password>,
}

impl TlsFiles {
    /// The full name of a setting such as `cert_file`, for messages.
    pub fn setting(&self, name: &str) -> String {
        match &self.listener {
            Some(listener) => format!("kafka.listeners.{listener}.{name}"),
            None => format!("tls.{name}"),
        }
    }
}
