//! Merges dynamic overrides into the static configuration. Pure.

use super::throttled::{self, THROTTLES};
use crate::config::did_you_mean;
use crate::config::raw::SETTINGS;
use crate::config::setting::{Applies, Setting};
use crate::config::start::{Config, RawConfig, StoredSetting, overlay};
use crate::config::topic::{self as topic_config, check_default, names_of_broker};
use crate::config::unused::unused_of;
use std::collections::BTreeMap;

/// What a broker reports that is not a setting: some is found out at the start, some follows from
/// settings.
const DERIVED: [&str; 9] = [
    "advertised.listeners",
    "broker.id",
    "listeners",
    "logd.debug.build",
    "logd.operators.address",
    "logd.s3.endpoint",
    "logd.schema.registry.url",
    "logd.zookeeper.address",
    "node.id",
];

/// Why a setting is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("Unknown broker config name: {name}{}", did_you_mean(.suggestion))]
    Unknown {
        name: String,
        suggestion: Option<&'static str>,
    },
    #[error(
        "{name} takes effect with a restart only and cannot be set while brokers run: write `{key}` to the file given \
         with --config, or {variable} to the environment, of each broker concerned, and restart it"
    )]
    NeedsRestart {
        name: &'static str,
        key: &'static str,
        variable: String,
    },
    #[error("{0} cannot be set: it describes this broker and follows from other settings")]
    Fixed(String),
    #[error(transparent)]
    Topic(#[from] topic_config::ConfigError),
    #[error("Invalid value {value:?} for configuration {name}: {why}")]
    Invalid {
        name: String,
        value: String,
        why: String,
    },
    #[error("{0} is no list, so nothing can be appended to it or subtracted from it; set it")]
    NotAList(String),
}

/// The name that a setting is kept and shown under: Kafka's where it has one. Our own name, as in
/// the file, is accepted too.
pub fn name_of(asked: &str) -> &str {
    let own = asked.strip_prefix("logd.").unwrap_or(asked);
    let setting = SETTINGS.iter().find(|setting| setting.key == own);
    setting.map_or(asked, |setting| setting.name)
}

pub(super) fn setting_named(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}

pub(super) fn security_setting(name: &str) -> Option<&'static Setting> {
    setting_named(name).filter(|setting| setting.restricts_access())
}

/// Whether the setting of this name decides who has access.
pub fn restricts_access(name: &str) -> bool {
    security_setting(name).is_some()
}

/// Every name there is.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    let own = SETTINGS.iter().map(|setting| setting.name);
    own.chain(names_of_broker())
        .chain(THROTTLES.map(|(name, _)| name))
}

pub(super) fn unknown(name: &str) -> SettingError {
    let scored = names().map(|known| (strsim::jaro_winkler(known, name), known));
    let best = scored.max_by(|a, b| a.0.total_cmp(&b.0));
    SettingError::Unknown {
        name: name.to_owned(),
        suggestion: best
            .filter(|(likeness, _)| *likeness > 0.85)
            .map(|(_, s)| s),
    }
}

/// Checks the value of a setting that only Kafka has; `None` if the name is none of those.
pub(super) fn check_kafka_only(name: &str, value: &str) -> Option<Result<String, SettingError>> {
    let checked = match unused_of(name) {
        Some(unused) => unused.checked(value),
        None if throttled::is_throttle(name) => throttled::checked(value),
        None => return None,
    };
    Some(checked.map_err(|why| SettingError::Invalid {
        name: name.to_owned(),
        value: value.to_owned(),
        why,
    }))
}

/// The key in the file of a setting that changes at once; `None` for topics' defaults, and for
/// settings that only Kafka has.
fn key_of(name: &str, value: &str) -> Result<Option<&'static str>, SettingError> {
    if let Some(checked) = check_default(name, value) {
        checked?;
        return Ok(None);
    }
    if let Some(checked) = check_kafka_only(name, value) {
        checked?;
        return Ok(None);
    }
    match setting_named(name) {
        Some(setting) => match setting.applies {
            Applies::AtOnce => Ok(Some(setting.key)),
            Applies::AtRestart => Err(SettingError::NeedsRestart {
                name: setting.name,
                key: setting.key,
                variable: format!("LOGD_{}", setting.key.to_uppercase().replace('.', "__")),
            }),
        },
        None if DERIVED.contains(&name) => Err(SettingError::Fixed(name.to_owned())),
        None => Err(unknown(name)),
    }
}

/// The result of a merge, and the overrides that it rejected.
pub(super) struct MergedConfig {
    pub raw: RawConfig,
    pub config: Config,
    pub rejected: BTreeMap<String, SettingError>,
}

/// Applies all overrides if they are valid together, or else as many as possible. A rejected security setting is still enforced.
pub(super) fn merge(base: &Config, values: &BTreeMap<String, String>) -> MergedConfig {
    let mut rejected = BTreeMap::new();
    let mut waiting = Vec::new();
    for (name, value) in values {
        match key_of(name, value) {
            Ok(Some(key)) => waiting.push((name, key, value)),
            Ok(None) => {}
            Err(why) => drop(rejected.insert(name.clone(), why)),
        }
    }
    let mut merged = match try_merge(base, &base.written, &waiting) {
        Ok(all) => {
            waiting.clear();
            all
        }
        // `base` may have earlier overrides.
        Err(_) => try_merge(base, &base.written, &[])
            .unwrap_or_else(|_| (base.written.clone(), base.clone())),
    };
    // Values that do not fit must not keep out others. One may fit only after another, so all are
    // tried until no more fit.
    let mut moved = true;
    while moved {
        moved = false;
        waiting.retain(|one| match try_merge(base, &merged.0, &[*one]) {
            Ok(next) => {
                (merged, moved) = (next, true);
                false
            }
            Err(_) => true,
        });
    }
    for one in waiting {
        if let Err(why) = try_merge(base, &merged.0, &[one]) {
            let (name, _, value) = one;
            let (name, value) = (name.clone(), value.clone());
            rejected.insert(name.clone(), SettingError::Invalid { name, value, why });
        }
    }
    let (raw, mut config) = merged;
    let required = name_of("auth.required");
    let in_file =
        (base.requires_login && !values.contains_key(required)).then_some((required, "true"));
    let values = values
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let stored = values.chain(in_file).filter_map(|(name, value)| {
        let rejection = rejected.get(name).map(|error| match error {
            SettingError::Invalid { why, .. } => why.clone(),
            other => other.to_string(),
        });
        Some(StoredSetting {
            setting: security_setting(name)?,
            value,
            rejection,
        })
    });
    config.enforce(&raw, &stored.collect::<Vec<_>>());
    MergedConfig {
        raw,
        config,
        rejected,
    }
}

fn try_merge(
    base: &Config,
    below: &RawConfig,
    values: &[(&String, &'static str, &String)],
) -> Result<(RawConfig, Config), String> {
    let pairs = values.iter().map(|(_, key, value)| (*key, value.as_str()));
    let raw = overlay(below, pairs).map_err(|e| e.to_string())?;
    let config = base.changed(&raw).map_err(|e| e.to_string())?;
    Ok((raw, config))
}
