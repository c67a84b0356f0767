//! Tests of the coordinator over an in-memory log, with leader changes and with appends that fail,
//! are slow or have an unknown outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;

use crate::tests::{TOPIC_ID, commit, old_client, sync_request};
use crate::*;
use logd_coordinator::test_log::{LogFault, MemoryLog, real_log, runtime_over};

fn coordinator() -> (GroupCoordinator, Arc<MemoryLog>) {
    let log = MemoryLog::leading();
    (coordinator_over(&log), log)
}

fn coordinator_over(log: &Arc<MemoryLog>) -> GroupCoordinator {
    with_retention(log, GroupLimits::default().offsets_retention_ms)
}

fn with_retention(log: &Arc<MemoryLog>, offsets_retention_ms: Millis) -> GroupCoordinator {
    with_expiry(log, offsets_retention_ms, 50)
}

fn with_expiry(
    log: &Arc<MemoryLog>,
    offsets_retention_ms: Millis,
    expiry_interval_ms: Millis,
) -> GroupCoordinator {
    let limits = GroupLimits {
        initial_rebalance_delay_ms: 0,
        session_timeout_ms_min: 1,
        offsets_retention_ms,
        ..GroupLimits::default()
    };
    let settings = GroupCoordinatorSettings {
        limits: Arc::new(move |_| limits),
        expiry_interval_ms,
        // It advances with the paused runtime.
        wall_clock: GroupCoordinatorSettings::default().clock,
        ..GroupCoordinatorSettings::default()
    };
    GroupCoordinator::register(&runtime_over(log.clone()), settings).unwrap()
}

async fn pause(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}

/// Submits an event to group `g`, and waits for its response.
async fn call<T: Send + 'static>(
    groups: &GroupCoordinator,
    event: impl FnOnce(Ticket<T>) -> Event + Send,
) -> Result<T, GroupError> {
    groups.submit("g", event).await?.wait().await
}

async fn commit_offset(groups: &GroupCoordinator, group: &str, offset: i64) -> CommitReply {
    let event = |ticket| Event::Commit(ticket, commit("", -1, "t", offset));
    groups.submit(group, event).await?.wait().await?
}

async fn committed(groups: &GroupCoordinator, group: &str) -> Result<Option<i64>, GroupError> {
    let selection = OffsetSelection::Partitions(vec![("t".into(), 0)]);
    let event = |ticket| Event::FetchOffsets(ticket, selection, None);
    let fetched = groups.submit(group, event).await?.wait().await??;
    Ok(fetched.offsets[0].2.as_ref().map(|offset| offset.offset))
}

async fn join_group(
    groups: &GroupCoordinator,
    mut join: ClassicJoinRequest,
) -> ClassicJoinResponse {
    join.fresh_member_id = groups.fresh_member_id(&join.client_id);
    let event = |ticket| Event::Join(ticket, join);
    match call(groups, event).await.unwrap() {
        JoinReply::Joined(member) => member,
        other => panic!("not joined: {other:?}"),
    }
}

async fn sync_group(groups: &GroupCoordinator, member: &ClassicJoinResponse) -> SyncReply {
    let assignments = vec![(member.member_id.clone(), Bytes::from_static(b"p0"))];
    let sync = sync_request(&member.member_id, member.generation, assignments);
    call(groups, |ticket| Event::Sync(ticket, sync)).await?
}

async fn heartbeat(
    groups: &GroupCoordinator,
    member: &ClassicJoinResponse,
) -> Result<(), GroupError> {
    let heartbeat = ClassicHeartbeat {
        member_id: member.member_id.clone(),
        generation: member.generation,
        instance_id: None,
    };
    let event = |ticket| Event::Heartbeat(ticket, heartbeat);
    call(groups, event).await?
}

#[tokio::test(start_paused = true)]
async fn a_group_survives_the_loss_of_its_broker() {
    let (groups, log) = coordinator();
    let member = join_group(&groups, old_client("a")).await;
    assert_eq!(
        &sync_group(&groups, &member).await.unwrap().assignment[..],
        b"p0"
    );
    commit_offset(&groups, "other", 7).await.unwrap();
    drop(groups);

    let groups = coordinator_over(&log);
    assert_eq!(heartbeat(&groups, &member).await, Ok(()));
    assert_eq!(committed(&groups, "other").await, Ok(Some(7)));
    let listed = groups.list().await.unwrap();
    let states: Vec<_> = listed
        .iter()
        .map(|group| (&*group.id, group.state))
        .collect();
    assert!(states.contains(&("g", "Stable")) && states.contains(&("other", "Empty")));
}

#[tokio::test(start_paused = true)]
async fn a_silent_member_is_noticed_by_the_clock_alone() {
    let (groups, _log) = coordinator();
    let brief = ClassicJoinRequest {
        session_timeout: 1_000,
        ..old_client("a")
    };
    let member = join_group(&groups, brief).await;
    sync_group(&groups, &member).await.unwrap();
    for _ in 0..5 {
        pause(250).await;
        assert_eq!(heartbeat(&groups, &member).await, Ok(()));
    }
    pause(1_300).await;
    assert_eq!(
        groups.list().await,
        Ok(Vec::new()),
        "the member expired, and so did the group, as it had no offsets"
    );
    assert_eq!(
        heartbeat(&groups, &member).await,
        Err(GroupError::UnknownMember)
    );
}

#[tokio::test(start_paused = true)]
async fn commits_that_wait_together_share_an_append() {
    let (groups, log) = coordinator();
    commit_offset(&groups, "warm", 0).await.unwrap();
    let before = log.appends.load(Ordering::SeqCst);
    let ids: Vec<String> = (0..100).map(|n| format!("g{n}")).collect();
    let commits = ids.iter().map(|id| commit_offset(&groups, id, 1));
    for outcome in futures_util::future::join_all(commits).await {
        outcome.unwrap();
    }
    assert!(log.appends.load(Ordering::SeqCst) - before <= 3);
}

#[tokio::test(start_paused = true)]
async fn losing_leadership_fails_waiting_and_new_requests() {
    let (groups, log) = coordinator();
    let member = join_group(&groups, old_client("a")).await;
    sync_group(&groups, &member).await.unwrap();
    let waiting = groups
        .submit("g", |ticket| Event::Join(ticket, old_client("b")))
        .await
        .unwrap();
    pause(20).await;
    log.lead(0);
    assert_eq!(waiting.wait().await, Err(GroupError::NotCoordinator));
    assert_eq!(
        heartbeat(&groups, &member).await,
        Err(GroupError::NotCoordinator)
    );
    assert_eq!(groups.list().await, Ok(Vec::new()));

    log.lead(3);
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(
        heartbeat(&groups, &member).await,
        Ok(()),
        "read back from the log"
    );
}

#[tokio::test(start_paused = true)]
async fn a_long_load_is_announced_and_a_short_one_is_waited_for() {
    let (groups, log) = coordinator();
    commit_offset(&groups, "g", 5).await.unwrap();
    *log.load_delay.lock() = Duration::from_millis(20);
    log.lead(2);
    assert_eq!(committed(&groups, "g").await, Ok(Some(5)));

    *log.load_delay.lock() = Duration::from_millis(800);
    log.lead(3);
    assert_eq!(committed(&groups, "g").await, Err(GroupError::Loading));
    assert_eq!(groups.list().await, Err(GroupError::Loading));
    pause(3_000).await;
    assert_eq!(committed(&groups, "g").await, Ok(Some(5)));
}

#[tokio::test(start_paused = true)]
async fn an_isolated_broker_returns_not_coordinator_until_it_reconnects() {
    let (groups, log) = coordinator();
    commit_offset(&groups, "g", 5).await.unwrap();
    *log.fault.lock() = LogFault::Isolated;
    for _ in 0..50 {
        let refused = commit_offset(&groups, "g", 6).await;
        assert_eq!(refused, Err(GroupError::NotCoordinator));
        pause(100).await;
    }
    *log.fault.lock() = LogFault::None;
    pause(2_000).await;
    assert_eq!(committed(&groups, "g").await, Ok(Some(5)));
}

#[tokio::test(start_paused = true)]
async fn a_load_ends_with_the_leadership() {
    let (groups, log) = coordinator();
    commit_offset(&groups, "g", 5).await.unwrap();
    *log.load_delay.lock() = Duration::from_secs(3_600);
    log.lead(2);
    assert_eq!(committed(&groups, "g").await, Err(GroupError::Loading));
    log.lead(0);
    assert_eq!(
        committed(&groups, "g").await,
        Err(GroupError::NotCoordinator)
    );
}

#[tokio::test(start_paused = true)]
async fn a_log_that_closed_without_notice_serves_no_requests() {
    let (groups, log) = coordinator();
    let member = join_group(&groups, old_client("a")).await;
    sync_group(&groups, &member).await.unwrap();
    log.epoch.store(0, Ordering::SeqCst);
    assert_eq!(
        heartbeat(&groups, &member).await,
        Err(GroupError::NotCoordinator)
    );
}

#[tokio::test(start_paused = true)]
async fn a_refused_append_fails_its_request_and_nothing_else() {
    let (groups, log) = coordinator();
    commit_offset(&groups, "g", 5).await.unwrap();
    *log.fault.lock() = LogFault::RefuseAppends;
    assert_eq!(
        commit_offset(&groups, "g", 6).await,
        Err(GroupError::NotAvailable)
    );
    assert_eq!(committed(&groups, "g").await, Ok(Some(5)));
    *log.fault.lock() = LogFault::None;
    commit_offset(&groups, "g", 7).await.unwrap();
    assert_eq!(committed(&groups, "g").await, Ok(Some(7)));
}

#[tokio::test(start_paused = true)]
async fn an_append_of_unknown_outcome_reloads_the_log() {
    let (groups, log) = coordinator();
    commit_offset(&groups, "g", 5).await.unwrap();
    *log.fault.lock() = LogFault::LoseAcks;
    assert_eq!(
        commit_offset(&groups, "g", 6).await,
        Err(GroupError::NotCoordinator)
    );
    *log.fault.lock() = LogFault::None;
    assert_eq!(committed(&groups, "g").await, Ok(Some(6)), "it did happen");
}

#[tokio::test(start_paused = true)]
async fn a_commit_too_large_for_any_batch_is_refused_and_the_next_one_served() {
    let (groups, _log) = coordinator();
    let mut huge = commit("", -1, "t", 1);
    let one = huge.offsets[0].clone();
    huge.offsets = (0..20_000)
        .map(|partition| OffsetToCommit {
            partition,
            metadata: "x".repeat(60).into(),
            ..one.clone()
        })
        .collect();
    let event = |ticket| Event::Commit(ticket, huge);
    let response = call(&groups, event).await.unwrap();
    assert_eq!(response, Err(GroupError::CommitTooLarge));
    commit_offset(&groups, "g", 2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn offsets_expire_by_the_clock_alone_and_stay_expired() {
    let (_, log) = coordinator();
    let groups = with_retention(&log, 300);
    commit_offset(&groups, "g", 5).await.unwrap();
    assert_eq!(committed(&groups, "g").await, Ok(Some(5)));
    pause(1_000).await;
    assert_eq!(committed(&groups, "g").await, Ok(None));
    drop(groups);
    let groups = coordinator_over(&log);
    assert_eq!(committed(&groups, "g").await, Ok(None));
    assert_eq!(groups.list().await, Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn retention_follows_the_system_clock_and_sessions_do_not() {
    let retention = GroupLimits::default().offsets_retention_ms;
    let (log, system_time) = (MemoryLog::leading(), Arc::new(AtomicI64::new(0)));
    let start = || {
        let time = system_time.clone();
        let settings = GroupCoordinatorSettings {
            expiry_interval_ms: 50,
            wall_clock: Arc::new(move || time.load(Ordering::Relaxed)),
            ..GroupCoordinatorSettings::default()
        };
        GroupCoordinator::register(&runtime_over(log.clone()), settings).unwrap()
    };
    let groups = start();
    commit_offset(&groups, "g", 5).await.unwrap();
    let member = join_group(&groups, old_client("a")).await;
    sync_group(&groups, &member).await.unwrap();
    system_time.store(retention / 2, Ordering::Relaxed);
    pause(100).await;
    assert_eq!(heartbeat(&groups, &member).await, Ok(()));
    // Retention counts from now for both: `g` becomes empty, and `other` commits.
    pause(old_client("a").session_timeout.unsigned_abs() + 100).await;
    commit_offset(&groups, "other", 5).await.unwrap();
    drop(groups);

    let groups = start();
    for (step, offset) in [(0, Some(5)), (retention - 1, Some(5)), (1, None)] {
        system_time.fetch_add(step, Ordering::Relaxed);
        pause(100).await;
        for group in ["g", "other"] {
            assert_eq!(committed(&groups, group).await, Ok(offset), "{group}");
        }
    }
}

/// Commits more offsets than one batch of tombstones can delete.
async fn commit_very_many(groups: &GroupCoordinator) {
    for hundred in 0..60 {
        let mut many = commit("", -1, &"t".repeat(249), 1);
        let one = many.offsets[0].clone();
        let partitions = (0..100).map(|n| 100 * hundred + n);
        let offsets = partitions.map(|partition| OffsetToCommit {
            partition,
            ..one.clone()
        });
        many.offsets = offsets.collect();
        let submitted = groups.submit("g", |ticket| Event::Commit(ticket, many));
        let response = submitted.await.unwrap().wait().await.unwrap();
        assert!(response.unwrap().iter().all(Result::is_ok));
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_is_deleted_however_many_offsets_it_has() {
    let (groups, log) = coordinator();
    commit_very_many(&groups).await;
    let deleted = groups.submit("g", Event::Delete).await.unwrap().wait();
    assert_eq!(deleted.await, Ok(Ok(())));
    assert_eq!(groups.list().await, Ok(Vec::new()));
    drop(groups);
    assert_eq!(
        coordinator_over(&log).list().await,
        Ok(Vec::new()),
        "for good"
    );
}

#[tokio::test(start_paused = true)]
async fn offsets_are_deleted_however_many_are_named() {
    let (groups, log) = coordinator();
    commit_very_many(&groups).await;
    let topic: Name = "t".repeat(249).into();
    let named = (0..6_000).map(|partition| (topic.clone(), partition));
    let named = named.collect();
    let delete = |ticket| Event::DeleteOffsets(ticket, named);
    let deleted = groups.submit("g", delete).await.unwrap().wait().await;
    let results = deleted
        .unwrap()
        .expect("it does not have to fit into one batch");
    assert_eq!(results.iter().filter(|v| v.is_ok()).count(), 6_000);
    drop(groups);
    assert_eq!(
        coordinator_over(&log).list().await,
        Ok(Vec::new()),
        "for good"
    );
}

#[tokio::test(start_paused = true)]
async fn offsets_expire_however_many_there_are() {
    let (groups, log) = coordinator();
    commit_very_many(&groups).await;
    drop(groups);
    let groups = with_retention(&log, 1);
    assert_eq!(groups.list().await.unwrap().len(), 1);
    pause(1_000).await;
    assert_eq!(groups.list().await, Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn offsets_expire_soon_after_a_short_retention() {
    let groups = with_expiry(&MemoryLog::leading(), 60_000, 600_000);
    commit_offset(&groups, "g", 5).await.unwrap();
    pause(59_000).await;
    assert_eq!(committed(&groups, "g").await, Ok(Some(5)));
    pause(8_000).await;
    assert_eq!(groups.list().await, Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn offsets_expire_although_every_leadership_is_shorter_than_the_check_interval() {
    let log = MemoryLog::leading();
    let groups = with_expiry(&log, 60_000, 6_000);
    commit_offset(&groups, "g", 5).await.unwrap();
    for (epochs, offset) in [(2..16, Some(5)), (16..20, None)] {
        for epoch in epochs {
            log.lead(epoch);
            pause(4_000).await;
        }
        assert_eq!(committed(&groups, "g").await, Ok(offset));
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_takes_its_offsets_along() {
    let (groups, _log) = coordinator();
    commit_offset(&groups, "g", 5).await.unwrap();
    groups.topics_deleted([TOPIC_ID].into()).await;
    pause(50).await;
    assert_eq!(committed(&groups, "g").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_concerns_only_the_loaded_groups_that_have_its_offsets() {
    let (groups, log) = coordinator();
    commit_offset(&groups, "g", 5).await.unwrap();
    let mut elsewhere = commit("", -1, "t", 6);
    elsewhere.offsets[0].topic_id = [8; 16];
    let submitted = groups.submit("other", |ticket| Event::Commit(ticket, elsewhere));
    submitted.await.unwrap().wait().await.unwrap().unwrap();
    drop(groups);

    // Each event of a group asks for its limits.
    let events_of_other = Arc::new(AtomicUsize::new(0));
    let counter = events_of_other.clone();
    let settings = GroupCoordinatorSettings {
        limits: Arc::new(move |id: &str| {
            counter.fetch_add(usize::from(id == "other"), Ordering::Relaxed);
            GroupLimits::default()
        }),
        ..GroupCoordinatorSettings::default()
    };
    let groups = GroupCoordinator::register(&runtime_over(log.clone()), settings).unwrap();
    assert_eq!(committed(&groups, "g").await, Ok(Some(5)));
    let before = events_of_other.load(Ordering::Relaxed);
    groups.topics_deleted([TOPIC_ID].into()).await;
    pause(50).await;
    assert_eq!(events_of_other.load(Ordering::Relaxed), before);
    assert_eq!(committed(&groups, "g").await, Ok(None));
    assert_eq!(committed(&groups, "other").await, Ok(Some(6)));
}

#[tokio::test(start_paused = true)]
async fn a_new_coordinator_loads_batches_that_are_still_in_memory() {
    let partition = logd_replication::test_support::open_without_copier().await;
    let (log, _) = real_log(&partition);
    let new_coordinator = || {
        GroupCoordinator::register(
            &runtime_over(log.clone()),
            GroupCoordinatorSettings::default(),
        )
        .unwrap()
    };
    for length in 1..40 {
        let group = "g".repeat(length);
        commit_offset(&new_coordinator(), &group, 7).await.unwrap();
        assert_eq!(committed(&new_coordinator(), &group).await, Ok(Some(7)));
    }
}

/// Most clients commit no metadata. If there is some, it is copied.
#[test]
fn further_partitions_of_a_commit_allocate_nothing() {
    const COMMITS: u64 = 50;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    let (groups, _log) = runtime.block_on(async { coordinator() });
    let allocations = |partitions| {
        let mut request = commit("", -1, "t", 7);
        let first = request.offsets[0].clone();
        let offset = |partition| OffsetToCommit {
            partition,
            metadata: Name::default(),
            ..first.clone()
        };
        request.offsets = (0..partitions).map(offset).collect();
        let run = || {
            for _ in 0..COMMITS {
                let call = call(&groups, |ticket| Event::Commit(ticket, request.clone()));
                runtime.block_on(call).unwrap().unwrap();
            }
        };
        run();
        allocation_counter::measure(run).count_total / COMMITS
    };
    let (one, twelve) = (allocations(1), allocations(12));
    assert!(twelve <= one + 1 && twelve <= 28, "{one} and {twelve}");
}
