//! Settings, by when and for what they are set: for the start, while the broker runs, for topics,
//! for consumer groups. `sections` declares the broker's, `units` reads times and sizes.
//!
//! Not here: who may change them, and how that reaches all brokers (`cluster::changes`).

pub mod address;
mod convert;
mod described;
mod error;
pub mod group;
pub mod live;
mod raw;
pub mod replication;
mod sections;
mod setting;
pub mod start;
pub mod topic;
pub mod units;
mod unused;

/// The end of a message about an unknown name.
fn did_you_mean(suggestion: &Option<&'static str>) -> String {
    suggestion.map_or_else(String::new, |s| format!(" (did you mean {s}?)"))
}

#[cfg(test)]
mod fixtures {
    use super::start::{Config, ConfigError, RawConfig};
    use std::collections::BTreeMap;

    /// The default configuration after a change.
    pub fn with(change: impl FnOnce(&mut RawConfig)) -> Result<Config, ConfigError> {
        let mut raw = RawConfig::default();
        change(&mut raw);
        Config::try_from(raw)
    }

    pub fn values(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|&(k, v)| (k.into(), v.into())).collect()
    }
}
