//! The result of a client's login, as the client's broker passes it to the leader of the tree. It contains no password.

use bytes::Bytes;
use logd_base::access::Principal;
use logd_proto::scram::Mechanism;
use prost::Message as _;
use std::fmt;
use std::net::SocketAddr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    pub(super) peer: SocketAddr,
    pub(super) principal: Principal,
    pub(super) proof: Proof,
    /// The client is a viewer of the console.
    pub(super) from_console: bool,
    /// The broker that relays the client enforces ACLs. It counts only at the handshake.
    pub(super) is_subject_to_acls: bool,
}

/// How a client has proved its principal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Proof {
    /// Not yet, and the client must send a password before any request.
    PasswordRequired,
    /// The client is anonymous, and may still send a password.
    PasswordOptional,
    /// The client is anonymous, and cannot log in on this connection.
    Anonymous,
    /// A login is required, but this connection cannot carry one. The client gets no session.
    Impossible,
    Certificate {
        subject: String,
    },
    Password(PasswordLogin),
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct PasswordLogin {
    /// The user's keys for this mechanism matched.
    pub mechanism: Mechanism,
    /// The id that ZooKeeper's `digest` scheme derives from user and password.
    pub digest: String,
    /// The metadata index at which the user existed. A broker that is behind it cannot tell whether the user is deleted.
    pub metadata_index: u64,
}

/// Omits the digest, which is a weak hash of the password.
impl fmt::Debug for PasswordLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordLogin")
            .field("mechanism", &self.mechanism)
            .finish_non_exhaustive()
    }
}

/// A format between brokers: tags and the numbers of `proof` keep their meaning.
#[derive(prost::Message)]
#[prost(skip_debug)]
struct EncodedCredentials {
    #[prost(string, tag = "1")]
    peer: String,
    /// The first is the user's name. Release 0.1.5 may add a certificate's former name, which is ignored.
    #[prost(string, repeated, tag = "2")]
    names: Vec<String>,
    #[prost(uint32, tag = "3")]
    proof: u32,
    /// The certificate's subject, or the password's digest.
    #[prost(string, tag = "4")]
    id: String,
    #[prost(string, tag = "5")]
    mechanism: String,
    #[prost(uint64, tag = "6")]
    metadata_index: u64,
    /// Only changes the audit log, so older builds may ignore it.
    #[prost(bool, tag = "7")]
    from_console: bool,
    /// A leader that ignores it goes by its own `auth.acls` alone.
    #[prost(bool, tag = "8")]
    is_subject_to_acls: bool,
}

impl Credentials {
    /// A viewer of the console, without a proof of its principal.
    pub fn of_console(principal: Principal, peer: SocketAddr) -> Self {
        Self {
            peer,
            principal,
            proof: Proof::Anonymous,
            from_console: true,
            is_subject_to_acls: false,
        }
    }

    #[must_use]
    pub fn with_certificate(self, subject: String) -> Self {
        let proof = Proof::Certificate { subject };
        Self { proof, ..self }
    }

    /// The console keeps no weak hash of a password, so node ACLs of the scheme `digest` do not match.
    #[must_use]
    pub fn with_password(self, mechanism: Mechanism, metadata_index: u64) -> Self {
        let proof = Proof::Password(PasswordLogin {
            mechanism,
            digest: String::new(),
            metadata_index,
        });
        Self { proof, ..self }
    }

    /// The client's own address, also behind a relay.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    pub fn encode(&self) -> Bytes {
        let mut encoded = EncodedCredentials {
            peer: self.peer.to_string(),
            names: vec![self.principal.name().to_owned()],
            from_console: self.from_console,
            is_subject_to_acls: self.is_subject_to_acls,
            ..EncodedCredentials::default()
        };
        encoded.proof = match &self.proof {
            Proof::PasswordRequired => 1,
            Proof::PasswordOptional => 2,
            Proof::Anonymous => 3,
            Proof::Certificate { subject } => {
                encoded.id.clone_from(subject);
                4
            }
            Proof::Password(login) => {
                encoded.id.clone_from(&login.digest);
                encoded.mechanism = login.mechanism.name().to_owned();
                encoded.metadata_index = login.metadata_index;
                5
            }
            Proof::Impossible => 6,
        };
        encoded.encode_to_vec().into()
    }

    /// `None` if the bytes are malformed or name a proof that this build does not know.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let encoded = EncodedCredentials::decode(bytes).ok()?;
        let principal = Principal::user(encoded.names.first()?);
        let proof = match encoded.proof {
            1 => Proof::PasswordRequired,
            2 => Proof::PasswordOptional,
            3 => Proof::Anonymous,
            4 => Proof::Certificate {
                subject: encoded.id,
            },
            5 => Proof::Password(PasswordLogin {
                mechanism: Mechanism::from_name(&encoded.mechanism)?,
                digest: encoded.id,
                metadata_index: encoded.metadata_index,
            }),
            6 => Proof::Impossible,
            _ => return None,
        };
        Some(Self {
            peer: encoded.peer.parse().ok()?,
            principal,
            proof,
            from_console: encoded.from_console,
            is_subject_to_acls: encoded.is_subject_to_acls,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_survive_the_relay_and_never_print_the_digest() {
        let password = Proof::Password(PasswordLogin {
            mechanism: Mechanism::Sha256,
            digest: "ann:c2VjcmV0".into(),
            metadata_index: 17,
        });
        let certificate = Proof::Certificate {
            subject: "CN=ann".into(),
        };
        for proof in [
            Proof::PasswordRequired,
            Proof::PasswordOptional,
            Proof::Anonymous,
            Proof::Impossible,
            certificate,
            password,
        ] {
            let credentials = Credentials {
                peer: "[::1]:4000".parse().unwrap(),
                principal: Principal::user("ann"),
                proof,
                from_console: true,
                is_subject_to_acls: true,
            };
            assert!(!format!("{credentials:?}").contains("c2VjcmV0"));
            assert_eq!(
                Credentials::decode(&credentials.encode()),
                Some(credentials)
            );
        }
        assert_eq!(Credentials::decode(b""), None);
    }

    #[test]
    fn the_first_of_two_relayed_names_counts() {
        let encoded = EncodedCredentials {
            peer: "[::1]:4000".into(),
            names: vec!["CN=a".into(), "CN=#140161".into()],
            proof: 4,
            ..EncodedCredentials::default()
        };
        let credentials = Credentials::decode(&encoded.encode_to_vec()).unwrap();
        assert_eq!(credentials.principal, Principal::user("CN=a"));
    }
}
