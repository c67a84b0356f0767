//! One simulated broker: its disk, its groups, and a runtime of its own that the world moves by hand.
//!
//! A runtime per broker is what makes a crash a crash (its tasks are gone between two polls), a pause a
//! pause (nothing is polled while the clock goes on), and a clock of its own possible. The disk has no
//! threads: the world does its work in the pace of the day.
//! Invariant: within one step a broker handles one message, and time moves only when it has nothing to do.
//! Not here: where messages come from and go to (`world`), who asks what (`producer`, `reader`).

use crate::client::{Ask, Reply, serve};
use crate::dice::Dice;
use crate::failover_host::{self, Controller, SimFailoverHost, open_replica};
use crate::healing::{self, Notes};
use crate::link::Links;
use crate::liveness;
use crate::net::{Answer, Outgoing};
use crate::services::{Catalog, Services};
use crate::{
    CLOCK_BEGINS_MS, COMPACTED, FOUNDERS, PARTITIONS, RETAINED, TOPIC, partition_key, topic_config,
};
use bytes::Bytes;
use logd::cluster::{
    self, BUILD, Command, ElectionTask, METADATA_TOPIC, Metadata, Step, Told, View,
    handle_pre_vote, partition_step,
};
use logd::config::topic::TopicConfig;
use logd::partition::{CompactionSettings, Partition, PartitionSpec, Registry, keep_compacted};
use logd::raft::{self, Exchange, Group, GroupSpec, Proposal, ProposeError, Timers, unstamped};
use logd_proto::Uuid;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1::{GroupMessage, Ping};
use logd_storage::vfs::{SimFs, Vfs};
use logd_storage::{
    Captured, Disk, DiskOptions, Log, LogKey, LogOptions, OpenError, Pump, StateSource,
};
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::watch;

const ROOT: &str = "/data";

/// How long a command may take, as in the product.
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);

/// Where a replica that goes on by force begins.
pub const SURVIVOR_TERM: u64 = 1_000;

/// Free space below which a broker refuses new data.
pub const RESERVE_BYTES: u64 = 64 << 10;

/// What waits for a broker to look at it.
pub enum Inbound {
    Message {
        call: u64,
        /// The disk that asks.
        from: u64,
        body: Body,
    },
    Answered {
        reply: tokio::sync::oneshot::Sender<Answer>,
        answer: Answer,
    },
    Asked {
        op: u64,
        ask: Ask,
    },
    Retain,
    Checkpoint,
    /// What it leads goes to others.
    HandOver,
    /// What it leads is one step nearer to these disks.
    Move(Vec<u64>),
}

/// What a broker has open. Filled by its own tasks, one by one.
#[derive(Default)]
pub struct Groups {
    pub metadata: Option<(Arc<Group<Metadata>>, View)>,
    pub failover_host: Option<Arc<SimFailoverHost>>,
    /// What could not be opened, and why.
    pub failed: Vec<String>,
}

/// A broker that runs.
pub struct Up {
    pub runtime: Runtime,
    pub disk: Disk,
    pub exchange: Exchange,
    pub links: Links,
    services: Option<Arc<Services>>,
    pub registry: Arc<Registry>,
    pub groups: Arc<Mutex<Groups>>,
    pub fatal: Arc<Mutex<Option<String>>>,
}

pub struct Broker {
    pub number: usize,
    pub fs: SimFs,
    /// The file system as the broker sees it: a lie stands between in some runs.
    pub seen_fs: Arc<dyn Vfs>,
    pub up: Option<Up>,
    /// How often it was started.
    pub start: u64,
    pub inbox: VecDeque<Inbound>,
    /// Down, and about to start again.
    pub comes_back: bool,
    /// Its machine has no power: nobody refuses connections to it.
    pub dark: bool,
    /// Nothing of it is polled until then.
    pub paused_until: u64,
    /// Time that went by while it was paused.
    missed_ms: u64,
    /// The disk is given a turn this often.
    pub pace_ms: Range<u64>,
    /// The disk completes nothing.
    pub disk_hangs: bool,
    /// By default some batches are longer, and are sent ahead of their appends.
    pub inline_bytes_max: usize,
    next_turn: u64,
    clock: Arc<AtomicI64>,
    /// Its clock gains a millisecond this often.
    gains_every: Option<u64>,
    dice: Dice,
    /// How often its partitions were recovered by force, as far as it knows.
    pub generation: u32,
    /// It is the one whose replicas go on.
    pub survives: bool,
    /// Replicas of it that are to be written again.
    pub notes: Notes,
    /// Its partitions have other replicas than they were born with: nobody founds them.
    pub has_moved: bool,
    /// With a catalog, the broker also opens its topics and runs the coordinators.
    pub catalog: Option<Arc<Catalog>>,
    /// If set, topics have two replicas and can fail over.
    pub two_replicas: Option<Controller>,
    /// The copier runs no more often than this.
    pub copier_delay_ms: u64,
    next_copy: u64,
    pub topic_config: fn(u32) -> Arc<TopicConfig>,
}

pub const QUICK_DISK: Range<u64> = 1..3;

impl Broker {
    pub fn new(number: usize, fs: SimFs, seen_fs: Arc<dyn Vfs>, mut dice: Dice) -> Self {
        Self {
            number,
            fs,
            seen_fs,
            up: None,
            start: 0,
            inbox: VecDeque::new(),
            comes_back: false,
            dark: false,
            paused_until: 0,
            missed_ms: 0,
            pace_ms: QUICK_DISK,
            disk_hangs: false,
            inline_bytes_max: 1_000,
            next_turn: 0,
            clock: Arc::new(AtomicI64::new(CLOCK_BEGINS_MS)),
            gains_every: dice.chance(300).then(|| dice.range(5_000..50_000)),
            dice,
            generation: 0,
            survives: false,
            notes: Notes::default(),
            has_moved: false,
            catalog: None,
            two_replicas: None,
            copier_delay_ms: 0,
            next_copy: 0,
            topic_config,
        }
    }

    /// The disk that votes.
    pub fn replica(&self) -> u64 {
        FOUNDERS[self.number]
    }

    /// Opens the disk and begins to open the groups on it.
    ///
    /// # Errors
    /// If the disk does not open.
    pub fn switch_on(&mut self) -> Result<(), OpenError> {
        let options = DiskOptions {
            wal_file_bytes: 128 << 10,
            wal_budget_bytes: 4 << 20,
            reserve_bytes: RESERVE_BYTES,
            placed_bytes_min: 600,
            pump: Pump::Manual,
            ..DiskOptions::default()
        };
        let disk = Disk::open(self.seen_fs.clone(), Path::new(ROOT), options, &|_| {})?;
        // Some write large payloads once, others twice. If the power is going, the first step finds that out.
        if (self.number as u64 + self.start).is_multiple_of(2)
            && let Err(error) = disk.write_once()
        {
            tracing::debug!(%error, "all is written twice");
        }
        self.start += 1;
        self.inbox.clear();
        let fatal = Arc::new(Mutex::new(None));
        let tell = fatal.clone();
        disk.on_fatal(Box::new(move |why| *tell.lock() = Some(why.to_owned())));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // One thread: what blocks ends in the order it began.
            .max_blocking_threads(1)
            .build()
            .expect("a runtime");
        let links = Links::new(self.replica(), self.start, self.inline_bytes_max);
        let (heard, space) = (links.detector.clone(), disk.clone());
        let exchange = Exchange::new(
            Arc::new(move |disk| heard.has_heartbeat_from(disk)),
            Arc::new(|| true),
            Arc::new(move || space.space().accepting),
        );
        let paused = links.detector.clone();
        let exchange = exchange.with_pause_detection(Arc::new(move || paused.has_just_resumed()));
        let mut up = Up {
            runtime,
            disk,
            exchange,
            links,
            services: None,
            registry: Arc::default(),
            groups: Arc::default(),
            fatal,
        };
        if let Some(controller) = self.two_replicas {
            let specs = (0..PARTITIONS).map(|partition| self.spec(&up, partition));
            let specs = specs.chain(self.catalog_specs(&up)).collect();
            up.runtime.spawn(failover_host::run(&up, controller, specs));
        } else {
            for partition in 0..PARTITIONS {
                up.runtime.spawn(self.open_partition(&up, partition));
            }
        }
        up.runtime.spawn(self.open_metadata(&up));
        for peer in FOUNDERS.into_iter().filter(|d| *d != self.replica()) {
            up.runtime.spawn(up.links.clone().keep(peer));
        }
        let elections = ElectionTask {
            host: Arc::new(up.links.clone()),
            registry: up.registry.clone(),
        };
        up.runtime.spawn(elections.run());
        liveness::start_stall_detection(&up);
        let (settings, clock) = (self.compaction(), self.clock.clone());
        let compacts = keep_compacted(
            up.registry.clone(),
            watch::channel(settings).1,
            Arc::new(move || clock.load(Ordering::Relaxed)),
        );
        up.runtime.spawn(compacts);
        up.services = self
            .catalog
            .clone()
            .map(|catalog| self.start_services(&up, catalog));
        self.up = Some(up);
        Ok(())
    }

    fn catalog_specs(&self, up: &Up) -> Vec<PartitionSpec> {
        let topics = self.catalog.iter().flat_map(|catalog| &catalog.topics);
        let mut specs = Vec::new();
        for (name, topic) in topics.filter(|(_, topic)| topic.id.to_bytes() != TOPIC) {
            specs.extend(
                (0..topic.partitions.unsigned_abs()).map(|partition| PartitionSpec {
                    topic_id: topic.id,
                    topic: name.clone(),
                    internal: topic.internal,
                    floor: 0,
                    config: topic_config(if topic.internal { COMPACTED } else { RETAINED }),
                    ..self.spec(up, partition)
                }),
            );
        }
        specs
    }

    fn start_services(&self, up: &Up, catalog: Arc<Catalog>) -> Arc<Services> {
        let _runtime = up.runtime.enter();
        if self.two_replicas.is_none() {
            for spec in self.catalog_specs(up) {
                tokio::spawn(open_replica(up, spec));
            }
        }
        let clock = self.clock.clone();
        let clock = Arc::new(move || clock.load(Ordering::Relaxed));
        Services::start(catalog, up.registry.clone(), up.links.clone(), clock)
    }

    /// How it compacts from this start on: often, some with less room for keys than there are, and so slowly that
    /// much goes on meanwhile.
    fn compaction(&mut self) -> CompactionSettings {
        CompactionSettings {
            every: Duration::from_millis(self.dice.range(200..1_500)),
            map_bytes: self.dice.pick(&[0, 1 << 16]),
            bytes_per_second: self.dice.pick(&[0, 200_000, 1_000_000]),
            hash_seeds: [self.dice.next(), self.dice.next()],
        }
    }

    fn links(&self, up: &Up) -> raft::Links {
        raft::Links {
            throttle: raft::Throttle::new(0),
            transport: Arc::new(up.links.clone()),
            exchange: up.exchange.clone(),
        }
    }

    fn spec(&self, up: &Up, partition: u32) -> PartitionSpec {
        let clock = self.clock.clone();
        let founds = FOUNDERS[partition as usize % FOUNDERS.len()] == self.replica();
        PartitionSpec {
            topic_id: Uuid::from_bytes(TOPIC),
            topic: "t".into(),
            index: partition as i32,
            replica: self.replica(),
            node_of: Arc::new(|disk| FOUNDERS.contains(&disk).then_some(disk as i32)),
            initial_voters: if self.has_moved {
                BTreeSet::new()
            } else {
                FOUNDERS.into()
            },
            bootstraps: founds && !self.has_moved,
            internal: false,
            epochs_after: 0,
            floor: self.notes.lock().get(&partition).map_or(0, |n| n.floor),
            generation: self.generation,
            begins: if self.generation > 0 {
                SURVIVOR_TERM
            } else {
                0
            },
            leases: Arc::new(up.links.detector.clone()),
            timers: Timers::None,
            links: self.links(up),
            on_role: Arc::new(|_| {}),
            config: (self.topic_config)(partition),
            has_producer_formats: Arc::new(|| true),
            producer_expiration_ms: Arc::new(|| i64::MAX / 4),
            clock: Arc::new(move || clock.load(Ordering::Relaxed)),
        }
    }

    fn open_partition(&self, up: &Up, partition: u32) -> impl Future<Output = ()> + Send + use<> {
        let spec = self.spec(up, partition);
        let (disk, groups) = (up.disk.clone(), up.groups.clone());
        let (registry, notes) = (up.registry.clone(), self.notes.clone());
        let survives = self.survives.then(|| self.replica());
        async move {
            let log = healing::open(&disk, partition, spec.config.log_options(), &notes).await;
            let opened = match log {
                Ok(log) => {
                    if let Some(replica) = survives {
                        let forced = raft::force_alone(&log, replica, SURVIVOR_TERM).await;
                        forced.expect("it becomes the only voter");
                    }
                    Partition::open(spec, disk, log)
                        .await
                        .map_err(|e| e.to_string())
                }
                Err(why) => Err(why),
            };
            match opened {
                Ok(opened) => registry.insert(opened),
                Err(why) => groups.lock().failed.push(format!("p{partition}: {why}")),
            }
        }
    }

    fn open_metadata(&self, up: &Up) -> impl Future<Output = ()> + Send + use<> {
        let spec = GroupSpec {
            name: "metadata".into(),
            replica: self.replica(),
            founders: (self.number == 0).then(|| FOUNDERS.into()),
            stamp: Arc::new(unstamped),
            client_data: false,
            floor: 0,
            generation: 0,
            begins: 0,
            timers: Timers::Own,
            links: self.links(up),
            on_role: Arc::new(|_| {}),
        };
        let (disk, groups) = (up.disk.clone(), up.groups.clone());
        async move {
            let (metadata, view) = Metadata::new(BUILD);
            let opened = match disk.open_log(metadata_key(), LogOptions::default()) {
                Ok(log) => Group::open(spec, log, metadata)
                    .await
                    .map_err(|e| e.to_string()),
                Err(error) => Err(error.to_string()),
            };
            let mut groups = groups.lock();
            match opened {
                Ok(group) => groups.metadata = Some((Arc::new(group), view)),
                Err(why) => groups.failed.push(format!("metadata: {why}")),
            }
        }
    }

    /// Takes it off the air between two polls. What its disk has is another matter.
    pub fn switch_off(&mut self) {
        let Some(up) = self.up.take() else { return };
        self.inbox.clear();
        (self.paused_until, self.missed_ms) = (0, 0);
        // A log and its owner hold each other; a process that ends does not mind, ours goes on.
        for log in up.disk.logs().into_iter().filter_map(|k| up.disk.log(k)) {
            log.set_state_source(Arc::new(Nobody));
        }
        drop(up);
    }

    /// Stops in order, as after SIGTERM.
    pub fn stop(&mut self) -> Result<(), String> {
        let Some(up) = &self.up else { return Ok(()) };
        let disk = up.disk.clone();
        let groups = std::mem::take(&mut *up.groups.lock());
        let registry = up.registry.clone();
        let closing = async {
            for partition in registry.all() {
                partition.raft().close().await;
            }
            if let Some((group, _)) = &groups.metadata {
                group.close().await;
            }
        };
        let ended = up.runtime.block_on(async {
            let patient = tokio::time::timeout(Duration::from_secs(5), closing).await;
            let closed = disk.close().map_err(|e| e.to_string());
            patient
                .map_err(|_| "its groups do not end".to_owned())
                .and(closed)
        });
        self.switch_off();
        ended
    }

    /// A millisecond passes.
    pub fn step(&mut self, now: u64) {
        self.clock.fetch_add(1, Ordering::Relaxed);
        let Some(up) = &self.up else { return };
        if now < self.paused_until {
            self.missed_ms += 1;
            return;
        }
        let missed = std::mem::take(&mut self.missed_ms);
        let next = self.inbox.pop_front();
        let disk_turn = now >= self.next_turn && !self.disk_hangs;
        if disk_turn {
            self.next_turn = now + self.dice.range(self.pace_ms.clone());
        }
        let copies = disk_turn && now >= self.next_copy;
        if copies {
            self.next_copy = now + self.copier_delay_ms;
        }
        let gains = self
            .gains_every
            .is_some_and(|every| now.is_multiple_of(every));
        up.runtime.block_on(async {
            if missed > 0 {
                tokio::time::advance(Duration::from_millis(missed)).await;
            }
            if let Some(inbound) = next {
                up.accept(inbound);
            }
            if copies {
                up.disk.pump();
            } else if disk_turn {
                up.disk.pump_wal();
            }
            tokio::time::sleep(Duration::from_millis(1 + u64::from(gains))).await;
        });
    }

    pub fn outgoing(&self) -> Vec<Outgoing> {
        self.up
            .as_ref()
            .map_or_else(Vec::new, |up| up.links.outbox.take())
    }

    pub fn log(&self, partition: u32) -> Option<Log> {
        self.up.as_ref()?.disk.log(partition_key(partition))
    }

    pub fn partition(&self, partition: u32) -> Option<Arc<Partition>> {
        let registry = &self.up.as_ref()?.registry;
        registry.get(&Uuid::from_bytes(TOPIC), partition as i32)
    }

    pub fn is_paused(&self, now: u64) -> bool {
        now < self.paused_until
    }
}

impl Up {
    fn accept(&self, inbound: Inbound) {
        match inbound {
            Inbound::Message { call, from, body } => self.hear(call, from, body),
            Inbound::Asked { op, ask } => self.serve(op, ask),
            Inbound::Retain => {
                for partition in self.registry.all() {
                    // Its outcome shows in the log's start.
                    tokio::spawn(async move { partition.retain(0).await });
                }
            }
            Inbound::HandOver => {
                for partition in self.registry.all() {
                    if partition.leadership().serving {
                        let detector = self.links.detector.clone();
                        tokio::spawn(async move {
                            partition
                                .transfer_leadership(&[], |d| detector.has_lease_from(d))
                                .await
                        });
                    }
                }
            }
            Inbound::Move(wanted) => {
                let there = |disk| self.links.detector.has_lease_from(disk);
                for partition in self.registry.all() {
                    let members = partition.raft().members();
                    let step = partition_step(&members, &wanted, self.links.disk, there);
                    if let Some(step) = step.filter(|_| partition.leadership().serving) {
                        tokio::spawn(take(partition, step));
                    }
                }
            }
            Inbound::Checkpoint => {
                // Put off if the disk is full or gone.
                let _ = self.disk.checkpoint();
            }
            // Who called may have given up.
            Inbound::Answered { reply, answer } => drop(reply.send(answer)),
        }
    }

    fn hear(&self, call: u64, from: u64, body: Body) {
        let outbox = self.links.outbox.clone();
        let detector = &self.links.detector;
        let body = match body {
            Body::Group(message) => {
                let answer = self.exchange.deliver(message);
                tokio::spawn(async move {
                    let kind = Some(answer.await);
                    let body = Body::Group(GroupMessage {
                        kind,
                        ..GroupMessage::default()
                    });
                    outbox.put(Outgoing::Answer { call, body });
                });
                return;
            }
            Body::Ping(ping) => {
                detector.record_heartbeat(from, ping.disk_is_slow, &[]);
                if !ping.disk_is_slow {
                    self.exchange.keeps_up(from);
                }
                let start = self.links.start;
                Body::Ping(Ping {
                    start,
                    ..Ping::default()
                })
            }
            Body::Orphans(orphans) => {
                Body::Outlooks(handle_pre_vote(&self.registry, &self.links, &orphans))
            }
            Body::ReplicaStatusRequest(_) | Body::Gossip(_) => {
                let host = self.groups.lock().failover_host.clone();
                tokio::spawn(async move {
                    let body = failover_host::respond(host, body).await;
                    outbox.put(Outgoing::Answer { call, body });
                });
                return;
            }
            other => match self
                .services
                .as_ref()
                .and_then(|s| s.runtime.handle_peer(&other))
            {
                Some(response) => {
                    tokio::spawn(async move {
                        let body = response.await;
                        outbox.put(Outgoing::Answer { call, body });
                    });
                    return;
                }
                None => other,
            },
        };
        outbox.put(Outgoing::Answer { call, body });
    }

    fn serve(&self, op: u64, ask: Ask) {
        let outbox = self.links.outbox.clone();
        if let (Ask::Service(call), Some(services)) = (&ask, &self.services) {
            let response = (call.run)(services.clone());
            tokio::spawn(async move {
                let reply = Reply::Service(response.await);
                outbox.put(Outgoing::Reply { op, reply });
            });
            return;
        }
        let groups = self.groups.lock();
        if matches!(ask, Ask::Propose(_) | Ask::Raise) {
            let metadata = groups.metadata.clone();
            tokio::spawn(async move {
                let reply = match metadata {
                    Some((group, view)) => order(&group, &view, ask).await,
                    None => Reply::NotOpen,
                };
                outbox.put(Outgoing::Reply { op, reply });
            });
            return;
        }
        let topic = Uuid::from_bytes(TOPIC);
        let partition = self.registry.get(&topic, ask.partition() as i32);
        if let (None, Ask::Produce { batch, .. }) = (&partition, &ask) {
            let index = ask.partition() as i32;
            self.registry.note_early_batch(topic, index, &batch.header);
        }
        tokio::spawn(async move {
            let reply = match partition {
                Some(partition) => serve(partition, ask).await,
                None => Reply::NotOpen,
            };
            outbox.put(Outgoing::Reply { op, reply });
        });
    }
}

/// What fails is asked for again.
pub async fn take(partition: Arc<Partition>, step: Step) -> Result<(), ProposeError> {
    match step {
        Step::AddLearner(disk) => partition.raft().add_learner(disk).await,
        Step::SetVoters(voters) => partition.set_voters(voters).await,
        Step::RemoveLearner(disk) => partition.raft().remove_learner(disk).await,
        Step::HandOver(heir) => {
            partition
                .transfer_leadership(&[], |disk| disk == heir)
                .await
        }
    }
}

/// Carries out what was asked of the metadata.
async fn order(group: &Group<Metadata>, view: &View, ask: Ask) -> Reply {
    let state = view.borrow().clone();
    let command = match ask {
        Ask::Propose(command) => Some(command),
        _ => state.next_level(BUILD, &Told::new()),
    };
    match command {
        Some(command) => Reply::Proposed(propose(group, &command).await),
        None => Reply::Proposed(Ok(cluster::Answer::Done)),
    }
}

pub async fn propose(
    group: &Group<Metadata>,
    command: &Command,
) -> Result<cluster::Answer, ProposeError> {
    let stopped = |e: serde_json::Error| ProposeError::Stopped(e.to_string());
    let payload = serde_json::to_vec(command)
        .map(Bytes::from)
        .map_err(stopped)?;
    let pending = group.propose(Proposal::data(payload, 1, -1)).await?;
    let outcome = tokio::time::timeout(ANSWER_DEADLINE, pending)
        .await
        .map_err(|_| ProposeError::Unknown)??;
    serde_json::from_slice(&outcome.answer).map_err(stopped)
}

pub fn metadata_key() -> LogKey {
    LogKey {
        topic: METADATA_TOPIC,
        partition: 0,
    }
}

struct Nobody;

impl StateSource for Nobody {
    fn capture(&self) -> Option<Captured> {
        None
    }
}
