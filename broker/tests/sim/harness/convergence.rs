//! The state that a cluster must reach once its faults have ended.

use super::TIMEOUT_MS;
use super::broker::{Broker, ROOT};
use super::world::World;
use anyhow::{Context, Result, ensure};
use logd::cluster::{ClusterState, LifecycleState, METADATA_LOG};
use logd::node::Member;
use logd_proto::Uuid;
use logd_storage::LogKey;
use logd_storage::vfs::Vfs;
use std::collections::BTreeSet;
use std::path::Path;

/// How the error begins if a cluster does not converge.
pub const NO_CONVERGENCE: &str = "no convergence";
const CHECK_INTERVAL_MS: u64 = 250;
/// The cluster must pass so many checks in a row.
const STABLE_CHECKS: u64 = 3;

impl World {
    /// Runs until the cluster has converged, and then compares all replicas.
    pub fn settle(&mut self) -> Result<(), String> {
        self.settle_with(|_| Ok(true))
    }

    /// `is_idle` runs before each check, and may operate the cluster.
    pub fn settle_with(
        &mut self,
        mut is_idle: impl FnMut(&mut Self) -> Result<bool, String>,
    ) -> Result<(), String> {
        let (deadline, mut passed) = (self.now + TIMEOUT_MS, 0);
        while passed < STABLE_CHECKS {
            self.advance(CHECK_INTERVAL_MS)?;
            let idle = is_idle(self)?
                .then_some(())
                .context("an operation does not end");
            match self.check_convergence().and(idle) {
                Ok(()) => passed += 1,
                Err(why) if self.now > deadline => {
                    return Err(format!(
                        "{NO_CONVERGENCE} after {TIMEOUT_MS} ms without faults: {why:#}"
                    ));
                }
                Err(why) => {
                    self.trace.detail(|| format!("not converged: {why:#}"));
                    passed = 0;
                }
            }
        }
        self.scan_replicas()?;
        self.tracked()
            .into_iter()
            .try_for_each(|partition| self.compare_replicas(partition))
    }

    fn members(&self) -> impl Iterator<Item = (&Broker, &Member)> {
        self.brokers
            .iter()
            .filter_map(|broker| Some((broker, &**broker.member()?)))
    }

    fn check_convergence(&self) -> Result<()> {
        self.check_brokers()?;
        let state = self.metadata();
        for (partition, key) in self.partitions.borrow().iter() {
            self.check_partition(&state, *partition, *key)
                .with_context(|| format!("p{partition} ({key})"))?;
        }
        for producer in &self.producers {
            let partition = producer.partition;
            ensure!(
                producer.is_idle() && self.last_ack(partition).at > self.healed_at,
                "p{partition} acknowledges nothing"
            );
        }
        ensure!(
            state.tombstones.is_empty(),
            "deletions are pending: {:?}",
            state.tombstones
        );
        ensure!(
            state
                .lifecycles
                .values()
                .all(|lifecycle| *lifecycle != LifecycleState::Leaving),
            "a decommission does not end: {:?}",
            state.lifecycles
        );
        for (broker, member) in self.members() {
            check_files(broker, member.cluster.node_id(), &state)?;
        }
        self.missing_redundancy()
            .map_or(Ok(()), |why| Err(anyhow::Error::msg(why)))
    }

    /// All brokers serve, with the same metadata and its settings, a full quorum, and the highest permitted feature level.
    pub fn check_brokers(&self) -> Result<()> {
        for broker in &self.brokers {
            ensure!(
                broker.is_ready() != broker.is_retired,
                "broker {} does not start, or does not retire",
                broker.number
            );
        }
        let state = self.metadata();
        let supported = state
            .brokers
            .values()
            .map(|broker| broker.features.number())
            .min()
            .context("no brokers")?;
        let controller = self
            .members()
            .find(|(_, member)| member.cluster.metadata.is_controller());
        let controller = &controller.context("no controller")?.1.cluster.controller;
        let held = Some(controller.feature_level_max()).filter(|held| *held > 0);
        ensure!(
            state.features.number() >= supported.min(held.unwrap_or(supported)),
            "the feature level stays at {}",
            state.features
        );
        for (
            broker @ Broker { number, .. },
            Member {
                cluster, settings, ..
            },
        ) in self.members()
        {
            let _runtime = broker.enter_runtime();
            ensure!(
                cluster.view().applied == state.applied,
                "broker {number} has old metadata"
            );
            ensure!(
                settings.snapshot().overrides == state.settings,
                "broker {number} has old settings"
            );
            ensure!(
                cluster.controller.missing_metadata_voters() == 0,
                "broker {number} misses metadata voters"
            );
            ensure!(
                state
                    .brokers
                    .keys()
                    .all(|node| cluster.liveness.is_alive(*node)),
                "broker {number} misses a peer"
            );
        }
        Ok(())
    }

    /// Exactly the assigned brokers have replicas, which all vote and are equal, and every broker knows the leader.
    fn check_partition(&self, state: &ClusterState, partition: u32, key: LogKey) -> Result<()> {
        let (id, index) = (Uuid::from_bytes(key.topic), key.partition as i32);
        let topic = state.topics.get(&id).context("its topic is gone")?;
        let assigned = topic.target(index).context("it is gone")?;
        let disks = assigned
            .iter()
            .map(|node| Some(state.brokers.get(node)?.replica));
        let disks: BTreeSet<_> = disks
            .collect::<Option<_>>()
            .context("it is assigned to an unregistered broker")?;
        let mut leaders = self.members().filter_map(|(broker, member)| {
            Some((
                member.cluster.node_id(),
                broker,
                broker
                    .partition(partition)
                    .filter(|replica| replica.leadership().serving)?,
            ))
        });
        let (node, host, leader) = leaders.next().context("it has no leader")?;
        ensure!(leaders.next().is_none(), "it has two leaders");
        let members = host.members(partition).context("its leader is gone")?;
        let expected = leader.offsets();
        ensure!(
            members.voters == disks && members.learners.is_empty() && !members.changing,
            "it belongs on {disks:?}: {members:?}"
        );
        ensure!(
            !topic.moves.contains_key(&index),
            "its reassignment does not end"
        );
        ensure!(
            !state.failovers.is_open(&id, index),
            "its failover does not end"
        );
        for (broker @ Broker { number, .. }, member) in self.members() {
            let claim = member.cluster.leadership.live_claim(&id, index);
            ensure!(
                claim
                    .as_ref()
                    .is_some_and(|c| c.node == node && c.is_in_sync_on(state, assigned)),
                "broker {number} knows {claim:?}"
            );
            let replica = broker.partition(partition);
            ensure!(
                replica.is_some() == disks.contains(&broker.disk_id),
                "broker {number} has a replica: {}",
                replica.is_some()
            );
            let Some(replica) = replica else { continue };
            ensure!(
                !replica.is_damaged() && replica.raft().may_vote(),
                "broker {number} has not rebuilt its replica"
            );
            ensure!(
                *replica.config() == topic.config.over(&member.settings.snapshot().topics),
                "broker {number} has old settings"
            );
            let found = replica.offsets();
            let is_equal = (found.log_start, found.high_watermark, found.log_end)
                == (expected.log_start, expected.log_end, expected.log_end);
            ensure!(
                is_equal,
                "broker {number} has {found:?}, the leader {expected:?}"
            );
        }
        Ok(())
    }
}

/// No log outlives its assignment, and no file its topic.
fn check_files(broker: &Broker, node: i32, state: &ClusterState) -> Result<()> {
    let (mut logs, mut topics) = (vec![METADATA_LOG.to_string()], vec!["0".repeat(31)]);
    for topic in state.topics.values() {
        let id = topic.id.to_bytes();
        topics.push(format!("{:032x}", u128::from_be_bytes(id)));
        let assigned = (0..)
            .zip(&topic.partitions)
            .filter(|(_, replicas)| replicas.contains(&node));
        logs.extend(assigned.map(|(partition, _)| {
            LogKey {
                topic: id,
                partition,
            }
            .to_string()
        }));
    }
    for folder in broker.fs.read_dir(Path::new(ROOT))? {
        let prefixes = match folder.as_str() {
            "wal" => continue,
            "logs" => &logs[..],
            "trash" => &[],
            _ => &topics,
        };
        for name in broker
            .fs
            .read_dir(&Path::new(ROOT).join(&folder))
            .unwrap_or_default()
        {
            ensure!(
                prefixes.iter().any(|prefix| name.starts_with(prefix)),
                "broker {} keeps {folder}/{name} {:?}",
                broker.number,
                broker
                    .fs
                    .read_dir(&Path::new(ROOT).join(&folder).join(&name))
                    .unwrap_or_default()
            );
        }
    }
    Ok(())
}
