//! Certificate revocation lists (CRLs).
//!
//! A list applies to a certificate if the same key has signed both. webpki's own check is not used, because it takes only the
//! first list with the issuer's name, and then refuses every certificate of another CA with that name. It also rejects lists of
//! version 1, and never checks an intermediate CA that is in the trust store.

use crate::certificate::{has_issued, has_signed, parse_all};
use crate::provider;
use ring::digest::{SHA256, digest};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use std::collections::HashSet;
use x509_parser::asn1_rs::Any;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::OID_X509_EXT_ISSUER;
use x509_parser::prelude::{CertificateRevocationList, FromDer, ReasonCode, X509Certificate};

/// A longer chain with a listed serial number counts as revoked, because finding its issuers takes quadratic time.
const CHAIN_MAX: usize = 16;

/// Why a file of revocation lists cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RevocationListError {
    #[error(
        "there is no revocation list in it: expected -----BEGIN X509 CRL-----, or one list in DER"
    )]
    Missing,
    #[error("a revocation list in it is truncated or damaged ({0})")]
    Damaged(String),
    #[error(
        "the list of {0} is signed with an unsupported algorithm, such as SHA-1: create it again with SHA-256"
    )]
    SignatureAlgorithm(String),
    #[error("the list of {0} is an indirect one, which is not supported: let each CA sign its own")]
    Indirect(String),
    #[error(
        "the list of {0} is not signed by the trusted CA of that name: it is damaged, or belongs to a former CA and must be removed"
    )]
    Signature(String),
}

/// One CA's list.
#[derive(Debug, Clone)]
pub struct RevocationList {
    issuer: Vec<u8>,
    issuer_name: String,
    authority_key: Option<Vec<u8>>,
    signed: Vec<u8>,
    signature: Vec<u8>,
    /// Big-endian, without leading zeros.
    serials: HashSet<Vec<u8>>,
    next_update: Option<i64>,
}

/// The lists of one file. The default revokes nothing.
#[derive(Debug, Clone, Default)]
pub struct RevocationLists(Vec<RevocationList>);

/// The serial number that stands for every certificate of a public key, which is a SubjectPublicKeyInfo in DER. With it, a CA
/// can revoke certificates of which it has no record. Other software ignores such an entry.
pub fn key_serial(public_key: &[u8]) -> Vec<u8> {
    let hash = digest(&SHA256, public_key);
    // A serial number is positive, and has at most 20 bytes.
    b"K".iter().chain(hash.as_ref()).take(20).copied().collect()
}

impl RevocationLists {
    /// Parses any number of lists in PEM, or one in DER.
    ///
    /// # Errors
    /// If there is none, or any of them is damaged or would be skipped.
    pub fn parse(contents: &[u8]) -> Result<Self, RevocationListError> {
        let contents = contents.strip_prefix(b"\xef\xbb\xbf").unwrap_or(contents);
        let text = String::from_utf8_lossy(contents);
        let markers =
            ["-BEGIN X509 CRL-", "-END X509 CRL-"].map(|marker| text.matches(marker).count());
        match (markers, contents) {
            ([0, 0], [0x30, ..]) => return Ok(Self(vec![RevocationList::parse(contents)?])),
            ([0, 0], _) => return Err(RevocationListError::Missing),
            _ => {}
        }
        let lists = CertificateRevocationListDer::pem_slice_iter(contents)
            .map(|der| RevocationList::parse(&der.map_err(|_| damaged("invalid PEM"))?))
            .collect::<Result<Vec<_>, _>>()?;
        // The PEM parser takes a misplaced marker for a comment.
        match markers == [lists.len(); 2] {
            true => Ok(Self(lists)),
            false => Err(damaged(
                "each -----BEGIN and -----END must be on a line of its own",
            )),
        }
    }

    pub fn lists(&self) -> &[RevocationList] {
        &self.0
    }

    /// Finds a list that was altered after one of these CAs had signed it. The lists of other CAs pass.
    ///
    /// # Errors
    /// If a list names a trusted CA as its issuer, and does not have that CA's signature.
    pub fn check_signatures(
        &self,
        trusted: &[CertificateDer<'_>],
    ) -> Result<(), RevocationListError> {
        let trusted = parse_all(trusted);
        let is_altered = |list: &&RevocationList| {
            trusted.iter().any(|ca| list.names_as_issuer(ca))
                && !trusted.iter().any(|ca| list.is_signed_by(ca))
        };
        match self.0.iter().find(is_altered) {
            Some(list) => Err(RevocationListError::Signature(list.issuer_name.clone())),
            None => Ok(()),
        }
    }

    /// Whether `leaf` is revoked, or a CA on each of its paths to a trusted root is. Dates do not matter: an expired list still revokes.
    pub fn revokes(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        trusted: &[CertificateDer<'_>],
    ) -> bool {
        if self.0.iter().all(|list| list.serials.is_empty()) {
            return false;
        }
        let Ok((_, leaf)) = X509Certificate::from_der(leaf) else {
            return true;
        };
        let issuers = parse_all(intermediates.iter().chain(trusted));
        let is_listed = |certificate| self.0.iter().any(|list| list.contains(certificate));
        if !is_listed(&leaf) && !issuers.iter().any(is_listed) {
            return false;
        }
        if intermediates.len() >= CHAIN_MAX {
            return true;
        }
        let is_trusted = |certificate: &X509Certificate<'_>| {
            trusted.iter().any(|der| **der == *certificate.as_raw())
        };
        let (mut pending, mut visited, mut has_revoked_path) = (vec![&leaf], HashSet::new(), false);
        while let Some(issued) = pending.pop() {
            let above: Vec<_> = issuers
                .iter()
                .filter(|issuer| has_issued(issuer, issued))
                .collect();
            let is_root = issued.subject() == issued.issuer() && is_trusted(issued);
            let is_revoked_by = |issuer: &&X509Certificate<'_>| {
                self.0
                    .iter()
                    .any(|list| list.contains(issued) && list.is_signed_by(issuer))
            };
            // A root's own serial number can equal that of a certificate that it has issued.
            if (!is_root || issued.as_raw() == leaf.as_raw()) && above.iter().any(is_revoked_by) {
                has_revoked_path = true;
            } else if is_root
                || is_trusted(issued) && !above.iter().any(|issuer| is_trusted(issuer))
            {
                return false;
            } else {
                pending.extend(
                    above
                        .into_iter()
                        .filter(|issuer| visited.insert(issuer.as_raw())),
                );
            }
        }
        has_revoked_path
    }

    /// Whether any list, from any issuer, has this certificate or its key. This serves certificates whose CA is unknown.
    pub fn mentions(&self, certificate: &CertificateDer<'_>) -> bool {
        X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
            let key = key_serial(certificate.public_key().raw);
            self.0
                .iter()
                .any(|list| list.contains(&certificate) || list.serials.contains(&key))
        })
    }

    /// How many of these lists' entries `newer` lacks.
    pub fn withdrawn_in(&self, newer: &Self) -> usize {
        let withdrawn = |old: &RevocationList| {
            let same_ca: Vec<_> = newer
                .0
                .iter()
                .filter(|new| {
                    (&new.issuer, &new.authority_key) == (&old.issuer, &old.authority_key)
                })
                .collect();
            old.serials
                .iter()
                .filter(|serial| !same_ca.iter().any(|new| new.serials.contains(*serial)))
                .count()
        };
        self.0.iter().map(withdrawn).sum()
    }
}

impl RevocationList {
    fn parse(der: &[u8]) -> Result<Self, RevocationListError> {
        let (rest, list) = CertificateRevocationList::from_der(der).map_err(damaged)?;
        if !rest.is_empty() {
            return Err(damaged("more bytes follow it; several lists need PEM"));
        }
        let (issuer_name, signed) = (list.issuer().to_string(), list.tbs_cert_list.as_ref());
        if !has_supported_algorithm(der, signed.len()) {
            return Err(RevocationListError::SignatureAlgorithm(issuer_name));
        }
        let mut serials = HashSet::new();
        for entry in list.iter_revoked_certificates() {
            if entry.find_extension(&OID_X509_EXT_ISSUER).is_some() {
                return Err(RevocationListError::Indirect(issuer_name));
            }
            if !matches!(entry.reason_code(), Some((_, ReasonCode::RemoveFromCRL))) {
                serials.insert(entry.serial().to_bytes_be());
            }
        }
        let authority_key =
            list.extensions()
                .iter()
                .find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::AuthorityKeyIdentifier(id) => {
                        Some(id.key_identifier.as_ref()?.0.to_vec())
                    }
                    _ => None,
                });
        Ok(Self {
            issuer: list.issuer().as_raw().to_vec(),
            issuer_name,
            authority_key,
            signed: signed.to_vec(),
            signature: list.signature_value.data.to_vec(),
            serials,
            next_update: list.next_update().map(|time| time.timestamp()),
        })
    }

    pub fn issuer(&self) -> &str {
        &self.issuer_name
    }

    /// When the list expires, in seconds since the epoch.
    pub fn next_update(&self) -> Option<i64> {
        self.next_update
    }

    /// The revoked serial numbers, big-endian and in no order.
    pub fn serials(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.serials.iter().map(Vec::as_slice)
    }

    /// A hash of the issuer and the revoked serial numbers. Lists that revoke the same have the same.
    pub fn fingerprint(&self) -> String {
        let mut serials: Vec<&[u8]> = self.serials().collect();
        serials.sort_unstable();
        crate::key_id(&[self.issuer.as_slice(), &serials.join(&0)].concat())
    }

    /// Whether this CA's key has signed the list.
    pub fn is_from(&self, authority: &CertificateDer<'_>) -> bool {
        X509Certificate::from_der(authority)
            .is_ok_and(|(_, authority)| self.is_signed_by(&authority))
    }

    fn contains(&self, certificate: &X509Certificate<'_>) -> bool {
        certificate.issuer().as_raw() == self.issuer
            && (self.serials.contains(&certificate.serial.to_bytes_be())
                || self
                    .serials
                    .contains(&key_serial(certificate.public_key().raw)))
    }

    fn is_signed_by(&self, authority: &X509Certificate<'_>) -> bool {
        authority.subject().as_raw() == self.issuer
            && has_signed(authority, &self.signed, &self.signature)
    }

    /// By the subject, and by the key identifier if both have one.
    fn names_as_issuer(&self, authority: &X509Certificate<'_>) -> bool {
        let own_key =
            authority
                .iter_extensions()
                .find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
                    _ => None,
                });
        authority.subject().as_raw() == self.issuer
            && own_key
                .zip(self.authority_key.as_deref())
                .is_none_or(|(own, named)| own == named)
    }
}

/// The algorithm identifier follows the signed part of the list.
fn has_supported_algorithm(list: &[u8], signed_len: usize) -> bool {
    let identifier = || {
        let (_, body) = Any::from_der(list).ok()?;
        Some(Any::from_der(body.data.get(signed_len..)?).ok()?.1.data)
    };
    let mut supported = provider().signature_verification_algorithms.all.iter();
    identifier()
        .is_some_and(|id| supported.any(|algorithm| algorithm.signature_alg_id().as_ref() == id))
}

fn damaged(cause: impl std::fmt::Display) -> RevocationListError {
    RevocationListError::Damaged(cause.to_string())
}
