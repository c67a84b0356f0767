//! `[resources]`: declared topics, users, ACLs and quotas.

use crate::config::convert::optional;
use crate::config::error::ConfigError;
use crate::config::setting::settings;
use crate::config::topic::TopicConfig;
use std::collections::BTreeMap;
use std::path::PathBuf;

settings! {
    [resources] RawResources => ResourcesConfig {};

    /// File with topics, users, ACLs and quotas, as for `logctl apply`. It is applied once per
    /// cluster, and deletes nothing.
    file: String = "" => (file: Option<PathBuf> = optional);

    /// Topics to create at every start unless they exist, each as
    /// `name:partitions:replicas[:cleanup.policy]`. Options `--config=NAME=VALUE` may follow the policy.
    create_topics: Vec<String> = vec![] => (create_topics: Vec<StartupTopic> = startup_topics);
}

/// An entry of `resources.create_topics`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartupTopic {
    pub name: String,
    pub partitions: i32,
    pub replicas: i16,
    pub config: BTreeMap<String, String>,
}

impl StartupTopic {
    pub(crate) const FORMAT: &str = "entries such as orders:3:1, prices:1:1:compact or \
        `events:1:1:delete --config=retention.ms=60000`, with valid topic settings";

    /// The wurstmeister/kafka image pastes the fourth field into a command line, so options may follow the policy.
    pub(crate) fn parse(entry: &str) -> Option<Self> {
        let mut fields = entry.trim().splitn(4, ':');
        let name = fields.next().filter(|name| !name.is_empty())?.to_owned();
        let partitions = fields.next()?.parse().ok().filter(|count| *count > 0)?;
        let replicas = fields.next()?.parse().ok().filter(|count| *count > 0)?;
        let rest = fields.next().unwrap_or_default().replace(['"', '\''], "");
        let mut words = rest.split_whitespace().peekable();
        let mut config = BTreeMap::new();
        if let Some(policy) = words.next_if(|word| !word.starts_with("--")) {
            config.insert("cleanup.policy".to_owned(), policy.to_owned());
        }
        while let Some(option) = words.next() {
            let setting = match option {
                "--config" => words.next()?,
                _ => option.strip_prefix("--config=")?,
            };
            let (key, value) = setting.split_once('=')?;
            config.insert(key.to_owned(), value.to_owned());
        }
        TopicConfig::parse(&config).ok()?;
        Some(Self {
            name,
            partitions,
            replicas,
            config,
        })
    }
}

fn startup_topics(entries: &[String]) -> Result<Vec<StartupTopic>, ConfigError> {
    let parse = |entry: &String| {
        StartupTopic::parse(entry).ok_or_else(|| {
            ConfigError::invalid(
                "resources.create_topics",
                entry.escape_debug(),
                StartupTopic::FORMAT,
            )
        })
    };
    entries.iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fixtures::values;

    #[test]
    fn an_entry_may_have_an_empty_policy_or_further_settings() {
        let (compact, segment) = (("cleanup.policy", "compact"), ("segment.ms", "5"));
        for (entry, config) in [
            ("t:2:1", &[][..]),
            ("t:2:1:", &[]),
            ("t:2:1:compact", &[compact]),
            ("t:2:1:compact --config=segment.ms=5", &[compact, segment]),
            (
                "t:2:1:'compact'  --config segment.ms=5",
                &[compact, segment],
            ),
            ("t:2:1: --config=segment.ms=5", &[segment]),
        ] {
            let topic = StartupTopic::parse(entry).expect(entry);
            assert_eq!(
                (&*topic.name, topic.partitions, topic.replicas),
                ("t", 2, 1)
            );
            assert_eq!(topic.config, values(config), "{entry}");
        }
        for rest in [
            "shrink",
            "compact --config",
            "compact --config=segment.ms",
            "compact --config=segment.ms=soon",
            "compact --config=colour=blue",
            "compact --partitions=3",
        ] {
            assert_eq!(
                StartupTopic::parse(&format!("t:2:1:{rest}")),
                None,
                "{rest}"
            );
        }
    }
}
