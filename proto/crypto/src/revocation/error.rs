//! What can be wrong with revocation lists.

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

/// Why a usable list may not revoke everything that its CA has revoked. Each variant has the list's issuer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RevocationGap {
    #[error(
        "the list of {0} is a delta list, and its base list is missing: put both into the file, in PEM"
    )]
    MissingBase(String),
    #[error(
        "the list of {0} is an indirect one, and revokes only what its own signer has issued: let each CA sign its own"
    )]
    Indirect(String),
    #[error(
        "the list of {0} has the unknown critical extension {1}, which is ignored: create it without that"
    )]
    CriticalExtension(String, String),
    #[error(
        "the list of {0} lacks the signature of the CA of that name: it is damaged, or belongs to a former CA and must be removed"
    )]
    Signature(String),
}

pub(super) fn damaged(cause: impl std::fmt::Display) -> RevocationListError {
    RevocationListError::Damaged(cause.to_string())
}
