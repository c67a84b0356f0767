//! Copies batches into the partitions that this broker leads: finds their leaders in the source, and runs a fetcher for each.

mod compaction;
mod fetcher;
mod validation;
mod write;

pub use validation::describe_unreadable;

use crate::context::MirrorContext;
use crate::error::Result;
use crate::link::{Link, MirrorPartition};
use crate::source::{Source, SourceTopics};
use logd_proto::collect::CollectBTree;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A deposed leader that is cut off from its controller reports no error, so leaders are also looked up periodically.
const METADATA_AGE_MAX: Duration = Duration::from_secs(5);

pub async fn run(context: Arc<MirrorContext>, link: Arc<Link>) {
    let (mut running, mut fetchers) = (JoinSet::new(), BTreeMap::<i32, AbortHandle>::new());
    let (mut kept, mut refresh_at) = (None, Instant::now());
    loop {
        while let Some(ended) = running.try_join_next() {
            if !matches!(ended, Ok(Ok(()))) {
                kept = None;
            }
        }
        let (partitions, now) = (link.partitions(), Instant::now());
        let refreshes = now >= refresh_at;
        if refreshes {
            refresh_at = now + METADATA_AGE_MAX;
        }
        fetchers.retain(|_, fetcher| !fetcher.is_finished());
        let needs_route = |partition: &&Arc<MirrorPartition>| {
            let progress = partition.progress.lock();
            let has_fetcher = progress
                .route
                .is_some_and(|route| fetchers.contains_key(&route.broker));
            progress.may_fetch(now) && (refreshes || !has_fetcher)
        };
        let due: Vec<_> = partitions.values().filter(needs_route).collect();
        if !due.is_empty() {
            match look_up(&context, &link, kept.take(), &due).await {
                Ok((source, topics)) => {
                    for broker in due.iter().filter_map(|partition| route(partition, &topics)) {
                        let start = || {
                            running.spawn(fetcher::run(
                                context.clone(),
                                link.clone(),
                                source.clone(),
                                broker,
                            ))
                        };
                        fetchers.entry(broker).or_insert_with(start);
                    }
                    kept = Some(source);
                }
                Err(error) => due
                    .iter()
                    .for_each(|partition| partition.progress.lock().on_failure(error.clone())),
            }
        }
        sleep(context.registry.scan_interval(CHECK_INTERVAL)).await;
    }
}

async fn look_up(
    context: &MirrorContext,
    link: &Link,
    kept: Option<Source>,
    partitions: &[&Arc<MirrorPartition>],
) -> Result<(Source, SourceTopics)> {
    let names: BTreeSet<&str> = partitions
        .iter()
        .map(|partition| partition.local.topic())
        .collect_btree();
    let source = context.reconnect(link, kept).await?;
    let topics = source.topics(Some(&Vec::from_iter(names))).await?;
    Ok((source, topics))
}

/// Returns the source's broker that leads the partition.
fn route(partition: &MirrorPartition, topics: &SourceTopics) -> Option<i32> {
    let topic = topics.get(partition.local.topic(), partition.source_id);
    let mut progress = partition.progress.lock();
    match topic.and_then(|topic| topic.leader(partition.local.index())) {
        Ok(_) if progress.has_diverged() => {}
        Ok(leader) => {
            progress.route = progress
                .route
                .filter(|known| known.epoch > leader.epoch)
                .or(Some(leader))
        }
        Err(error) => progress.on_failure(error),
    }
    Some(progress.route?.broker)
}
