//! What a cluster must achieve under traffic and lasting limits: copies end, healthy partitions take writes, and no copy
//! fills a disk.

use super::broker::{Broker, DISK_BYTES};
use super::world::World;
use logd::cluster::LifecycleState;
use logd::raft::Members;
use logd_proto::Uuid;
use std::collections::{BTreeMap, BTreeSet};

/// Includes an election, a client's timeouts, and its search for the leader among up to eight brokers.
const WRITE_GAP_MS_MAX: u64 = 20_000;

impl World {
    /// The serving leader of the highest term.
    pub fn serving_leader(&self, partition: u32) -> Option<&Broker> {
        let leaders = self.brokers.iter().filter_map(|broker| {
            let leadership = broker.partition(partition)?.leadership();
            leadership.serving.then_some((leadership.term, broker))
        });
        Some(leaders.max_by_key(|(term, _)| *term)?.1)
    }

    fn ready_broker(&self, disk: u64) -> Option<&Broker> {
        self.brokers
            .iter()
            .find(|broker| broker.disk_id == disk && broker.is_ready())
    }

    /// The newest membership, if a majority of its voters run with intact replicas and free space.
    fn healthy_members(&self, partition: u32) -> Option<Members> {
        let members = self
            .brokers
            .iter()
            .filter_map(|broker| broker.members(partition))
            .max_by_key(|members| (members.membership_version, members.applied))?;
        let is_healthy = |disk: &u64| {
            self.ready_broker(*disk)
                .filter(|broker| broker.space().is_some_and(|space| space.accepting))
                .and_then(|broker| broker.partition(partition))
                .is_some_and(|replica| !replica.is_damaged() && replica.raft().may_vote())
        };
        let healthy = members.voters.iter().copied().filter(is_healthy).count();
        // The two halves of an uncommitted joint membership are not visible here.
        let needed = match members.changing {
            true => members.voters.len(),
            false => members.voters.len() / 2 + 1,
        };
        (healthy >= needed).then_some(members)
    }

    /// Names a live, assigned replica that does not vote although its partition has a quorum. The new replicas of a
    /// reassignment may wait for one that is down.
    pub fn unfinished_copy(&self) -> Option<String> {
        let state = self.metadata();
        let live = |node: &i32| self.ready_broker(state.brokers.get(node)?.replica);
        self.partitions
            .borrow()
            .iter()
            .find_map(|(partition, key)| {
                let (topic, index) = (
                    state.topics.get(&Uuid::from_bytes(key.topic))?,
                    key.partition as i32,
                );
                let (assigned, members) = (topic.target(index)?, self.healthy_members(*partition)?);
                let mut due: BTreeSet<_> = assigned.iter().collect();
                if let Some(original) = topic.moves.get(&index)
                    && assigned.iter().any(|node| live(node).is_none())
                {
                    due.retain(|node| original.contains(node));
                    // Whichever target catches up first replaces a lost voter. The others must still complete their copies.
                    let voters = members.voters.iter();
                    let live_voters = voters.filter_map(|disk| self.ready_broker(*disk)).count();
                    let needed = match live_voters == members.voters.len() {
                        // An earlier move has shrunk the group, and no voter is lost.
                        true => original.len().min(assigned.len()),
                        false => original.len(),
                    };
                    if live_voters >= needed
                        && let Some(members) = self
                            .serving_leader(*partition)
                            .and_then(|b| b.members(*partition))
                    {
                        due.retain(|node| {
                            live(node).is_some_and(|b| !members.is_caught_up(b.disk_id))
                        });
                    }
                }
                let broker = due
                    .into_iter()
                    .filter_map(live)
                    .find(|broker| !members.voters.contains(&broker.disk_id))?;
                Some(format!(
                    "broker {} does not vote in p{partition}: {members:?}",
                    broker.number
                ))
            })
    }

    /// Names a reassignment or decommission that has not ended, or a partition without a write since the last fault.
    pub fn unfinished_operation(&self) -> Option<String> {
        let state = self.metadata();
        if let Some(topic) = state.topics.values().find(|topic| !topic.moves.is_empty()) {
            return Some(format!(
                "{} still moves from {:?} to {:?}",
                topic.name, topic.moves, topic.partitions
            ));
        }
        if state
            .lifecycles
            .values()
            .any(|lifecycle| *lifecycle == LifecycleState::Leaving)
        {
            return Some(format!(
                "a decommission does not end: {:?}",
                state.lifecycles
            ));
        }
        let silent = self
            .tracked()
            .into_iter()
            .find(|partition| self.last_ack(*partition).at <= self.healed_at)?;
        Some(format!("p{silent} acknowledges nothing"))
    }
}

/// Checks that partitions with a healthy majority take writes. The network must have no faults.
#[derive(Default)]
pub struct WriteMonitor {
    healthy_since: BTreeMap<u32, u64>,
}

impl WriteMonitor {
    pub fn check(&mut self, world: &World) -> Result<(), String> {
        for partition in world.tracked() {
            let Some(members) = world.healthy_members(partition) else {
                self.healthy_since.remove(&partition);
                continue;
            };
            let since = *self.healthy_since.entry(partition).or_insert(world.now);
            let gap_ms = world.now - since.max(world.last_ack(partition).at);
            if gap_ms > WRITE_GAP_MS_MAX {
                return Err(format!(
                    "p{partition} has a healthy majority, and took no write for {gap_ms} ms: {members:?}"
                ));
            }
        }
        Ok(())
    }
}

/// Checks that learners never take a disk's last space above its reserve. Producers and faults may, and a learner
/// that is in sync receives only what producers write.
#[derive(Default)]
pub struct SpaceMonitor {
    /// By broker and process.
    samples: BTreeMap<(usize, u64), SpaceSample>,
}

struct SpaceSample {
    usable_bytes: u64,
    /// By partition.
    learner_bytes: BTreeMap<u32, u64>,
}

impl SpaceSample {
    /// `None` for an unlimited disk, for one that a fault has filled, and for a broker that is not a member yet.
    fn take(world: &World, broker: &Broker) -> Option<Self> {
        if broker.disk_bytes == DISK_BYTES || broker.member().is_none() {
            return None;
        }
        let space = broker
            .space()
            .filter(|space| space.total_bytes == broker.disk_bytes)?;
        let learners = world.tracked().into_iter().filter_map(|partition| {
            let replica = broker.partition(partition)?;
            let members = world.serving_leader(partition)?.members(partition)?;
            (members.learners.contains(&broker.disk_id) && !members.is_in_sync(broker.disk_id))
                .then(|| (partition, replica.size_bytes()))
        });
        Some(Self {
            usable_bytes: space
                .free_bytes
                .saturating_sub(broker.config().storage.reserve_bytes),
            learner_bytes: learners.collect(),
        })
    }

    fn copied_since(&self, before: &Self) -> u64 {
        let learners = self.learner_bytes.iter();
        learners
            .filter_map(|(partition, bytes)| {
                bytes.checked_sub(*before.learner_bytes.get(partition)?)
            })
            .sum()
    }
}

impl SpaceMonitor {
    pub fn check(&mut self, world: &World) -> Result<(), String> {
        let previous = std::mem::take(&mut self.samples);
        for broker in &world.brokers {
            let Some(sample) = SpaceSample::take(world, broker) else {
                continue;
            };
            let process = (broker.number, broker.pid);
            if let Some(before) = previous.get(&process)
                && sample.usable_bytes == 0
                && (1..=sample.copied_since(before)).contains(&before.usable_bytes)
            {
                return Err(format!(
                    "a copy took the last {} bytes of broker {}'s disk",
                    before.usable_bytes, broker.number
                ));
            }
            self.samples.insert(process, sample);
        }
        Ok(())
    }
}
