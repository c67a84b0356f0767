//! An operator who sends random administrative requests to random brokers, without waiting for earlier ones.

use super::settings::{LEARNER_THROTTLE, dynamic_setting, topic_setting};
use crate::harness::observer::LEVEL_HOLD;
use crate::harness::rng::Rng;
use crate::harness::topics::{COMPACTED, PARTITIONS, topic_settings};
use crate::harness::world::World;
use anyhow::{Context, Result, ensure};
use futures_util::future::BoxFuture;
use logd::cluster::{
    Alteration, BUILD, Cluster, ClusterState, ConfigChange, LifecycleState, Move, NewPartitions,
    NewTopic, Topic, TopicId,
};
use logd::config::live::name_of;
use logd_proto::Uuid;
use logd_storage::LogKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// By cleanup policy.
const TOPIC_NAMES: [&str; PARTITIONS as usize] = ["expiring", "retained", "compacted"];
const TIMEOUT: Duration = Duration::from_secs(5);

/// Draws a request's arguments; `None` if the cluster has nothing to apply it to.
type Draw = fn(&mut Operator, Arc<Cluster>) -> Option<AdminCall>;
type AdminCall = BoxFuture<'static, Result<Option<Promise>>>;
pub type AdminRequest = (&'static str, Draw);

pub const CREATE_TOPIC: AdminRequest = ("topic creations", Operator::create_topic);
pub const HOLD_LEVEL: AdminRequest = ("feature level holds", Operator::hold_level);
pub const REASSIGN: AdminRequest = ("reassignments", Operator::reassign);
pub const REQUESTS: [AdminRequest; 15] = [
    CREATE_TOPIC,
    HOLD_LEVEL,
    ("topic deletions", Operator::delete_topic),
    ("topic re-creations", Operator::recreate_topic),
    ("added partitions", Operator::add_partition),
    REASSIGN,
    ("cancelled reassignments", Operator::reassign_and_cancel),
    ("rebalances", Operator::rebalance),
    ("leadership transfers", Operator::transfer_leader),
    ("topic setting changes", Operator::alter_topic),
    ("broker setting changes", Operator::alter_brokers),
    ("drains and resumptions", |operator, cluster| {
        operator.set_lifecycle(cluster, &[LifecycleState::Draining, LifecycleState::Active])
    }),
    ("decommission requests", |operator, cluster| {
        operator.set_lifecycle(cluster, &[LifecycleState::Leaving])
    }),
    ("feature level releases", Operator::release_level),
    ("producer IDs", |_, cluster| {
        Some(Box::pin(async move {
            Ok(Some(Promise::UniqueProducerId(
                cluster.producer_ids.next_producer_id().await?,
            )))
        }))
    }),
];

/// What a successful response guarantees from then on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// Until its deletion is requested.
    TopicExists(Uuid),
    TopicIsGone(Uuid),
    UniqueProducerId(i64),
}

pub struct Operator {
    rng: Rng,
    /// The newest metadata that any broker has had.
    pub state: Arc<ClusterState>,
    /// Successful requests, by their names.
    pub successes: BTreeMap<&'static str, u64>,
    /// Topics whose data the scenario has destroyed. They are no longer checked, and get deleted.
    pub lost_topics: BTreeSet<Uuid>,
    /// Then no topic is compacted, because its invariant allows no duplicates.
    producers_expire: bool,
    /// Other values of these settings may rightly keep a cluster from converging.
    converging: [(&'static str, String); 2],
    pending: Vec<(&'static str, oneshot::Receiver<Result<Option<Promise>>>)>,
    promises: BTreeSet<Promise>,
    requested_deletions: BTreeSet<Uuid>,
    has_requested_hold: bool,
    numbers: BTreeMap<LogKey, u32>,
}

fn policy_of(topic: &Topic) -> u32 {
    TOPIC_NAMES
        .iter()
        .position(|name| *name == topic.name)
        .expect("a known name") as u32
}

fn alteration(name: &str, change: ConfigChange) -> Alteration {
    Alteration {
        replace: false,
        changes: [(name.into(), change)].into(),
    }
}

fn alter_brokers(
    cluster: Arc<Cluster>,
    node: Option<i32>,
    name: &str,
    change: ConfigChange,
) -> AdminCall {
    let wanted = alteration(name, change);
    Box::pin(async move {
        Ok(cluster
            .configs
            .alter_brokers(node, wanted, false)
            .await
            .map(|()| None)?)
    })
}

fn set_lifecycle(cluster: Arc<Cluster>, node: i32, lifecycle: LifecycleState) -> AdminCall {
    Box::pin(async move {
        Ok(cluster
            .brokers
            .set_lifecycle(node, lifecycle)
            .await
            .map(|()| None)?)
    })
}

impl Operator {
    pub fn new(rng: Rng, producers_expire: bool, learner_throttle: u64) -> Self {
        Self {
            rng,
            state: Arc::default(),
            successes: REQUESTS.map(|(name, _)| (name, 0)).into(),
            lost_topics: BTreeSet::new(),
            producers_expire,
            converging: [
                (LEARNER_THROTTLE, learner_throttle.to_string()),
                ("balance.enable", "false".into()),
            ],
            pending: Vec::new(),
            promises: BTreeSet::new(),
            requested_deletions: BTreeSet::new(),
            has_requested_hold: false,
            numbers: BTreeMap::new(),
        }
    }

    /// Returns whether there was anything to send, and a broker to send it to.
    pub fn send(&mut self, world: &mut World, (name, draw): AdminRequest) -> bool {
        // A broker that does not know of a replaced disk yet would create partitions on it, which are lost from the start.
        let is_current = |cluster: &Cluster| {
            cluster
                .view()
                .brokers
                .values()
                .all(|known| world.brokers.iter().any(|b| b.disk_id == known.replica))
        };
        let ready = world
            .brokers
            .iter()
            .filter(|broker| broker.is_ready())
            .filter_map(|broker| Some((broker, &broker.member()?.cluster)));
        let Some((broker, cluster)) = self.choose(ready.filter(|(_, cluster)| is_current(cluster)))
        else {
            return false;
        };
        let Some(call) = draw(self, cluster.clone()) else {
            return false;
        };
        world
            .trace
            .log(format_args!("-- request to {}: {name}", broker.number));
        let response = broker.spawn(|member| async move {
            member.cluster.metadata.catch_up().await;
            call.await
        });
        self.pending.push((name, response));
        true
    }

    /// Takes the responses, and gives clients to exactly the partitions that exist.
    pub fn poll(&mut self, world: &mut World) -> Result<(), String> {
        for (name, mut response) in std::mem::take(&mut self.pending) {
            match response.try_recv() {
                Ok(Ok(promise)) => {
                    self.successes.entry(name).and_modify(|count| *count += 1);
                    if promise.is_some_and(|promise| !self.promises.insert(promise)) {
                        return Err(format!("two responses gave {promise:?}"));
                    }
                }
                Ok(Err(error)) => world.trace.log(format_args!("-- refused: {name}: {error}")),
                Err(TryRecvError::Empty) => self.pending.push((name, response)),
                Err(TryRecvError::Closed) => {}
            }
        }
        let state = world.metadata();
        if state.applied > self.state.applied {
            self.state = state;
            self.follow_metadata(world);
        }
        Ok(())
    }

    pub fn follow_metadata(&mut self, world: &mut World) {
        let ClusterState {
            applied,
            lifecycles,
            topics,
            removed,
            ..
        } = &*self.state;
        world.trace.detail(|| {
            let topics = topics.values().map(|t| {
                format!(
                    "{} {:02x} {:?} from {:?}",
                    t.name,
                    t.id.as_bytes()[0],
                    t.partitions,
                    t.moves
                )
            });
            format!(
                "-- metadata {applied}: {:?} {lifecycles:?}",
                topics.collect::<Vec<_>>()
            )
        });
        for topic in topics.values() {
            for partition in 0..topic.partitions.len() as u32 {
                let key = LogKey {
                    topic: topic.id.to_bytes(),
                    partition,
                };
                let number = self.numbers.len() as u32 * PARTITIONS + policy_of(topic);
                if *self.numbers.entry(key).or_insert(number) == number {
                    world.track(number, key, 1);
                    let producer = world.producers.last_mut().expect("its producer");
                    (producer.may_expire, producer.pause_ms_max) =
                        (self.producers_expire, self.rng.pick(&[200, 600, 2_000]));
                    producer.value_bytes_max = self.rng.pick(&[1_500, 10_000]);
                }
            }
        }
        for (key, number) in &self.numbers {
            let id = Uuid::from_bytes(key.topic);
            if self.lost_topics.contains(&id)
                || (!topics.contains_key(&id) && self.requested_deletions.contains(&id))
            {
                world.untrack(*number);
            }
        }
        for broker in &mut world.brokers {
            broker.is_retired = removed.contains(&broker.disk_id);
        }
    }

    /// Sets the learner throttle that [`Self::clean_up`] restores.
    pub fn converge_at(&mut self, learner_throttle: u64) {
        self.converging[0] = (LEARNER_THROTTLE, learner_throttle.to_string());
    }

    /// Undoes, one request at a time, what rightly keeps a cluster from converging. Returns whether nothing is left.
    pub fn clean_up(&mut self, world: &mut World) -> Result<bool, String> {
        self.poll(world)?;
        Ok(self.pending.is_empty() && !self.send(world, ("cleanup", Self::next_cleanup)))
    }

    fn next_cleanup(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let state = self.state.clone();
        if let Some(id) = self
            .lost_topics
            .iter()
            .find(|id| state.topics.contains_key(*id))
        {
            return Some(self.delete(cluster, *id));
        }
        // A decommissioning waits for a drained broker whose rack the replicas need.
        let in_lifecycle = |lifecycle| {
            state
                .lifecycles
                .keys()
                .find(|node| state.lifecycle(**node) == lifecycle)
        };
        if let Some(drained) =
            in_lifecycle(LifecycleState::Leaving).and(in_lifecycle(LifecycleState::Draining))
        {
            return Some(set_lifecycle(cluster, *drained, LifecycleState::Active));
        }
        let widest = state
            .topics
            .values()
            .flat_map(|topic| &topic.partitions)
            .map(Vec::len)
            .max()
            .unwrap_or(1);
        let lacks_brokers = state
            .brokers
            .keys()
            .filter(|node| state.accepts_replicas(**node))
            .count()
            < widest;
        if let Some(node) = state.lifecycles.keys().next().filter(|_| lacks_brokers) {
            return Some(set_lifecycle(cluster, *node, LifecycleState::Active));
        }
        let (key, value) = self.converging.iter().find(|(key, value)| {
            state
                .settings
                .all
                .get(name_of(key))
                .is_none_or(|now| now != value)
        })?;
        Some(alter_brokers(
            cluster,
            None,
            key,
            ConfigChange::Set(value.into()),
        ))
    }

    /// Call it when the cluster has converged.
    pub fn check_promises(&self) -> Result<(), String> {
        let broken = self.promises.iter().find(|promise| match promise {
            Promise::TopicExists(id) => {
                !self.state.topics.contains_key(id) && !self.requested_deletions.contains(id)
            }
            Promise::TopicIsGone(id) => self.state.topics.contains_key(id),
            Promise::UniqueProducerId(_) => false,
        });
        broken.map_or(Ok(()), |promise| {
            Err(format!("a response gave {promise:?}, which does not hold"))
        })
    }

    fn choose<T>(&mut self, all: impl Iterator<Item = T>) -> Option<T> {
        let mut all: Vec<T> = all.collect();
        (!all.is_empty()).then(|| all.swap_remove(self.rng.index(all.len())))
    }

    fn any_partition(&mut self) -> Option<(Arc<Topic>, i32)> {
        let topic = self.choose(self.state.clone().topics.values().cloned())?;
        let index = self.rng.index(topic.partitions.len()) as i32;
        Some((topic, index))
    }

    fn any_node(&mut self) -> Option<i32> {
        self.choose(self.state.clone().brokers.keys().copied())
    }

    fn any_replicas(&mut self) -> Vec<i32> {
        let mut nodes: Vec<_> = self
            .state
            .brokers
            .keys()
            .copied()
            .filter(|node| self.state.accepts_replicas(*node))
            .collect();
        nodes.sort_by_cached_key(|_| self.rng.next());
        nodes.truncate(self.rng.pick(&[1, 2, 2, 3, 3, 3, 4, usize::MAX]));
        nodes
    }

    fn create(&mut self, cluster: Arc<Cluster>, policy: u32) -> AdminCall {
        let mut settings = topic_settings(policy);
        for _ in 0..self.rng.index(4) {
            let (name, value) = topic_setting(&mut self.rng, policy);
            settings.insert(name.into(), value);
        }
        let topic = NewTopic {
            name: TOPIC_NAMES[policy as usize].into(),
            partitions: Some(self.rng.pick(&[1, 1, 2])),
            replication: self
                .rng
                .chance(900)
                .then(|| self.any_replicas().len() as i16),
            config: settings
                .into_iter()
                .map(|(name, value)| (name, Some(value)))
                .collect(),
            ..NewTopic::default()
        };
        Box::pin(async move {
            Ok(Some(Promise::TopicExists(
                cluster
                    .topics
                    .create_topics(vec![topic], false, TIMEOUT)
                    .await
                    .remove(0)?
                    .id,
            )))
        })
    }

    fn delete(&mut self, cluster: Arc<Cluster>, id: Uuid) -> AdminCall {
        self.requested_deletions.insert(id);
        Box::pin(async move {
            cluster.topics.delete_topics(vec![id]).await.remove(0)?;
            Ok(Some(Promise::TopicIsGone(id)))
        })
    }

    fn create_topic(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (state, policies) = (
            self.state.clone(),
            if self.producers_expire {
                0..COMPACTED
            } else {
                0..PARTITIONS
            },
        );
        let policy = self.choose(
            policies.filter(|policy| state.topic(TOPIC_NAMES[*policy as usize]).is_none()),
        )?;
        Some(self.create(cluster, policy))
    }

    fn delete_topic(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (topic, _) = self.any_partition()?;
        Some(self.delete(cluster, topic.id))
    }

    fn recreate_topic(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (topic, _) = self.any_partition()?;
        let (delete, create) = (
            self.delete(cluster.clone(), topic.id),
            self.create(cluster, policy_of(&topic)),
        );
        Some(Box::pin(async {
            delete.await?;
            create.await
        }))
    }

    fn add_partition(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (topic, _) = self
            .any_partition()
            .filter(|(topic, _)| topic.partitions.len() < 3)?;
        let wanted = NewPartitions {
            topic: topic.name.clone(),
            count: topic.partitions.len() as i32 + 1,
            assignments: None,
            follows_source: false,
        };
        Some(Box::pin(async move {
            cluster
                .topics
                .create_partitions(&|_| true, vec![wanted], false, TIMEOUT)
                .await
                .remove(0)?;
            Ok(None)
        }))
    }

    fn reassign(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (topic, partition) = self.any_partition()?;
        let wanted = Move {
            topic: TopicId(topic.id),
            partition,
            target: Some(self.any_replicas()),
        };
        Some(Box::pin(async move {
            cluster
                .reassignments
                .move_partitions(vec![wanted], true)
                .await
                .remove(0)?;
            Ok(None)
        }))
    }

    fn reassign_and_cancel(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (reassign, delay) = (
            self.reassign(cluster.clone())?,
            Duration::from_millis(self.rng.range(0..600)),
        );
        Some(Box::pin(async move {
            reassign.await?;
            tokio::time::sleep(delay).await;
            cluster
                .reassignments
                .cancel_moves()
                .await
                .pop()
                .context("it has ended")?
                .1?;
            Ok(None)
        }))
    }

    /// Crowds all partitions onto the same brokers first, because a small cluster is rarely unbalanced.
    fn rebalance(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (target, mut moves) = (Some(self.any_replicas()), Vec::new());
        for topic in self.state.topics.values() {
            moves.extend((0..topic.partitions.len() as i32).map(|partition| Move {
                topic: TopicId(topic.id),
                partition,
                target: target.clone(),
            }));
        }
        Some(Box::pin(async move {
            cluster.reassignments.move_partitions(moves, true).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            ensure!(
                cluster
                    .reassignments
                    .run_rebalance()
                    .await?
                    .iter()
                    .any(|(_, result)| result.is_ok()),
                "nothing moves"
            );
            Ok(None)
        }))
    }

    fn transfer_leader(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (topic, index) = self.any_partition()?;
        let node = self.rng.pick(topic.target(index)?);
        Some(Box::pin(async move {
            Ok(cluster
                .leadership
                .transfer(&topic.id, index, node)
                .await
                .map(|()| None)?)
        }))
    }

    fn alter_topic(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (topic, _) = self.any_partition()?;
        let (name, value) = topic_setting(&mut self.rng, policy_of(&topic));
        let wanted = alteration(name, self.set_or_delete(value));
        Some(Box::pin(async move {
            Ok(cluster
                .configs
                .alter_topic(&topic.name, wanted, false)
                .await
                .map(|()| None)?)
        }))
    }

    fn alter_brokers(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let (key, value) = dynamic_setting(&mut self.rng);
        let node = self.any_node().filter(|_| {
            self.rng.chance(400) && self.converging.iter().all(|(other, _)| *other != key)
        });
        Some(alter_brokers(cluster, node, key, self.set_or_delete(value)))
    }

    fn set_or_delete(&mut self, value: String) -> ConfigChange {
        if self.rng.chance(800) {
            ConfigChange::Set(value)
        } else {
            ConfigChange::Delete
        }
    }

    fn set_lifecycle(
        &mut self,
        cluster: Arc<Cluster>,
        lifecycles: &[LifecycleState],
    ) -> Option<AdminCall> {
        Some(set_lifecycle(
            cluster,
            self.any_node()?,
            self.rng.pick(lifecycles),
        ))
    }

    fn hold_level(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        let is_first = !std::mem::replace(&mut self.has_requested_hold, true);
        is_first.then(|| {
            alter_brokers(
                cluster,
                None,
                LEVEL_HOLD,
                ConfigChange::Set(BUILD.to_string()),
            )
        })
    }

    fn release_level(&mut self, cluster: Arc<Cluster>) -> Option<AdminCall> {
        self.state
            .settings
            .all
            .get(LEVEL_HOLD)
            .filter(|level| *level != "0")?;
        Some(alter_brokers(
            cluster,
            None,
            LEVEL_HOLD,
            ConfigChange::Set("0".into()),
        ))
    }
}
