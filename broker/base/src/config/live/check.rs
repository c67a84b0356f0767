//! Whether a setting can be changed while brokers run, and the result of several changes together.
//! Pure.

use super::now::Now;
use super::said::Said;
use super::throttled::{self, THROTTLES};
use crate::config::start::{Config, NOBODY_IS_ASKED, Raw, overlay, texts};
use crate::config::table::{Applies, Row, TABLE};
use crate::config::topic::{self as topic_config, check_default, names_of_broker};
use crate::config::units::Unit;
use crate::config::unused::unused_of;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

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

fn did_you_mean(suggestion: &Option<&'static str>) -> String {
    suggestion.map_or_else(String::new, |s| format!(" (did you mean {s}?)"))
}

/// The name that a setting is kept and shown under: Kafka's where it has one. Our own name, as in
/// the file, is accepted too.
pub fn name_of(asked: &str) -> &str {
    let own = asked.strip_prefix("logd.").unwrap_or(asked);
    let row = TABLE.iter().find(|row| row.key == own);
    row.map_or(asked, |row| row.name)
}

fn row_of(name: &str) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.name == name)
}

/// Every name there is.
fn names() -> impl Iterator<Item = &'static str> {
    let own = TABLE.iter().map(|row| row.name);
    own.chain(names_of_broker().map(|(name, _)| name))
        .chain(THROTTLES.map(|(name, _)| name))
}

fn unknown(name: &str) -> SettingError {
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
fn check_kafkas(name: &str, value: &str) -> Option<Result<String, SettingError>> {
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
    if let Some(checked) = check_kafkas(name, value) {
        checked?;
        return Ok(None);
    }
    match row_of(name) {
        Some(row) => match row.applies {
            Applies::AtOnce => Ok(Some(row.key)),
            Applies::AtRestart => Err(SettingError::NeedsRestart {
                name: row.name,
                key: row.key,
                variable: format!("LOGD_{}", row.key.to_uppercase().replace('.', "__")),
            }),
        },
        None if super::describe::is_derived(name) => Err(SettingError::Fixed(name.to_owned())),
        None => Err(unknown(name)),
    }
}

/// A broker's settings with others laid over them, and the values that are not possible together.
pub(super) struct LaidOver {
    pub raw: Raw,
    pub config: Config,
    pub left_out: BTreeMap<String, SettingError>,
}

/// Lays values over what the broker was started with: all of them if they are possible together, or
/// else as many as are.
pub(super) fn lay_over(base: &Config, values: &BTreeMap<String, String>) -> LaidOver {
    let mut left_out = BTreeMap::new();
    let mut waiting = Vec::new();
    for (name, value) in values {
        match key_of(name, value) {
            Ok(Some(key)) => waiting.push((name, key, value)),
            Ok(None) => {}
            Err(why) => drop(left_out.insert(name.clone(), why)),
        }
    }
    let mut laid = (base.written.clone(), base.clone());
    if let Ok(all) = try_over(base, &base.written, &waiting) {
        laid = all;
        waiting.clear();
    }
    // Values that do not fit must not keep out others. One may fit only after another, so all are
    // tried until no more fit.
    let mut moved = true;
    while moved {
        moved = false;
        waiting.retain(|one| match try_over(base, &laid.0, &[*one]) {
            Ok(next) => {
                (laid, moved) = (next, true);
                false
            }
            Err(_) => true,
        });
    }
    for one in waiting {
        if let Err(why) = try_over(base, &laid.0, &[one]) {
            let (name, _, value) = one;
            let (name, value) = (name.clone(), value.clone());
            left_out.insert(name.clone(), SettingError::Invalid { name, value, why });
        }
    }
    let (raw, config) = laid;
    LaidOver {
        raw,
        config,
        left_out,
    }
}

fn try_over(
    base: &Config,
    below: &Raw,
    values: &[(&String, &'static str, &String)],
) -> Result<(Raw, Config), String> {
    let pairs = values.iter().map(|(_, key, value)| (*key, value.as_str()));
    let raw = overlay(below, pairs).map_err(|e| e.to_string())?;
    let config = base.changed(&raw).map_err(|e| e.to_string())?;
    Ok((raw, config))
}

/// The least values that can be set while brokers run. A file may have lower ones; set live, they
/// could keep out those who want to take them back.
const LEAST: [(&str, u64); 4] = [
    ("connections.max.idle.ms", 1_000),
    ("logd.limits.handshake_timeout_ms", 1_000),
    ("logd.limits.stalled_timeout_ms", 1_000),
    ("max.connections", 10),
];

fn check_least(name: &str, value: &str) -> Result<(), SettingError> {
    let least = LEAST.iter().find(|(known, _)| *known == name);
    match least {
        Some((_, least)) if value.parse::<u64>().is_ok_and(|v| v < *least) => {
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

/// Whoever wants names from now on must be able to get them.
fn check_asks(name: &str, value: &str, config: &Config) -> Result<(), SettingError> {
    match name == "logd.auth.required" && value == "true" && !config.asks() {
        true => Err(SettingError::Invalid {
            name: name.to_owned(),
            value: value.to_owned(),
            why: NOBODY_IS_ASKED.to_owned(),
        }),
        false => Ok(()),
    }
}

/// What a setting's number counts; `None` if it is a plain count, or no number.
fn unit_of(name: &str) -> Option<Unit> {
    match row_of(name) {
        Some(row) => Unit::of(row.key),
        None if throttled::is_throttle(name) => Some(Unit::Bytes),
        None => Unit::of(name),
    }
}

/// The same with times and sizes that have a unit as plain numbers, which every version
/// understands.
fn in_numbers(
    broker: Option<i32>,
    named: &BTreeSet<String>,
    after: &Said,
) -> Result<Said, SettingError> {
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
    now: &Now,
    broker: Option<i32>,
    named: &BTreeSet<String>,
    after: &Said,
) -> Result<BTreeMap<String, String>, SettingError> {
    let after = in_numbers(broker, named, after)?;
    let base = Config {
        written: now.started.clone(),
        ..now.config.clone()
    };
    // No broker has the number -1, so only what is set for all counts.
    let node = broker.unwrap_or(-1);
    let mut values = after.of(None);
    values.extend(after.of(Some(node)));
    let mut laid = lay_over(&base, &values);
    let texts = texts(&laid.raw);
    let mut kept = BTreeMap::new();
    for (name, value) in after.of(broker) {
        if !named.contains(&name) {
            continue;
        }
        if let Some(why) = laid.left_out.remove(&name) {
            return Err(why);
        }
        check_least(&name, &value)?;
        check_asks(&name, &value, &laid.config)?;
        let kept_as = match (check_default(&name, &value), row_of(&name)) {
            (Some(checked), _) => checked?,
            (None, Some(row)) => texts.get(row.key).cloned().unwrap_or(value),
            (None, None) => match check_kafkas(&name, &value) {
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
    said: &Arc<Said>,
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
    let own = said.of(broker).remove(name);
    let list = own.or_else(|| said.all.get(name).cloned());
    Ok(list.unwrap_or_else(|| usual.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::live::Keeper;

    fn set(name: &str, value: &str) -> Result<String, SettingError> {
        let (_keeper, live) = Keeper::new(Config::try_from(Raw::default()).unwrap());
        let mut after = Said::default();
        after.set(None, BTreeMap::from([(name.to_owned(), value.to_owned())]));
        let named = BTreeSet::from([name.to_owned()]);
        check(&live.now(), None, &named, &after).map(|mut kept| kept.remove(name).unwrap())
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
        for (name, least) in LEAST {
            let why = set(name, &(least - 1).to_string()).unwrap_err();
            assert!(why.to_string().contains("take it back"), "{why}");
            assert!(set(name, &least.to_string()).is_ok());
        }
    }

    #[test]
    fn a_door_without_a_lock_is_not_said_to_be_closed() {
        let why = set("logd.auth.required", "true").unwrap_err().to_string();
        assert!(why.contains("auth.mechanisms"), "{why}");
        assert!(set("logd.auth.required", "false").is_ok());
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
        let (_keeper, live) = Keeper::new(Config::try_from(Raw::default()).unwrap());
        let mut after = Said::default();
        let pairs = [("of.a.later.version", "1"), ("num.partitions", "3")];
        let values = pairs.map(|(k, v)| (k.to_owned(), v.to_owned()));
        after.set(None, BTreeMap::from(values));
        let named = BTreeSet::from(["num.partitions".to_owned()]);
        assert!(check(&live.now(), None, &named, &after).is_ok());
    }
}
