//! The users that the source has, whatever form they were read from.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use logd_proto::rpc::admin::{ImportedUser, ScramCredential};
use logd_proto::scram::Mechanism;

/// These types are not `Debug`, because they hold keys.
pub struct CredentialChange {
    pub user: String,
    pub mechanism: Mechanism,
    /// `None` removes it.
    pub credential: Option<ScramCredential>,
}

#[derive(Default)]
pub struct SourceUsers {
    /// A deleted user remains, without credentials.
    users: BTreeMap<String, BTreeMap<Mechanism, ScramCredential>>,
    /// Tells the operator how recent the input is.
    pub recency_note: Option<String>,
}

impl SourceUsers {
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Records that a user has existed.
    pub fn mention(&mut self, user: &str) {
        self.users.entry(user.to_owned()).or_default();
    }

    pub fn apply(&mut self, change: &CredentialChange) {
        let own = self.users.entry(change.user.clone()).or_default();
        match &change.credential {
            Some(credential) => own.insert(change.mechanism, credential.clone()),
            None => own.remove(&change.mechanism),
        };
    }

    pub fn into_users(self) -> Vec<ImportedUser> {
        let users = self.users.into_iter();
        users
            .map(|(name, own)| ImportedUser {
                name,
                credentials: own.into_values().collect(),
            })
            .collect()
    }
}

/// Decodes the salt, the stored key and the server key. The broker checks their lengths.
pub fn credential(
    mechanism: Mechanism,
    iterations: u32,
    encoded: [Option<&str>; 3],
) -> Option<ScramCredential> {
    let [salt, stored_key, server_key] = encoded.map(|text| BASE64.decode(text?).ok());
    Some(ScramCredential {
        mechanism: mechanism.name().to_owned(),
        iterations,
        salt: salt?.into(),
        stored_key: stored_key?.into(),
        server_key: server_key?.into(),
    })
}
