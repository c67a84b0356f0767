//! Certificate revocation lists (CRLs).
//!
//! A list applies to a certificate if the same key has signed both. Names do not decide, because programs in Go rewrite the
//! issuer's. webpki's own check is not used, because it takes only the first list with the issuer's name, and then refuses every
//! certificate of another CA with that name. It also rejects lists of version 1, and never checks an intermediate CA that is in
//! the trust store.

mod error;
mod list;

pub use error::{RevocationGap, RevocationListError};
pub use list::{RevocationList, key_serial};

use crate::certificate::{has_issued, parse_all, trusted_issuer};
use error::damaged;
use logd_text::Text;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use std::collections::HashSet;
use x509_parser::prelude::{FromDer, X509Certificate};

/// A longer chain with a listed serial number counts as revoked, because finding its issuers takes quadratic time.
const CHAIN_MAX: usize = 16;

/// The lists of one file. The default revokes nothing.
#[derive(Debug, Clone, Default)]
pub struct RevocationLists(Vec<RevocationList>);

impl RevocationLists {
    /// Parses any number of lists in PEM, or one in DER.
    ///
    /// # Errors
    /// If there is none, or any of them is damaged or would be skipped.
    pub fn parse(contents: &[u8]) -> Result<Self, RevocationListError> {
        let text = Text::decode(contents).lossy();
        let markers =
            ["-BEGIN X509 CRL-", "-END X509 CRL-"].map(|marker| text.matches(marker).count());
        match (markers, contents) {
            ([0, 0], [0x30, ..]) => return Ok(Self(vec![RevocationList::parse(contents)?])),
            ([0, 0], _) => return Err(RevocationListError::Missing),
            _ => {}
        }
        let lists = CertificateRevocationListDer::pem_slice_iter(text.as_bytes())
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
        match self.0.iter().find(|list| list.is_altered(&trusted)) {
            Some(list) => Err(RevocationListError::Signature(list.issuer().to_owned())),
            None => Ok(()),
        }
    }

    /// Why these lists may revoke less than their CAs have. The signature of an intermediate CA that is not among `trusted` is
    /// known only after [`Self::revokes`] has seen that CA in a chain.
    pub fn gaps(&self, trusted: &[CertificateDer<'_>]) -> Vec<RevocationGap> {
        let trusted = parse_all(trusted);
        let gaps = self.0.iter().map(|list| list.gap(&self.0, &trusted));
        gaps.flatten().collect()
    }

    /// Whether a delta list lacks its base.
    pub fn lacks_base(&self) -> bool {
        self.0.iter().any(|list| list.lacks_base(&self.0))
    }

    /// These lists, and those of `earlier` that stand in for the missing base of a delta list.
    #[must_use]
    pub fn with_bases_from(&self, earlier: &Self) -> Self {
        let is_needed = |old: &&RevocationList| {
            let mut deltas = self.0.iter().filter(|new| new.lacks_base(&self.0));
            deltas.any(|delta| delta.has_same_issuer(old) && !old.serials.is_subset(&delta.serials))
        };
        let is_replaced = |old: &&RevocationList| self.0.iter().all(|new| new.der != old.der);
        let kept = earlier.0.iter().filter(is_replaced).filter(is_needed);
        Self(self.0.iter().chain(kept).cloned().collect())
    }

    /// Each list in DER.
    pub fn encoded(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|list| &*list.der)
    }

    /// Whether `leaf` is revoked, or a CA on each of its paths to a trusted root is. Dates do not matter: an expired list still revokes.
    pub fn revokes(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        trusted: &[CertificateDer<'_>],
    ) -> bool {
        if self.0.is_empty() {
            return false;
        }
        self.check_intermediates(intermediates, trusted);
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
                    .any(|list| list.contains(issued) && list.applies_to(issuer))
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

    /// Checks the signatures of the lists whose CAs are known only from clients' chains.
    fn check_intermediates(
        &self,
        intermediates: &[CertificateDer<'_>],
        trusted: &[CertificateDer<'_>],
    ) {
        let intermediates = intermediates.get(..CHAIN_MAX).unwrap_or(intermediates);
        for (index, der) in intermediates.iter().enumerate() {
            let Ok((_, authority)) = X509Certificate::from_der(der) else {
                continue;
            };
            // A client can append any certificate to its chain.
            let is_genuine = || trusted_issuer(&intermediates[index..], trusted).is_some();
            for list in self
                .0
                .iter()
                .filter(|list| list.awaits_check_by(&authority) && is_genuine())
            {
                list.check_signature(&authority);
            }
        }
    }

    /// Whether any list, from any issuer, has this certificate or its key. This serves certificates whose CA is unknown.
    pub fn mentions(&self, certificate: &CertificateDer<'_>) -> bool {
        X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
            let key = key_serial(certificate.public_key().raw);
            self.0.iter().any(|list| {
                list.contains(&certificate) && list.has_issuer_of(&certificate)
                    || list.serials.contains(&key)
            })
        })
    }

    /// How many of these lists' entries `newer` lacks.
    pub fn withdrawn_in(&self, newer: &Self) -> usize {
        let withdrawn = |old: &RevocationList| {
            let same_ca = newer.0.iter().filter(|new| new.has_same_issuer(old));
            let same_ca: Vec<_> = same_ca.collect();
            old.serials
                .iter()
                .filter(|serial| !same_ca.iter().any(|new| new.serials.contains(*serial)))
                .count()
        };
        self.0.iter().map(withdrawn).sum()
    }
}
