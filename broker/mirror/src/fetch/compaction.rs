//! Keeps a mirror from compacting records that its source keeps.
//!
//! The controller copies settings only periodically. A compacted mirror therefore appends records only once it has compared
//! its settings with ones that the source reported after it had those records.

use crate::context::MirrorContext;
use crate::error::{MirrorError, Result};
use crate::source::{Source, SourceConnection, TopicSettings};
use crate::sync::TopicSync;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use logd_base::config::topic::TopicConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const SETTINGS: [&str; 3] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
];

type Refusals = BTreeMap<Arc<str>, MirrorError>;

/// One comparison for the compacted topics of a fetch response. Each of their writes waits for it.
#[derive(Clone)]
pub struct CompactionCheck(Shared<BoxFuture<'static, Arc<Refusals>>>);

impl CompactionCheck {
    /// The request precedes the connection's next fetch, which does not wait for the response.
    pub async fn start(
        context: Arc<MirrorContext>,
        link: String,
        source: Source,
        connection: &SourceConnection,
        topics: BTreeSet<Arc<str>>,
    ) -> Result<Self> {
        let response = connection.start_describe(&topics, &SETTINGS).await?;
        let check = async move {
            let (described, mut refusals) = (response.await, Refusals::new());
            let sync = TopicSync {
                context: &context,
                link: &link,
                source: &source,
            };
            for topic in topics {
                if let Err(error) = copy_if_stale(&sync, &topic, &described).await {
                    refusals.insert(topic, error);
                }
            }
            Arc::new(refusals)
        };
        Ok(Self(check.boxed().shared()))
    }

    pub async fn permits(self, topic: &str) -> Result<()> {
        self.0.await.get(topic).cloned().map_or(Ok(()), Err)
    }
}

async fn copy_if_stale(
    sync: &TopicSync<'_>,
    name: &str,
    described: &Result<TopicSettings>,
) -> Result<()> {
    let described = described.as_ref().map_err(MirrorError::clone)?;
    let current = described.get(name).ok_or_else(MirrorError::missing)?;
    let mut current = current.clone()?;
    // Kafka 2.7.0 returns no setting if it is asked for several (KAFKA-12235).
    if current.is_empty() {
        let all = Box::pin(sync.source.client.admin().describe_topic_configs(name)).await?;
        current.extend(all.into_iter().filter_map(|s| Some((s.name, s.value?))));
    }
    let is_stale = || {
        let view = sync.context.cluster.view();
        let mirror = view.topic(name).and_then(|topic| topic.mirror.as_ref());
        mirror.map_or(Ok(false), |mirror| {
            compacts_more(&mirror.settings, &current)
        })
    };
    if !is_stale()? {
        return Ok(());
    }
    let view = sync.context.cluster.view();
    if let Some(topic) = view.topic(name)
        && let Some(mirror) = topic.mirror.as_ref().filter(|m| m.state.fetches())
    {
        Box::pin(sync.copy_settings(topic, mirror, &mut Vec::new())).await?;
    }
    match is_stale()? {
        true => Err(MirrorError::retriable(
            "the source's new compaction settings are not copied yet",
        )),
        false => Ok(()),
    }
}

/// Whether the settings that were last copied could remove a record that the source's current ones keep. Local overrides
/// do not count: they are the operator's choice. A setting whose copy is unfinished may have any value.
fn compacts_more(
    copied: &BTreeMap<String, String>,
    current: &BTreeMap<String, String>,
) -> Result<bool> {
    let is_unfinished = |name: &&str| current.contains_key(*name) && !copied.contains_key(*name);
    if SETTINGS.iter().any(is_unfinished) {
        return Ok(true);
    }
    let limits = |settings: &BTreeMap<String, String>| {
        let mut settings = settings.clone();
        settings.retain(|name, _| SETTINGS.contains(&name.as_str()));
        let config = TopicConfig::parse(&settings).map_err(MirrorError::retriable)?;
        let rules = config.compaction_rules();
        Ok::<_, MirrorError>(rules.map(|rules| (rules.lag_min_ms, config.delete_retention_ms())))
    };
    Ok(match (limits(copied)?, limits(current)?) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(copied), Some(current)) => copied.0 < current.0 || copied.1 < current.1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_that_keeps_more_records_holds_a_mirror_back() {
        let settings = |values: [&str; 3]| -> BTreeMap<_, _> {
            let pairs = SETTINGS.into_iter().zip(values);
            pairs.map(|(n, v)| (n.to_owned(), v.to_owned())).collect()
        };
        let compacted = settings(["compact", "10", "10"]);
        for (current, is_stale) in [
            (["compact", "10", "10"], false),
            (["delete,compact", "9", "9"], false),
            (["delete", "10", "10"], true),
            (["compact", "11", "9"], true),
            (["compact", "9", "11"], true),
        ] {
            let found = compacts_more(&compacted, &settings(current));
            assert_eq!(found, Ok(is_stale), "{current:?}");
        }
        let uncompacted = settings(["delete", "0", "0"]);
        assert_eq!(compacts_more(&uncompacted, &compacted), Ok(false));

        for name in SETTINGS {
            let mut incomplete = compacted.clone();
            incomplete.remove(name);
            assert_eq!(compacts_more(&incomplete, &compacted), Ok(true), "{name}");
            assert_eq!(compacts_more(&incomplete, &incomplete), Ok(false), "{name}");
        }
    }
}
