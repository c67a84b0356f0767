//! The partitions that a run checks, and the setup of the standard cluster.
//!
//! The simulation numbers partitions across topics. The number modulo [`PARTITIONS`] gives the cleanup policy.

use super::world::{Event, World};
use crate::workloads::producer::Producer;
use crate::workloads::reader::Reader;
use logd::cluster::{Command, Move, TopicRecord};
use logd::node::Member;
use logd::partition::Partition;
use logd_proto::Uuid;
use logd_storage::LogKey;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The standard cluster has one topic of one partition for each cleanup policy.
pub const PARTITIONS: u32 = 3;
/// Retention deletes records.
pub const EXPIRING: u32 = 0;
/// All records stay.
pub const RETAINED: u32 = 1;
pub const COMPACTED: u32 = 2;
/// The ID of the first standard topic.
pub const TOPIC: [u8; 16] = partition_key(0).topic;

pub type PartitionTable = Rc<RefCell<BTreeMap<u32, LogKey>>>;
pub type Settings = BTreeMap<String, String>;

/// The log of a standard partition.
pub const fn partition_key(partition: u32) -> LogKey {
    LogKey {
        topic: [partition as u8 + 1; 16],
        partition: 0,
    }
}

/// The inverse of [`partition_key`].
pub fn number_of(replica: &Partition) -> u32 {
    u32::from(replica.key().topic[0]) - 1
}

pub fn is_compacted(partition: u32) -> bool {
    partition % PARTITIONS == COMPACTED
}

/// Small segments and short retention, so that snapshots, purges and compactions are frequent.
pub fn topic_settings(policy: u32) -> Settings {
    let cleanup: &[_] = match policy {
        EXPIRING => &[("retention.bytes", "49152")],
        RETAINED => &[("retention.bytes", "-1"), ("retention.ms", "-1")],
        _ => &[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("min.compaction.lag.ms", "100"),
            ("delete.retention.ms", "1500"),
        ],
    };
    let all = cleanup.iter().chain(&[("segment.bytes", "16384")]);
    all.map(|&(name, value)| (name.into(), value.into()))
        .collect()
}

pub fn standard_topic(partition: u32) -> TopicRecord {
    let id = Uuid::from_bytes(partition_key(partition).topic);
    TopicRecord {
        overrides: topic_settings(partition),
        ..TopicRecord::new(id, format!("p{partition}"), vec![Vec::new()])
    }
}

impl World {
    /// Starts to check a partition, and gives it `clients` producers and as many readers.
    pub fn track(&mut self, partition: u32, key: LogKey, clients: usize) {
        self.partitions.borrow_mut().insert(partition, key);
        for number in (partition as usize * clients..).take(clients) {
            self.producers
                .push(Producer::new(number, partition, self.rng.fork()));
            self.readers
                .push(Reader::new(number, partition, self.rng.fork()));
        }
    }

    pub fn untrack(&mut self, partition: u32) {
        self.partitions.borrow_mut().remove(&partition);
        self.producers
            .retain(|producer| producer.partition != partition);
        self.readers.retain(|reader| reader.partition != partition);
    }

    pub fn tracked(&self) -> Vec<u32> {
        self.partitions.borrow().keys().copied().collect()
    }

    /// Forms the cluster, creates its topics, and starts the faults.
    pub fn begin(&mut self) -> Result<(), String> {
        self.form_cluster()?;
        self.create_topics()?;
        self.schedule(500, Event::Fault);
        Ok(())
    }

    pub fn form_cluster(&mut self) -> Result<(), String> {
        (0..self.brokers.len()).try_for_each(|broker| self.restart(broker))?;
        self.step_until("the metadata quorum", |world| {
            world.now.is_multiple_of(50) && world.check_brokers().is_ok()
        })
    }

    /// Assigns every partition to all data brokers, with the preferred leaders in turn.
    pub fn create_topics(&mut self) -> Result<(), String> {
        let mut nodes: Vec<_> = self
            .data_brokers()
            .map(|broker| self.node_id(broker))
            .collect();
        let disks: BTreeMap<_, _> = nodes
            .iter()
            .zip(&self.brokers)
            .map(|(node, broker)| (*node, broker.disk_id))
            .collect();
        for mut topic in std::mem::take(&mut self.topics) {
            for replicas in &mut topic.partitions {
                replicas.clone_from(&nodes);
                nodes.rotate_left(1);
            }
            topic.disks.clone_from(&disks);
            if self.two_replicas.is_some() {
                topic
                    .overrides
                    .insert("logd.single.copy.enable".into(), "true".into());
            }
            self.propose(0, Command::CreateTopic(topic))?;
        }
        Ok(())
    }

    pub fn node_id(&self, broker: usize) -> i32 {
        self.metadata()
            .node_of(self.brokers[broker].disk_id)
            .expect("a registered broker")
    }

    /// Commits a metadata command through `broker`.
    pub fn propose(&mut self, broker: usize, command: Command) -> Result<(), String> {
        self.call(broker, |member| async move {
            member.cluster.metadata.propose(command).await
        })?
        .map_err(|error| error.to_string())
    }

    /// Starts reassignments through `broker`.
    pub fn set_targets(&mut self, broker: usize, moves: Vec<Move>) -> Result<(), String> {
        let command = Command::SetTargets { moves };
        let results = self.call(broker, |member| async move {
            member.cluster.metadata.propose_moves(command).await
        })?;
        let mut results = results.map_err(|error| error.to_string())?.into_iter();
        results.try_for_each(|result| result.map_err(|why| why.to_string()))
    }

    /// Runs a task on a broker, and the simulation until it has ended.
    pub fn call<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        broker: usize,
        task: impl FnOnce(Arc<Member>) -> F,
    ) -> Result<T, String> {
        self.step_until("a broker's start", |world| {
            world.brokers[broker].member().is_some()
        })?;
        let mut output = self.brokers[broker].spawn(task);
        self.step_until("a call", |_| !output.is_empty())?;
        Ok(output.try_recv().expect("an output"))
    }
}
