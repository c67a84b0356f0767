//! A cluster for scripts that move megabytes. Its methods panic with the end of the trace.

use crate::harness::broker::Broker;
use crate::harness::broker::NEXT_BUILD;
use crate::harness::world::World;
use crate::workloads::rack_consumers::RackConsumers;
use crate::workloads::settings::LEARNER_THROTTLE;
use crate::workloads::steady_producer::{SteadyProducer, append, batch_of};
use logd::cluster::{Alteration, Command, ConfigChange, Move, TopicId, TopicRecord};
use logd::node::Member;
use logd_proto::Uuid;
use logd_storage::LogKey;
use std::ops::Range;
use std::sync::Arc;

const BATCH_BYTES: u64 = 100_000;
/// More than the WAL files of an idle broker.
const RESERVE_BYTES: u64 = 10_000_000;
const TAIL_BUDGET_BYTES: usize = 2 << 20;
const POLL_INTERVAL_MS: u64 = 20;

pub struct ScriptedCluster {
    pub world: World,
    pub producers: Vec<SteadyProducer>,
    pub consumers: Option<RackConsumers>,
}

pub fn setting(name: &str, value: u64) -> Alteration {
    Alteration {
        replace: false,
        changes: [(name.into(), ConfigChange::Set(value.to_string()))].into(),
    }
}

impl ScriptedCluster {
    pub fn start(brokers: usize) -> Self {
        Self::with_seed(crate::harness::seeds::seeds(1).start, brokers, false)
    }

    /// With `has_racks`, each broker is in a rack of its own.
    pub fn with_seed(seed: u64, brokers: usize, has_racks: bool) -> Self {
        Self::at_level(seed, brokers, has_racks, None)
    }

    /// With `level_max`, the brokers run the next build, and hold the feature level.
    pub fn at_level(seed: u64, brokers: usize, has_racks: bool, level_max: Option<u32>) -> Self {
        let mut world = World::empty(seed);
        (world.is_unobserved, world.has_load_reports) = (true, true);
        for number in 0..brokers {
            let broker = world.add_broker();
            broker
                .settings
                .extend(has_racks.then(|| ("node.rack", format!("r{number}"))));
            if let Some(level) = level_max {
                broker.build = NEXT_BUILD;
                broker
                    .settings
                    .insert("node.feature_level_max", level.to_string());
            }
            (broker.has_tiny_key_map, broker.inline_bytes_max) = (false, usize::MAX);
            broker
                .settings
                .insert("storage.reserve_bytes", RESERVE_BYTES.to_string());
            broker.settings.insert("storage.write_once", "true".into());
            // A simulated checkpoint writes all that is queued in one step, whatever the disk's speed.
            broker
                .settings
                .insert("storage.checkpoint_interval_ms", "60000".into());
            let disk = &mut broker.disk_options;
            (disk.wal_file_bytes, disk.wal_budget_bytes) = (1 << 20, 16 << 20);
            (disk.tail_budget_bytes, disk.bypass_bytes_min) = (TAIL_BUDGET_BYTES, 64 << 10);
        }
        world.form_cluster().expect("the step succeeds");
        Self {
            world,
            producers: Vec::new(),
            consumers: None,
        }
    }

    #[track_caller]
    pub fn check(&self, holds: bool, otherwise: &str) {
        assert!(holds, "{}", self.world.trace.explain(otherwise));
    }

    pub fn advance(&mut self, ms: u64) {
        for _ in 0..ms {
            if let Err(why) = self.world.step() {
                self.check(false, &why);
            }
            for producer in &mut self.producers {
                producer.tick(&self.world);
            }
            if let Some(Err(why)) = self.consumers.as_mut().map(|all| all.check(&self.world)) {
                self.check(false, &why);
            }
        }
    }

    #[track_caller]
    pub fn wait(&mut self, what: &str, timeout_ms: u64, is_done: impl Fn(&Self) -> bool) {
        let (began, timeout) = (self.world.now, format!("waited {timeout_ms} ms for {what}"));
        while !is_done(self) {
            self.check(self.world.now < began + timeout_ms, &timeout);
            self.advance(POLL_INTERVAL_MS);
        }
    }

    /// Runs a task in a broker.
    pub fn call<F: Future<Output: Send> + Send + 'static>(
        &mut self,
        broker: usize,
        task: impl FnOnce(Arc<Member>) -> F,
    ) -> F::Output {
        let mut output = self.broker(broker).spawn(task);
        self.wait("a response", 30_000, |_| !output.is_empty());
        output.try_recv().expect("a response")
    }

    pub fn propose(&mut self, command: Command) {
        self.call(0, |member| async move {
            member.cluster.metadata.propose(command).await
        })
        .expect("the step succeeds");
    }

    /// Creates a topic that the first of `brokers` leads, and returns the numbers of its partitions.
    pub fn create(&mut self, name: &str, count: u32, brokers: &[usize]) -> Range<u32> {
        let first = self.world.tracked().len() as u32;
        let (id, nodes) = ([first as u8 + 1; 16], self.nodes(brokers));
        let disks = brokers.iter().map(|broker| self.broker(*broker).disk_id);
        let topic = TopicRecord {
            overrides: [("segment.bytes".into(), "524288".into())].into(),
            disks: nodes.iter().copied().zip(disks).collect(),
            ..TopicRecord::new(
                Uuid::from_bytes(id),
                name.to_owned(),
                vec![nodes; count as usize],
            )
        };
        self.propose(Command::CreateTopic(topic));
        for partition in 0..count {
            self.world.track(
                first + partition,
                LogKey {
                    topic: id,
                    partition,
                },
                0,
            );
        }
        let partitions = first..first + count;
        self.wait("the new topic", 10_000, |this| {
            brokers
                .iter()
                .all(|broker| this.is_in_sync(*broker, &partitions))
        });
        partitions
    }

    /// Writes so many bytes to each partition.
    pub fn fill(&mut self, partitions: &Range<u32>, bytes: u64) {
        let batch = batch_of(BATCH_BYTES as usize);
        for _ in 0..bytes / BATCH_BYTES {
            let send = |partition| append(&self.world, partition, &batch).expect("a leader");
            for mut ack in partitions.clone().map(send).collect::<Vec<_>>() {
                self.wait("a write", 10_000, |_| !ack.is_empty());
                self.check(ack.try_recv() == Ok(true), "a write failed");
            }
        }
    }

    /// Starts a producer for each partition.
    pub fn produce(&mut self, partitions: &Range<u32>, bytes: usize, interval_ms: u64) {
        let start = |partition| SteadyProducer::new(partition, bytes, interval_ms);
        self.producers.extend(partitions.clone().map(start));
    }

    #[track_caller]
    pub fn check_write_gaps(&self, gap_ms_max: u64) {
        let gaps = self.producers.iter().map(|p| p.longest_gap_ms);
        let gap_ms = gaps.max().expect("a producer");
        self.check(
            gap_ms <= gap_ms_max,
            &format!("a partition took no writes for {gap_ms} ms"),
        );
    }

    /// Bypasses the planner, which could refuse the move.
    pub fn reassign(&mut self, partitions: &Range<u32>, brokers: &[usize]) {
        let moves = partitions.clone().map(|partition| {
            let key = self.world.partitions.borrow()[&partition];
            Move {
                topic: TopicId(Uuid::from_bytes(key.topic)),
                partition: key.partition as i32,
                target: Some(self.nodes(brokers)),
            }
        });
        let moves = moves.collect();
        self.world.set_targets(0, moves).expect("the moves start");
    }

    pub fn throttle(&mut self, bytes_per_second: u64) {
        self.alter_brokers(LEARNER_THROTTLE, bytes_per_second);
    }

    pub fn alter_brokers(&mut self, name: &str, value: u64) {
        let change = setting(name, value);
        self.call(0, |member| async move {
            member
                .cluster
                .configs
                .alter_brokers(None, change, false)
                .await
        })
        .expect("the step succeeds");
    }

    pub fn alter_topic(&mut self, topic: &'static str, name: &str, value: u64) {
        let change = setting(name, value);
        self.call(0, |member| async move {
            member
                .cluster
                .configs
                .alter_topic(topic, change, false)
                .await
        })
        .expect("the step succeeds");
    }

    /// Ends a broker's process, and gives the others time to notice.
    pub fn kill(&mut self, broker: usize) {
        self.world.kill(broker);
        self.advance(2_000);
    }

    pub fn restart(&mut self, broker: usize) {
        self.world.restart(broker).expect("the step succeeds");
        self.wait("a start", 30_000, |this| this.broker(broker).is_ready());
    }

    pub fn replace_disk(&mut self, broker: usize) {
        self.kill(broker);
        self.world.brokers[broker].replace_disk();
        self.restart(broker);
    }

    /// Shrinks a disk to its reserve.
    pub fn exhaust_disk(&mut self, broker: usize) {
        self.world.brokers[broker].resize_disk(RESERVE_BYTES);
    }

    pub fn broker(&self, broker: usize) -> &Broker {
        &self.world.brokers[broker]
    }

    fn nodes(&self, brokers: &[usize]) -> Vec<i32> {
        brokers.iter().map(|b| self.world.node_id(*b)).collect()
    }

    pub fn stored_bytes(&self, broker: usize, partitions: &Range<u32>) -> u64 {
        let replicas = partitions
            .clone()
            .filter_map(|p| self.broker(broker).partition(p));
        replicas.map(|replica| replica.size_bytes()).sum()
    }

    /// Whether the leaders of all these partitions announce the broker as a voter in their ISR.
    pub fn is_in_sync(&self, broker: usize, partitions: &Range<u32>) -> bool {
        let claim = |partition| {
            let leader = self.world.serving_leader(partition)?;
            let replica = leader.partition(partition)?;
            leader
                .member()?
                .cluster
                .leadership
                .live_claim(&replica.topic_id(), replica.index())
        };
        let disk = self.broker(broker).disk_id;
        partitions
            .clone()
            .all(|partition| claim(partition).is_some_and(|claim| claim.in_sync.contains(&disk)))
    }

    #[track_caller]
    pub fn wait_in_sync(&mut self, broker: usize, partitions: &Range<u32>, timeout_ms: u64) {
        let what = format!("broker {broker} to join the ISR of partitions {partitions:?}");
        self.wait(&what, timeout_ms, |this| {
            this.is_in_sync(broker, partitions)
        });
    }
}
