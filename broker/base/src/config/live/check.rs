//! Validates a dynamic change before it is proposed. Pure.

use super::merge::{
    MergedConfig, SettingError, check_kafka_only, merge, names, restricts_access, setting_named,
    unknown,
};
use super::overrides::ConfigOverrides;
use super::snapshot::ConfigSnapshot;
use super::throttled;
use crate::config::start::{Config, texts};
use crate::config::topic::{self as topic_config, check_default};
use crate::config::units::Unit;
use crate::config::unused::unused_of;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

fn check_dynamic_min(name: &str, value: &str) -> Result<(), SettingError> {
    match setting_named(name).map(|setting| setting.dynamic_min) {
        Some(least) if value.parse::<u64>().is_ok_and(|v| v < least) => {
            Err(SettingError::Invalid {
                name: name.to_owned(),
                value: value.to_owned(),
                why: format!(
                    "must be at least {least} if it is set while brokers run, or nobody might be \
                     able to connect to take it back"
                ),
            })
        }
        _ => Ok(()),
    }
}

/// Refuses a change of security settings that would close a port, disable another such setting, or have no effect. Both states
/// come with their values.
fn check_security(
    named: &BTreeSet<String>,
    (before, old): (&MergedConfig, &BTreeMap<String, String>),
    (after, new): (&MergedConfig, &BTreeMap<String, String>),
) -> Result<(), SettingError> {
    let is_changed = |name: &str| named.contains(name) && old.get(name) != new.get(name);
    let Some(first) = named.iter().find(|n| restricts_access(n) && is_changed(n)) else {
        return Ok(());
    };
    let is_new = |name: &str| restricts_access(name) && !before.rejected.contains_key(name);
    if let Some((_, why)) = after.rejected.iter().find(|(name, _)| is_new(name)) {
        return Err(why.clone());
    }
    let invalid = |name: &str, why| SettingError::Invalid {
        name: name.to_owned(),
        value: new.get(name).cloned().unwrap_or_default(),
        why,
    };
    if let Some(closed) = after.config.ports_closed_since(&before.config).first() {
        let why = format!("it would close the port {}: {}", closed.port, closed.reason);
        return Err(invalid(first, why));
    }
    let mut ineffective = after.config.ineffective_settings.iter();
    match ineffective
        .find(|s| s.is_overridden_everywhere && is_changed(s.name) && new.contains_key(s.name))
    {
        Some(setting) => Err(invalid(
            setting.name,
            format!(
                "{}; change it there, and restart the brokers",
                setting.message
            ),
        )),
        None => Ok(()),
    }
}

fn check_bucket(name: &str, value: &str, config: &Config) -> Result<(), SettingError> {
    match name == topic_config::BACKUP
        && value.eq_ignore_ascii_case("true")
        && config.remote.url.is_none()
    {
        true => Err(SettingError::Invalid {
            name: name.to_owned(),
            value: value.to_owned(),
            why: "it needs a bucket: set remote.url on every broker".to_owned(),
        }),
        false => Ok(()),
    }
}

/// What a setting's number counts; `None` if it is a plain count, or no number.
fn unit_of(name: &str) -> Option<Unit> {
    match setting_named(name) {
        Some(setting) => Unit::of(setting.key),
        None if throttled::is_throttle(name) => Some(Unit::Bytes),
        None => Unit::of(name),
    }
}

/// The same with times and sizes that have a unit as plain numbers, which every version
/// understands.
fn in_numbers(
    broker: Option<i32>,
    named: &BTreeSet<String>,
    after: &ConfigOverrides,
) -> Result<ConfigOverrides, SettingError> {
    let mut values = after.of(broker);
    for (name, value) in values.iter_mut().filter(|(name, _)| named.contains(*name)) {
        let Some(unit) = unit_of(name).filter(|_| value.parse::<i64>().is_err()) else {
            continue;
        };
        let number = unit.read(value).map_err(|takes| SettingError::Invalid {
            name: name.clone(),
            value: value.clone(),
            why: format!("expected {takes}"),
        })?;
        *value = number.to_string();
    }
    let mut after = after.clone();
    after.set(broker, values);
    Ok(after)
}

/// Checks whether the named settings can have their values in `after`, for one broker or for all,
/// as far as this broker can tell: others may have been started with other settings. Returns them
/// in the form in which they are kept.
///
/// # Errors
/// The first that cannot, and why.
pub fn check(
    snapshot: &ConfigSnapshot,
    broker: Option<i32>,
    named: &BTreeSet<String>,
    after: &ConfigOverrides,
) -> Result<BTreeMap<String, String>, SettingError> {
    let after = in_numbers(broker, named, after)?;
    let merge_checked = |node| {
        let [old, new] = [&*snapshot.overrides, &after].map(|overrides| {
            let mut values = overrides.of(None);
            values.extend(overrides.of(Some(node)));
            values
        });
        let (before, merged) = (merge(&snapshot.config, &old), merge(&snapshot.config, &new));
        check_security(named, (&before, &old), (&merged, &new)).map(|()| merged)
    };
    // No broker has the number -1, so only what is set for all counts.
    let mut merged = merge_checked(broker.unwrap_or(-1))?;
    if broker.is_none() && named.iter().any(|name| restricts_access(name)) {
        for &node in after.each.keys() {
            merge_checked(node)?;
        }
    }
    let texts = texts(&merged.raw);
    let mut kept = BTreeMap::new();
    for (name, value) in after.of(broker) {
        if !named.contains(&name) {
            continue;
        }
        if let Some(why) = merged.rejected.remove(&name) {
            return Err(why);
        }
        check_dynamic_min(&name, &value)?;
        check_bucket(&name, &value, &merged.config)?;
        let kept_as = match (check_default(&name, &value), setting_named(&name)) {
            (Some(checked), _) => checked?,
            (None, Some(setting)) => texts.get(setting.key).cloned().unwrap_or(value),
            (None, None) => match check_kafka_only(&name, &value) {
                Some(checked) => checked?,
                None => value,
            },
        };
        kept.insert(name, kept_as);
    }
    Ok(kept)
}

/// The current words of a list setting, for one broker or for all: appended words go after them.
///
/// # Errors
/// If the setting is not a list.
pub fn list_here(
    overrides: &Arc<ConfigOverrides>,
    broker: Option<i32>,
    name: &str,
) -> Result<String, SettingError> {
    let Some(usual) = topic_config::list_of(name) else {
        let known = names().any(|known| known == name) || unused_of(name).is_some();
        return Err(match known {
            true => SettingError::NotAList(name.to_owned()),
            false => unknown(name),
        });
    };
    let own = overrides.of(broker).remove(name);
    let list = own.or_else(|| overrides.all.get(name).cloned());
    Ok(list.unwrap_or_else(|| usual.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::live::{ConfigPublisher, name_of};
    use crate::config::start::RawConfig;

    fn set(name: &str, value: &str) -> Result<String, SettingError> {
        let (_publisher, live) =
            ConfigPublisher::new(Config::try_from(RawConfig::default()).unwrap());
        let mut after = ConfigOverrides::default();
        after.set(None, BTreeMap::from([(name.to_owned(), value.to_owned())]));
        let named = BTreeSet::from([name.to_owned()]);
        check(&live.snapshot(), None, &named, &after).map(|mut kept| kept.remove(name).unwrap())
    }

    #[test]
    fn what_needs_a_restart_is_refused_and_says_where_to_set_it() {
        let why = set("logd.storage.wal_budget_bytes", "2147483648").unwrap_err();
        assert!(matches!(why, SettingError::NeedsRestart { .. }));
        let why = why.to_string();
        for part in [
            "restart",
            "`storage.wal_budget_bytes`",
            "LOGD_STORAGE__WAL_BUDGET_BYTES",
        ] {
            assert!(why.contains(part), "{why}");
        }
        assert!(matches!(set("broker.id", "9"), Err(SettingError::Fixed(_))));
    }

    #[test]
    fn an_unknown_name_is_refused_with_what_was_probably_meant() {
        let why = set("num.partition", "3").unwrap_err().to_string();
        assert!(why.contains("did you mean num.partitions?"), "{why}");
        let why = set("colour", "blue").unwrap_err().to_string();
        assert_eq!(why, "Unknown broker config name: colour");
    }

    #[test]
    fn a_value_out_of_its_range_is_refused_with_the_range() {
        let why = set("num.partitions", "0").unwrap_err().to_string();
        assert!(why.contains("must be from 1 to 10000"), "{why}");
        let why = set("log.retention.ms", "soon").unwrap_err().to_string();
        assert!(why.contains("7d, 12h, 90s or 500ms"), "{why}");
        let why = set("log.retention.ms", "-2").unwrap();
        assert_eq!(why, "-1", "as in Kafka");
        let why = set("auto.create.topics.enable", "maybe").unwrap_err();
        assert!(why.to_string().contains("true or false"), "{why}");
        let why = set("group.max.session.timeout.ms", "5").unwrap_err();
        assert!(why.to_string().contains("at least 6000"), "{why}");
        let why = set("unclean.leader.election.enable", "perhaps").unwrap_err();
        assert!(why.to_string().contains("true or false"), "{why}");
    }

    #[test]
    fn nothing_is_set_that_could_keep_everybody_out() {
        for (name, least) in [
            ("connections.max.idle.ms", 1_000),
            ("logd.limits.handshake_timeout_ms", 1_000),
            ("logd.limits.stalled_timeout_ms", 1_000),
            ("max.connections", 10),
        ] {
            let why = set(name, &(least - 1).to_string()).unwrap_err();
            assert!(why.to_string().contains("take it back"), "{why}");
            assert!(set(name, &least.to_string()).is_ok());
        }
    }

    #[test]
    fn authentication_cannot_be_required_without_a_method() {
        let why = set("logd.auth.required", "true").unwrap_err().to_string();
        assert!(why.contains("auth.mechanisms"), "{why}");
        assert!(set("logd.auth.required", "false").is_ok());
    }

    #[test]
    fn gssapi_cannot_be_enabled_without_a_keytab() {
        let why = set("sasl.enabled.mechanisms", "GSSAPI").unwrap_err();
        assert!(why.to_string().contains("kerberos.keytab_file"), "{why}");
    }

    #[test]
    fn a_level_that_is_no_filter_is_refused() {
        assert!(set("logd.log.level", "debug,logd::raft=trace").is_ok());
        let why = set("logd.log.level", "=loud=").unwrap_err();
        assert!(why.to_string().contains("a level such as info"), "{why}");
        assert!(set("logd.log.level", &"info,".repeat(300)).is_err());
    }

    #[test]
    fn what_can_be_set_is_taken_under_kafkas_name_and_ours() {
        for (name, value) in [
            ("num.partitions", "3"),
            ("log.retention.ms", "-1"),
            ("message.max.bytes", "2000000"),
            ("compression.type", "zstd"),
            ("log.cleanup.policy", "compact,delete"),
            ("log.preallocate", "false"),
            ("leader.replication.throttled.rate", "1000"),
            ("logd.limits.requests_in_flight", "9"),
        ] {
            assert_eq!(set(name, value), Ok(value.to_owned()), "{name}");
        }
        assert_eq!(set("num.partitions", "007").unwrap(), "7");
        assert_eq!(set("log.retention.ms", "007").unwrap(), "7");
        assert_eq!(name_of("topics.retention_ms"), "log.retention.ms");
        assert_eq!(name_of("logd.topics.default_partitions"), "num.partitions");
        assert_eq!(
            name_of("limits.requests_in_flight"),
            "logd.limits.requests_in_flight"
        );
        assert_eq!(name_of("log.retention.ms"), "log.retention.ms");
    }

    #[test]
    fn times_and_sizes_are_taken_with_units_and_kept_as_numbers() {
        for (name, value, kept) in [
            ("log.retention.ms", "7d", "604800000"),
            ("offsets.retention.minutes", "14d", "20160"),
            ("log.roll.ms", "12h", "43200000"),
            ("message.max.bytes", "2MiB", "2097152"),
            ("log.cleaner.dedupe.buffer.size", "64MiB", "67108864"),
            ("leader.replication.throttled.rate", "1MiB", "1048576"),
            ("logd.limits.stalled_timeout_ms", "90s", "90000"),
        ] {
            assert_eq!(set(name, value), Ok(kept.to_owned()), "{name}");
        }
        let why = set("message.max.bytes", "1GB").unwrap_err().to_string();
        assert!(why.contains("GB means 1073741824"), "{why}");
        let why = set("connections.max.idle.ms", "500ms").unwrap_err();
        assert!(why.to_string().contains("take it back"), "{why}");
        assert!(set("num.partitions", "3d").is_err());
    }

    #[test]
    fn a_value_that_was_wrong_before_does_not_stand_in_the_way_of_others() {
        let (_publisher, live) =
            ConfigPublisher::new(Config::try_from(RawConfig::default()).unwrap());
        let mut after = ConfigOverrides::default();
        let pairs = [("of.a.later.version", "1"), ("num.partitions", "3")];
        let values = pairs.map(|(k, v)| (k.to_owned(), v.to_owned()));
        after.set(None, BTreeMap::from(values));
        let named = BTreeSet::from(["num.partitions".to_owned()]);
        assert!(check(&live.snapshot(), None, &named, &after).is_ok());
    }
}
