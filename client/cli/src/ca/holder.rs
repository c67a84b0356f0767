//! The holder of a certificate (a broker or a user), and the fields that identify it.
//!
//! A name that is not valid in a certificate, a directory name or an ACL is rejected with an
//! explanation. A certificate's fields are parsed back as they were written, so that it can be
//! reissued.

use std::net::IpAddr;

use logd_proto::pem;
use tokio_rustls::rustls::pki_types::DnsName;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The prefix of the URI subject alternative name by which brokers recognize each other. A user's
/// certificate has none.
const BROKER_URI_PREFIX: &str = "logd://broker/";

/// The X.509 limit for a common name.
const COMMON_NAME_CHARS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateHolder {
    /// A broker, identified by its host.
    Broker(String),
    User(String),
}

/// The fields that `logctl ca` reads from a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedCertificate {
    /// `None` for a CA certificate, and for any other that names neither a broker nor a user.
    pub holder: Option<CertificateHolder>,
    pub common_name: String,
    /// Hosts and addresses.
    pub names: Vec<String>,
    /// The end of the validity period, in seconds since 1970.
    pub not_after: i64,
    pub is_authority: bool,
}

impl CertificateHolder {
    pub fn name(&self) -> &str {
        match self {
            CertificateHolder::Broker(name) | CertificateHolder::User(name) => name,
        }
    }

    pub fn common_name(&self) -> Option<&str> {
        Some(self.name()).filter(|name| name.chars().count() <= COMMON_NAME_CHARS_MAX)
    }

    /// The URI that identifies a broker. `None` for a user.
    pub fn identity(&self) -> Option<String> {
        match self {
            CertificateHolder::Broker(host) => Some(format!("{BROKER_URI_PREFIX}{host}")),
            CertificateHolder::User(_) => None,
        }
    }
}

/// Validates a host name or IP address for a certificate, and returns it in lowercase.
pub fn parse_host(text: &str) -> Result<String, String> {
    let text = text.trim().to_ascii_lowercase();
    let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
    let bare = bare.unwrap_or(&text);
    if bare.parse::<IpAddr>().is_ok() {
        return Ok(bare.to_owned());
    }
    let is_name = DnsName::try_from(text.as_str()).is_ok();
    match text.rsplit_once(':') {
        _ if is_name => Ok(text),
        Some((host, port)) if port.parse::<u16>().is_ok() => Err(format!(
            "a certificate names hosts, not ports: write {host}"
        )),
        _ => Err("expected a host's name or its address, such as kafka-1 or 10.0.0.1".to_owned()),
    }
}

/// Like [`parse_host`], but also accepts a leading `*.`, which matches one label.
pub fn parse_alternative_name(text: &str) -> Result<String, String> {
    match text.trim().strip_prefix("*.") {
        Some(domain) => Ok(format!("*.{}", parse_host(domain)?)),
        None => parse_host(text),
    }
}

/// Validates a user name, which also names a directory and appears in ACLs as `User:CN=NAME`.
pub fn parse_user(text: &str) -> Result<String, String> {
    const ESCAPED: &str = ",+\"\\<>;=#/";
    let invalid = text
        .chars()
        .find(|c| c.is_control() || ESCAPED.contains(*c));
    match invalid {
        Some(invalid) => Err(format!(
            "{invalid:?} is not allowed: the name must be valid in a certificate, a directory name and an ACL"
        )),
        None if text.is_empty() || text != text.trim() || text.starts_with('.') => {
            Err("a name begins with a letter or a digit, and does not end with a blank".to_owned())
        }
        None if text.chars().count() > COMMON_NAME_CHARS_MAX => Err(format!(
            "a certificate's common name has at most {COMMON_NAME_CHARS_MAX} characters"
        )),
        None => Ok(text.to_owned()),
    }
}

impl ParsedCertificate {
    /// Parses the first certificate of a PEM file.
    pub fn from_pem(file: &[u8]) -> Result<ParsedCertificate, String> {
        let found = pem::certificates(file).map_err(|error| error.to_string())?;
        ParsedCertificate::from_der(found.first().ok_or("there is no certificate in it")?)
    }

    /// Parses a DER-encoded certificate.
    pub fn from_der(certificate: &[u8]) -> Result<ParsedCertificate, String> {
        let (_, certificate) = X509Certificate::from_der(certificate)
            .map_err(|error| format!("it is damaged: {error}"))?;
        let common_name = certificate.subject().iter_common_name().next();
        let common_name = common_name
            .and_then(|name| name.as_str().ok())
            .unwrap_or_default();
        let is_authority = certificate.is_ca();
        let named = certificate.subject_alternative_name().ok().flatten();
        let named = named.map(|named| &named.value.general_names);
        let (mut names, mut holder) = (Vec::new(), None);
        for name in named.into_iter().flatten() {
            match name {
                GeneralName::DNSName(name) => names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => names.extend(address(bytes)),
                GeneralName::URI(uri) => {
                    let host = uri.strip_prefix(BROKER_URI_PREFIX);
                    holder = holder.or(host.map(|host| CertificateHolder::Broker(host.to_owned())));
                }
                _ => {}
            }
        }
        let is_user = !is_authority && !common_name.is_empty();
        let user = is_user.then(|| CertificateHolder::User(common_name.to_owned()));
        Ok(ParsedCertificate {
            holder: holder.or(user),
            common_name: common_name.to_owned(),
            names,
            not_after: certificate.validity().not_after.timestamp(),
            is_authority,
        })
    }
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.ok().map(|address| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_or_addresses() {
        for (text, host_seen) in [("Kafka-1", "kafka-1"), ("::1", "::1"), ("a_b.c", "a_b.c")] {
            assert_eq!(parse_host(text).as_deref(), Ok(host_seen));
        }
        assert_eq!(parse_host("[::1]").as_deref(), Ok("::1"));
        assert!(
            parse_host("kafka-1:9092")
                .unwrap_err()
                .contains("write kafka-1")
        );
        for wrong in ["", "a b", "a/b", "../a", "*.a", "kafka-ö"] {
            assert!(parse_host(wrong).is_err(), "{wrong:?}");
        }
        assert_eq!(
            parse_alternative_name("*.Kafka.internal").as_deref(),
            Ok("*.kafka.internal")
        );
        assert!(parse_alternative_name("*").is_err());
    }

    #[test]
    fn invalid_user_names_are_rejected_with_the_reason() {
        for good in ["ann", "Jörg Müller", "ann@example.com", "svc:billing-2"] {
            assert_eq!(parse_user(good).as_deref(), Ok(good));
        }
        for wrong in ["", " ann", "..", ".ssh", "a/b", "CN=ann", "a,b", "a\nb"] {
            assert!(parse_user(wrong).is_err(), "{wrong:?}");
        }
        assert!(parse_user(&"a".repeat(65)).unwrap_err().contains("64"));
    }
}
