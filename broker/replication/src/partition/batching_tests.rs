//! What batches share on the write path, and what each costs.

use super::tests::{idempotent_batch, spawn_pump, working_disk};
use super::*;
use crate::raft::{Countdown, seed_randomness};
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
    let pending = partition
        .writer()
        .append(idempotent_batch(9, sequence))
        .await;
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
    let proposal = idempotent_batch(9, 0).proposal();
    let mut pending = partition.raft().propose(proposal).await.unwrap();
    let status = pending.status();
    partition.writer().abort_writes();
    assert!((&mut pending).now_or_never().is_none() && !status.was_rejected());
    let _pump = spawn_pump(&disk);
    assert!(pending.await.is_ok() && status.was_applied());
}

#[test]
fn queueing_and_committing_a_batch_allocates_little() {
    const BATCHES: i32 = 200;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    let (disk, partition) = runtime.block_on(open_paused());
    let batches: Vec<_> = (0..BATCHES)
        .map(|sequence| idempotent_batch(9, sequence))
        .collect();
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
    let commit = async {
        while countdown.ended().now_or_never().is_none() {
            // The simulated file system allocates for its files.
            allocation_counter::opt_out(|| while disk.pump() {});
            run_until_idle().await;
        }
    };
    let committing = allocation_counter::measure(|| runtime.block_on(commit));
    assert_eq!(partition.offsets().high_watermark, i64::from(BATCHES));
    // Of a budget of eight, one is for the copy out of a wide request.
    let total = allocations.count_total + committing.count_total;
    assert!(total <= 7 * BATCHES as u64, "{total} allocations");
}

fn set_scheduler_busy(is_busy: bool) {
    seed_randomness(u64::from(!is_busy));
}

#[tokio::test(start_paused = true)]
async fn batches_share_rounds_only_while_the_scheduler_is_busy() {
    for (is_busy, rounds) in [(true, 5), (false, 20)] {
        let (disk, partition) = open_paused().await;
        set_scheduler_busy(is_busy);
        let (mut batches, mut log_ends) = (Vec::new(), BTreeSet::new());
        for sequence in 0..20 {
            batches.push(append(&partition, sequence).await);
            if sequence % 5 == 4 {
                while disk.pump() {}
                run_until_idle().await;
            }
            log_ends.insert(partition.offsets().log_end);
        }
        assert_eq!(log_ends.len(), rounds, "{log_ends:?}");
        assert_eq!(log_ends.first(), Some(&1), "an idle partition never waits");
        let _pump = spawn_pump(&disk);
        for (batch, offset) in batches.into_iter().zip(0..) {
            assert_eq!(batch.await.unwrap().base_offset, offset);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_collection_ends_early_and_is_never_overtaken() {
    for (cause, log_end) in [
        ("deadline", 2),
        ("flush", 2),
        ("urgent", 3),
        ("full", 3_000),
    ] {
        let (disk, partition) = open_paused().await;
        set_scheduler_busy(true);
        let mut batches = vec![append(&partition, 0).await, append(&partition, 1).await];
        assert_eq!(partition.offsets().log_end, 1);
        match cause {
            "deadline" => tokio::time::sleep(Duration::from_millis(100)).await,
            "flush" => partition.raft().proposals.flush().await,
            "urgent" => drop(
                partition
                    .raft()
                    .propose(idempotent_batch(10, 0).proposal())
                    .await,
            ),
            _ => {
                for sequence in 2..3_000 {
                    batches.push(
                        partition
                            .writer()
                            .append(idempotent_batch(9, sequence))
                            .await
                            .unwrap(),
                    );
                }
                assert!(partition.offsets().log_end > 1_000);
                partition.raft().proposals.flush().await;
            }
        }
        run_until_idle().await;
        assert_eq!(partition.offsets().log_end, log_end, "{cause}");
        let _pump = spawn_pump(&disk);
        for (batch, offset) in batches.into_iter().zip(0..) {
            assert_eq!(batch.await.unwrap().base_offset, offset, "{cause}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_term_refuses_collected_batches_even_if_their_request_has_gone() {
    let (disk, partition) = open_paused().await;
    set_scheduler_busy(true);
    let _in_flight = append(&partition, 0).await;
    let term = partition.leadership().term;
    let collected = partition
        .writer
        .propose(idempotent_batch(9, 1).proposal(), term);
    let status = collected.await.unwrap().status();
    let resume_disk = async {
        run_until_idle().await;
        let _pump = spawn_pump(&disk);
    };
    let (transfer, ()) = tokio::join!(partition.raft().transfer_leadership(2), resume_disk);
    assert!(transfer.is_err() && partition.leadership().term > term);
    assert!(status.was_rejected());
    assert_eq!(partition.offsets().log_end, 1);
}

/// A coordinator that reloads relies on it, and so does a leadership transfer.
#[tokio::test(start_paused = true)]
async fn waiting_for_the_commit_includes_collected_batches() {
    let (disk, partition) = open_paused().await;
    set_scheduler_busy(true);
    let _batches = [append(&partition, 0).await, append(&partition, 1).await];
    let _pump = spawn_pump(&disk);
    assert!(partition.wait_until_committed(Duration::from_secs(1)).await);
    assert_eq!(partition.offsets().high_watermark, 2);
}
