//! Verifies this broker's certificate as its peers will, assuming that they have the same `tls.ca_file` and `rpc.peers`.
//!
//! Not here: whether a defect stops a start or a reload (`node`).

use super::identity::{broker_names, exact_patterns, single_label_pattern};
use super::material::Material;
use super::warnings::has_restricted_pss_key;
use logd_crypto::{Rejection, provider};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::UnixTime;
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use x509_parser::prelude::{FromDer, X509Certificate};

/// A reason for other brokers to refuse a certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateDefect {
    #[error(
        "its extended key usage lacks {0}: brokers connect to each other with mutual TLS, so issue it for both serverAuth and clientAuth"
    )]
    MissingUsage(&'static str),
    #[error("it has expired, or an intermediate certificate has: renew it")]
    Expired,
    #[error("it is not valid yet: check this machine's clock")]
    NotYetValid,
    #[error(
        "no CA in tls.ca_file has signed it: add its CA there on every broker, or the intermediate certificates to tls.cert_file"
    )]
    UnknownIssuer,
    #[error(
        "it is not valid for {0}, the host that other brokers connect to: add that name, or change rpc.advertise"
    )]
    WrongHost(String),
    #[error(
        "it no longer matches rpc.peers, because a star in a dns: pattern matches one label only: add \"{0}\" to rpc.peers on every broker"
    )]
    StarSpansLabels(String),
    #[error(
        "none of its names {names:?} matches rpc.peers {patterns:?}: add one of them to rpc.peers on every broker, or issue it with a matching name"
    )]
    NotInPeers {
        names: Vec<String>,
        patterns: Vec<String>,
    },
    #[error("it {0}")]
    Rejected(Rejection),
    #[error("it fails verification ({0}): issue a version 3 end-entity certificate")]
    Invalid(String),
}

impl CertificateDefect {
    /// False if the cluster may work regardless: brokers can list only each other's CAs or names, and clocks advance.
    pub fn is_conclusive(&self) -> bool {
        match self {
            Self::NotYetValid | Self::UnknownIssuer => false,
            Self::NotInPeers { patterns, .. } => {
                matches!(&patterns[..], [only] if only.contains('*'))
            }
            _ => true,
        }
    }

    fn from_error(error: Error, usage: &'static str) -> Self {
        use CertificateError as E;
        match error {
            Error::InvalidCertificate(error) => match error {
                E::InvalidPurpose | E::InvalidPurposeContext { .. } => Self::MissingUsage(usage),
                E::Expired | E::ExpiredContext { .. } => Self::Expired,
                E::NotValidYet | E::NotValidYetContext { .. } => Self::NotYetValid,
                E::UnknownIssuer | E::BadSignature => Self::UnknownIssuer,
                other => match Rejection::of(&other) {
                    Some(rejection) => Self::Rejected(rejection),
                    None => Self::Invalid(other.to_string()),
                },
            },
            other => Self::Invalid(other.to_string()),
        }
    }
}

/// The defects of this broker's certificate. `host`: the advertised host of the rpc port, if known.
pub fn peer_defects(
    material: &Material,
    patterns: &[String],
    host: Option<&str>,
    now: UnixTime,
) -> Vec<CertificateDefect> {
    // Without a CA there is no TLS between brokers.
    let (Some(trust), [leaf, intermediates @ ..]) = (&material.trust, &material.chain[..]) else {
        return Vec::new();
    };
    let parsed = match ParsedCertificate::try_from(leaf) {
        Ok(parsed) => parsed,
        Err(error) => return vec![CertificateDefect::from_error(error, "serverAuth")],
    };
    let roots = trust.anchors_for(leaf);
    let algorithms = provider().signature_verification_algorithms.all;
    let verifier = trust.client_verifier(false);
    let as_client = verifier.and_then(|v| v.verify_client_cert(leaf, intermediates, now));
    let as_server =
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms);
    let errors = [
        (as_client.err(), "clientAuth"),
        (as_server.err(), "serverAuth"),
    ];
    let mut defects: Vec<_> = errors
        .into_iter()
        .filter_map(|(error, usage)| Some(CertificateDefect::from_error(error?, usage)))
        .collect();
    defects.dedup();
    if X509Certificate::from_der(leaf).is_ok_and(|(_, leaf)| has_restricted_pss_key(&leaf)) {
        defects.push(CertificateDefect::Rejected(Rejection::RestrictedPssKey));
    }
    if let Some(host) = host
        && !material.is_valid_for(host)
    {
        defects.push(CertificateDefect::WrongHost(host.to_owned()));
    }
    if broker_names(leaf, patterns).is_empty() {
        defects.push(match single_label_pattern(leaf, patterns) {
            Some(pattern) => CertificateDefect::StarSpansLabels(pattern),
            None => CertificateDefect::NotInPeers {
                names: exact_patterns(leaf),
                patterns: patterns.to_vec(),
            },
        });
    }
    defects
}
