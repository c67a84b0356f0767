//! Whether the cluster's feature level admits a command, and when the level rises. Pure, part of the state.
//!
//! Promise: a command is written only when every registered broker's build understands it, so an upgrade one
//! broker at a time stops nobody. The level rises when the last of them is upgraded, and never falls.
//! Invariant: the command that raises the level names the starts of all brokers for which it was
//! decided, and is void if one has started since. A leader or a snapshot from before there were
//! levels passes on the starts, but not what builds understand.
//! Not here: the levels (`level`), which one a command needs (`command_level`),
//! when the next one is asked for (`controller`), who is refused a connection (`peers`).

use super::command::{Alteration, Answer, Command, ConfigChange, Refusal};
use super::level::{AboveLevel, FeatureLevel};
use super::manual_placement::protect_earlier_placements;
use super::producer_ids::begin_tracking_producers;
use super::state::ClusterState;
use logd_base::config::topic as topic_config;
use logd_proto::collect::CollectBTree;
use logd_replication::raft::DiskId;
use std::collections::BTreeMap;

/// The one configuration that is a promise about a topic's replicas.
pub(crate) const MIN_INSYNC: &str = "min.insync.replicas";

/// Replicas of the partition that has the fewest.
pub(crate) fn fewest(partitions: &[Vec<i32>]) -> usize {
    partitions.iter().map(Vec::len).min().unwrap_or(usize::MAX)
}

/// What connected brokers say of themselves: for each disk its start, and what its build
/// understands.
pub type Told = BTreeMap<DiskId, (u64, FeatureLevel)>;

impl ClusterState {
    /// Brokers whose builds do not understand a level.
    fn older_than(&self, level: FeatureLevel) -> BTreeMap<i32, FeatureLevel> {
        let older = self.brokers.values().filter(|b| b.features < level);
        older.map(|b| (b.id, b.features)).collect_btree()
    }

    /// As [`Command::since`]. A `min.insync.replicas` above the majority of some topic's replicas
    /// needs a level too.
    fn needed(&self, command: &Command) -> FeatureLevel {
        let of_all = self.settings.all.get(MIN_INSYNC);
        let since = |own: Option<&String>, partitions: &[Vec<i32>]| {
            let wanted = own.or(of_all);
            wanted.map_or(0, |w| topic_config::in_sync_since(w, fewest(partitions)))
        };
        let set = |alteration: &Alteration| match alteration.changes.get(MIN_INSYNC) {
            Some(ConfigChange::Set(value)) => Some(value.clone()),
            _ => None,
        };
        let in_sync = match command {
            Command::CreateTopic(new) => since(new.overrides.get(MIN_INSYNC), &new.partitions),
            Command::AlterConfig { topic, alteration } => match self.topics.get(&topic.0) {
                Some(topic) if alteration.changes.contains_key(MIN_INSYNC) => {
                    since(set(alteration).as_ref(), &topic.partitions)
                }
                _ => 0,
            },
            Command::AlterBrokers(wanted) => set(&wanted.alteration).map_or(0, |value| {
                let topics = self.topics.values();
                let silent = topics.filter(|topic| !topic.overrides.contains_key(MIN_INSYNC));
                let levels = silent.map(|topic| since(Some(&value), &topic.partitions));
                levels.max().unwrap_or_default()
            }),
            _ => 0,
        };
        command.since().max(FeatureLevel::new(in_sync))
    }

    /// Whether a command may be written now. The leader asks this, as its state is as new as the
    /// log.
    ///
    /// # Errors
    /// If some broker's build would not understand it.
    pub fn admits(&self, command: &Command) -> Result<(), AboveLevel> {
        let since = self.needed(command);
        let (needed, open) = match command {
            // The command that raises the level is checked against the builds, not against the
            // level.
            Command::RaiseFeatureLevel { level, .. } => {
                let needed = since.max(*level);
                (needed, self.older_than(needed).is_empty())
            }
            _ => (since, since <= self.features),
        };
        match open {
            true => Ok(()),
            false => Err(self.above(needed)),
        }
    }

    fn above(&self, needed: FeatureLevel) -> AboveLevel {
        AboveLevel {
            needed,
            level: self.features,
            older: self.older_than(needed),
        }
    }

    /// Whether every broker's build can keep a batch of so many bytes. A leader's configuration
    /// file may allow larger ones for its topics without asking the cluster.
    ///
    /// # Errors
    /// If some broker's build would stop at it.
    pub fn admits_batch(&self, bytes: usize) -> Result<(), AboveLevel> {
        let needed = FeatureLevel::new(topic_config::batch_since(bytes));
        match needed <= self.features {
            true => Ok(()),
            false => Err(self.above(needed)),
        }
    }

    /// # Errors
    /// If the cluster is below `level`.
    pub fn require_level(&self, level: FeatureLevel) -> Result<(), AboveLevel> {
        match level <= self.features {
            true => Ok(()),
            false => Err(self.above(level)),
        }
    }

    /// Why a command is not sent to the leader at all: the leader's build does not know it.
    pub fn unreadable_at(&self, leader: DiskId, command: &Command) -> Option<AboveLevel> {
        let why = self.admits(command).err()?;
        let leader = self.node_of(leader)?;
        why.older.contains_key(&leader).then_some(why)
    }

    /// The command that raises the level as far as `build` and all registered brokers, here or
    /// away, understand it.
    pub fn next_level(&self, build: FeatureLevel, told: &Told) -> Option<Command> {
        let understood = self.brokers.values().map(|b| match told.get(&b.replica) {
            Some((start, build)) if *start == b.start => b.features.max(*build),
            _ => b.features,
        });
        let level = understood.min()?.min(build);
        (level > self.features).then(|| Command::RaiseFeatureLevel {
            level,
            starts: self.starts(),
        })
    }

    fn starts(&self) -> BTreeMap<DiskId, u64> {
        let brokers = self.brokers.values();
        brokers.map(|b| (b.replica, b.start)).collect_btree()
    }

    pub(super) fn raise(&mut self, level: FeatureLevel, starts: &BTreeMap<DiskId, u64>) -> Answer {
        if level <= self.features {
            return Answer::Done;
        }
        if *starts != self.starts() {
            return Answer::Refused(Refusal::OtherBrokers);
        }
        if self.features < FeatureLevel::REPLICA_PLACEMENT
            && level >= FeatureLevel::REPLICA_PLACEMENT
        {
            protect_earlier_placements(self);
        }
        self.features = level;
        if level >= FeatureLevel::FORGOTTEN_PRODUCERS && self.producer_id_floor.is_none() {
            begin_tracking_producers(self);
        }
        // From now on every state says this, even if an older build passed it on.
        for broker in self.brokers.values_mut() {
            broker.features = broker.features.max(level);
        }
        Answer::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BUILD;
    use crate::metadata::command::{
        BrokerAlteration, BrokerInfo, Duty, GroupAlteration, TopicId, TopicRecord,
    };
    use crate::metadata::register::tests::broker;

    const ONE: FeatureLevel = FeatureLevel::FIRST;
    const TWO: FeatureLevel = FeatureLevel::new(2);
    const THREE: FeatureLevel = FeatureLevel::new(3);

    /// Brokers 1, 2, .. on disks 10, 20, .. with these builds.
    fn cluster(builds: &[FeatureLevel]) -> ClusterState {
        let mut s = ClusterState::default();
        for (build, disk) in builds.iter().zip(1..) {
            start(&mut s, disk, 1, *build);
        }
        s
    }

    fn start(s: &mut ClusterState, n: u64, start: u64, features: FeatureLevel) -> Answer {
        s.apply(Command::RegisterBroker(BrokerInfo {
            features,
            ..broker(n * 10, start, &format!("b{n}:1"))
        }))
    }

    fn raised(s: &ClusterState, told: &[(u64, u64, FeatureLevel)]) -> Option<FeatureLevel> {
        let told = told.iter().map(|(disk, start, b)| (*disk, (*start, *b)));
        match s.next_level(BUILD, &told.collect())? {
            Command::RaiseFeatureLevel { level, .. } => Some(level),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_level_rises_when_the_last_broker_understands_it_and_stays() {
        let mut s = cluster(&[TWO, ONE, TWO]);
        assert_eq!(s.next_level(BUILD, &Told::new()), None);
        start(&mut s, 2, 2, TWO);
        let raise = s.next_level(BUILD, &Told::new()).unwrap();
        assert_eq!(s.apply(raise.clone()), Answer::Done);
        assert_eq!(s.features, TWO);
        assert_eq!(s.next_level(BUILD, &Told::new()), None, "once");
        assert_eq!(s.apply(raise), Answer::Done, "asked for twice");
        assert_eq!(s.features, TWO);
    }

    #[test]
    fn nothing_is_raised_beyond_the_build_that_decides() {
        let next = FeatureLevel::new(BUILD.number() + 1);
        let s = cluster(&[next, next]);
        assert_eq!(raised(&s, &[]), Some(BUILD));
        assert_eq!(
            ClusterState::default().next_level(BUILD, &Told::new()),
            None
        );
    }

    #[test]
    fn a_broker_that_started_since_makes_a_raise_void() {
        let mut s = cluster(&[TWO, TWO]);
        let raise = s.next_level(BUILD, &Told::new()).unwrap();
        assert_eq!(
            start(&mut s, 2, 2, ONE),
            Answer::Registered { node: 2 },
            "until the level has risen, it may go back"
        );
        assert_eq!(
            s.apply(raise),
            Answer::Refused(Refusal::OtherBrokers),
            "nobody may be left behind"
        );
        assert_eq!(s.features, ONE);
    }

    #[test]
    fn a_state_that_came_by_an_older_build_is_made_whole_by_who_is_there() {
        // It has kept the starts, and not what the builds understand.
        let mut handed_on = cluster(&[ONE, TWO]);
        let mut whole = cluster(&[TWO, TWO]);
        assert_eq!(raised(&handed_on, &[]), None);
        assert_eq!(
            raised(&handed_on, &[(10, 9, TWO)]),
            None,
            "of another start"
        );
        let told = Told::from([(10, (1, TWO))]);
        let raise = handed_on.next_level(BUILD, &told).unwrap();
        for s in [&mut handed_on, &mut whole] {
            assert_eq!(s.apply(raise.clone()), Answer::Done);
        }
        assert_eq!(handed_on, whole, "whatever they differed in before");
    }

    #[test]
    fn a_decommissioned_broker_holds_nothing_back() {
        let mut s = cluster(&[TWO, ONE]);
        let (node, duty) = (2, Duty::Leaving);
        s.apply(Command::SetDuty { node, duty });
        assert_eq!(raised(&s, &[]), None, "it is still there");
        s.apply(Command::RemoveBroker { node });
        assert_eq!(raised(&s, &[]), Some(TWO));
    }

    #[test]
    fn a_build_below_the_level_is_not_registered() {
        let mut s = cluster(&[TWO]);
        s.apply(s.next_level(BUILD, &Told::new()).unwrap());
        for refused in [start(&mut s, 1, 2, ONE), start(&mut s, 2, 1, ONE)] {
            let (build, level) = (ONE, TWO);
            let why = Refusal::NewerBuildNeeded { build, level };
            assert_eq!(refused, Answer::Refused(why));
        }
        assert_eq!(start(&mut s, 2, 1, TWO), Answer::Registered { node: 2 });
    }

    #[test]
    fn what_somebody_does_not_understand_is_not_written() {
        let mut s = cluster(&[TWO, ONE, ONE]);
        let raise = |level| Command::RaiseFeatureLevel {
            level,
            starts: BTreeMap::new(),
        };
        let older = BTreeMap::from([(2, ONE), (3, ONE)]);
        let refused = AboveLevel {
            needed: TWO,
            level: ONE,
            older,
        };
        // Whatever level it names, the command itself needs the second one.
        assert_eq!(s.admits(&raise(ONE)), Err(refused.clone()));
        assert_eq!(s.admits(&raise(TWO)), Err(refused.clone()));
        assert_eq!(
            refused.to_string(),
            "this needs feature level 2, the cluster is at level 1: broker 2 supports level 1, \
             broker 3 supports level 1; start the newer binary there (or decommission the broker), and the level \
             rises automatically"
        );
        start(&mut s, 2, 2, TWO);
        start(&mut s, 3, 2, TWO);
        assert_eq!(s.admits(&raise(TWO)), Ok(()));
        assert!(s.admits(&raise(THREE)).is_err());
        let old = Command::AllocateProducerIds { node: 1 };
        assert_eq!(s.admits(&old), Ok(()));
    }

    #[test]
    fn settings_of_groups_wait_for_the_level_that_brought_them() {
        let mut s = cluster(&[TWO, ONE]);
        let settings = Command::AlterGroup(GroupAlteration {
            group: "g".into(),
            replace: false,
            values: BTreeMap::new(),
        });
        let why = s.admits(&settings).unwrap_err();
        assert_eq!(why.older, BTreeMap::from([(2, ONE)]));
        start(&mut s, 2, 2, TWO);
        let why = s.admits(&settings).unwrap_err();
        assert!(why.to_string().contains("try again"), "{why}");
        s.apply(s.next_level(BUILD, &Told::new()).unwrap());
        assert_eq!(s.admits(&settings), Ok(()));
    }

    #[test]
    fn values_that_older_builds_refuse_wait_for_the_third_level() {
        let set = |name: &str, value: &str| Alteration {
            replace: false,
            changes: BTreeMap::from([
                ("retention.ms".into(), ConfigChange::Delete),
                (name.into(), ConfigChange::Set(value.into())),
            ]),
        };
        let id = TopicId(logd_proto::Uuid::from_bytes([1; 16]));
        let with = |bytes: &str| {
            let created = format!(
                r#"{{"id":"{id}","name":"t","partitions":[[1]],"overrides":{{"max.message.bytes":"{bytes}"}}}}"#
            );
            let created: TopicRecord = serde_json::from_str(&created).unwrap();
            let of_brokers = BrokerAlteration {
                broker: None,
                alteration: set("message.max.bytes", bytes),
                lists: BTreeMap::new(),
            };
            let alteration = set("max.message.bytes", bytes);
            [
                Command::CreateTopic(created),
                Command::AlterConfig {
                    topic: id,
                    alteration,
                },
                Command::AlterBrokers(of_brokers),
            ]
        };
        let mut s = cluster(&[THREE, TWO]);
        s.apply(s.next_level(BUILD, &Told::new()).unwrap());
        for old in with("50331648") {
            assert_eq!(s.admits(&old), Ok(()));
        }
        for new in with("104857600") {
            let why = s.admits(&new).unwrap_err();
            assert_eq!((why.needed, why.level), (THREE, TWO));
            assert_eq!(why.older, BTreeMap::from([(2, TWO)]));
        }
        assert_eq!(s.admits_batch(50_331_648), Ok(()));
        assert!(s.admits_batch(50_331_649).is_err());
        start(&mut s, 2, 2, THREE);
        s.apply(s.next_level(BUILD, &Told::new()).unwrap());
        for new in with("104857600") {
            assert_eq!(s.admits(&new), Ok(()));
        }
        assert_eq!(s.admits_batch(50_331_649), Ok(()));
    }

    #[test]
    fn more_replicas_in_sync_than_a_majority_wait_for_builds_that_know_them() {
        let record = |name: &str, own: &str| -> TopicRecord {
            let id = TopicId(logd_proto::Uuid::from_bytes([name.len() as u8; 16]));
            let record = format!(
                r#"{{"id":"{id}","name":"{name}","partitions":[[1,2,3]],"overrides":{{{own}}}}}"#
            );
            serde_json::from_str(&record).unwrap()
        };
        let mut s = cluster(&[THREE, THREE, TWO]);
        s.apply(s.next_level(BUILD, &Told::new()).unwrap());
        let topic = record("t", "");
        let id = topic.id;
        s.apply(Command::CreateTopic(topic));
        let wanting = |replicas: &str| {
            let own = format!(r#""min.insync.replicas":"{replicas}""#);
            let alteration = Alteration {
                replace: false,
                changes: BTreeMap::from([(MIN_INSYNC.into(), ConfigChange::Set(replicas.into()))]),
            };
            [
                Command::CreateTopic(record("another", &own)),
                Command::AlterBrokers(BrokerAlteration {
                    broker: None,
                    alteration: alteration.clone(),
                    lists: BTreeMap::new(),
                }),
                Command::AlterConfig {
                    topic: id,
                    alteration,
                },
            ]
        };
        for (two, three) in wanting("2").iter().zip(&wanting("3")) {
            assert_eq!(s.admits(two), Ok(()));
            let why = s.admits(three).unwrap_err();
            assert_eq!(why.older, BTreeMap::from([(3, TWO)]));
        }
        start(&mut s, 3, 2, THREE);
        let [three, ..] = wanting("3");
        assert!(s.admits(&three).is_err_and(|why| why.older.is_empty()));
        s.apply(s.next_level(BUILD, &Told::new()).unwrap());
        assert_eq!(s.admits(&three), Ok(()));
    }

    #[test]
    fn what_the_leader_cannot_read_is_not_sent_to_it() {
        let s = cluster(&[TWO, ONE]);
        let (level, starts) = (TWO, BTreeMap::new());
        let raise = Command::RaiseFeatureLevel { level, starts };
        assert_eq!(
            s.unreadable_at(10, &raise),
            None,
            "the leader refuses it itself"
        );
        let why = s.unreadable_at(20, &raise);
        assert!(why.is_some(), "the leader could not read it");
        assert_eq!(why, s.admits(&raise).err());
        let old = Command::AllocateProducerIds { node: 1 };
        assert_eq!(s.unreadable_at(20, &old), None);
    }

    #[test]
    fn what_logs_have_from_before_there_were_levels_is_of_the_first() {
        let old = r#"{"id":1,"replica":7,"start":1,"rack":null,"listeners":{}}"#;
        let old: BrokerInfo = serde_json::from_str(old).unwrap();
        assert_eq!(old.features, ONE);
        let saved =
            r#"{"cluster":"x","brokers":[],"topics":[],"tombstones":[],"next_producer_id":0}"#;
        let saved = ClusterState::decode(saved.as_bytes()).unwrap();
        assert_eq!(saved.features, ONE);
    }

    #[test]
    fn the_level_and_the_builds_survive_their_encoding() {
        let mut s = cluster(&[TWO, THREE]);
        s.apply(s.next_level(BUILD, &Told::new()).unwrap());
        assert_eq!(s.features, TWO);
        assert_eq!(ClusterState::decode(&s.encode().unwrap()).unwrap(), s);
    }

    #[test]
    fn a_raise_keeps_its_written_form() {
        let raise = Command::RaiseFeatureLevel {
            level: TWO,
            starts: BTreeMap::from([(10, 1)]),
        };
        assert_eq!(raise.since(), TWO);
        let written = serde_json::to_string(&raise).unwrap();
        let form = r#"{"raise_feature_level":{"level":2,"starts":{"10":1}}}"#;
        assert_eq!(written, form);
        assert_eq!(serde_json::from_str::<Command>(form).unwrap(), raise);
    }
}
