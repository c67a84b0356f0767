//! A topic's settings, as `logctl topic describe` shows them.

use logctl_common::failure::Failure;
use logctl_common::output::or_dash;
use logd_client_core::{ErrorCode, SettingSource, TopicSetting};
use serde::Serialize;

use super::readable;

/// The retention time is shown even if it is the default, unless the topic's records never expire.
const AGE: &str = "retention.ms";

#[derive(Debug, Serialize)]
pub struct Setting {
    name: String,
    value: Option<String>,
    /// `topic`, `node`, `cluster`, `start`, `default` or `other`.
    source: &'static str,
    /// What would apply without the topic's own value.
    default: Option<String>,
}

impl From<TopicSetting> for Setting {
    fn from(told: TopicSetting) -> Setting {
        Setting {
            source: match told.default_source {
                _ if told.is_own => "topic",
                SettingSource::Node => "node",
                SettingSource::Cluster => "cluster",
                SettingSource::Start => "start",
                SettingSource::Default => "default",
                SettingSource::Other(_) => "other",
            },
            name: told.name,
            value: told.value,
            default: told.default,
        }
    }
}

impl Setting {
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
pub fn shown(told: Vec<TopicSetting>, all: bool) -> Vec<Setting> {
    let is_set = |s: &TopicSetting| s.is_own || s.default_source != SettingSource::Default;
    let policy = told.iter().find(|setting| setting.name == "cleanup.policy");
    let policy = policy.and_then(|policy| policy.value.as_deref());
    let expires = policy.is_none_or(|policy| policy.contains("delete"));
    let wanted = told.into_iter();
    let wanted = wanted.filter(|s| all || is_set(s) || (expires && s.name == AGE));
    wanted.map(Setting::from).collect()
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
    fn what_nobody_has_set_is_left_out_except_how_long_records_stay() {
        let told = |name: &str, is_own, default_source| TopicSetting {
            name: name.to_owned(),
            value: Some("delete".to_owned()),
            is_own,
            default: None,
            default_source,
        };
        let all = || {
            vec![
                told("cleanup.policy", false, SettingSource::Default),
                told("max.message.bytes", true, SettingSource::Default),
                told("retention.ms", false, SettingSource::Default),
                told("segment.ms", false, SettingSource::Cluster),
            ]
        };
        let shown_now = shown(all(), false);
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
        assert_eq!(shown(all(), true).len(), 4);
    }
}
