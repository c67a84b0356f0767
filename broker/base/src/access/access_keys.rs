//! Access keys of the S3 endpoint.
//!
//! Signature V4 is verified with the secret itself, so a hash of it cannot be stored instead. The metadata has only each key's
//! id and user. Its secret is derived from those and the [`MasterSecret`], which is in a file on every broker.
//!
//! Invariant: [`AccessKeys`], [`AccessKeyChange`] and the derivation are stored formats.

use imbl::{OrdMap, OrdSet};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::{fs, io};

/// Part of the format: brokers with different limits would come to different states.
const KEYS_MAX: usize = 50_000;

const MASTER_SECRET_BYTES_MIN: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// The name in the principal `User:NAME`.
    pub user: String,
    pub created_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessKeyChange {
    Create {
        id: String,
        key: AccessKey,
        /// Of the master secret from which the key's secret was derived.
        fingerprint: String,
    },
    Delete {
        id: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum AccessKeyError {
    #[error("there would be more than {KEYS_MAX} access keys; delete unused ones")]
    TooMany,
    #[error(
        "this broker's s3.key_file is not the one from which the cluster's access keys were derived; \
         copy the file from another broker and restart, or delete all access keys"
    )]
    OtherMasterSecret,
}

/// All access keys of a cluster. A clone shares its tables with the original.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredAccessKeys")]
pub struct AccessKeys {
    keys: OrdMap<String, AccessKey>,
    /// Of the master secret of all keys. Meaningless while there are none.
    fingerprint: String,
    /// The user and the id of each key.
    #[serde(skip)]
    by_user: OrdSet<(String, String)>,
}

/// The fields of [`AccessKeys`] that a snapshot has.
#[derive(Deserialize)]
struct StoredAccessKeys {
    keys: OrdMap<String, AccessKey>,
    fingerprint: String,
}

impl From<StoredAccessKeys> for AccessKeys {
    fn from(StoredAccessKeys { keys, fingerprint }: StoredAccessKeys) -> Self {
        let mut by_user = OrdSet::new();
        for (id, key) in &keys {
            by_user.insert((key.user.clone(), id.clone()));
        }
        Self {
            keys,
            fingerprint,
            by_user,
        }
    }
}

impl AccessKeys {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn get(&self, id: &str) -> Option<&AccessKey> {
        self.keys.get(id)
    }

    /// Ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &AccessKey)> {
        self.keys.iter().map(|(id, key)| (id.as_str(), key))
    }

    /// # Errors
    /// If the keys derive from a master secret with another fingerprint.
    pub fn check_fingerprint(&self, fingerprint: &str) -> Result<(), AccessKeyError> {
        match self.is_empty() || self.fingerprint == fingerprint {
            true => Ok(()),
            false => Err(AccessKeyError::OtherMasterSecret),
        }
    }

    /// Repeating a change has no further effect.
    ///
    /// # Errors
    /// If a new key would exceed the limit, or derives from another master secret than the existing keys.
    pub fn apply(&mut self, change: AccessKeyChange) -> Result<(), AccessKeyError> {
        match change {
            AccessKeyChange::Create {
                id,
                key,
                fingerprint,
            } => {
                self.check_fingerprint(&fingerprint)?;
                if self.keys.len() >= KEYS_MAX && !self.keys.contains_key(&id) {
                    return Err(AccessKeyError::TooMany);
                }
                self.fingerprint = fingerprint;
                if !self.keys.contains_key(&id) {
                    self.by_user.insert((key.user.clone(), id.clone()));
                    self.keys.insert(id, key);
                }
            }
            AccessKeyChange::Delete { id } => self.delete(id),
        }
        Ok(())
    }

    pub fn delete_keys_of(&mut self, user: &str) {
        let first = (user.to_owned(), String::new());
        let entries = self.by_user.range::<_, (String, String)>(first..);
        let own = entries.take_while(|entry| entry.0 == user);
        let ids: Vec<String> = own.map(|entry| entry.1.clone()).collect();
        for id in ids {
            self.delete(id);
        }
    }

    fn delete(&mut self, id: String) {
        if let Some(key) = self.keys.remove(&id) {
            self.by_user.remove(&(key.user, id));
        }
    }
}

/// The content of `s3.key_file`. Its `Debug` output has only the fingerprint and the algorithm.
#[derive(Debug, Clone)]
pub struct MasterSecret {
    key: hmac::Key,
    fingerprint: String,
}

impl MasterSecret {
    /// Ignores white space around the secret.
    ///
    /// # Errors
    /// If the file cannot be read, or the secret is too short.
    pub fn read(path: &Path) -> io::Result<Self> {
        Self::new(fs::read(path)?.trim_ascii())
    }

    fn new(secret: &[u8]) -> io::Result<Self> {
        if secret.len() < MASTER_SECRET_BYTES_MIN {
            return Err(io::Error::other(format!(
                "it has fewer than {MASTER_SECRET_BYTES_MIN} bytes: write a random secret into it, for example from \
                 `openssl rand -hex 32`"
            )));
        }
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let fingerprint = derive(&key, "fingerprint", 8);
        Ok(Self { key, fingerprint })
    }

    /// Tells master secrets apart without revealing them.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// 40 characters, like a secret of AWS.
    pub fn secret_of(&self, id: &str, key: &AccessKey) -> String {
        derive(&self.key, &format!("secret\n{id}\n{}", key.user), 20)
    }
}

fn derive(key: &hmac::Key, purpose: &str, bytes: usize) -> String {
    let tag = hmac::sign(key, purpose.as_bytes());
    hex::encode(&tag.as_ref()[..bytes])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(user: &str) -> AccessKey {
        AccessKey {
            user: user.into(),
            created_ms: 7,
        }
    }

    fn create(id: &str, user: &str, fingerprint: &str) -> AccessKeyChange {
        AccessKeyChange::Create {
            id: id.into(),
            key: key(user),
            fingerprint: fingerprint.into(),
        }
    }

    #[test]
    fn the_master_secret_can_change_only_while_there_are_no_keys() {
        let mut keys = AccessKeys::default();
        assert_eq!(keys.apply(create("A", "ann", "old")), Ok(()));
        let refused = keys.apply(create("B", "bob", "new"));
        assert_eq!(refused, Err(AccessKeyError::OtherMasterSecret));
        keys.delete_keys_of("ann");
        assert_eq!(keys.apply(create("B", "bob", "new")), Ok(()));
        assert!(keys.check_fingerprint("old").is_err());
    }

    #[test]
    fn a_users_keys_are_deleted_after_a_snapshot_too() {
        let mut keys = AccessKeys::default();
        for (id, user) in [("A", "ann"), ("B", "anna"), ("C", "ann"), ("B", "ann")] {
            assert_eq!(keys.apply(create(id, user, "f")), Ok(()));
        }
        let text = serde_json::to_string(&keys).unwrap();
        let mut restored: AccessKeys = serde_json::from_str(&text).unwrap();
        assert_eq!(restored, keys);
        restored.delete_keys_of("ann");
        assert_eq!(
            serde_json::to_string(&restored).unwrap(),
            r#"{"keys":{"B":{"user":"anna","created_ms":7}},"fingerprint":"f"}"#
        );
    }

    #[test]
    fn the_stored_form_and_the_derivation_do_not_change() {
        assert_eq!(
            serde_json::to_string(&create("A", "ann", "f")).unwrap(),
            r#"{"create":{"id":"A","key":{"user":"ann","created_ms":7},"fingerprint":"f"}}"#
        );
        let master = MasterSecret::new(&[b'x'; 32]).unwrap();
        assert_eq!(master.fingerprint(), "10279d91581f57fb");
        assert_eq!(
            master.secret_of("A", &key("ann")),
            "51387837f4cc51cee6df3aeae982d20e61e0f9ff"
        );
        assert!(MasterSecret::new(&[b'x'; 31]).is_err());
    }
}
