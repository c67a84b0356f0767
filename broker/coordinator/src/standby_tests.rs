//! The warm standby, with a shard that records what it is told.

use crate::test_log::{LogFault, MemoryLog, real_log, runtime_over};
use crate::tests::SPEC as COLD;
use crate::*;
use bytes::Bytes;
use logd_base::config::topic::{TopicConfig, TopicDefaults};
use logd_proto::record_batch::BatchBuilder;
use logd_replication::partition::{CompactionSettings, StandbyState, run_compaction};
use logd_replication::test_support::trio::Trio;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const WARM: ServiceSpec = ServiceSpec {
    standby: StandbyPolicy::Warm,
    ..COLD
};

/// Keys that fail `replay` and `on_loaded`.
const CORRUPT: &str = "corrupt";
const INCONSISTENT: &str = "inconsistent";

const TIMEOUT: Duration = Duration::from_secs(120);

/// What the newest shard of a replica has seen.
#[derive(Clone, Debug, Default)]
struct Seen {
    /// This shard's number, from 1.
    shard: usize,
    keys: BTreeSet<Bytes>,
    /// Replayed or written, in order.
    offsets: Vec<i64>,
    /// The argument of each `on_loaded`.
    generations: Vec<u64>,
    deactivations: usize,
}

type Insert = (&'static str, Responder<()>);

struct RecordingShard {
    seen: watch::Sender<Seen>,
    writes: Vec<Write<Insert>>,
}

impl RecordingShard {
    fn apply(&self, key: Bytes, exists: bool, offset: i64) {
        self.seen.send_modify(|seen| {
            seen.offsets.push(offset);
            match exists {
                true => seen.keys.insert(key),
                false => seen.keys.remove(&key),
            };
        });
    }
}

impl Shard for RecordingShard {
    type Message = Insert;
    type Token = Insert;

    fn replay(&mut self, record: LogRecord) -> Result<(), String> {
        if record.key == CORRUPT {
            return Err("unknown version".into());
        }
        self.apply(record.key, record.value.is_some(), record.position.offset);
        Ok(())
    }

    fn on_loaded(&mut self, generation: u64) -> Result<(), String> {
        if self.seen.borrow().keys.contains(INCONSISTENT.as_bytes()) {
            return Err("a node has no parent".into());
        }
        self.seen
            .send_modify(|seen| seen.generations.push(generation));
        Ok(())
    }

    fn handle(&mut self, insert: Insert) {
        self.writes.push(Write {
            content: Content::Plain(vec![(insert.0.into(), Some(Bytes::new()))]),
            class: WriteClass::Essential,
            token: insert,
        });
    }

    fn take_writes(&mut self) -> Vec<Write<Insert>> {
        std::mem::take(&mut self.writes)
    }

    fn on_written(&mut self, (key, responder): Insert, outcome: Result<LogPosition, WriteError>) {
        self.apply(key.into(), true, outcome.unwrap().offset);
        responder.send(()).ok();
    }
}

struct RecordingFactory(watch::Sender<Seen>);

impl ShardFactory for RecordingFactory {
    type Shard = RecordingShard;

    fn create(&self) -> RecordingShard {
        let shard = self.0.borrow().shard + 1;
        self.0.send_replace(Seen {
            shard,
            ..Seen::default()
        });
        RecordingShard {
            seen: self.0.clone(),
            writes: Vec::new(),
        }
    }

    fn deactivate(&mut self, shard: &mut RecordingShard) {
        shard.writes.clear();
        self.0.send_modify(|seen| seen.deactivations += 1);
    }
}

struct Replica {
    service: Arc<Service<Insert>>,
    seen: watch::Receiver<Seen>,
}

impl Replica {
    fn start(spec: ServiceSpec, log: Arc<dyn StateLog>) -> Self {
        let (sender, seen) = watch::channel(Seen::default());
        let service = runtime_over(log).register(spec, move |_| RecordingFactory(sender.clone()));
        Self {
            service: service.unwrap(),
            seen,
        }
    }

    async fn insert(&self, key: &'static str) -> Result<(), CoordinatorError> {
        let pending = self.service.submit("", |responder| (key, responder));
        pending.await?.wait().await
    }

    fn seen(&self) -> Seen {
        self.seen.borrow().clone()
    }

    async fn until(&self, holds: impl Fn(&Seen) -> bool) -> Seen {
        let mut seen = self.seen.clone();
        let reached = timeout(TIMEOUT, seen.wait_for(holds)).await.is_ok();
        assert!(reached, "{:?}", self.seen());
        self.seen()
    }
}

fn batch(records: &[(&str, Option<&[u8]>)]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for (key, value) in records {
        batch.push(0, Some(key.as_bytes()), *value, &[]).unwrap();
    }
    batch.build().unwrap()
}

fn commit(log: &MemoryLog, key: &str) {
    log.commit(1, &batch(&[(key, Some(b""))]));
}

fn follower(spec: ServiceSpec) -> (Arc<MemoryLog>, Replica) {
    let log = Arc::new(MemoryLog::default());
    (log.clone(), Replica::start(spec, log))
}

#[tokio::test(start_paused = true)]
async fn one_shard_sees_each_record_once_across_leaderships() {
    let (log, replica) = follower(WARM);
    log.generation.store(7, Ordering::SeqCst);
    commit(&log, "followed");
    replica.until(|seen| seen.offsets == [0]).await;
    let rejected = replica.insert("early").await;
    assert_eq!(rejected, Err(CoordinatorError::NotCoordinator));

    commit(&log, "remainder");
    log.lead(2);
    replica.insert("written").await.unwrap();
    log.lead(0);
    commit(&log, "followed again");
    replica.until(|seen| seen.offsets.len() == 4).await;
    log.lead(4);
    replica.insert("written again").await.unwrap();
    let seen = replica.seen();
    assert_eq!((seen.shard, seen.deactivations), (1, 1));
    assert_eq!(seen.offsets, [0, 1, 2, 3, 4]);
    assert_eq!(seen.generations, [7, 7]);
}

#[tokio::test(start_paused = true)]
async fn a_cold_service_keeps_nothing_while_it_follows() {
    let (log, replica) = follower(COLD);
    commit(&log, "a");
    sleep(TIMEOUT).await;
    assert_eq!(replica.seen().shard, 0);
    for epoch in [2, 3] {
        log.lead(epoch);
        replica.insert("b").await.unwrap();
    }
    assert_eq!(replica.seen().shard, 2);
    log.lead(0);
    replica.until(|seen| seen.deactivations == 1).await;
    assert_eq!(log.cursors().compaction_limit(), i64::MAX);
}

#[tokio::test(start_paused = true)]
async fn a_write_with_an_unknown_outcome_is_replayed() {
    let (log, replica) = follower(WARM);
    log.lead(1);
    *log.fault.lock() = LogFault::LoseAcks;
    let unknown = replica.insert("a").await;
    assert_eq!(unknown, Err(CoordinatorError::OutcomeUnknown));
    *log.fault.lock() = LogFault::None;
    replica.insert("b").await.unwrap();
    let seen = replica.seen();
    assert_eq!((seen.shard, seen.deactivations), (1, 1));
    assert_eq!(seen.offsets, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_missed_a_record_does_not_keep_its_shard() {
    let (log, replica) = follower(WARM);
    log.lead(1);
    replica.insert("a").await.unwrap();
    commit(&log, "from another writer");
    replica.insert("b").await.unwrap();
    log.lead(0);
    let seen = replica.until(|seen| seen.offsets.len() == 3).await;
    assert_eq!((seen.shard, seen.offsets), (2, vec![0, 1, 2]));
}

#[tokio::test(start_paused = true)]
async fn an_election_within_a_large_batch_resumes_at_the_next_record() {
    const RECORDS: usize = 10_000;
    let (log, replica) = follower(WARM);
    log.commit(1, &batch(&vec![("key", None); RECORDS]));
    let partial = replica.until(|seen| !seen.offsets.is_empty()).await;
    assert!(partial.offsets.len() < RECORDS, "the replay yields");
    log.lead(2);
    let seen = replica.until(|seen| !seen.generations.is_empty()).await;
    assert_eq!(seen.shard, 1);
    assert!(seen.offsets.into_iter().eq(0..RECORDS as i64));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_restarts_a_standby_and_a_load() {
    for is_elected in [false, true] {
        let (log, replica) = follower(WARM);
        commit(&log, "deleted");
        replica.until(|seen| seen.offsets == [0]).await;
        log.commit(1, &batch(&[("deleted", None)]));
        commit(&log, "kept");
        log.install_snapshot();
        log.lead(is_elected.into());
        let seen = replica.until(|seen| seen.offsets.contains(&2)).await;
        assert_eq!((seen.shard, seen.keys), (2, ["kept".into()].into()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_read_is_retried_with_the_same_shard() {
    let (log, replica) = follower(WARM);
    *log.fault.lock() = LogFault::ShortReads;
    commit(&log, "a");
    commit(&log, "b");
    sleep(Duration::from_secs(10)).await;
    assert!(log.reads.load(Ordering::SeqCst) < 20);
    *log.fault.lock() = LogFault::None;
    let seen = replica.until(|seen| seen.offsets == [0, 1]).await;
    assert_eq!(seen.shard, 1);
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_record_stops_a_standby_and_releases_compaction() {
    let (log, replica) = follower(WARM);
    commit(&log, CORRUPT);
    for _ in 0..100 {
        commit(&log, "a");
        log.lead(0);
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(log.reads.load(Ordering::SeqCst), 1);
    assert_eq!(log.cursors().compaction_limit(), i64::MAX);
    assert_eq!(log.cursors().standby_state(|| 0), StandbyState::Loading);
    log.lead(2);
    assert_eq!(replica.insert("b").await, Err(CoordinatorError::CorruptLog));
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_rejects_its_state_does_not_serve() {
    let (log, replica) = follower(WARM);
    commit(&log, INCONSISTENT);
    log.lead(2);
    assert_eq!(replica.insert("a").await, Err(CoordinatorError::CorruptLog));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_sent_compacted_files_forgets_deleted_keys() {
    let trio = Trio::open().await;
    let (leader, registry) = real_log(&trio.leader);
    let config = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let config = config.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let config = TopicConfig::parse(&config.into()).unwrap();
    trio.leader.reconfigure(&config, &TopicDefaults::default());
    let epoch = leader.leader_epoch().unwrap();
    let append = async |key: &str, value: Option<&[u8]>| {
        let appended = leader.append(epoch, batch(&[(key, value)]), WriteClass::Essential);
        appended.await.unwrap()
    };
    let standby = Replica::start(WARM, real_log(&trio.others[1].1).0);
    append("deleted", Some(b"")).await;
    standby.until(|seen| seen.offsets == [0]).await;

    trio.isolate(3);
    // The leader holds an AppendEntries request of up to 1 MiB during its backoff. It must end before the tombstone.
    for _ in 0..3 {
        append("kept", Some(&vec![0; 600_000])).await;
    }
    let tombstone = append("deleted", None).await;
    let settings = watch::Sender::new(CompactionSettings {
        interval: Duration::from_millis(10),
        map_bytes: 1 << 20,
        bytes_per_second: 0,
        hash_seeds: [1, 2],
    });
    let begun = std::time::Instant::now();
    let clock = Arc::new(move || begun.elapsed().as_millis() as i64);
    tokio::spawn(run_compaction(registry, settings.subscribe(), clock));
    while !trio.leader.reader().is_gap(0..tombstone + 1).unwrap() {
        assert!(begun.elapsed() < TIMEOUT, "the tombstone is not removed");
        append("kept", Some(&vec![0; 600_000])).await;
        sleep(Duration::from_millis(20)).await;
    }

    trio.network.unreachable.write().clear();
    trio.network.without_lease.write().clear();
    let last = append("kept", Some(b"")).await;
    let seen = standby.until(|seen| seen.offsets.contains(&last)).await;
    assert_eq!(seen.keys, ["kept".into()].into());
    assert!(!seen.offsets.contains(&tombstone));
}
