//! A ShareFetch over several partitions: acquires what is available, and otherwise waits.

use crate::PartitionId;
use crate::budget::FetchBudget;
use crate::delivery::RecordBudget;
use crate::error::ShareError;
use crate::partition::{AcquireOutcome, AcquiredRecords, PartitionConsumer};
use crate::sessions::DuePartitions;
use futures_util::future::OptionFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use logd_base::config::start::ShareSettings;
use logd_base::metrics::{self, ShareEvent};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// A fetch with an error for one partition waits this long at most. Not zero, because its client would spin.
const ERROR_WAIT: Duration = Duration::from_millis(100);

/// A fetch without records waits at least this long for a download, or its client would spin.
const DOWNLOAD_WAIT_MIN: Duration = Duration::from_millis(250);

/// How often a fetch that has fewer than its minimum bytes looks for more.
const TOP_UP_INTERVAL: Duration = Duration::from_millis(10);

/// A fetch keeps locked records for a tenth of their lock duration, and at most this long.
const HOLD_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub max_wait: Duration,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub max_records: i64,
    /// `max_records` is not rounded up to the end of a batch (KIP-1206).
    pub is_exact: bool,
    /// The number of partitions that may wait for the bucket.
    pub downloads_max: usize,
}

/// The results of a fetch in progress. If the fetch is dropped, as with its connection, its records have not been delivered.
#[derive(Default)]
struct UnsentResults {
    consumers: Vec<(PartitionId, ResolvedConsumer)>,
    results: Vec<Result<AcquiredRecords, ShareError>>,
}

type ResolvedConsumer = Result<Arc<PartitionConsumer>, ShareError>;

impl UnsentResults {
    fn add(
        &mut self,
        ids: Vec<PartitionId>,
        resolve: &mut dyn FnMut(PartitionId) -> ResolvedConsumer,
    ) {
        for id in ids {
            let consumer = resolve(id);
            self.results
                .push(consumer.clone().map(|_| AcquiredRecords::default()));
            self.consumers.push((id, consumer));
        }
    }
}

impl Drop for UnsentResults {
    fn drop(&mut self) {
        for pair in self.consumers.iter().zip(&self.results) {
            if let ((_, Ok(consumer)), Ok(acquired)) = pair {
                consumer.cancel(&acquired.ranges);
            }
        }
    }
}

/// Serves the due partitions in the given order, then those that change meanwhile, and returns a result for each. `stop` ends
/// the wait.
pub async fn fetch(
    due: DuePartitions,
    mut resolve: impl FnMut(PartitionId) -> ResolvedConsumer,
    limits: FetchLimits,
    settings: &ShareSettings,
    stop: impl Future<Output = ()>,
) -> Vec<(PartitionId, Result<AcquiredRecords, ShareError>)> {
    let DuePartitions { ids, mut wide } = due;
    let (mut unsent, mut idle) = (UnsentResults::default(), Vec::new());
    unsent.add(ids, &mut resolve);
    let hold = Duration::from_millis(settings.lock_duration_ms.unsigned_abs() / 10).min(HOLD_MAX);
    let mut budget = FetchBudget {
        records: RecordBudget {
            records: limits.max_records,
            is_exact: limits.is_exact,
            has_acquired: false,
        },
        bytes: limits.max_bytes,
        deadline: Instant::now(),
        downloads: Vec::new(),
        downloads_max: limits.downloads_max,
    };
    let (mut deadline, mut stop) = (Instant::now() + limits.max_wait, pin!(stop));
    let download_deadline = Instant::now() + DOWNLOAD_WAIT_MIN;
    loop {
        if !budget.records.has_acquired {
            budget.deadline = Instant::now() + hold;
        }
        // Finished downloads stay cached until this pass has read them.
        let previous_downloads = std::mem::take(&mut budget.downloads);
        let changed = wide
            .as_ref()
            .and_then(|(session, request)| session.fetched.lock().collect_ready(*request));
        wide = wide.filter(|_| changed.is_some());
        unsent.add(changed.unwrap_or_default(), &mut resolve);
        let fetched = wide.as_ref().map(|(session, _)| &session.fetched);
        let ready = fetched.map(|fetched| fetched.lock().ready.clone());
        let (mut changes, mut reads) = (FuturesUnordered::new(), 0);
        idle.clear();
        for ((id, consumer), result) in unsent.consumers.iter().zip(&mut unsent.results) {
            if let (Ok(consumer), Ok(acquired), true) =
                (consumer, &mut *result, budget.allows_read())
            {
                reads += 1;
                let token = fetched.and_then(|fetched| fetched.lock().token(id));
                let subscription = ready.as_ref().zip(token);
                match consumer
                    .acquire(subscription, acquired, &mut budget, settings)
                    .await
                {
                    Ok(outcome) => {
                        if outcome == AcquireOutcome::Exhausted && acquired.ranges.is_empty() {
                            idle.push(*id);
                        }
                        changes.push(consumer.changed(outcome != AcquireOutcome::Loading));
                    }
                    // Records that are locked must reach their consumer. The next fetch reports the error.
                    Err(_) if !acquired.ranges.is_empty() => deadline = Instant::now(),
                    Err(error) => *result = Err(error),
                }
            }
        }
        drop(previous_downloads);
        metrics::fetch_partitions_read(reads);
        let (now, has_acquired) = (Instant::now(), budget.records.has_acquired);
        if unsent.results.iter().any(Result::is_err) {
            deadline = deadline.min(now + ERROR_WAIT);
        }
        if has_acquired {
            deadline = deadline.min(budget.deadline);
        } else if !budget.downloads.is_empty() {
            deadline = deadline.max(download_deadline);
        }
        let has_enough = has_acquired && limits.max_bytes - budget.bytes >= limits.min_bytes;
        if has_enough || !budget.allows_read() || now >= deadline {
            break;
        }
        let mut downloads: FuturesUnordered<_> = budget.downloads.iter().cloned().collect();
        tokio::select! {
            biased;
            () = &mut stop => break,
            Some(()) = changes.next(), if !has_acquired => {}
            Some(()) = OptionFuture::from(ready.as_ref().map(|ready| ready.wait())), if !has_acquired => {}
            Some(_) = downloads.next() => {}
            () = sleep(TOP_UP_INTERVAL), if has_acquired => {}
            () = sleep_until(deadline) => break,
        }
    }
    if let Some((session, request)) = wide {
        session.fetched.lock().set_idle(request, idle.into_iter());
    }
    let results = std::mem::take(&mut unsent.results);
    if budget.records.has_acquired {
        let consumers = unsent.consumers.iter().flat_map(|(_, consumer)| consumer);
        consumers.for_each(|consumer| consumer.wake_next_fetch(settings));
        let ranges = results
            .iter()
            .flatten()
            .flat_map(|acquired| &acquired.ranges);
        metrics::share_records(
            ShareEvent::Delivered,
            ranges.map(|r| r.offsets.end - r.offsets.start).sum(),
        );
    }
    unsent
        .consumers
        .iter()
        .map(|(id, _)| *id)
        .zip(results)
        .collect()
}
