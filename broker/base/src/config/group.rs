//! A group's configuration under Kafka's own names.
//!
//! It applies to members of the consumer protocol (KIP-848). Classic members send their own timeouts.
//! Not here: settings of share groups and of streams groups. They are refused: there are no such
//! groups, so each would make a promise that is not kept (how often a record is delivered, how many
//! replicas stand by). Nor who may set what, and where it is kept (`cluster`).

use super::described::{ConfigEntry, Kind, Layer, Source};
use super::sections::group::{
    ASSIGNMENT_INTERVAL, ASSIGNMENT_INTERVAL_MS_MAX, HEARTBEAT_INTERVAL, SESSION_TIMEOUT,
};
pub use super::sections::group::{ConsumerSettings, MigrationPolicy};
use std::collections::BTreeMap;

/// Part of each setting's description.
const NOTE: &str = "It has no effect on classic members, which send their own timeouts.";

/// One setting of a group; each is a whole number.
struct Row {
    name: &'static str,
    /// The broker's value, whose name has the prefix `group.`.
    default: i64,
    least: i64,
    most: i64,
    meaning: &'static str,
}

/// In the order of their names.
fn rows(broker: &ConsumerSettings) -> [Row; 3] {
    [
        Row {
            name: ASSIGNMENT_INTERVAL,
            default: broker.assignment_interval_ms,
            least: 0,
            most: ASSIGNMENT_INTERVAL_MS_MAX,
            meaning: "The least time between two assignments of the group.",
        },
        Row {
            name: HEARTBEAT_INTERVAL,
            default: broker.heartbeat_interval_ms,
            least: broker.min_heartbeat_interval_ms,
            most: broker.max_heartbeat_interval_ms,
            meaning: "How often members are told to send heartbeats.",
        },
        Row {
            name: SESSION_TIMEOUT,
            default: broker.session_timeout_ms,
            least: broker.min_session_timeout_ms,
            most: broker.max_session_timeout_ms,
            meaning: "A member that sends no heartbeat for this long is removed from the group.",
        },
    ]
}

/// What settings of other kinds of groups begin with.
const OF_OTHER_GROUPS: [(&str, &str); 2] = [("share.", "share"), ("streams.", "streams")];

/// Why a setting is refused: INVALID_CONFIG with this text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GroupConfigError {
    #[error("Unknown group config name: {name}; a group has {known}")]
    Unknown { name: String, known: String },
    #[error("Unknown group config name: {name}; there are no {kind} groups here")]
    OfOtherGroups { name: String, kind: &'static str },
    #[error(
        "Invalid value {value:?} for configuration {name}: a whole number from {least} to {most} is needed"
    )]
    Invalid {
        name: &'static str,
        value: String,
        least: i64,
        most: i64,
    },
    #[error("{0} is no list, so nothing can be appended to it or subtracted from it; set it")]
    NotAList(&'static str),
}

fn row_of(name: &str, broker: &ConsumerSettings) -> Result<Row, GroupConfigError> {
    let known = rows(broker).into_iter().find(|row| row.name == name);
    known.ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> GroupConfigError {
    let mut others = OF_OTHER_GROUPS.into_iter();
    let name = name.to_owned();
    match others.find(|(prefix, _)| name.starts_with(prefix)) {
        Some((_, kind)) => GroupConfigError::OfOtherGroups { name, kind },
        None => {
            let known = [ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT].join(", ");
            GroupConfigError::Unknown { name, known }
        }
    }
}

/// The value in the form in which it is kept.
///
/// # Errors
/// If groups have no such setting, or the value is not valid.
pub fn check(
    name: &str,
    value: &str,
    broker: &ConsumerSettings,
) -> Result<String, GroupConfigError> {
    let row = row_of(name, broker)?;
    let number = value.trim().parse::<i64>().ok();
    let number = number.filter(|n| (row.least..=row.most).contains(n));
    let number = number.ok_or_else(|| GroupConfigError::Invalid {
        name: row.name,
        value: value.to_owned(),
        least: row.least,
        most: row.most,
    })?;
    Ok(number.to_string())
}

/// Why nothing is appended to a setting or subtracted from it: none of them is a list.
pub fn not_a_list(name: &str) -> GroupConfigError {
    match row_of(name, &ConsumerSettings::default()) {
        Ok(row) => GroupConfigError::NotAList(row.name),
        Err(unknown) => unknown,
    }
}

/// Every setting of a group, by name; `set` has those that were set for it.
pub fn described(set: &BTreeMap<String, String>, broker: &ConsumerSettings) -> Vec<ConfigEntry> {
    let known = rows(broker)
        .into_iter()
        .map(|row| describe(&row, set.get(row.name)));
    let of_others = set.iter().filter(|(name, _)| row_of(name, broker).is_err());
    let of_others = of_others.map(|(name, value)| ConfigEntry {
        name: name.clone(),
        kind: Kind::String,
        read_only: false,
        documentation: "Not a setting of this broker's version.".to_owned(),
        layers: vec![layer(name.clone(), value, Source::Group)],
    });
    let mut all: Vec<ConfigEntry> = known.chain(of_others).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

fn describe(row: &Row, set: Option<&String>) -> ConfigEntry {
    let own = set.map(|value| layer(row.name.to_owned(), value, Source::Group));
    let usual = layer(
        format!("group.{}", row.name),
        &row.default.to_string(),
        Source::Default,
    );
    ConfigEntry {
        name: row.name.to_owned(),
        kind: Kind::Int,
        read_only: false,
        documentation: format!(
            "{} It takes a whole number from {} to {}. {NOTE}",
            row.meaning, row.least, row.most
        ),
        layers: own.into_iter().chain([usual]).collect(),
    }
}

fn layer(name: String, value: &str, source: Source) -> Layer {
    Layer {
        name,
        value: value.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::values;

    fn check(name: &str, value: &str) -> Result<String, GroupConfigError> {
        super::check(name, value, &ConsumerSettings::default())
    }

    fn described(set: &BTreeMap<String, String>) -> Vec<ConfigEntry> {
        super::described(set, &ConsumerSettings::default())
    }

    #[test]
    fn each_takes_its_range_and_nothing_beyond() {
        for row in rows(&ConsumerSettings::default()) {
            for fits in [row.least, row.default, row.most] {
                assert_eq!(check(row.name, &fits.to_string()), Ok(fits.to_string()));
            }
            for wrong in [row.least - 1, row.most + 1] {
                let why = check(row.name, &wrong.to_string()).unwrap_err().to_string();
                let range = format!("from {} to {}", row.least, row.most);
                assert!(why.contains(&range) && why.contains(row.name), "{why}");
            }
            for wrong in ["", "soon", "1.5", "99999999999999999999"] {
                assert!(check(row.name, wrong).is_err(), "{}={wrong}", row.name);
            }
        }
    }

    #[test]
    fn overrides_apply_and_a_session_outlasts_the_heartbeat_interval() {
        let applied = |pairs| ConsumerSettings::default().with_overrides(Some(&values(pairs)));
        let all = applied(&[
            (SESSION_TIMEOUT, "50000"),
            (HEARTBEAT_INTERVAL, "7000"),
            (ASSIGNMENT_INTERVAL, "0"),
        ]);
        assert_eq!(
            (
                all.session_timeout_ms,
                all.heartbeat_interval_ms,
                all.assignment_interval_ms
            ),
            (50_000, 7_000, 0)
        );
        assert_eq!(
            applied(&[(SESSION_TIMEOUT, "3000")]).heartbeat_interval_ms,
            1_000
        );
    }

    #[test]
    fn an_unknown_name_is_answered_with_those_that_there_are() {
        let why = check("session.timeout.ms", "50000")
            .unwrap_err()
            .to_string();
        for row in rows(&ConsumerSettings::default()) {
            assert!(why.contains(row.name), "{why}");
        }
        for (name, kind) in [
            ("share.session.timeout.ms", "no share groups"),
            ("streams.num.standby.replicas", "no streams groups"),
        ] {
            let why = check(name, "1").unwrap_err().to_string();
            assert!(why.contains(name) && why.contains(kind), "{why}");
        }
    }

    #[test]
    fn none_is_a_list() {
        for row in rows(&ConsumerSettings::default()) {
            assert_eq!(not_a_list(row.name), GroupConfigError::NotAList(row.name));
        }
        let unknown = not_a_list("colour");
        assert!(matches!(unknown, GroupConfigError::Unknown { .. }));
    }

    #[test]
    fn what_is_set_stands_before_what_would_hold_without_it() {
        let name = "consumer.session.timeout.ms";
        let all = described(&values(&[(name, "50000")]));
        assert_eq!(all.len(), rows(&ConsumerSettings::default()).len());
        let shown = all.iter().find(|d| d.name == name).unwrap();
        let layers = shown.layers.iter();
        let layers: Vec<_> = layers.map(|l| (&*l.name, &*l.value, l.source)).collect();
        assert_eq!(
            layers,
            [
                (name, "50000", Source::Group),
                (
                    "group.consumer.session.timeout.ms",
                    "45000",
                    Source::Default
                ),
            ]
        );
        let others = all.iter().filter(|d| d.name != name);
        assert!(others.clone().all(|d| d.source() == Source::Default));
    }

    #[test]
    fn each_says_whom_it_is_for_and_stands_in_the_order_of_names() {
        let all = described(&BTreeMap::new());
        assert!(all.is_sorted_by_key(|d| &d.name));
        for shown in &all {
            assert!(shown.documentation.ends_with(NOTE), "{shown:?}");
            assert!(!shown.read_only, "{shown:?}");
        }
    }

    #[test]
    fn what_another_version_kept_is_shown_so_that_it_can_be_deleted() {
        let all = described(&values(&[("a.later.one", "x")]));
        assert_eq!(all.len(), rows(&ConsumerSettings::default()).len() + 1);
        assert_eq!((all[0].name.as_str(), all[0].value()), ("a.later.one", "x"));
    }
}
