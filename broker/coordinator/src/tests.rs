//! The runtime's guarantees and policies, with a service that stores a list of values.

use crate::test_log::{LogFault, MemoryLog, runtime_over};
use crate::*;
use bytes::Bytes;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub(super) const SPEC: ServiceSpec = ServiceSpec {
    topic: "__list",
    partitions: |_| 1,
    client_access: ClientAccess::Readable,
    on_refused_write: RefusalPolicy::FailAllPending,
    backlog_max: 100,
    standby: StandbyPolicy::Cold,
    topic_config: &[],
};

/// A value that can be written, but not replayed.
const CORRUPT: &str = "corrupt";

type Written = Result<LogPosition, WriteError>;

enum Message {
    Push(&'static str, WriteClass, Box<dyn FnOnce(Written) + Send>),
    Positions(Responder<Vec<LogPosition>>),
}

#[derive(Default)]
struct ListShard {
    positions: Vec<LogPosition>,
    writes: Vec<Write<<Self as Shard>::Token>>,
}

impl Shard for ListShard {
    type Message = Message;
    type Token = Box<dyn FnOnce(Written) + Send>;

    fn replay(&mut self, record: LogRecord) -> Result<(), String> {
        if record.key == CORRUPT {
            return Err("unknown version".into());
        }
        self.positions.push(record.position);
        Ok(())
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Push(value, class, token) => {
                let content = Content::Plain(vec![(value.into(), Some(Bytes::new()))]);
                self.writes.push(Write {
                    token,
                    content,
                    class,
                });
            }
            Message::Positions(responder) => drop(responder.send(self.positions.clone())),
        }
    }

    fn take_writes(&mut self) -> Vec<Write<Self::Token>> {
        std::mem::take(&mut self.writes)
    }

    fn on_written(&mut self, respond: Self::Token, outcome: Written) {
        self.positions.extend(outcome);
        respond(outcome);
    }
}

/// Publishes the epoch of each activation.
#[derive(Clone, Default)]
struct ListFactory(watch::Sender<i32>);

impl ShardFactory for ListFactory {
    type Shard = ListShard;

    fn create(&self) -> ListShard {
        ListShard::default()
    }

    fn activate(&mut self, _: &mut ListShard, epoch: i32) {
        self.0.send_replace(epoch);
    }
}

#[derive(Clone, prost::Message)]
struct RoutedPush {
    #[prost(bool, tag = "1")]
    idempotent: bool,
}

impl RoutedRequest for RoutedPush {
    type Message = Message;
    type Response = bool;
    type Codec = ProtobufCodec;

    fn is_idempotent(&self) -> bool {
        self.idempotent
    }

    fn into_message(self, _: &str, responder: Responder<bool>) -> Message {
        let respond = move |written: Written| _ = responder.send(written.is_ok());
        Message::Push("routed", WriteClass::Essential, Box::new(respond))
    }
}

struct Fixture {
    log: Arc<MemoryLog>,
    service: Arc<Service<Message>>,
}

impl Fixture {
    fn new(spec: ServiceSpec) -> Self {
        let log = MemoryLog::leading();
        let service = runtime_over(log.clone()).register(spec, |_| ListFactory::default());
        Self {
            log,
            service: service.unwrap(),
        }
    }

    async fn submit(
        &self,
        value: &'static str,
        class: WriteClass,
    ) -> Result<PendingResponse<Written>, CoordinatorError> {
        let message = |responder: Responder<Written>| {
            Message::Push(
                value,
                class,
                Box::new(move |written| _ = responder.send(written)),
            )
        };
        self.service.submit("", message).await
    }

    async fn push(&self, value: &'static str) -> Result<LogPosition, CoordinatorError> {
        let pending = self.submit(value, WriteClass::Essential).await?;
        pending.wait().await.map(Result::unwrap)
    }

    async fn positions(&self) -> Result<Vec<LogPosition>, CoordinatorError> {
        self.service
            .submit("", Message::Positions)
            .await?
            .wait()
            .await
    }

    async fn call(&self, idempotent: bool) -> Result<bool, CoordinatorError> {
        let deadline = Instant::now() + Duration::from_secs(10);
        self.service
            .call("", &RoutedPush { idempotent }, deadline)
            .await
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_is_loaded_on_election_without_a_request() {
    let (log, factory) = (Arc::new(MemoryLog::default()), ListFactory::default());
    let activated = factory.0.subscribe();
    let _service = runtime_over(log.clone()).register(SPEC, move |_| factory.clone());
    for epoch in [0, 3, 5] {
        log.lead(epoch);
        sleep(Duration::from_millis(5)).await;
        assert_eq!(*activated.borrow(), epoch);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_panics_is_loaded_again_without_a_request() {
    let (log, factory) = (MemoryLog::leading(), ListFactory::default());
    let mut activated = factory.0.subscribe();
    let service = runtime_over(log).register(SPEC, move |_| factory.clone());
    let service = service.unwrap();
    activated.changed().await.unwrap();
    let panics = Box::new(|_: Written| std::panic::resume_unwind(Box::new("injected")));
    let message = Message::Push("a", WriteClass::Essential, panics);
    service.notify(0, message).await.unwrap();
    let reloaded = tokio::time::timeout(Duration::from_secs(60), activated.changed());
    assert!(matches!(reloaded.await, Ok(Ok(()))));
}

#[tokio::test(start_paused = true)]
async fn queued_batches_share_a_round_trip_unless_they_depend_on_each_other() {
    for (on_refused_write, shares) in [
        (RefusalPolicy::FailBatch, true),
        (RefusalPolicy::FailAllPending, false),
    ] {
        let list = Fixture::new(ServiceSpec {
            on_refused_write,
            ..SPEC
        });
        list.push("loaded").await.unwrap();
        list.log
            .round_trips
            .store(0, std::sync::atomic::Ordering::SeqCst);
        // Writes of different classes cannot share a batch.
        let mut pending = Vec::new();
        for class in [WriteClass::UserData, WriteClass::Essential].repeat(16) {
            pending.push(list.submit("a", class).await.unwrap());
        }
        for (offset, pending) in (1..).zip(pending) {
            assert_eq!(pending.wait().await.unwrap().unwrap().offset, offset);
        }
        let round_trips = list
            .log
            .round_trips
            .load(std::sync::atomic::Ordering::SeqCst);
        assert_eq!(round_trips <= 3, shares, "{round_trips}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_and_replay_report_the_same_positions() {
    let list = Fixture::new(SPEC);
    let mut written = join_all(["a", "b", "c"].map(|value| list.push(value))).await;
    list.log.lead(4);
    written.push(list.push("d").await);
    let expected = [(0, 1), (1, 1), (2, 1), (3, 4)];
    let expected = expected.map(|(offset, leader_epoch)| LogPosition {
        offset,
        leader_epoch,
    });
    assert_eq!(written, expected.map(Ok));
    list.log.lead(5);
    assert_eq!(list.positions().await.unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_response_needs_the_lease_of_its_own_epoch() {
    let list = Fixture::new(SPEC);
    let stale = list.service.submit("", Message::Positions).await.unwrap();
    let committed = list.submit("a", WriteClass::Essential).await.unwrap();
    list.push("a").await.unwrap();
    list.log.lead(3);
    assert!(committed.wait_for_commit(Result::is_ok).await.is_ok());
    assert_eq!(stale.wait().await, Err(CoordinatorError::OutcomeUnknown));

    list.push("b").await.unwrap();
    *list.log.fault.lock() = LogFault::Isolated;
    assert_eq!(
        list.positions().await,
        Err(CoordinatorError::OutcomeUnknown)
    );
    assert!(
        list.service
            .query_all(Message::Positions)
            .await
            .unwrap()
            .is_empty()
    );
}

#[tokio::test(start_paused = true)]
async fn a_queued_write_does_not_overtake_one_that_another_leader_acknowledged() {
    for epoch_at_arrival in [1, 0] {
        let list = Fixture::new(SPEC);
        list.push("a").await.unwrap();
        // The worker does not run again before this broker leads in epoch 3.
        list.log.lead(epoch_at_arrival);
        let older = list.submit("older", WriteClass::Essential).await.unwrap();
        let mut newer = logd_proto::record_batch::BatchBuilder::new();
        newer.push(0, Some(b"newer"), Some(b""), &[]).unwrap();
        list.log.commit(2, &newer.build().unwrap());
        list.log.lead(3);
        assert_eq!(older.wait().await, Err(CoordinatorError::NotCoordinator));
        let positions = list.positions().await.unwrap();
        let epochs: Vec<_> = positions.iter().map(|at| at.leader_epoch).collect();
        assert_eq!(epochs, [1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_that_stops_below_the_high_watermark_is_not_served() {
    let list = Fixture::new(SPEC);
    let written = vec![list.push("a").await.unwrap(), list.push("b").await.unwrap()];
    *list.log.fault.lock() = LogFault::ShortReads;
    list.log.lead(2);
    assert_eq!(list.positions().await, Err(CoordinatorError::Loading));
    *list.log.fault.lock() = LogFault::None;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(list.positions().await, Ok(written));
}

#[tokio::test(start_paused = true)]
async fn a_shard_with_an_unreadable_record_does_not_load() {
    let list = Fixture::new(SPEC);
    join_all(["a", CORRUPT, "b"].map(|value| list.push(value))).await;
    list.log.lead(2);
    assert_eq!(list.positions().await, Err(CoordinatorError::CorruptLog));
}

#[tokio::test(start_paused = true)]
async fn a_marker_that_compaction_has_emptied_is_not_corrupt() {
    use logd_proto::record_batch::{BatchHeader, Marker, emptied};
    let list = Fixture::new(SPEC);
    list.push("a").await.unwrap();
    let marker = Marker {
        commits: true,
        coordinator_epoch: 0,
    };
    let marker = BatchHeader::parse(&marker.batch((7, 0), 0).unwrap()).unwrap();
    let appended = list
        .log
        .append(1, emptied(&marker).unwrap(), WriteClass::Essential);
    appended.await.unwrap();
    list.log.lead(2);
    assert_eq!(list.positions().await.map(|all| all.len()), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_decodes_but_fails_its_checksum_is_corrupt() {
    let list = Fixture::new(SPEC);
    let mut batch = logd_proto::record_batch::BatchBuilder::new();
    batch.push(0, Some(b"key"), Some(b"value"), &[]).unwrap();
    let mut bytes = batch.build().unwrap().to_vec();
    *bytes.iter_mut().rfind(|byte| **byte == b'v').unwrap() = b'w';
    list.log
        .append(1, bytes.into(), WriteClass::Essential)
        .await
        .unwrap();
    list.log.lead(2);
    assert_eq!(list.positions().await, Err(CoordinatorError::CorruptLog));
}

#[tokio::test(start_paused = true)]
async fn the_refusal_policy_decides_whether_later_writes_fail() {
    for (on_refused_write, survive) in [
        (RefusalPolicy::FailBatch, true),
        (RefusalPolicy::FailAllPending, false),
    ] {
        let list = Fixture::new(ServiceSpec {
            on_refused_write,
            ..SPEC
        });
        *list.log.fault.lock() = LogFault::DiskFull;
        let refused = list.submit("a", WriteClass::UserData).await.unwrap();
        let queued = list.submit("b", WriteClass::Essential).await.unwrap();
        list.positions().await.unwrap();
        let still_in_shard = list.submit("c", WriteClass::Essential).await.unwrap();
        assert_eq!(refused.wait().await, Ok(Err(WriteError::Unavailable)));
        for later in [queued, still_in_shard] {
            assert_eq!(later.wait().await.unwrap().is_ok(), survive);
        }
        assert_eq!(
            list.push("d").await.unwrap().offset,
            if survive { 2 } else { 0 }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_shard_is_loaded_while_a_timed_out_append_can_still_land() {
    let list = Fixture::new(SPEC);
    *list.log.append_delay.lock() = Duration::from_secs(60);
    assert_eq!(list.push("a").await, Err(CoordinatorError::OutcomeUnknown));
    assert_eq!(
        list.positions().await,
        Err(CoordinatorError::NotCoordinator)
    );
    sleep(Duration::from_secs(60)).await;
    assert_eq!(list.positions().await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_releases_its_requests_and_keeps_their_order() {
    let list = Fixture::new(SPEC);
    *list.log.append_delay.lock() = Duration::from_secs(20);
    let in_flight = list.submit("a", WriteClass::Essential).await.unwrap();
    list.positions().await.unwrap();
    let queued = list.submit("b", WriteClass::Essential).await.unwrap();
    *list.log.fault.lock() = LogFault::Isolated;
    let lost = Instant::now();
    for pending in [in_flight, queued] {
        assert_eq!(pending.wait().await, Err(CoordinatorError::OutcomeUnknown));
    }
    assert!(lost.elapsed() <= Duration::from_secs(2));

    // The append in flight may still land, so a later write must wait for it. The queued one is gone.
    *list.log.fault.lock() = LogFault::None;
    *list.log.append_delay.lock() = Duration::ZERO;
    assert_eq!(list.push("c").await, Err(CoordinatorError::NotCoordinator));
    sleep(Duration::from_secs(20)).await;
    assert_eq!(list.push("c").await.unwrap().offset, 1);
    assert_eq!(list.positions().await.unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn short_losses_of_the_quorum_fail_no_request() {
    let list = Fixture::new(SPEC);
    *list.log.append_delay.lock() = Duration::from_secs(20);
    let slow = list.submit("a", WriteClass::Essential).await.unwrap();
    list.positions().await.unwrap();
    for _ in 0..15 {
        for (fault, ms) in [(LogFault::Isolated, 800), (LogFault::None, 250)] {
            *list.log.fault.lock() = fault;
            sleep(Duration::from_millis(ms)).await;
        }
    }
    assert!(matches!(slow.wait().await, Ok(Ok(_))));
}

#[tokio::test(start_paused = true)]
async fn the_backlog_behind_a_stalled_append_is_bounded() {
    let list = Fixture::new(SPEC);
    *list.log.append_delay.lock() = Duration::from_secs(30);
    let flood = async {
        for _ in 0..2_000 {
            list.submit("a", WriteClass::Essential).await?;
        }
        Ok(())
    };
    assert_eq!(flood.await, Err(CoordinatorError::Overloaded));
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_leader_until_its_deadline() {
    let list = Fixture::new(SPEC);
    list.log.lead(0);
    assert_eq!(
        list.call(false).await,
        Err(CoordinatorError::NotCoordinator)
    );
    let election = async {
        sleep(Duration::from_secs(3)).await;
        list.log.lead(2);
    };
    assert_eq!(tokio::join!(list.call(false), election).0, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_wait_is_given_up_only_after_two_seconds_of_isolation() {
    let list = Fixture::new(SPEC);
    let (host, begun) = (list.service.host(), Instant::now());
    let faults = async {
        for fault in [LogFault::Isolated, LogFault::None, LogFault::Isolated] {
            *list.log.fault.lock() = fault;
            sleep(Duration::from_millis(1_600)).await;
        }
        std::future::pending::<()>().await;
    };
    assert_eq!(host.unless_isolated(faults).await, Err(Isolated));
    assert_eq!(begun.elapsed().as_secs(), 5);
    let quick = sleep(Duration::from_secs(1));
    assert_eq!(host.unless_isolated(quick).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn only_an_idempotent_call_is_repeated_after_an_unknown_outcome() {
    let list = Fixture::new(SPEC);
    *list.log.fault.lock() = LogFault::LoseAcks;
    assert_eq!(
        list.call(false).await,
        Err(CoordinatorError::OutcomeUnknown)
    );
    assert_eq!(list.positions().await.unwrap().len(), 1);
    let recovery = async {
        sleep(Duration::from_millis(100)).await;
        *list.log.fault.lock() = LogFault::None;
    };
    assert_eq!(tokio::join!(list.call(true), recovery).0, Ok(true));
}

#[tokio::test]
async fn a_topic_or_route_cannot_be_registered_twice() {
    let runtime = runtime_over(MemoryLog::leading());
    let register = || runtime.register_routed::<RoutedPush, _>(SPEC, |_| ListFactory::default());
    let service = register().unwrap();
    assert!(register().unwrap_err().to_string().contains(SPEC.topic));
    let route = Route::Service(SPEC.topic.into());
    let second = runtime.add_peer_handler(route, &service, |_, body| Box::pin(async { body }));
    assert!(second.is_err());
}
