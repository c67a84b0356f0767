//! What is accepted in a certificate or a CA file, but will probably not work as intended.

use crate::config::start::TlsFiles;
use logd_crypto::{CertificateInfo, Rejection, TrustStore};
use x509_parser::oid_registry::OID_PKCS1_RSASSAPSS;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// Java and librdkafka accept these certificates from a broker, so they are served.
pub(super) fn of_certificate(
    files: &TlsFiles,
    leaf: &X509Certificate<'_>,
    names: &[String],
) -> Option<String> {
    let defect = if leaf.version() == X509Version::V1 {
        Rejection::Version1.to_string()
    } else if names.is_empty() {
        "has no host among its subject alternative names: issue it with some, as in `keytool -genkeypair -keyalg RSA \
         -ext SAN=dns:HOST`"
            .to_owned()
    } else if leaf.is_ca() {
        Rejection::MarkedAsCa.to_string()
    } else if has_restricted_pss_key(leaf) {
        Rejection::RestrictedPssKey.to_string()
    } else {
        return None;
    };
    Some(format!(
        "logctl and other strict clients will refuse the certificate in {}, which {defect}",
        files.setting("cert_file")
    ))
}

/// Such a certificate passes verification, but rustls refuses the handshake signatures of its key.
pub(super) fn has_restricted_pss_key(leaf: &X509Certificate<'_>) -> bool {
    let key = &leaf.public_key().algorithm;
    key.algorithm == OID_PKCS1_RSASSAPSS && key.parameters.is_some()
}

pub(super) fn of_ca_file(
    files: &TlsFiles,
    trust: &TrustStore,
    chain: &[impl AsRef<[u8]>],
) -> Vec<String> {
    let ca_file = files.setting("ca_file");
    let mut warnings = Vec::new();
    // A listener's own certificate often comes from another CA than those of its clients.
    if files.listener.is_none() && chain_is_trusted(chain, trust) == Some(false) {
        warnings.push(
            "the certificates in tls.cert_file do not chain to a CA in tls.ca_file: clients that trust only that CA \
             will refuse this broker; append the intermediate certificates to tls.cert_file"
                .to_owned(),
        );
    }
    warnings.extend(pinned_warning(&ca_file, trust));
    warnings
}

/// Names the certificates that are no CAs, in a file that the setting `ca_file` names.
pub fn pinned_warning(ca_file: &str, trust: &TrustStore) -> Option<String> {
    let pinned = trust.pinned().iter();
    let pinned = pinned.filter_map(|der| CertificateInfo::parse(der));
    let subjects: Vec<String> = pinned.map(|info| info.subject).collect();
    (!subjects.is_empty()).then(|| {
        format!(
            "the certificates {subjects:?} in {ca_file} lack CA:TRUE, so each is trusted only as itself: issue a CA's \
             certificate again with basicConstraints=CA:TRUE"
        )
    })
}

/// Clients that know only the root need all certificates between it and the broker's own.
fn chain_is_trusted(chain: &[impl AsRef<[u8]>], trust: &TrustStore) -> Option<bool> {
    let (_, last) = X509Certificate::from_der(chain.last()?.as_ref()).ok()?;
    let is_issuer =
        |candidate: &X509Certificate<'_>| candidate.subject().as_raw() == last.issuer().as_raw();
    let trusted = trust.certificates().iter();
    let mut trusted = trusted.filter_map(|der| X509Certificate::from_der(der).ok());
    Some(is_issuer(&last) || trusted.any(|(_, authority)| is_issuer(&authority)))
}
