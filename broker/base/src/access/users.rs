//! Users who log in with a password, and what is kept of each: keys that check a login and cannot make one.
//!
//! Invariant: this is a format, as [`super::Acl`] is one. Nothing here is ever shown whole.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use imbl::OrdMap;
use logd_proto::scram::{ITERATIONS, Keys, Mechanism, SaltedPassword};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;

pub use logd_proto::limits::USER_BYTES_MAX;

/// A user's keys for one mechanism, as the metadata log has them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredKeys {
    salt: String,
    iterations: u32,
    stored: String,
    server: String,
}

impl fmt::Debug for StoredKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoredKeys")
    }
}

impl From<&Keys> for StoredKeys {
    fn from(keys: &Keys) -> Self {
        Self {
            salt: BASE64.encode(&keys.salt),
            iterations: keys.iterations,
            stored: BASE64.encode(&keys.stored),
            server: BASE64.encode(&keys.server),
        }
    }
}

impl StoredKeys {
    /// `None` if this is not how keys are written.
    fn keys(&self) -> Option<Keys> {
        Some(Keys {
            salt: BASE64.decode(&self.salt).ok()?,
            iterations: self.iterations,
            stored: BASE64.decode(&self.stored).ok()?,
            server: BASE64.decode(&self.server).ok()?,
        })
    }
}

/// A change of what a user has for one mechanism.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChange {
    pub user: String,
    /// Kafka's name for it.
    pub mechanism: String,
    /// Absent: the user cannot log in this way any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<StoredKeys>,
}

/// All users. A clone shares its table with the original, and comparing the two skips what they still share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    /// By name, and by mechanism.
    users: OrdMap<String, BTreeMap<String, StoredKeys>>,
    /// Makes salts for names that nobody has: who does not know it cannot tell them from users.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    secret: String,
}

impl Users {
    pub fn len(&self) -> usize {
        self.users.len()
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Whether nothing was ever changed here.
    pub fn is_untouched(&self) -> bool {
        self.users.is_empty() && self.secret.is_empty()
    }

    /// Adds the users of another cluster, except those that exist here.
    pub fn add_missing(&mut self, other: Users) {
        for (name, keys) in other.users {
            self.users.entry(name).or_insert(keys);
        }
        if self.secret.is_empty() {
            self.secret = other.secret;
        }
    }

    pub fn has(&self, user: &str) -> bool {
        self.users.contains_key(user)
    }

    pub fn keys(&self, user: &str, mechanism: Mechanism) -> Option<Keys> {
        self.users.get(user)?.get(mechanism.name())?.keys()
    }

    /// Every user's name, with the mechanisms and the rounds of each.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Vec<(Mechanism, u32)>)> {
        self.users.iter().map(|(name, keys)| {
            let each = keys.iter();
            let known = each.filter_map(|(m, k)| Some((Mechanism::from_name(m)?, k.iterations)));
            (name.as_str(), known.collect())
        })
    }

    /// `secret`: taken if there is none yet.
    pub fn change(&mut self, change: UserChange, secret: &str) {
        if self.secret.is_empty() {
            secret.clone_into(&mut self.secret);
        }
        let UserChange {
            user,
            mechanism,
            keys,
        } = change;
        let own = self.users.entry(user.clone()).or_default();
        match keys {
            Some(keys) => drop(own.insert(mechanism, keys)),
            None => drop(own.remove(&mechanism)),
        }
        if own.is_empty() {
            self.users.remove(&user);
        }
    }

    /// The first of `mechanisms` that the user has keys for. Only those keys count for a cleartext password, because a
    /// tool may replace the password for one mechanism and leave the old one in the other.
    pub fn password_keys(&self, user: &str, mechanisms: &[Mechanism]) -> Option<(Mechanism, Keys)> {
        let mut mechanisms = mechanisms.iter();
        mechanisms.find_map(|&mechanism| Some((mechanism, self.keys(user, mechanism)?)))
    }

    /// For protocols that send the password itself: the mechanism of [`Self::password_keys`], if they derive from `password`.
    ///
    /// Takes milliseconds. A name without a user takes as long as some user's, and every mechanism is always tried.
    pub fn verify_password(
        &self,
        user: &str,
        password: &[u8],
        mechanisms: &[Mechanism],
    ) -> Option<Mechanism> {
        let counted = self.password_keys(user, mechanisms).map(|(m, _)| m);
        mechanisms.iter().fold(None, |found, &mechanism| {
            let decoy = self.false_keys(user, mechanism);
            let keys = self.keys(user, mechanism).unwrap_or(decoy);
            let matches = derives_from(&keys, mechanism, password);
            found.or(counted.filter(|counted| matches && *counted == mechanism))
        })
    }

    /// The keys that a name without a user seems to have: the same each time, and of the same shape as some user's. Nobody
    /// has a password for them.
    pub fn false_keys(&self, name: &str, mechanism: Mechanism) -> Keys {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA512, self.secret.as_bytes());
        let random = ring::hmac::sign(&key, name.as_bytes());
        let random = random.as_ref();
        let somewhere = BASE64.encode(random);
        let like = self.users.range(somewhere..).chain(&self.users).next();
        let like = like.and_then(|(user, _)| self.keys(user, mechanism));
        let (iterations, salt_bytes) = like.map_or((*ITERATIONS.start(), SALT_BYTES), |keys| {
            (keys.iterations, keys.salt.len())
        });
        Keys {
            salt: random.iter().copied().take(salt_bytes).collect(),
            iterations,
            stored: vec![0; SALT_BYTES],
            server: vec![0; SALT_BYTES],
        }
    }
}

fn derives_from(keys: &Keys, mechanism: Mechanism, password: &[u8]) -> bool {
    let Some(iterations) = NonZeroU32::new(keys.iterations) else {
        return false;
    };
    let salted = SaltedPassword::of(mechanism, password, &keys.salt, iterations);
    let derived = Keys::new(mechanism, &salted, Vec::new(), keys.iterations);
    // `hmac::verify` is ring's comparison in constant time.
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &keys.salt);
    let expected = ring::hmac::sign(&key, &keys.stored);
    ring::hmac::verify(&key, &derived.stored, expected.as_ref()).is_ok()
}

/// How long salts are where there are no users yet.
const SALT_BYTES: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn change(user: &str, mechanism: Mechanism, keys: Option<&Keys>) -> UserChange {
        UserChange {
            user: user.into(),
            mechanism: mechanism.name().into(),
            keys: keys.map(StoredKeys::from),
        }
    }

    #[test]
    fn a_user_is_there_until_the_last_keys_are_gone() {
        let keys = Keys {
            salt: vec![1, 2],
            iterations: 4_096,
            stored: vec![3; 32],
            server: vec![4; 32],
        };
        let mut users = Users::default();
        for mechanism in Mechanism::ALL {
            users.change(change("ann", mechanism, Some(&keys)), "secret");
        }
        let text = serde_json::to_string(&users).unwrap();
        assert_eq!(serde_json::from_str::<Users>(&text).unwrap(), users);
        assert_eq!(users.keys("ann", Mechanism::Sha256), Some(keys));
        assert!(!format!("{users:?}").contains("AwMD"), "{users:?}");
        users.change(change("ann", Mechanism::Sha256, None), "");
        assert!(users.has("ann") && users.keys("ann", Mechanism::Sha256).is_none());
        users.change(change("ann", Mechanism::Sha512, None), "");
        assert!(users.is_empty());
    }

    /// Connections are checked again only if the users compare as changed.
    #[test]
    fn a_clone_differs_after_a_change_of_any_one_user() {
        let keys = Keys {
            salt: vec![1],
            iterations: 1,
            stored: vec![2],
            server: vec![3],
        };
        let (mut users, names) = (Users::default(), (0..400).map(|n| format!("user-{n}")));
        for name in names.clone() {
            users.change(change(&name, Mechanism::Sha256, Some(&keys)), "secret");
        }
        for name in names {
            let mut changed = users.clone();
            changed.change(change(&name, Mechanism::Sha512, Some(&keys)), "");
            assert!(changed != users, "{name}");
            changed.change(change(&name, Mechanism::Sha512, None), "");
            assert!(changed == users, "{name}");
        }
    }

    #[test]
    fn a_password_is_verified_against_the_enabled_mechanisms() {
        let (mechanism, iterations) = (Mechanism::Sha256, NonZeroU32::new(2).unwrap());
        let salted = SaltedPassword::of(mechanism, b"right", b"salt", iterations);
        let keys = Keys::new(mechanism, &salted, b"salt".to_vec(), iterations.get());
        let mut users = Users::default();
        users.change(change("ann", mechanism, Some(&keys)), "secret");
        assert_eq!(
            users.verify_password("ann", b"right", &Mechanism::ALL),
            Some(mechanism)
        );
        assert_eq!(
            users.verify_password("ann", b"right", &[Mechanism::Sha512]),
            None
        );
        assert_eq!(users.verify_password("ann", b"wrong", &[mechanism]), None);
        assert_eq!(users.verify_password("bob", b"right", &[mechanism]), None);
    }

    #[test]
    fn names_without_a_user_seem_to_have_keys_like_others() {
        let keys = Keys {
            salt: vec![1; 25],
            iterations: 8_192,
            stored: vec![3; 32],
            server: vec![4; 32],
        };
        let mut users = Users::default();
        users.change(change("ann", Mechanism::Sha256, Some(&keys)), "secret");
        let seems = |name| users.false_keys(name, Mechanism::Sha256);
        let (bob, eve) = (seems("bob"), seems("eve"));
        assert_eq!((bob.salt.len(), bob.iterations), (25, 8_192));
        assert!(bob == seems("bob") && bob.salt != eve.salt);
    }
}
