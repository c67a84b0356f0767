//! Dynamic overrides by Kafka's names, as the cluster metadata stores them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The cluster-wide overrides, and those of each broker by its id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigOverrides {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub all: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub each: BTreeMap<i32, BTreeMap<String, String>>,
}

impl ConfigOverrides {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty() && self.each.is_empty()
    }

    /// One broker's overrides, or the cluster-wide ones for `None`.
    pub fn of(&self, broker: Option<i32>) -> BTreeMap<String, String> {
        match broker {
            None => self.all.clone(),
            Some(id) => self.each.get(&id).cloned().unwrap_or_default(),
        }
    }

    pub fn set(&mut self, broker: Option<i32>, values: BTreeMap<String, String>) {
        match broker {
            None => self.all = values,
            Some(id) if values.is_empty() => drop(self.each.remove(&id)),
            Some(id) => drop(self.each.insert(id, values)),
        }
    }
}
