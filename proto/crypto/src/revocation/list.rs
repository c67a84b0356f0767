//! One CA's revocation list: what it contains, and who has signed it.

use super::error::{RevocationGap, RevocationListError, damaged};
use crate::name::CanonicalName;
use crate::provider;
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use x509_parser::asn1_rs::{Any, Oid};
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry as oids;
use x509_parser::prelude::{CertificateRevocationList, FromDer, ReasonCode, X509Certificate};

/// Clients choose the intermediate certificates, and so the keys that a signature is checked against.
const REMEMBERED_KEYS_MAX: usize = 256;

/// The extensions of a list or an entry that are interpreted, or that cannot change what is revoked.
const KNOWN_EXTENSIONS: [Oid<'static>; 7] = [
    oids::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
    oids::OID_X509_EXT_CRL_NUMBER,
    oids::OID_X509_EXT_DELTA_CRL_INDICATOR,
    oids::OID_X509_EXT_INVALIDITY_DATE,
    oids::OID_X509_EXT_ISSUER_ALT_NAME,
    oids::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT,
    oids::OID_X509_EXT_REASON_CODE,
];

/// One CA's list.
#[derive(Debug, Clone)]
pub struct RevocationList {
    pub(super) der: Arc<[u8]>,
    /// The part of `der` that is signed.
    signed: Range<usize>,
    signature: Vec<u8>,
    algorithms: Vec<&'static dyn SignatureVerificationAlgorithm>,
    encoded_issuer: Vec<u8>,
    canonical_issuer: CanonicalName,
    issuer_name: String,
    authority_key: Option<Vec<u8>>,
    /// Big-endian, without leading zeros.
    pub(super) serials: HashSet<Vec<u8>>,
    next_update: Option<i64>,
    number: Option<BigUint>,
    /// For a delta list, the lowest number of a complete list that it can be added to.
    base_number: Option<BigUint>,
    /// The issuing distribution point in DER, which a delta list shares with its base.
    scope: Option<Vec<u8>>,
    is_indirect: bool,
    unknown_critical_extension: Option<String>,
    checks: Arc<Mutex<SignatureChecks>>,
}

/// Each check hashes the whole list, so its result is remembered.
#[derive(Debug, Default)]
struct SignatureChecks {
    by_key: HashMap<Vec<u8>, bool>,
    /// Some key has verified the signature.
    has_signer: bool,
    /// The key of a CA that the list names as its issuer has not.
    is_disowned: bool,
}

/// The serial number that stands for every certificate of a public key, which is a SubjectPublicKeyInfo in DER. With it, a CA
/// can revoke certificates of which it has no record. Other software ignores such an entry.
pub fn key_serial(public_key: &[u8]) -> Vec<u8> {
    let hash = digest(&SHA256, public_key);
    // A serial number is positive, and has at most 20 bytes.
    b"K".iter().chain(hash.as_ref()).take(20).copied().collect()
}

impl RevocationList {
    pub(super) fn parse(der: &[u8]) -> Result<Self, RevocationListError> {
        let (rest, list) = CertificateRevocationList::from_der(der).map_err(damaged)?;
        if !rest.is_empty() {
            return Err(damaged("more bytes follow it; several lists need PEM"));
        }
        let issuer_name = list.issuer().to_string();
        let (_, body) = Any::from_der(der).map_err(damaged)?;
        let start = der.len() - body.data.len();
        let signed = start..start + list.tbs_cert_list.as_ref().len();
        let algorithms = algorithms(der.get(signed.end..).unwrap_or_default());
        if algorithms.is_empty() {
            return Err(RevocationListError::SignatureAlgorithm(issuer_name));
        }
        let mut parsed = Self {
            der: der.into(),
            signed,
            signature: list.signature_value.data.to_vec(),
            algorithms,
            encoded_issuer: list.issuer().as_raw().to_vec(),
            canonical_issuer: CanonicalName::of(list.issuer()),
            issuer_name,
            authority_key: None,
            serials: HashSet::new(),
            next_update: list.next_update().map(|time| time.timestamp()),
            number: list.crl_number().cloned(),
            base_number: None,
            scope: None,
            is_indirect: false,
            unknown_critical_extension: unknown_critical(list.extensions()),
            checks: Arc::default(),
        };
        for extension in list.extensions() {
            parsed.read_extension(extension);
        }
        for entry in list.iter_revoked_certificates() {
            if entry.find_extension(&oids::OID_X509_EXT_ISSUER).is_some() {
                return Err(RevocationListError::Indirect(parsed.issuer_name));
            }
            if let Some(oid) = unknown_critical(entry.extensions()) {
                parsed.unknown_critical_extension = Some(oid);
            }
            if !matches!(entry.reason_code(), Some((_, ReasonCode::RemoveFromCRL))) {
                parsed.serials.insert(entry.serial().to_bytes_be());
            }
        }
        Ok(parsed)
    }

    fn read_extension(&mut self, extension: &X509Extension<'_>) {
        match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                self.authority_key = id.key_identifier.as_ref().map(|key| key.0.to_vec());
            }
            ParsedExtension::IssuingDistributionPoint(point) => {
                self.scope = Some(extension.value.to_vec());
                self.is_indirect = point.indirect_crl;
            }
            _ if extension.oid == oids::OID_X509_EXT_DELTA_CRL_INDICATOR => {
                // No complete list reaches the number of a damaged extension.
                let number = Any::from_der(extension.value).map_or(&[0xff; 32][..], |n| n.1.data);
                self.base_number = Some(BigUint::from_bytes_be(number));
            }
            _ => {}
        }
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
        crate::key_id(&[self.encoded_issuer.as_slice(), &serials.join(&0)].concat())
    }

    /// Whether this CA's key has signed the list.
    pub fn is_from(&self, authority: &CertificateDer<'_>) -> bool {
        X509Certificate::from_der(authority)
            .is_ok_and(|(_, authority)| self.is_signed_by(&authority))
    }

    /// Whether the list has the certificate's serial number or its key. The issuer is not compared.
    pub(super) fn contains(&self, certificate: &X509Certificate<'_>) -> bool {
        self.serials.contains(&certificate.serial.to_bytes_be())
            || self
                .serials
                .contains(&key_serial(certificate.public_key().raw))
    }

    pub(super) fn has_issuer_of(&self, certificate: &X509Certificate<'_>) -> bool {
        CanonicalName::of(certificate.issuer()) == self.canonical_issuer
    }

    /// Whether the entries apply to the certificates that `authority` has issued. A list with that CA's key identifier does so
    /// even if its signature is damaged: it comes from the broker's own file.
    pub(super) fn applies_to(&self, authority: &X509Certificate<'_>) -> bool {
        self.is_signed_by(authority)
            || self.has_key_identifier_of(authority) == Some(true) && !self.checks().has_signer
    }

    /// Whether the list names this CA as its issuer, and no key has verified its signature yet.
    pub(super) fn awaits_check_by(&self, authority: &X509Certificate<'_>) -> bool {
        let is_unverified = !self.checks().has_signer;
        let has_name = || CanonicalName::of(authority.subject()) == self.canonical_issuer;
        is_unverified
            && self
                .has_key_identifier_of(authority)
                .unwrap_or_else(has_name)
    }

    /// For a CA that the list names as its issuer.
    pub(super) fn check_signature(&self, authority: &X509Certificate<'_>) {
        if !self.is_signed_by(authority) {
            self.checks().is_disowned = true;
        }
    }

    /// Whether the list names a trusted CA byte for byte, and lacks the signature of each. Nobody can have relied on such a list.
    pub(super) fn is_altered(&self, trusted: &[X509Certificate<'_>]) -> bool {
        let is_named = |ca: &X509Certificate<'_>| {
            ca.subject().as_raw() == self.encoded_issuer
                && self.has_key_identifier_of(ca) != Some(false)
        };
        trusted.iter().any(is_named) && !trusted.iter().any(|ca| self.is_signed_by(ca))
    }

    pub(super) fn has_same_issuer(&self, other: &Self) -> bool {
        let keys = self.authority_key.as_ref();
        let keys = keys.zip(other.authority_key.as_ref());
        self.canonical_issuer == other.canonical_issuer && keys.is_none_or(|(a, b)| a == b)
    }

    /// Whether this is a delta list, and none of `all` is complete and new enough to be its base.
    pub(super) fn lacks_base(&self, all: &[Self]) -> bool {
        let is_base = |list: &Self| {
            list.base_number.is_none()
                && list.number >= self.base_number
                && list.scope == self.scope
                && list.has_same_issuer(self)
        };
        self.base_number.is_some() && !all.iter().any(is_base)
    }

    /// `all` are the lists of its file.
    pub(super) fn gap(
        &self,
        all: &[Self],
        trusted: &[X509Certificate<'_>],
    ) -> Option<RevocationGap> {
        let issuer = self.issuer_name.clone();
        for authority in trusted.iter().filter(|ca| self.awaits_check_by(ca)) {
            self.check_signature(authority);
        }
        // More keys than are remembered would be checked again at each call.
        let candidates = trusted
            .iter()
            .filter(|ca| self.has_key_identifier_of(ca) != Some(false));
        let mut signers: Vec<_> = candidates
            .take(REMEMBERED_KEYS_MAX / 2)
            .filter(|ca| self.is_signed_by(ca))
            .collect();
        let is_unsigned = {
            let checks = self.checks();
            checks.is_disowned && !checks.has_signer
        };
        let has_trusted_signer = !signers.is_empty();
        signers.retain(|signer| may_issue_certificates(signer));
        if is_unsigned {
            Some(RevocationGap::Signature(issuer))
        } else if self.is_indirect || has_trusted_signer && signers.is_empty() {
            Some(RevocationGap::Indirect(issuer))
        } else if self.lacks_base(all) {
            Some(RevocationGap::MissingBase(issuer))
        } else {
            let oid = self.unknown_critical_extension.clone()?;
            Some(RevocationGap::CriticalExtension(issuer, oid))
        }
    }

    /// `None` unless both have a key identifier.
    fn has_key_identifier_of(&self, authority: &X509Certificate<'_>) -> Option<bool> {
        let mut extensions = authority.iter_extensions();
        let own = extensions.find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
            _ => None,
        });
        Some(own? == self.authority_key.as_deref()?)
    }

    fn is_signed_by(&self, authority: &X509Certificate<'_>) -> bool {
        let key: &[u8] = &authority.public_key().subject_public_key.data;
        if let Some(known) = self.checks().by_key.get(key) {
            return *known;
        }
        let signed = self.der.get(self.signed.clone()).unwrap_or_default();
        let mut algorithms = self.algorithms.iter();
        let is_valid = algorithms.any(|a| a.verify_signature(key, signed, &self.signature).is_ok());
        let mut checks = self.checks();
        if checks.by_key.len() >= REMEMBERED_KEYS_MAX {
            checks.by_key.clear();
        }
        checks.by_key.insert(key.to_vec(), is_valid);
        checks.has_signer |= is_valid;
        is_valid
    }

    fn checks(&self) -> MutexGuard<'_, SignatureChecks> {
        self.checks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The implementations of the algorithm whose identifier `der` begins with. ECDSA has one for each curve.
fn algorithms(der: &[u8]) -> Vec<&'static dyn SignatureVerificationAlgorithm> {
    let identifier = Any::from_der(der).map_or(&[][..], |(_, id)| id.data);
    let supported = provider().signature_verification_algorithms.all.iter();
    let named = supported.filter(|algorithm| algorithm.signature_alg_id().as_ref() == identifier);
    named.copied().collect()
}

fn unknown_critical(extensions: &[X509Extension<'_>]) -> Option<String> {
    let is_unknown = |extension: &X509Extension<'_>| {
        let is_damaged = extension.parsed_extension().error().is_some();
        is_damaged || !KNOWN_EXTENSIONS.contains(&extension.oid.to_owned())
    };
    let unknown = extensions.iter().find(|e| e.critical && is_unknown(e))?;
    Some(unknown.oid.to_id_string())
}

/// A certificate whose key usage allows only lists is a delegate of its CA.
fn may_issue_certificates(authority: &X509Certificate<'_>) -> bool {
    let usage = authority.key_usage().ok().flatten();
    usage.is_none_or(|usage| usage.value.key_cert_sign())
}
