//! When a certificate stops being accepted, which may be when a CA above it expires.

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::{KeyIdentifier, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate};

/// More than any verifier follows.
const DEPTH_MAX: usize = 10;

/// The earliest expiration on the path from the first certificate of `chain` to its root, in seconds since the epoch. Issuers
/// are looked up in `chain` and `trusted`; of several, the one that lasts longest counts. No signature is verified.
///
/// Returns `None` if there is no first certificate that can be parsed.
pub fn chain_expiration(
    chain: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
) -> Option<i64> {
    let (_, leaf) = X509Certificate::from_der(chain.first()?).ok()?;
    let [served, trusted] = [&chain[1..], trusted].map(|all| {
        let parsed = all
            .iter()
            .filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1));
        parsed.collect::<Vec<_>>()
    });
    let (mut current, mut earliest) = (&leaf, not_after(&leaf));
    for _ in 0..DEPTH_MAX {
        // A client that trusts only the root depends on the intermediate certificates that are served.
        let intermediates = served.iter().filter(|issuer| !is_issuer(issuer, issuer));
        let issuer = longest_lasting(intermediates, current);
        let Some(issuer) =
            issuer.or_else(|| longest_lasting(served.iter().chain(&trusted), current))
        else {
            break;
        };
        (current, earliest) = (issuer, earliest.min(not_after(issuer)));
        if is_issuer(issuer, issuer) {
            break;
        }
    }
    Some(earliest)
}

fn not_after(certificate: &X509Certificate<'_>) -> i64 {
    certificate.validity().not_after.timestamp()
}

fn longest_lasting<'a, 'der>(
    candidates: impl Iterator<Item = &'a X509Certificate<'der>>,
    issued: &X509Certificate<'_>,
) -> Option<&'a X509Certificate<'der>> {
    candidates
        .filter(|issuer| is_issuer(issuer, issued))
        .max_by_key(|issuer| not_after(issuer))
}

/// The key IDs tell CAs with the same subject apart.
fn is_issuer(issuer: &X509Certificate<'_>, issued: &X509Certificate<'_>) -> bool {
    let own = issuer
        .iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(KeyIdentifier(id)) => Some(*id),
            _ => None,
        });
    let named = issued
        .iter_extensions()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => {
                Some(authority.key_identifier.as_ref()?.0)
            }
            _ => None,
        });
    issuer.subject().as_raw() == issued.issuer().as_raw()
        && own.zip(named).is_none_or(|(own, named)| own == named)
}
