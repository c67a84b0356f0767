//! `[resources]`: declared topics, users, ACLs and quotas.

use crate::config::convert::optional;
use crate::config::error::ConfigError;
use crate::config::setting::settings;
use std::path::PathBuf;

settings! {
    [resources] RawResources => ResourcesConfig {};

    /// File with topics, users, ACLs and quotas, as for `logctl apply`. It is applied once per
    /// cluster, and deletes nothing.
    file: String = "" => (file: Option<PathBuf> = optional);

    /// Topics to create at every start unless they exist, each as
    /// `name:partitions:replicas[:cleanup.policy]`.
    create_topics: Vec<String> = vec![] => (create_topics: Vec<StartupTopic> = startup_topics);
}

/// An entry of `resources.create_topics`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartupTopic {
    pub name: String,
    pub partitions: i32,
    pub replicas: i16,
    pub cleanup_policy: Option<String>,
}

impl StartupTopic {
    pub(crate) const FORMAT: &str = "entries such as orders:3:1 or prices:1:1:compact";

    pub(crate) fn parse(entry: &str) -> Option<Self> {
        let mut fields = entry.trim().splitn(4, ':');
        let topic = Self {
            name: fields.next().filter(|name| !name.is_empty())?.to_owned(),
            partitions: fields.next()?.parse().ok().filter(|count| *count > 0)?,
            replicas: fields.next()?.parse().ok().filter(|count| *count > 0)?,
            cleanup_policy: fields.next().map(str::to_owned),
        };
        let mut policies = topic.cleanup_policy.iter().flat_map(|list| list.split(','));
        let is_valid = policies.all(|policy| matches!(policy, "compact" | "delete"));
        is_valid.then_some(topic)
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
