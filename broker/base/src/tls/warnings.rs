//! What is accepted in a certificate or a CA file, but will probably not work as intended.

use crate::config::start::TlsFiles;
use logd_crypto::{Rejection, TrustStore};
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
    contents: &[u8],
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
    if String::from_utf8_lossy(contents).contains("-----BEGIN X509 CRL-----") {
        warnings.push(format!(
            "the revocation list in {ca_file} is ignored, because only the lists in tls.crl_file revoke certificates"
        ));
    }
    if trust.trusts_end_entity_as_ca() {
        warnings.push(format!(
            "a certificate in {ca_file} is not marked as a CA, but its holder can issue certificates for any principal: \
             to trust only that certificate, use a PKCS#12 truststore"
        ));
    }
    warnings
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
