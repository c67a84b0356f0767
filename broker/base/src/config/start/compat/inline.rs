//! Passwords that Kafka's configuration holds inline. They bypass the settings as written, which are printed and described.

use crate::config::start::resolve::Config;
use logd_crypto::{Password, Secret};
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Debug, Clone, Default)]
pub struct InlineSecrets {
    /// By the path of the keystore.
    pub(super) keystores: BTreeMap<PathBuf, Secret>,
    /// By the path of the truststore.
    pub(super) truststores: BTreeMap<PathBuf, Secret>,
    pub(super) users: Vec<(String, Secret)>,
    pub(super) has_entry: bool,
}

impl InlineSecrets {
    /// Adds the first users, and the password of each store that has no password file.
    pub fn apply(self, config: &mut Config) {
        let listeners = config.kafka.listeners.iter_mut();
        for files in listeners.flat_map(|l| &mut l.tls).chain(&mut config.tls) {
            let key = self.keystores.get(&files.cert);
            let ca = files.ca.as_ref().and_then(|ca| self.truststores.get(ca));
            for (password, secret) in [(&mut files.key_password, key), (&mut files.ca_password, ca)]
            {
                *password = password.take().or(secret.cloned().map(Password::Inline));
            }
        }
        config.first_users.inline.extend(self.users);
        config.first_users.has_entry = self.has_entry;
    }
}
