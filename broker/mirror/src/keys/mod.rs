//! Compares a mirror's keys with its source's after a gap was copied.
//!
//! A gap may hide a tombstone. No setting proves otherwise: it may have been lower meanwhile, and each replica compacts on its own.

mod stale;

use crate::context::MirrorContext;
use crate::error::{MirrorError, Result};
use crate::link::Link;
use crate::losses::TopicLosses;
use crate::reader::{ReaderPair, end_of};
use logd_client_core::OffsetAt;
use logd_cluster::{MirrorLoss, Topic};
use logd_replication::raft::Throttle;
use stale::{KeyShard, StaleRecords, record_offsets};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// About 32 MiB. Beyond it, the logs are read again for each half of the keys.
const ENTRIES_MAX: usize = 1 << 20;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Compares one partition at a time, once it has caught up.
pub async fn run(context: Arc<MirrorContext>, link: Arc<Link>) {
    loop {
        let (mut kept, mut failure) = (None, None);
        for (topic, partition, end) in due(&context, &link) {
            let compared = async {
                let source = context.reconnect(&link, kept.take()).await?;
                let readers = ReaderPair::open(&source, &context.local, &topic, partition).await?;
                compare_keys(&readers, end, Some(&link.throttle)).await?;
                kept = Some(source);
                let losses = TopicLosses::new(&context, &link, topic.id);
                Ok(losses
                    .forget(&[MirrorLoss::Compacted { partition, end }])
                    .await?)
            };
            match Box::pin(compared).await {
                Ok(()) => {}
                Err(MirrorError::Diverged(why)) => {
                    context
                        .fail_topic(
                            &link.name,
                            topic.id,
                            &topic.name,
                            &format!("partition {partition}: {why}"),
                        )
                        .await
                }
                Err(error) => {
                    failure = Some(format!(
                        "comparing the keys of {}-{partition}: {error}",
                        topic.name
                    ))
                }
            }
        }
        let pause = if failure.is_some() {
            RETRY_INTERVAL
        } else {
            CHECK_INTERVAL
        };
        *link.key_comparison_error.lock() = failure;
        sleep(context.registry.scan_interval(pause)).await;
    }
}

/// A comparison is the leader's task, unless only this broker knows that it is needed.
fn due(context: &MirrorContext, link: &Link) -> Vec<(Arc<Topic>, i32, i64)> {
    let (view, mut due) = (context.cluster.view(), Vec::new());
    for (topic, mirror) in view
        .mirrors_of(&link.name)
        .filter(|(_, mirror)| mirror.state.fetches())
    {
        for loss in TopicLosses::new(context, link, topic.id).all() {
            let MirrorLoss::Compacted { partition, end } = loss else {
                continue;
            };
            let replica = context.registry.get(&topic.id, partition);
            let leads = replica
                .as_ref()
                .is_some_and(|replica| replica.raft().is_serving());
            if replica.is_none_or(|replica| replica.mirror().end_offset() >= end)
                && (leads || !mirror.losses.contains(&loss))
            {
                due.push((topic.clone(), partition, end));
            }
        }
    }
    due
}

/// Fails with [`MirrorError::Diverged`] if a key's last value in the mirror is below `end`, and the source lacks it.
pub async fn compare_keys(
    readers: &ReaderPair,
    end: i64,
    throttle: Option<&Throttle>,
) -> Result<()> {
    let mut shards = vec![KeyShard::ALL];
    while let Some(shard) = shards.pop() {
        let Some(offsets) = scan(readers, shard, end, throttle).await? else {
            shards.extend(
                shard
                    .halves()
                    .ok_or_else(|| MirrorError::retriable("too many keys differ"))?,
            );
            continue;
        };
        // The local cleaner may have removed a record's successor before the scan got there, and then the record too.
        let mut from = readers.start().await?;
        while let Some(&first) = offsets.range(from..).next() {
            let (batches, start) = (readers.mirror.read(first).await?, readers.start().await?);
            from = end_of(&batches).unwrap_or(first + 1).max(start);
            for (header, bytes) in batches.into_values() {
                let inside: Vec<_> = offsets
                    .range(header.base_offset.max(start)..)
                    .take_while(|at| **at < header.next_offset())
                    .collect();
                if inside.is_empty() {
                    continue;
                }
                let kept = tokio::task::spawn_blocking(move || record_offsets(&bytes)).await??;
                if let Some(offset) = inside.into_iter().find(|offset| kept.contains(offset)) {
                    return Err(MirrorError::Diverged(format!(
                        "offset {offset}: the source has deleted or aborted this record, and compacted away its tombstone or marker before that was copied"
                    )));
                }
            }
        }
    }
    Ok(())
}

/// The offsets of the stale records. `None` if the shard needs too much memory.
async fn scan(
    readers: &ReaderPair,
    shard: KeyShard,
    end: i64,
    throttle: Option<&Throttle>,
) -> Result<Option<BTreeSet<i64>>> {
    let (mut stale, mut from, mut source_end) =
        (StaleRecords::new(shard), readers.start().await?, None);
    while from < end || stale.entries() > 0 {
        let (theirs, ours, to) = if from < end {
            let ([theirs, ours], to) = readers.read(from).await?;
            if let Some(throttle) = throttle {
                let bytes = theirs.values().map(|(_, bytes)| bytes.len() as u64).sum();
                throttle.take(bytes).await;
            }
            (Some(theirs), ours, to.min(end))
        } else {
            // Any record that the source has by now may be the reason why it lacks an earlier one.
            if source_end.is_none() {
                source_end = Some(readers.source.offset(OffsetAt::End).await?);
            }
            if Some(from) >= source_end {
                break;
            }
            let ours = readers.mirror.read(from).await?;
            let to = end_of(&ours).unwrap_or(from);
            (None, ours, to)
        };
        if to == from {
            let start = Some(readers.start().await?).filter(|start| *start > from);
            from = start.ok_or_else(|| {
                MirrorError::Retriable(format!("a log ends before offset {from}"))
            })?;
            continue;
        }
        stale = tokio::task::spawn_blocking(move || {
            stale.scan(&ours, theirs.as_ref(), to).map(|()| stale)
        })
        .await??;
        if stale.entries() > ENTRIES_MAX {
            return Ok(None);
        }
        from = to;
    }
    Ok(Some(stale.into_offsets()))
}
