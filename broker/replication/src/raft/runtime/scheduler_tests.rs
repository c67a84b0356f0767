//! Ordering, fairness and shutdown of the scheduler.

use super::*;
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

fn spawn_on<T: Send + 'static>(
    scheduler: &Scheduler,
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let mut handle = None;
    scheduler.enter(|| handle = Some(spawn(future)));
    handle.unwrap()
}

#[tokio::test]
async fn a_woken_task_runs_before_the_next_group() {
    let scheduler = Scheduler::default();
    let order = Arc::new(Mutex::new(Vec::new()));
    let groups = ["a", "b"].map(|group| {
        let order = order.clone();
        spawn_on(&scheduler, async move {
            order.lock().push(group);
            spawn(async {}).await.unwrap();
            order.lock().push(group);
        })
    });
    futures_util::future::join_all(groups).await;
    assert_eq!(*order.lock(), ["a", "a", "b", "b"]);
    assert!(scheduler.shared.live.lock().by_id.is_empty());
}

#[tokio::test]
async fn a_task_that_is_always_ready_starves_no_other() {
    let scheduler = Scheduler::default();
    let _busy = spawn_on(
        &scheduler,
        poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        }),
    );
    assert_eq!(spawn_on(&scheduler, async { 7 }).await, Ok(7));
}

#[tokio::test]
async fn a_tokio_task_waits_for_one_turn_at_most() {
    let scheduler = Scheduler::default();
    let ran = Arc::new(AtomicUsize::new(0));
    for ran in vec![ran.clone(); 10_000] {
        drop(spawn_on(&scheduler, async move {
            ran.fetch_add(1, Ordering::Relaxed)
        }));
    }
    let heartbeat = tokio::spawn(async move { ran.load(Ordering::Relaxed) });
    assert!(heartbeat.await.unwrap() <= TASKS_PER_TURN);
}

#[tokio::test]
async fn a_panic_ends_only_its_own_task() {
    let scheduler = Scheduler::default();
    let panicking = spawn_on::<()>(&scheduler, async { panic!("expected") });
    assert_eq!(spawn_on(&scheduler, async { 7 }).await, Ok(7));
    assert!(panicking.await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_wakeup_from_another_thread_is_lost() {
    let scheduler = Scheduler::default();
    for tasks in (1..400).step_by(7) {
        let pair = |_| {
            let (sender, receiver) = oneshot::channel();
            (sender, spawn_on(&scheduler, receiver))
        };
        let (senders, handles): (Vec<_>, Vec<_>) = (0..tasks).map(pair).unzip();
        std::thread::spawn(|| senders.into_iter().try_for_each(|sender| sender.send(())));
        for handle in handles {
            assert_eq!(handle.await, Ok(Ok(())));
        }
    }
}

#[test]
fn the_end_of_the_runtime_frees_waiting_tasks() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let (scheduler, resource) = (Scheduler::default(), Arc::new(Notify::new()));
    let held = resource.clone();
    runtime.block_on(async {
        drop(spawn_on(&scheduler, async move { held.notified().await }));
        spawn_on(&scheduler, async {}).await.unwrap();
    });
    drop(runtime);
    assert_eq!(Arc::strong_count(&resource), 1);
}

#[test]
fn the_load_follows_the_last_window() {
    let (mut load, start) = (LoadWindow::default(), Instant::now());
    let at = |ms| start + Duration::from_millis(ms);
    for (begun, ended, expected) in [
        (0, 5, None),
        (48, 50, Some(true)),
        (95, 100, Some(false)),
        (100, 140, None),
        (9_000, 9_001, Some(false)),
    ] {
        assert_eq!(load.add_turn(at(begun), at(ended), 2), expected, "{begun}");
    }
}

#[test]
fn load_on_few_groups_does_not_make_batches_wait() {
    let scheduler = Scheduler::default();
    for (tasks, was_busy, expected) in [
        (TASKS_PER_TURN, true, true),
        (12, true, false),
        (TASKS_PER_TURN, false, false),
    ] {
        (0..tasks).for_each(|_| scheduler.shared.spawn(async {}));
        scheduler
            .shared
            .run_turn(&mut super::TurnBuffers::default());
        scheduler.shared.end_load_window(was_busy);
        assert_eq!(scheduler.is_busy(), expected, "{tasks} tasks");
    }
}

/// The runtime is idle for some of the wake-ups, and falls asleep during others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_thread_wakes_an_idle_runtime() {
    let scheduler = Scheduler::default();
    let (requests, mut incoming) = tokio::sync::mpsc::unbounded_channel();
    let (responses, returned) = std::sync::mpsc::channel();
    scheduler.spawn(async move {
        while let Some(n) = incoming.recv().await {
            responses.send(n).unwrap();
        }
    });
    let committer = std::thread::spawn(move || {
        for n in 0..2_000u64 {
            std::thread::sleep(Duration::from_micros(n % 50 * 4));
            requests.send(n).unwrap();
            requests.send(n).unwrap();
            let next = || returned.recv_timeout(Duration::from_secs(60));
            assert_eq!([next(), next()], [Ok(n); 2]);
        }
    });
    committer.join().unwrap();
    assert!(scheduler.shared.idle_waker.get().is_some());
}

/// As a commit wakes a producer's and a consumer's connection. The pauses let the workers park.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_connections_that_a_turn_wakes_run() {
    let scheduler = Scheduler::default();
    let (responses, returned) = std::sync::mpsc::channel();
    let connections = [(); 2].map(|()| {
        let (sender, mut commits) = tokio::sync::mpsc::unbounded_channel::<u64>();
        let (responses, proxy) = (responses.clone(), logd_base::wakeups::WakerProxy::default());
        tokio::spawn(async move {
            while let Some(n) = poll_fn(|cx| proxy.poll(cx, |cx| commits.poll_recv(cx))).await {
                responses.send(n).unwrap();
            }
        });
        sender
    });
    let (flushes, mut flushed) = tokio::sync::mpsc::unbounded_channel();
    scheduler.spawn(async move {
        while let Some(n) = flushed.recv().await {
            connections.iter().for_each(|c| c.send(n).unwrap());
        }
    });
    let committer = std::thread::spawn(move || {
        for n in 0..2_000u64 {
            std::thread::sleep(Duration::from_micros(n % 50 * 4));
            flushes.send(n).unwrap();
            let next = || returned.recv_timeout(Duration::from_secs(60));
            assert_eq!([next(), next()], [Ok(n); 2]);
        }
    });
    committer.join().unwrap();
}
