//! The key-value service with a warm standby, on three brokers.

use crate::common::{PATIENCE, grpc, until_seen};
use crate::key_value_service::{
    KeyMessage, KeyRequest, KeyValueFactory, KeyValueShard, SPEC, broker_configs, call,
};
use bytes::Bytes;
use futures_util::future::join_all;
use logd::config::start::Config;
use logd::coordinators::*;
use logd::node::Node;
use logd_proto::rpc::admin::admin_client::AdminClient;
use logd_proto::rpc::admin::{
    HealthRequest, ListPartitionsRequest, Partition, RecoverPartitionRequest, TransferLeaderRequest,
};
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::oneshot;
use tonic::transport::Channel;

const WARM: ServiceSpec = ServiceSpec {
    partitions: |_| 1,
    standby: StandbyPolicy::Warm,
    topic_config: &[
        ("max.message.bytes", "50331648"),
        ("segment.bytes", "1048576"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
    ],
    ..SPEC
};

/// What one broker's shards have seen.
#[derive(Clone, Debug, Default)]
struct Seen {
    shards: usize,
    /// Replayed or written by the newest shard, in order.
    offsets: Vec<i64>,
    generation: Option<u64>,
    must_stall: bool,
    is_stalled: bool,
}

#[derive(Default)]
struct Probe {
    seen: Mutex<Seen>,
    resumed: Condvar,
}

impl Probe {
    fn resume(&self) {
        self.seen.lock().must_stall = false;
        self.resumed.notify_all();
    }

    fn stall_if_asked(&self) {
        let mut seen = self.seen.lock();
        if seen.must_stall {
            seen.is_stalled = true;
            let wait = || self.resumed.wait_while(&mut seen, |seen| seen.must_stall);
            tokio::task::block_in_place(wait);
        }
    }
}

struct ProbedShard(KeyValueShard, Arc<Probe>);

impl Shard for ProbedShard {
    type Message = KeyMessage;
    type Token = KeyMessage;

    fn replay(&mut self, record: LogRecord) -> Result<(), String> {
        self.1.stall_if_asked();
        self.1.seen.lock().offsets.push(record.position.offset);
        self.0.replay(record)
    }

    fn on_loaded(&mut self, generation: u64) -> Result<(), String> {
        self.1.seen.lock().generation = Some(generation);
        Ok(())
    }

    fn handle(&mut self, message: KeyMessage) {
        self.0.handle(message);
    }

    fn take_writes(&mut self) -> Vec<Write<KeyMessage>> {
        self.0.take_writes()
    }

    fn on_written(&mut self, token: KeyMessage, outcome: Result<LogPosition, WriteError>) {
        let offset = outcome.map(|position| position.offset);
        self.1.seen.lock().offsets.extend(offset);
        self.0.on_written(token, outcome);
    }
}

struct ProbedFactory(Arc<Probe>);

impl ShardFactory for ProbedFactory {
    type Shard = ProbedShard;

    fn create(&self) -> ProbedShard {
        let mut seen = self.0.seen.lock();
        seen.shards += 1;
        seen.offsets.clear();
        ProbedShard(KeyValueFactory.create(), self.0.clone())
    }

    fn deactivate(&mut self, shard: &mut ProbedShard) {
        KeyValueFactory.deactivate(&mut shard.0);
    }
}

/// Resumes the shard when dropped, so that a failed test can end.
struct Stall(Arc<Probe>);

impl Drop for Stall {
    fn drop(&mut self) {
        self.0.resume();
    }
}

/// A broker in a runtime of its own, so that none of its tasks outlives it. Dropping it kills it.
struct Broker {
    id: i32,
    config: Config,
    service: Arc<Service<KeyMessage>>,
    probe: Arc<Probe>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Broker {
    async fn start(config: Config) -> Self {
        let probe = Arc::<Probe>::default();
        let (shared, settings) = (probe.clone(), config.clone());
        let ((report, started), (stop, stopped)) = (oneshot::channel(), oneshot::channel());
        let run = async move || {
            let node = Node::start(settings).await.expect("it starts");
            let factory = move |_| ProbedFactory(shared.clone());
            let runtime = node.coordinators();
            let service = runtime.register_routed::<KeyRequest, _>(WARM, factory);
            let service = service.expect("it is the first registration");
            report.send((node.node_id(), service)).ok();
            if stopped.await.is_ok() {
                node.stop(PATIENCE).await;
            }
        };
        let thread = std::thread::spawn(move || {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            let runtime = builder.worker_threads(2).enable_all().build();
            runtime.expect("a runtime").block_on(run());
        });
        let (id, service) = started.await.expect("it starts");
        Self {
            id,
            config,
            service,
            probe,
            stop,
            thread,
        }
    }

    fn stop(self) -> Config {
        self.stop.send(()).expect("it runs");
        self.thread.join().expect("it stops");
        // The directory is closed, but its lock is released only when the process exits.
        let lock = self.config.node.data_dir.join("LOCK");
        std::fs::remove_file(&lock).expect("a lock file");
        std::fs::write(&lock, "").expect("a new lock file");
        self.config
    }

    fn kill(self) {
        drop(self.stop);
        self.thread.join().expect("it ends");
    }

    fn seen(&self) -> Seen {
        self.probe.seen.lock().clone()
    }

    async fn until_applied(&self, offset: i64) {
        let last = async || self.seen().offsets.last().copied();
        until_seen("the shard catches up", last, |last| *last >= Some(offset)).await;
    }

    /// Returns the record's offset.
    async fn put(&self, key: &str, value: impl Into<Bytes>) -> i64 {
        call(&self.service, key, Some(value.into())).await.version
    }

    async fn get(&self, key: &str) -> Option<Bytes> {
        call(&self.service, key, None).await.value
    }

    async fn operator(&self) -> AdminClient<Channel> {
        let address = self.config.rpc.addr;
        let connected = AdminClient::connect(grpc::endpoint(address)).await;
        connected.expect("it accepts")
    }

    async fn partition(&self) -> Partition {
        let request = ListPartitionsRequest {
            topic: WARM.topic.into(),
            led_here: false,
        };
        let listed = self.operator().await.list_partitions(request).await;
        listed.expect("a list").into_inner().partitions.remove(0)
    }

    async fn try_to_lead(&self) -> Result<(), String> {
        let request = TransferLeaderRequest {
            topic: WARM.topic.into(),
            partition: 0,
            to: Some(self.id),
        };
        let transferred = self.operator().await.transfer_leader(request).await;
        transferred.map(drop).map_err(|why| why.message().into())
    }

    /// Asks the local shard. Leader balancing may undo a transfer at any time.
    async fn request_as_leader(&self, key: &str, value: Option<Bytes>) -> Option<Bytes> {
        let attempt = async || {
            self.try_to_lead().await.ok();
            let message = |responder| (key.to_owned().into(), value.clone(), responder);
            let response = self.service.submit(key, message).await.ok()?.wait().await;
            Some(Unprinted(response.ok()?.value))
        };
        let response = until_seen("it serves", attempt, Option::is_some).await;
        response.expect("a response").0
    }

    /// Blocks this broker's standby in the replay of a record that `leader` writes.
    async fn stall(&self, leader: &Broker) -> Stall {
        self.probe.seen.lock().must_stall = true;
        let stall = Stall(self.probe.clone());
        leader.put("stall", "1").await;
        let is_stalled = async || self.seen().is_stalled;
        until_seen("the standby stalls", is_stalled, |is| *is).await;
        stall
    }

    /// Whether a segment contains `text`. Files that compaction removes meanwhile count as a match.
    fn stores(&self, text: &str) -> bool {
        let logs = std::fs::read_dir(self.config.node.data_dir.join("logs")).expect("the logs");
        let files = logs.flatten().flat_map(|log| std::fs::read_dir(log.path()));
        let segments = files.flatten().flatten().map(|file| file.path());
        let segments = segments.filter(|path| path.extension().is_some_and(|e| e == "log"));
        // All are opened first: compaction replaces some file during any long scan.
        let opened: Vec<_> = segments.map(std::fs::File::open).collect();
        opened.into_iter().any(|file| {
            let mut bytes = Vec::new();
            if file
                .and_then(|mut file| file.read_to_end(&mut bytes))
                .is_err()
            {
                return true;
            }
            // Searching megabytes of filler is slow without optimisation.
            let is_filler = |page: &[u8]| page[1..] == page[..page.len() - 1];
            let pages: Vec<_> = bytes.chunks(4096).filter(|page| !is_filler(page)).collect();
            String::from_utf8_lossy(&pages.concat()).contains(text)
        })
    }

    /// Writes through `leader` until compaction has removed `text` from this broker's segments.
    async fn compact_away(&self, text: &str, leader: &Broker) {
        let roll = async || leader.put("filler", vec![b'f'; 600_000]).await;
        // The text is in a segment file once the segment is sealed and copied.
        for _ in 0..4 {
            roll().await;
        }
        let is_stored = async || {
            roll().await;
            self.stores(text)
        };
        until_seen("compaction removes it", is_stored, |is| !is).await;
    }
}

/// A value that is too large for an assertion's message.
struct Unprinted(Option<Bytes>);

impl std::fmt::Debug for Unprinted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} bytes", self.0.as_ref().map(Bytes::len))
    }
}

/// Three brokers: the replicas in their preferred order, then any other.
async fn start_cluster(data: &tempfile::TempDir, replicas: usize) -> [Broker; 3] {
    let settings = [
        ("storage.compaction_check_interval_ms", "100".to_owned()),
        ("topics.default_replication_factor", replicas.to_string()),
    ];
    let configs = broker_configs(3, data.path(), &settings);
    let mut brokers = join_all(configs.into_iter().map(Broker::start)).await;
    for broker in &brokers {
        let ensure = async || broker.service.ensure_topic().await;
        let created = until_seen("the topic exists", ensure, Result::is_ok).await;
        created.expect("a topic");
    }
    // The tests stop a broker, which at first may be the only metadata voter.
    let health = async || {
        let response = brokers[0].operator().await.health(HealthRequest {}).await;
        response.expect("a response").into_inner()
    };
    until_seen("all vote on metadata", health, |health| {
        !health.metadata_leaderless && health.metadata_voters_missing == 0
    })
    .await;
    let describe = || brokers[0].partition();
    let partition = until_seen("all are in sync", describe, |p| p.in_sync.len() == replicas).await;
    let ranks: BTreeMap<i32, usize> = partition.target.into_iter().zip(0..).collect();
    brokers.sort_by_key(|broker| ranks.get(&broker.id).unwrap_or(&replicas));
    brokers[0].request_as_leader("missing", None).await;
    brokers.try_into().ok().expect("three brokers")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_record_is_replayed_twice_across_transfers_and_a_failover() {
    let data = tempfile::tempdir().unwrap();
    let [first, second, third] = start_cluster(&data, 3).await;
    for (n, leader) in [&second, &third, &first].into_iter().enumerate() {
        let (key, value) = (format!("key-{n}"), Some(Bytes::from("value")));
        assert_eq!(leader.request_as_leader(&key, value.clone()).await, value);
    }
    let before = first.put("before", "1").await;
    second.until_applied(before).await;
    third.until_applied(before).await;

    first.kill();
    let after = second.put("after", "1").await;
    for broker in [&second, &third] {
        assert_eq!(broker.get("key-0").await.unwrap(), "value");
        broker.until_applied(after).await;
        let seen = broker.seen();
        assert_eq!(seen.shards, 1);
        assert_eq!(seen.offsets, (0..=after).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_waits_for_a_slow_standby_to_see_a_tombstone() {
    let data = tempfile::tempdir().unwrap();
    let [leader, slow, other] = start_cluster(&data, 3).await;
    slow.until_applied(leader.put("doomed", "1").await).await;
    let stall = slow.stall(&leader).await;
    leader.put("doomed", "").await;
    leader.compact_away("doomed", &leader).await;
    other.compact_away("doomed", &leader).await;
    assert!(slow.stores("doomed"));

    drop(stall);
    slow.compact_away("doomed", &leader).await;
    assert_eq!(slow.request_as_leader("doomed", None).await, None);
    assert_eq!(slow.seen().shards, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_was_down_during_compaction_forgets_deleted_keys() {
    let data = tempfile::tempdir().unwrap();
    let [leader, away, _other] = start_cluster(&data, 3).await;
    away.until_applied(leader.put("doomed", "1").await).await;
    let config = away.stop();
    leader.put("doomed", "").await;
    leader.put("kept", "1").await;
    leader.compact_away("doomed", &leader).await;

    let back = Broker::start(config).await;
    assert_eq!(back.request_as_leader("doomed", None).await, None);
    assert_eq!(back.request_as_leader("kept", None).await.unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_avoids_a_standby_that_is_far_behind() {
    const RECORDS: i64 = 25_000;
    let data = tempfile::tempdir().unwrap();
    let [leader, slow, other] = start_cluster(&data, 3).await;
    let stall = slow.stall(&leader).await;
    let mut last = 0;
    while last < RECORDS {
        for _ in 0..1_000 {
            let message = ("key".into(), Some("1".into()), oneshot::channel().0);
            leader.service.notify(0, message).await.ok();
        }
        last = leader.put("key", "1").await;
    }
    other.until_applied(last).await;
    // The standby's lag counts from the end of its own log.
    let in_sync = || leader.partition();
    until_seen("all have the log", in_sync, |p| {
        p.lags.len() == 3 && p.lags.iter().all(|lag| lag.entries == 0)
    })
    .await;
    let refusal = slow.try_to_lead().await.unwrap_err();
    assert!(refusal.contains("still loading"), "{refusal}");

    leader.stop();
    assert_eq!(other.get("key").await.unwrap(), "1");
    assert_eq!(other.service.led_partitions(), [0]);
    drop(stall);
    assert_eq!(slow.request_as_leader("key", None).await.unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_recovery_loads_a_new_shard_in_a_new_generation() {
    let data = tempfile::tempdir().unwrap();
    let [lost, survivor, bystander] = start_cluster(&data, 2).await;
    survivor.request_as_leader("key", Some("1".into())).await;
    assert_eq!(survivor.seen().generation, Some(0));
    lost.kill();
    let recover = async || {
        let request = RecoverPartitionRequest {
            topic: WARM.topic.into(),
            accept_data_loss: true,
            ..RecoverPartitionRequest::default()
        };
        bystander.operator().await.recover_partition(request).await
    };
    let recovered = until_seen("it is recovered", recover, Result::is_ok).await;
    let generation = recovered.unwrap().into_inner().generation;

    assert_eq!(survivor.request_as_leader("key", None).await.unwrap(), "1");
    let seen = survivor.seen();
    assert_eq!((seen.shards, seen.generation), (2, Some(generation.into())));
    assert_eq!(bystander.request_as_leader("key", None).await.unwrap(), "1");
    assert_eq!(bystander.seen().generation, Some(generation.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_40_mib_is_replicated_compacted_and_loaded() {
    let data = tempfile::tempdir().unwrap();
    let [first, second, third] = start_cluster(&data, 3).await;
    let large = Some(Bytes::from(vec![b'l'; 40 << 20]));
    first.put("doomed", "1").await;
    assert!(first.request_as_leader("large", large.clone()).await == large);
    let config = first.stop();
    assert!(second.request_as_leader("large", None).await == large);

    second.put("doomed", "").await;
    second.compact_away("doomed", &second).await;
    third.compact_away("doomed", &second).await;
    let first = Broker::start(config).await;
    assert!(first.request_as_leader("large", None).await == large);
}
