//! A topic's settings, as `logctl topic describe` shows them.

use logctl_common::failure::Failure;
use logctl_common::output::or_dash;
use logd_client_core::{ConfigSource, ErrorCode, TopicConfigEntry};
use serde::Serialize;

use super::readable;

/// The retention time is shown even if it is the default, unless the topic's records never expire.
const RETENTION_MS: &str = "retention.ms";

#[derive(Debug, Serialize)]
pub struct SettingRow {
    name: String,
    value: Option<String>,
    /// `topic`, `node`, `cluster`, `start`, `default` or `other`.
    source: &'static str,
    /// What would apply without the topic's own value.
    default: Option<String>,
}

impl From<TopicConfigEntry> for SettingRow {
    fn from(entry: TopicConfigEntry) -> SettingRow {
        SettingRow {
            source: match entry.default_source {
                _ if entry.is_override => "topic",
                ConfigSource::DynamicBroker => "node",
                ConfigSource::DynamicDefaultBroker => "cluster",
                ConfigSource::StaticBroker => "start",
                ConfigSource::Default => "default",
                ConfigSource::Other(_) => "other",
            },
            name: entry.name,
            value: entry.value,
            default: entry.default,
        }
    }
}

impl SettingRow {
    pub const HEADERS: [&str; 4] = ["TOPIC", "SETTING", "VALUE", "SOURCE"];

    pub fn cells(&self, topic: &str) -> [String; 4] {
        let value = self.value.as_deref();
        [
            topic.to_owned(),
            self.name.clone(),
            or_dash(value.map(|value| readable::setting(&self.name, value))),
            self.source.to_owned(),
        ]
    }
}

/// Selects the settings to show: those that are not defaults plus `retention.ms`, or all of them.
pub fn select_rows(settings: Vec<TopicConfigEntry>, all: bool) -> Vec<SettingRow> {
    let is_set = |s: &TopicConfigEntry| s.is_override || s.default_source != ConfigSource::Default;
    let policy = settings
        .iter()
        .find(|setting| setting.name == "cleanup.policy");
    let policy = policy.and_then(|policy| policy.value.as_deref());
    let expires = policy.is_none_or(|policy| policy.contains("delete"));
    let selected = settings.into_iter();
    let selected = selected.filter(|s| all || is_set(s) || (expires && s.name == RETENTION_MS));
    selected.map(SettingRow::from).collect()
}

/// Adds the units that logctl accepts to a broker's rejection of a size or duration.
pub fn with_unit_hint(failure: Failure, config: &[(String, String)]) -> Failure {
    if !failure.has_code(ErrorCode::InvalidConfig) {
        return failure;
    }
    let mut unconverted = config
        .iter()
        .filter(|(_, value)| value.parse::<i64>().is_err());
    let hint = unconverted.find_map(|(name, _)| match name.rsplit('.').next()? {
        "bytes" => Some(format!(
            "{name} takes bytes or a whole number of KiB, MiB, GiB or TiB, such as 1GiB"
        )),
        "ms" => Some(format!(
            "{name} takes milliseconds or a duration such as 90s, 12h or 7d"
        )),
        _ => None,
    });
    match hint {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_omitted_except_for_retention() {
        let entry = |name: &str, is_own, default_source| TopicConfigEntry {
            name: name.to_owned(),
            value: Some("delete".to_owned()),
            is_override: is_own,
            default: None,
            default_source,
        };
        let all = || {
            vec![
                entry("cleanup.policy", false, ConfigSource::Default),
                entry("max.message.bytes", true, ConfigSource::Default),
                entry("retention.ms", false, ConfigSource::Default),
                entry("segment.ms", false, ConfigSource::DynamicDefaultBroker),
            ]
        };
        let shown_now = select_rows(all(), false);
        let seen: Vec<_> = shown_now
            .iter()
            .map(|s| (s.name.as_str(), s.source))
            .collect();
        let set = [
            ("max.message.bytes", "topic"),
            ("retention.ms", "default"),
            ("segment.ms", "cluster"),
        ];
        assert_eq!(seen, set);
        assert_eq!(select_rows(all(), true).len(), 4);
    }
}
