//! Node ACLs, and the credentials of a connection that they are checked against. Pure.

use super::client::{Identity, PathOperation};
use base64::Engine;
use bytes::Bytes;
use logd_proto::address::IpRange;
use logd_proto::zookeeper::{Acl, ErrorCode, Id, Permissions};
use prost::Message;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::collections::HashSet;
use std::net::IpAddr;

/// Every change of a node stores its ACL again.
const ACL_BYTES_MAX: usize = 64 << 10;

/// Every request for a node examines its ACL.
const ACL_ENTRIES_MAX: usize = 256;

/// What an entry adds to that limit besides its scheme and id.
const ENTRY_OVERHEAD: usize = 16;

/// The limits of `addauth` on one connection.
const DIGESTS_MAX: usize = 64;
const DIGEST_CREDENTIALS_BYTES_MAX: usize = 4096;

#[derive(Clone, PartialEq, Message)]
struct StoredAcl {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<StoredEntry>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredEntry {
    #[prost(int32, tag = "1")]
    permissions: i32,
    #[prost(string, tag = "2")]
    scheme: String,
    #[prost(string, tag = "3")]
    id: String,
}

/// A node's ACL with its stored form. Nodes with equal ACLs share one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NodeAcl {
    pub entries: Vec<Acl>,
    pub encoded: Bytes,
}

impl NodeAcl {
    pub(super) fn new(entries: Vec<Acl>) -> Self {
        let stored = entries.iter().map(|entry| StoredEntry {
            permissions: entry.permissions.0,
            scheme: entry.id.scheme.clone(),
            id: entry.id.id.clone(),
        });
        let encoded = StoredAcl {
            entries: stored.collect(),
        }
        .encode_to_vec()
        .into();
        Self { entries, encoded }
    }

    pub(super) fn decode(encoded: &[u8]) -> Result<Self, prost::DecodeError> {
        let entries = StoredAcl::decode(encoded)?
            .entries
            .into_iter()
            .map(|entry| Acl {
                permissions: Permissions(entry.permissions),
                id: Id::new(entry.scheme, entry.id),
            });
        Ok(Self::new(entries.collect()))
    }

    /// The entries without password hashes, for a client that may not change them.
    pub(super) fn redacted(&self) -> Vec<Acl> {
        let mut entries = self.entries.clone();
        for Acl { id, .. } in entries
            .iter_mut()
            .filter(|entry| entry.id.scheme == "digest")
        {
            id.id = format!("{}:x", digest_user(&id.id));
        }
        entries
    }
}

/// ZooKeeper's identity for the credentials `user:password` under the scheme `digest`.
pub fn digest_id(credentials: &[u8]) -> Id {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, credentials);
    let hash = base64::engine::general_purpose::STANDARD.encode(hash);
    let text = String::from_utf8_lossy(credentials);
    Id::new("digest", format!("{}:{hash}", digest_user(&text)))
}

fn digest_user(id: &str) -> &str {
    id.split_once(':').map_or(id, |(user, _)| user)
}

/// The identities of one connection.
#[derive(Debug)]
pub(super) struct Credentials {
    pub identity: Identity,
    address: IpAddr,
    /// From `addauth digest`, which accepts any password.
    digests: Vec<Id>,
}

impl Credentials {
    pub(super) fn new(identity: Identity, address: IpAddr) -> Self {
        Self {
            identity,
            address: address.to_canonical(),
            digests: Vec::new(),
        }
    }

    /// Handles `addauth`. False means that authentication failed.
    pub(super) fn add(&mut self, scheme: &str, credentials: &[u8]) -> bool {
        match scheme {
            "ip" => true,
            "x509" => self.identity.ids.iter().any(|id| id.scheme == scheme),
            "digest" if credentials.len() <= DIGEST_CREDENTIALS_BYTES_MAX => {
                let id = digest_id(credentials);
                if self.ids().all(|known| *known != id) {
                    self.digests.push(id);
                }
                self.digests.len() <= DIGESTS_MAX
            }
            _ => false,
        }
    }

    /// The identities that the scheme `auth` stands for.
    fn storable_ids(&self) -> impl Iterator<Item = &Id> {
        self.identity.ids.iter().chain(&self.digests)
    }

    fn ids(&self) -> impl Iterator<Item = &Id> {
        self.storable_ids().chain(&self.identity.login_digest)
    }

    /// The reply to `whoAmI`.
    pub(super) fn describe(&self) -> Vec<Id> {
        let others = self.ids().map(|id| match id.scheme.as_str() {
            "digest" => Id::new("digest", digest_user(&id.id)),
            _ => id.clone(),
        });
        let address = Id::new("ip", self.address.to_string());
        std::iter::once(address).chain(others).collect()
    }

    /// Checks the broker's ACLs.
    pub(super) fn authorize(&self, operation: PathOperation, path: &str) -> Result<(), ErrorCode> {
        let is_allowed = self.identity.authorizer.allows(operation, path);
        is_allowed.then_some(()).ok_or(ErrorCode::NO_AUTH)
    }

    /// Whether the client may know that `path` exists only because it has a grant below it.
    pub(super) fn sees_only_as_ancestor(&self, operation: PathOperation, path: &str) -> bool {
        let authorizer = &self.identity.authorizer;
        !authorizer.permits(operation, path) && authorizer.can_see(path)
    }

    /// Checks a node's ACL for any of the permissions `wanted`.
    pub(super) fn check(&self, acl: &NodeAcl, wanted: Permissions) -> Result<(), ErrorCode> {
        let grants = |entry: &Acl| entry.permissions.intersects(wanted) && self.has(&entry.id);
        let is_allowed = acl.entries.iter().any(grants) || self.identity.authorizer.is_super_user();
        is_allowed.then_some(()).ok_or(ErrorCode::NO_AUTH)
    }

    fn has(&self, id: &Id) -> bool {
        match id.scheme.as_str() {
            "world" => id.id == "anyone",
            "ip" => IpRange::parse_zookeeper_id(&id.id)
                .is_some_and(|network| network.contains(self.address)),
            _ => self.ids().any(|own| own == id),
        }
    }

    /// Validates a requested ACL, drops repeated entries, and replaces the scheme `auth`.
    pub(super) fn resolve(&self, requested: &[Acl]) -> Result<NodeAcl, ErrorCode> {
        let (mut entries, mut seen, mut size) = (Vec::new(), HashSet::new(), 0);
        for Acl { permissions, id } in requested {
            let ids: Vec<&Id> = match id.scheme.as_str() {
                "auth" => self.storable_ids().collect(),
                _ => Some(id).filter(|id| is_valid(id)).into_iter().collect(),
            };
            if ids.is_empty() {
                return Err(ErrorCode::INVALID_ACL);
            }
            for id in ids {
                size += ENTRY_OVERHEAD + id.scheme.len() + id.id.len();
                if size > ACL_BYTES_MAX || entries.len() == ACL_ENTRIES_MAX {
                    return Err(ErrorCode::INVALID_ACL);
                }
                if requested.len() == 1 || seen.insert((permissions, id)) {
                    entries.push(Acl {
                        permissions: *permissions,
                        id: id.clone(),
                    });
                }
            }
        }
        match entries.is_empty() {
            true => Err(ErrorCode::INVALID_ACL),
            false => Ok(NodeAcl::new(entries)),
        }
    }
}

fn is_valid(Id { scheme, id }: &Id) -> bool {
    match scheme.as_str() {
        "world" => id == "anyone",
        "digest" => id.trim_end_matches(':').split(':').count() == 2,
        "ip" => IpRange::parse_zookeeper_id(id).is_some(),
        "x509" => id.contains('='),
        "sasl" => !id.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(scheme: &str, id: &str) -> Acl {
        Acl {
            permissions: Permissions::READ,
            id: Id::new(scheme, id),
        }
    }

    fn from(address: &str) -> Credentials {
        Credentials::new(Identity::unrestricted(), address.parse().unwrap())
    }

    #[test]
    fn ip_entries_match_by_prefix_and_family() {
        for (network, address, matches) in [
            ("10.1.0.0/16", "10.1.200.3", true),
            ("10.1.0.0/16", "::ffff:10.1.200.3", true),
            ("10.1.0.0/17", "10.1.200.3", false),
            ("10.1.0.1", "10.1.0.2", false),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "::1", true),
            ("fd00::/8", "fe00::1", false),
        ] {
            let acl = NodeAcl::new(vec![entry("ip", network)]);
            assert_eq!(
                from(address).check(&acl, Permissions::READ).is_ok(),
                matches,
                "{network} {address}"
            );
            assert!(from(address).check(&acl, Permissions::WRITE).is_err());
        }
    }

    #[test]
    fn invalid_and_oversized_acls_are_refused() {
        let huge = "u".repeat(ACL_BYTES_MAX);
        for (scheme, id) in [
            ("world", "me"),
            ("ip", "10.0.0.0/33"),
            ("digest", "user"),
            ("auth", ""),
            ("super", ""),
            ("sasl", huge.as_str()),
        ] {
            let resolved = from("::1").resolve(&[entry("world", "anyone"), entry(scheme, id)]);
            assert_eq!(resolved, Err(ErrorCode::INVALID_ACL), "{scheme}");
        }
        assert_eq!(from("::1").resolve(&[]), Err(ErrorCode::INVALID_ACL));
    }

    #[test]
    fn the_scheme_auth_never_stores_the_hash_of_a_login_password() {
        let mut credentials = from("::1");
        credentials.identity.ids = vec![Id::new("sasl", "alice")];
        credentials.identity.login_digest = Some(digest_id(b"alice:secret"));
        assert!(
            credentials.add("digest", b"alice:secret") && credentials.add("digest", b"app:key")
        );
        let stored = credentials.resolve(&[entry("auth", "")]).unwrap();
        let ids: Vec<Id> = stored
            .entries
            .iter()
            .map(|entry| entry.id.clone())
            .collect();
        assert_eq!(ids, [Id::new("sasl", "alice"), digest_id(b"app:key")]);
        assert_eq!(stored.redacted()[1].id, Id::new("digest", "app:x"));
        assert_eq!(NodeAcl::decode(&stored.encoded).unwrap(), stored);

        let explicit = NodeAcl::new(vec![entry("digest", &digest_id(b"alice:secret").id)]);
        assert!(credentials.check(&explicit, Permissions::READ).is_ok());
    }
}
