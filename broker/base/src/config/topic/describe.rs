//! Configurations as clients are shown them: the value that holds, and what would hold without it.
//!
//! Promise: the first layer of a [`ConfigEntry`] is the value that this broker uses.
//! Not here: Kafka's numbers for kinds and sources.

use super::table::{Row, TABLE, TIMESTAMP_DIFFERENCE};
use super::{TopicConfig, TopicDefaults, UNUSED, kafka_3_default, static_default_of};
use crate::config::described::{ConfigEntry, Layer, Source};

impl TopicConfig {
    /// Every configuration of the topic, by name.
    pub fn described(&self) -> Vec<ConfigEntry> {
        let is_shown = |row: &&Row| !row.is_from_kafka_3 || self.asked.contains_key(row.name);
        let shown = TABLE.iter().filter(is_shown);
        shown.map(|row| self.describe(row)).collect()
    }

    fn describe(&self, row: &Row) -> ConfigEntry {
        let own = self.asked.get(row.name).map(|value| Layer {
            name: row.name.to_owned(),
            value: value.clone(),
            source: Source::Topic,
        });
        // Not the topic's own: a tool that compares overrides with a file would try to delete it again and again.
        let inherited = kafka_3_default(row.name, &self.asked).map(|value| Layer {
            name: TIMESTAMP_DIFFERENCE.to_owned(),
            value: value.clone(),
            source: Source::Default,
        });
        ConfigEntry {
            name: row.name.to_owned(),
            kind: row.kind,
            read_only: false,
            documentation: documentation(row),
            layers: own
                .into_iter()
                .chain(inherited)
                .chain(broker_layers(row, &self.defaults))
                .collect(),
        }
    }
}

/// This broker's defaults for topics, under the names that Kafka's brokers have for them.
pub fn of_broker(defaults: &TopicDefaults) -> Vec<ConfigEntry> {
    let named = TABLE.iter().filter(|row| !row.broker_name.is_empty());
    named
        .map(|row| ConfigEntry {
            name: row.broker_name.to_owned(),
            kind: row.kind,
            read_only: false,
            documentation: documentation(row),
            layers: broker_layers(row, defaults),
        })
        .collect()
}

fn broker_layers(row: &Row, defaults: &TopicDefaults) -> Vec<Layer> {
    let name = match row.broker_name {
        "" => row.name,
        known => known,
    };
    let layer = |value: String, source| Layer {
        name: name.to_owned(),
        value,
        source,
    };
    let set = defaults.overlay.layers(row.name).iter();
    let set = set.map(|(source, value)| layer(value.clone(), *source));
    let (here, anywhere) = (
        static_default_of(row.name, defaults),
        row.default.to_owned(),
    );
    let set_here = (here != anywhere).then(|| layer(here, Source::Broker));
    set.chain(set_here)
        .chain([layer(anywhere, Source::Default)])
        .collect()
}

fn documentation(row: &Row) -> String {
    let what = row.meaning;
    let note = match row.is_unused {
        true => format!(" {UNUSED}"),
        false => String::new(),
    };
    format!("{what}. It takes {}.{note}", row.rule.takes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::described::Kind;
    use crate::config::fixtures::values;

    fn of(asked: &[(&str, &str)], defaults: TopicDefaults, name: &str) -> ConfigEntry {
        let config = TopicConfig::parse(&values(asked)).unwrap().over(&defaults);
        let mut all = config.described();
        all.retain(|d| d.name == name);
        all.remove(0)
    }

    fn layers(described: &ConfigEntry) -> Vec<(&str, &str, Source)> {
        let layers = described.layers.iter();
        layers
            .map(|l| (l.name.as_str(), l.value.as_str(), l.source))
            .collect()
    }

    #[test]
    fn each_layer_shows_what_would_hold_without_those_before_it() {
        let broker = TopicDefaults {
            retention_ms: 5,
            ..TopicDefaults::default()
        };
        let described = of(&[("retention.ms", "7")], broker, "retention.ms");
        assert_eq!(
            (described.value(), described.source()),
            ("7", Source::Topic)
        );
        assert_eq!(
            layers(&described),
            [
                ("retention.ms", "7", Source::Topic),
                ("log.retention.ms", "5", Source::Broker),
                ("log.retention.ms", "604800000", Source::Default),
            ]
        );
    }

    #[test]
    fn a_default_is_one_layer_also_if_the_topic_says_the_same() {
        let untouched = of(&[], TopicDefaults::default(), "segment.bytes");
        assert_eq!(untouched.source(), Source::Default);
        assert_eq!(untouched.layers.len(), 1);
        let said = of(
            &[("segment.bytes", "134217728")],
            TopicDefaults::default(),
            "segment.bytes",
        );
        assert_eq!(said.source(), Source::Topic);
    }

    #[test]
    fn what_has_no_effect_is_shown_as_it_was_set_and_says_so() {
        let set = of(
            &[("preallocate", "False")],
            TopicDefaults::default(),
            "preallocate",
        );
        assert_eq!((set.value(), set.source()), ("false", Source::Topic));
        assert!(!set.read_only && set.documentation.ends_with(UNUSED));
        assert!(set.documentation.contains("full disk"), "{set:?}");
    }

    #[test]
    fn everything_is_documented_and_of_a_kind_that_its_default_has() {
        for described in TopicConfig::default().described() {
            assert!(described.documentation.len() > 20, "{described:?}");
            let value = described.value();
            let fits = match described.kind {
                Kind::Boolean => value.parse::<bool>().is_ok(),
                Kind::Int => value.parse::<i32>().is_ok(),
                Kind::Short => value.parse::<i16>().is_ok(),
                Kind::Long => value.parse::<i64>().is_ok(),
                Kind::Double => value.parse::<f64>().is_ok(),
                Kind::String | Kind::List => true,
            };
            assert!(fits, "{described:?}");
        }
    }

    #[test]
    fn brokers_show_their_topics_defaults_under_their_own_names() {
        let all = of_broker(&TopicDefaults::default());
        let value = |name: &str| all.iter().find(|d| d.name == name).map(ConfigEntry::value);
        assert_eq!(value("message.max.bytes"), Some("1048588"));
        assert_eq!(value("min.insync.replicas"), Some("1"));
        assert_eq!(value("remote.storage.enable"), None);
    }
}
