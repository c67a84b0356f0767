//! Delivery reports. The records of a batch share one result, so a record costs no allocation.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use crate::error::DeliveryError;

type DeliveryResult = Result<RecordMetadata, DeliveryError>;

/// The position of an acknowledged record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The offset; `None` if the broker detected a duplicate batch and no longer knew its offset.
    pub offset: Option<i64>,
    /// The broker's timestamp, if the topic uses `LogAppendTime`.
    pub append_timestamp: Option<i64>,
}

/// A future for one record's delivery report. Dropping it does not cancel the send.
#[must_use = "a record whose delivery nobody awaits may be lost unnoticed"]
pub struct Delivery {
    batch: Arc<Mutex<Reports>>,
    index: usize,
}

#[derive(Debug, Default)]
struct Reports {
    /// Ranges of records, each with the result of its first record. There are several only if the batch was split.
    results: Vec<(Range<usize>, DeliveryResult)>,
    /// By the index of the awaited record.
    wakers: BTreeMap<usize, Waker>,
}

fn lock(reports: &Mutex<Reports>) -> MutexGuard<'_, Reports> {
    reports.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Future for Delivery {
    type Output = DeliveryResult;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<DeliveryResult> {
        // Awaiting many completed deliveries must not keep the runtime from other tasks.
        let budget = ready!(tokio::task::coop::poll_proceed(context));
        let mut reports = lock(&self.batch);
        let mut results = reports.results.iter();
        let Some((records, result)) = results.find(|(records, _)| records.contains(&self.index))
        else {
            let replaced = reports.wakers.insert(self.index, context.waker().clone());
            // Dropping a waker can run application code, which must not hold the lock.
            drop((reports, replaced));
            return Poll::Pending;
        };
        budget.made_progress();
        let delta = (self.index - records.start) as i64;
        Poll::Ready(result.clone().map(|first| RecordMetadata {
            offset: first.offset.map(|offset| offset.saturating_add(delta)),
            ..first
        }))
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery").finish_non_exhaustive()
    }
}

/// Completes the [`Delivery`] futures of consecutive records. If it is dropped, they fail with [`DeliveryError::Closed`].
#[derive(Debug, Default)]
pub(crate) struct PendingDeliveries {
    batch: Arc<Mutex<Reports>>,
    records: Range<usize>,
}

impl PendingDeliveries {
    /// Adds a record to a batch that has not been split.
    pub fn push(&mut self) -> Delivery {
        let index = self.records.end;
        self.records.end += 1;
        Delivery {
            batch: Arc::clone(&self.batch),
            index,
        }
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Takes the first `count` records, which then get a result of their own.
    pub fn split_to(&mut self, count: usize) -> PendingDeliveries {
        let start = self.records.start;
        self.records.start += count.min(self.len());
        PendingDeliveries {
            batch: Arc::clone(&self.batch),
            records: start..self.records.start,
        }
    }

    /// Takes the first record's result. The others have the following offsets, or the same error.
    pub fn complete(mut self, first: DeliveryResult) {
        self.publish(first);
    }

    fn publish(&mut self, first: DeliveryResult) {
        let records = std::mem::take(&mut self.records);
        let mut reports = lock(&self.batch);
        reports.results.push((records.clone(), first));
        let wakers: Vec<_> = reports.wakers.extract_if(records, |_, _| true).collect();
        drop(reports);
        wakers.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

impl Drop for PendingDeliveries {
    fn drop(&mut self) {
        if !self.records.is_empty() {
            self.publish(Err(DeliveryError::Closed));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn poll(delivery: &mut Delivery, task: &Arc<Task>) -> Poll<Result<Option<i64>, String>> {
        let waker = Waker::from(Arc::clone(task));
        let polled = Pin::new(delivery).poll(&mut Context::from_waker(&waker));
        polled.map(|result| result.map(|at| at.offset).map_err(|e| format!("{e:?}")))
    }

    fn stored(offset: Option<i64>) -> DeliveryResult {
        Ok(RecordMetadata {
            topic: "t".into(),
            partition: 0,
            offset,
            append_timestamp: None,
        })
    }

    #[test]
    fn each_part_of_a_split_batch_has_its_own_result() {
        let mut batch = PendingDeliveries::default();
        let mut deliveries = [(); 7].map(|()| batch.push());
        let [first, second, third] = [2, 2, 2].map(|count| batch.split_to(count));
        second.complete(stored(Some(50)));
        first.complete(stored(None));
        third.complete(Err(DeliveryError::Aborted));
        drop(batch);
        let failed = |name: &str| Err(name.to_owned());
        let expected = [
            Ok(None),
            Ok(None),
            Ok(Some(50)),
            Ok(Some(51)),
            failed("Aborted"),
            failed("Aborted"),
            failed("Closed"),
        ];
        let polled = deliveries.each_mut().map(|one| poll(one, &Arc::default()));
        assert_eq!(polled, expected.map(Poll::Ready));
    }

    #[test]
    fn a_result_wakes_the_last_task_that_polled_each_of_its_records() {
        let mut batch = PendingDeliveries::default();
        let mut deliveries = [(); 3].map(|()| batch.push());
        let tasks = [(); 4].map(|()| Arc::<Task>::default());
        for (record, task) in [0, 0, 1, 2].into_iter().zip(&tasks) {
            assert!(poll(&mut deliveries[record], task).is_pending());
        }
        let woken = || tasks.each_ref().map(|task| task.0.load(Ordering::SeqCst));
        batch.split_to(2).complete(stored(Some(0)));
        assert_eq!(woken(), [0, 1, 1, 0]);
        assert!(poll(&mut deliveries[2], &tasks[3]).is_pending());
        drop(batch);
        assert_eq!(woken(), [0, 1, 1, 1]);
    }
}
