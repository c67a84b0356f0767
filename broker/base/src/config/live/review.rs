//! What further cluster-wide settings, such as those of a backup, would do to a broker's security. Pure.

use super::merge::security_setting;
use super::overrides::ConfigOverrides;
use super::snapshot::DynamicConfig;
use crate::config::start::{Acls, ClosedPort, weakens};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityReview {
    /// The names of the settings that would make a port less strict.
    pub weakening: Vec<String>,
    /// The ports that are open now, and would close.
    pub closing: Vec<ClosedPort>,
    /// With the added settings.
    pub acls: Acls,
}

impl DynamicConfig {
    /// A setting in `current` takes precedence over the same one in `added`.
    pub fn review(
        &self,
        node: i32,
        current: &Arc<ConfigOverrides>,
        added: &BTreeMap<String, String>,
    ) -> SecurityReview {
        let before = self.snapshot_for(node, current);
        let (mut combined, mut weakening) = (ConfigOverrides::clone(current), Vec::new());
        for (name, value) in added
            .iter()
            .filter(|(name, _)| !current.all.contains_key(*name))
        {
            if security_setting(name).is_some_and(|s| weakens(&before.config, s.key, value)) {
                weakening.push(name.clone());
            }
            combined.all.insert(name.clone(), value.clone());
        }
        let after = self.snapshot_for(node, &Arc::new(combined));
        SecurityReview {
            weakening,
            closing: after.config.ports_closed_since(&before.config),
            acls: after.config.auth.acls,
        }
    }
}
