//! What batches share on the write path, and what each costs.

use super::tests::{numbered, pumping, working_disk};
use super::*;
use crate::raft::Countdown;
use crate::test_support::open_on;
use futures_util::FutureExt;
use std::pin::pin;
use std::task::{Context, Wake, Waker};

/// A leader whose disk writes only when the test pumps it.
async fn open_paused() -> (Disk, Arc<Partition>) {
    let (disk, pump) = working_disk();
    let partition = open_on(disk.clone(), Arc::new(|| 0)).await;
    pump.abort();
    (disk, partition)
}

/// The paused clock advances only when no task can run.
async fn run_until_idle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

async fn append(partition: &Partition, sequence: i32) -> PendingAppend {
    let pending = partition.writer().append(numbered(9, sequence)).await;
    run_until_idle().await;
    pending.unwrap()
}

#[derive(Default)]
struct WakeCounter(AtomicU64);

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_wakes_once_when_its_last_batch_is_applied() {
    let (countdown, mut batches) = (Countdown::default(), Vec::new());
    for _ in 0..3 {
        let (disk, partition) = open_paused().await;
        let pending = append(&partition, 0).await;
        pending.count_in(&countdown);
        batches.push((disk, pending));
    }
    let wakeups = Arc::new(WakeCounter::default());
    let (waker, mut ended) = (Waker::from(wakeups.clone()), pin!(countdown.ended()));
    for (disk, pending) in batches {
        assert!(
            ended
                .poll_unpin(&mut Context::from_waker(&waker))
                .is_pending()
        );
        while disk.pump() {}
        run_until_idle().await;
        assert!(matches!(pending.now_or_never(), Some(Ok(_))));
    }
    assert_eq!(wakeups.0.load(Ordering::Relaxed), 1);
    assert!(ended.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn one_failed_or_deferred_batch_ends_the_countdown() {
    let (_disk, slow) = open_paused().await;
    let uncommitted = append(&slow, 0).await;
    for cause in ["abort", "close", "duplicate"] {
        let ((_disk, partition), countdown) = (open_paused().await, Countdown::default());
        uncommitted.count_in(&countdown);
        append(&partition, 0).await.count_in(&countdown);
        assert!(countdown.ended().now_or_never().is_none());
        match cause {
            "abort" => partition.writer().abort_writes(),
            "close" => partition.raft().close().await,
            _ => append(&partition, 0).await.count_in(&countdown),
        }
        run_until_idle().await;
        assert!(countdown.ended().now_or_never().is_some(), "{cause}");
    }
}

/// A marker's guard and the sequencer rely on it.
#[tokio::test(start_paused = true)]
async fn an_abort_does_not_hide_the_outcome_of_a_proposal() {
    let (disk, partition) = open_paused().await;
    let proposal = numbered(9, 0).proposal();
    let mut pending = partition.raft().propose(proposal).await.unwrap();
    let refusal = pending.refusal();
    partition.writer().abort_writes();
    assert!((&mut pending).now_or_never().is_none() && !refusal.is_certain());
    let _pump = pumping(&disk);
    assert!(pending.await.is_ok() && refusal.was_applied());
}

#[test]
fn queueing_a_batch_allocates_little() {
    const BATCHES: i32 = 200;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    let (_disk, partition) = runtime.block_on(open_paused());
    let batches: Vec<_> = (0..BATCHES).map(|sequence| numbered(9, sequence)).collect();
    let (countdown, _entered) = (Countdown::default(), runtime.enter());
    let allocations = allocation_counter::measure(|| {
        for batch in batches {
            let queued = partition.writer().append(batch).now_or_never();
            queued.unwrap().unwrap().count_in(&countdown);
        }
    });
    // The result slot, the reference count of the bytes, and the growth of queues.
    assert!(
        allocations.count_total < 3 * BATCHES as u64,
        "{allocations:?}"
    );
}
