//! A model of two replicas around [`super::rules`] and [`Failovers`], which it calls as the broker does.
//!
//! Raft is abstracted: an election and a round of replication are atomic. Every broker suspects its partner at any
//! time, and a request can be delayed for ever, repeated and reordered. A rule is removed by falsifying its input.

use super::rules::{Action, ClusterFacts, ReplicaState, is_granted, may_request, next_action};
use crate::metadata::command::{FailoverEnd, FailoverRequest, PartitionFence, TopicId};
use crate::metadata::failovers::{Failover, Failovers, Requester};
use logd_proto::Uuid;
use logd_replication::partition::Pairing;
use logd_replication::raft::{DiskId, Fence};
use stateright::{Model, Property};
use std::collections::BTreeSet;

const TOPIC: TopicId = TopicId(Uuid::from_bytes([1; 16]));

/// A set of replicas, as bits.
type Voters = u8;
const BOTH: Voters = 0b11;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Payload {
    Blank,
    Record(u8),
    /// Joint consensus if the two sets differ.
    Membership(Voters, Voters),
}

/// What survives a restart.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Disk {
    log: Vec<(u64, Payload)>,
    term: u64,
    /// A replica is known to have been elected in `term`.
    term_has_leader: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Replica {
    disk: Disk,
    start: u64,
    lineage: u32,
    leads: bool,
    /// A leader's number of committed entries; 0 until it has committed one of its own term.
    committed: usize,
    has_lease: bool,
    pairing: Pairing,
    fence: Option<Fence>,
    last_request: u64,
    is_requesting: bool,
    /// This broker's copy of the metadata, which may lag.
    failover: Option<Failover>,
}

/// How often each event can still happen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub writes: u8,
    pub elections: u8,
    pub fences: u8,
    pub membership_changes: u8,
    pub restarts: u8,
    pub disk_copies: u8,
    pub truncations: u8,
    pub metadata_losses: u8,
    pub setting_changes: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct World {
    replicas: [Replica; 2],
    failovers: Failovers,
    lineage: u32,
    permitted: bool,
    /// Every request that was sent, and whether a copy of it has been decided.
    requests: Vec<(FailoverRequest, bool)>,
    disk_copy: Option<(usize, Disk)>,
    acknowledged: BTreeSet<u8>,
    /// A leader has committed a log that lacks an acknowledged record.
    has_lost_data: bool,
    budget: Budget,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Write(usize),
    Replicate(usize),
    Elect(usize),
    ChangeVoters(usize, Voters),
    ExpireLease(usize),
    /// The failover task's next step.
    RunRules(usize),
    ReadMetadata(usize),
    EndFailover(usize),
    Decide(usize),
    Restart(usize),
    CopyDisk(usize),
    RestoreDisk,
    TruncateLog(usize),
    LoseMetadata,
    ToggleSetting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    Pairing,
    Fence,
    Lease,
    StartCounter,
    LastEntry,
    Lineage,
    SurvivorFloor,
}

pub(super) struct TwoReplicas {
    pub budget: Budget,
    pub without: Option<Rule>,
}

fn disk_id(replica: usize) -> DiskId {
    replica as DiskId + 1
}

fn spend(budget: &mut u8) -> Option<()> {
    *budget = budget.checked_sub(1)?;
    Some(())
}

impl Disk {
    fn last(&self) -> (u64, u64) {
        let last = self.log.last();
        last.map_or((0, 0), |(term, _)| (*term, self.log.len() as u64 - 1))
    }

    fn holds(&self, (term, index): (u64, u64)) -> bool {
        self.log.get(index as usize).is_some_and(|e| e.0 == term)
    }

    /// The index of the last membership entry, and its voter sets.
    fn membership(&self) -> (usize, Voters, Voters) {
        let mut entries = self.log.iter().enumerate().rev();
        let found = entries.find_map(|(index, (_, payload))| match payload {
            Payload::Membership(old, new) => Some((index, *old, *new)),
            _ => None,
        });
        found.expect("a log begins with a membership")
    }

    /// The replicas that form the only quorum: a majority of one or two voters is all of them.
    fn quorum(&self) -> Voters {
        let (_, old, new) = self.membership();
        old | new
    }

    fn voter_sets(&self) -> Vec<BTreeSet<DiskId>> {
        let (_, old, new) = self.membership();
        let set = |voters: Voters| {
            (0..2)
                .filter(|r| voters & (1 << r) != 0)
                .map(disk_id)
                .collect()
        };
        vec![set(old), set(new)]
    }

    fn records(&self) -> impl Iterator<Item = u8> {
        self.log.iter().filter_map(|(_, payload)| match payload {
            Payload::Record(id) => Some(*id),
            _ => None,
        })
    }
}

impl Replica {
    fn min_term(&self) -> u64 {
        self.failover.map_or(0, |failover| failover.term)
    }

    fn step_down(&mut self) {
        (self.leads, self.committed, self.has_lease) = (false, 0, false);
    }
}

impl World {
    fn failover(&self) -> Option<Failover> {
        self.failovers.get(&TOPIC.0, 0)
    }

    /// Brokers of different lineages do not connect.
    fn is_connected(&self) -> bool {
        self.replicas[0].lineage == self.replicas[1].lineage
    }

    fn commit(&mut self, leader: usize) {
        self.has_lost_data |= self.lacks_records(&self.replicas[leader]);
        let replica = &mut self.replicas[leader];
        replica.committed = replica.disk.log.len();
        self.acknowledged.extend(replica.disk.records());
    }

    fn append(&mut self, leader: usize, payload: Payload) {
        let disk = &mut self.replicas[leader].disk;
        disk.log.push((disk.term, payload));
        if disk.quorum() == 1 << leader {
            self.commit(leader);
        }
    }

    fn lead(&mut self, leader: usize, term: u64) {
        let replica = &mut self.replicas[leader];
        (
            replica.disk.term,
            replica.disk.term_has_leader,
            replica.leads,
        ) = (term, true, true);
        self.append(leader, Payload::Blank);
    }

    fn restart(&mut self, r: usize) {
        let (failover, lineage) = (self.failover(), self.lineage);
        let replica = &mut self.replicas[r];
        replica.step_down();
        // A broker registers, and reads the metadata, before it opens its replicas.
        (replica.start, replica.lineage, replica.failover) = (replica.start + 1, lineage, failover);
        (replica.pairing, replica.fence) = (Pairing::Unpaired, None);
        (replica.last_request, replica.is_requesting) = (0, false);
    }

    /// Whether a replica that would answer a read lacks an acknowledged record.
    fn serves_stale_data(&self) -> bool {
        self.replicas.iter().enumerate().any(|(r, replica)| {
            let has_lease = replica.has_lease || replica.disk.quorum() == 1 << r;
            replica.committed > 0 && has_lease && self.lacks_records(replica)
        })
    }

    fn lacks_records(&self, replica: &Replica) -> bool {
        let has = |id: &u8| replica.disk.records().any(|record| record == *id);
        !self.acknowledged.iter().all(has)
    }
}

impl TwoReplicas {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn is_fenced(&self, replica: &Replica) -> bool {
        replica.fence.is_some() && self.has(Rule::Fence)
    }

    fn may_vote(&self, world: &World, r: usize) -> bool {
        let replica = &world.replicas[r];
        let failover = replica.failover.filter(|_| self.has(Rule::SurvivorFloor));
        let floor = failover.map_or(0, |failover| failover.floor_of(disk_id(r)));
        let (term, index) = replica.disk.last();
        !self.is_fenced(replica) && term >= replica.min_term() && index >= floor
    }

    fn elect(&self, world: &mut World, r: usize) -> Option<()> {
        spend(&mut world.budget.elections)?;
        let (candidate, voter) = (&world.replicas[r], &world.replicas[1 - r]);
        let (quorum, mut term) = (candidate.disk.quorum(), candidate.disk.term + 1);
        (!candidate.leads && quorum & (1 << r) != 0 && self.may_vote(world, r)).then_some(())?;
        if quorum == BOTH {
            let is_up_to_date = candidate.disk.last() >= voter.disk.last();
            (world.is_connected() && self.may_vote(world, 1 - r) && is_up_to_date).then_some(())?;
            term = term.max(voter.disk.term + 1);
            let voter = &mut world.replicas[1 - r];
            voter.step_down();
            (voter.disk.term, voter.disk.term_has_leader) = (term, false);
        }
        world.lead(r, term);
        Some(())
    }

    fn replicate(&self, world: &mut World, r: usize) -> Option<()> {
        let (leader, follower) = (&world.replicas[r], &world.replicas[1 - r]);
        let term = leader.disk.term;
        (leader.leads && world.is_connected() && !self.is_fenced(follower)).then_some(())?;
        (term >= follower.disk.term && term >= follower.min_term()).then_some(())?;
        let disk = leader.disk.clone();
        let follower = &mut world.replicas[1 - r];
        follower.step_down();
        follower.disk = disk;
        world.commit(r);
        world.replicas[r].has_lease = true;
        Some(())
    }

    fn change_voters(world: &mut World, r: usize, voters: Voters) -> Option<()> {
        let leader = &world.replicas[r];
        let (index, old, new) = leader.disk.membership();
        (leader.committed > index).then_some(())?;
        if old == new {
            (voters != old).then_some(())?;
            spend(&mut world.budget.membership_changes)?;
            world.append(r, Payload::Membership(old, voters));
        } else {
            (voters == new).then_some(())?;
            world.append(r, Payload::Membership(new, new));
        }
        Some(())
    }

    fn fence(&self, replica: &mut Replica) {
        let (term, was_leader) = (replica.disk.term + 1, replica.committed > 0);
        if self.has(Rule::Fence) {
            replica.step_down();
            (replica.disk.term, replica.disk.term_has_leader) = (term, false);
        }
        replica.fence = Some(Fence {
            term,
            was_leader,
            last: replica.disk.last(),
            membership_term: replica.disk.log[replica.disk.membership().0].0,
            voter_sets: replica.disk.voter_sets(),
            members: BTreeSet::new(),
        });
    }

    fn settle(world: &mut World, r: usize) -> Option<()> {
        let replica = &mut world.replicas[r];
        let fence = replica.fence.take()?;
        replica.is_requesting = false;
        if replica
            .failover
            .is_some_and(|f| is_granted(disk_id(r), &fence, &f))
        {
            let term = replica.disk.term.max(fence.term) + 1;
            replica.disk.log.truncate(fence.last.1 as usize + 1);
            replica
                .disk
                .log
                .push((term, Payload::Membership(1 << r, 1 << r)));
            world.lead(r, term + 1);
        }
        Some(())
    }

    /// The step after the fence: the lease check, and the request.
    fn request(&self, world: &mut World, r: usize, fence: &Fence) {
        let has_lease = world.replicas[1 - r].has_lease && self.has(Rule::Lease);
        let replica = &mut world.replicas[r];
        if !may_request(disk_id(r), fence, |_| has_lease) {
            replica.fence = None;
            return;
        }
        (replica.last_request, replica.is_requesting) = (replica.last_request + 1, true);
        let request = FailoverRequest {
            disk: disk_id(r),
            start: replica.start,
            lineage: replica.lineage,
            number: replica.last_request,
            partitions: vec![PartitionFence {
                topic: TOPIC,
                partition: 0,
                generation: 0,
                term: fence.term,
                last: fence.last,
                membership_term: fence.membership_term,
            }],
        };
        world.requests.push((request, false));
    }

    fn run_rules(&self, world: &mut World, r: usize) -> Option<()> {
        let replica = &world.replicas[r];
        if replica.is_requesting {
            let own = (disk_id(r), replica.start, replica.last_request);
            let mut requests = world.requests.iter();
            requests.find(|(q, decided)| *decided && (q.disk, q.start, q.number) == own)?;
            world.replicas[r].failover = world.failover();
            return Self::settle(world, r);
        }
        if let Some(fence) = replica.fence.clone() {
            self.request(world, r, &fence);
            return Some(());
        }
        let disk = &replica.disk;
        let state = ReplicaState {
            disk: disk_id(r),
            term: disk.term,
            promised_term: if disk.term_has_leader { 0 } else { disk.term },
            last: disk.last(),
            voter_sets: &disk.voter_sets(),
            leads: replica.leads,
            serving: replica.committed > 0,
            intact: true,
            pairing: match self.has(Rule::Pairing) {
                true => replica.pairing,
                false => Pairing::Paired,
            },
            holds: &|entry| disk.holds(entry) || !self.has(Rule::LastEntry),
        };
        let cluster = ClusterFacts {
            // The broker's view of the setting may lag, so only the controller's counts.
            permitted: true,
            failover: replica.failover,
            has_controller: true,
            is_suspect: &|_| true,
        };
        match next_action(&state, &cluster) {
            Action::None | Action::Wait(_) => return None,
            Action::AskLeader => {
                let leader = &world.replicas[1 - r];
                (world.is_connected() && leader.committed > 0).then_some(())?;
                world.replicas[r].pairing = Pairing::CatchingUp(leader.disk.last());
            }
            Action::MarkPaired => world.replicas[r].pairing = Pairing::Paired,
            Action::Request => {
                spend(&mut world.budget.fences)?;
                self.fence(&mut world.replicas[r]);
            }
            Action::ContinueAlone | Action::StepDown => {
                self.fence(&mut world.replicas[r]);
                Self::settle(world, r)?;
            }
        }
        Some(())
    }

    fn decide(&self, world: &mut World, nth: usize) {
        let request = world.requests[nth].0.clone();
        let sender = &world.replicas[request.disk as usize - 1];
        let requester = Requester {
            registered_start: if self.has(Rule::StartCounter) {
                sender.start
            } else {
                request.start
            },
            lineage: if self.has(Rule::Lineage) {
                world.lineage
            } else {
                request.lineage
            },
        };
        world
            .failovers
            .decide(&request, requester, |_| world.permitted);
        world.requests[nth].1 = true;
    }

    fn end_failover(world: &mut World, r: usize) -> Option<()> {
        let leader = &world.replicas[r];
        let (failover, (index, old, new)) = (leader.failover?, leader.disk.membership());
        let is_restored = (old, new) == (BOTH, BOTH) && leader.committed > index;
        (is_restored && leader.disk.term >= failover.term).then_some(())?;
        world.failovers.end(&FailoverEnd {
            topic: TOPIC,
            partition: 0,
            term: failover.term,
            index: index as u64,
        });
        Some(())
    }

    fn restore_disk(world: &mut World) -> Option<()> {
        let (r, copy) = world.disk_copy.take()?;
        // The documented risk: a copy of the only replica, taken and restored during one failover.
        let is_sole_copy =
            |f: Failover| f.survivor == disk_id(r) && f.ended_at.is_none() && copy.term >= f.term;
        (!world.failover().is_some_and(is_sole_copy)).then_some(())?;
        world.replicas[r].disk = copy;
        world.restart(r);
        Some(())
    }

    fn apply(&self, world: &mut World, event: Event) -> Option<()> {
        match event {
            Event::Write(r) => {
                (world.replicas[r].committed > 0).then_some(())?;
                spend(&mut world.budget.writes)?;
                world.append(r, Payload::Record(world.budget.writes));
            }
            Event::Replicate(r) => self.replicate(world, r)?,
            Event::Elect(r) => self.elect(world, r)?,
            Event::ChangeVoters(r, voters) => Self::change_voters(world, r, voters)?,
            Event::ExpireLease(r) => world.replicas[r]
                .has_lease
                .then(|| world.replicas[r].has_lease = false)?,
            Event::RunRules(r) => self.run_rules(world, r)?,
            Event::ReadMetadata(r) => {
                (world.replicas[r].lineage == world.lineage).then_some(())?;
                world.replicas[r].failover = world.failover();
            }
            Event::EndFailover(r) => Self::end_failover(world, r)?,
            Event::Decide(nth) => self.decide(world, nth),
            Event::Restart(r) => {
                spend(&mut world.budget.restarts)?;
                world.restart(r);
            }
            Event::CopyDisk(r) => {
                spend(&mut world.budget.disk_copies)?;
                world.disk_copy = Some((r, world.replicas[r].disk.clone()));
            }
            Event::RestoreDisk => Self::restore_disk(world)?,
            Event::TruncateLog(r) => {
                spend(&mut world.budget.truncations)?;
                let (failover, log) = (world.failover()?, &mut world.replicas[r].disk.log);
                let is_pending = log.last().is_some_and(|(term, _)| *term < failover.term);
                (failover.survivor == disk_id(r) && is_pending && log.len() > 2)
                    .then(|| log.pop())?;
                world.restart(r);
            }
            Event::LoseMetadata => {
                spend(&mut world.budget.metadata_losses)?;
                (world.failovers, world.lineage) = (Failovers::default(), world.lineage + 1);
            }
            Event::ToggleSetting => {
                spend(&mut world.budget.setting_changes)?;
                world.permitted = !world.permitted;
            }
        }
        Some(())
    }
}

pub(super) const NO_LOSS: &str = "no acknowledged record is lost";
pub(super) const NO_STALE_READ: &str = "no read is stale";
const FAILS_OVER: &str = "a replica acknowledges a record alone";

impl Model for TwoReplicas {
    type State = World;
    type Action = Event;

    fn init_states(&self) -> Vec<World> {
        let replica = |leads: bool| Replica {
            disk: Disk {
                log: vec![(0, Payload::Membership(BOTH, BOTH)), (1, Payload::Blank)],
                term: 1,
                term_has_leader: true,
            },
            start: 1,
            lineage: 0,
            leads,
            committed: if leads { 2 } else { 0 },
            has_lease: leads,
            pairing: Pairing::Paired,
            fence: None,
            last_request: 0,
            is_requesting: false,
            failover: None,
        };
        vec![World {
            replicas: [replica(true), replica(false)],
            failovers: Failovers::default(),
            lineage: 0,
            permitted: true,
            requests: Vec::new(),
            disk_copy: None,
            acknowledged: BTreeSet::new(),
            has_lost_data: false,
            budget: self.budget,
        }]
    }

    fn actions(&self, world: &World, events: &mut Vec<Event>) {
        let budget = &world.budget;
        for (r, replica) in world.replicas.iter().enumerate() {
            let is_serving = replica.committed > 0;
            let enabled = [
                (Event::RunRules(r), true),
                (Event::Write(r), is_serving && budget.writes > 0),
                (Event::Replicate(r), replica.leads),
                (Event::Elect(r), !replica.leads && budget.elections > 0),
                (Event::ChangeVoters(r, BOTH), is_serving),
                // Restoring a copy of an only replica loses records with or without failover.
                (
                    Event::ChangeVoters(r, 1 << r),
                    is_serving && self.budget.disk_copies == 0,
                ),
                (Event::ExpireLease(r), replica.has_lease),
                (Event::ReadMetadata(r), replica.failover != world.failover()),
                (
                    Event::EndFailover(r),
                    is_serving && replica.failover.is_some(),
                ),
                (Event::Restart(r), budget.restarts > 0),
                (Event::CopyDisk(r), budget.disk_copies > 0),
                (Event::TruncateLog(r), budget.truncations > 0),
            ];
            events.extend(
                enabled
                    .into_iter()
                    .filter_map(|(event, on)| on.then_some(event)),
            );
        }
        events.extend((0..world.requests.len()).map(Event::Decide));
        events.extend(world.disk_copy.is_some().then_some(Event::RestoreDisk));
        events.extend((budget.metadata_losses > 0).then_some(Event::LoseMetadata));
        events.extend((budget.setting_changes > 0).then_some(Event::ToggleSetting));
    }

    fn next_state(&self, world: &World, event: Event) -> Option<World> {
        let mut next = world.clone();
        self.apply(&mut next, event)?;
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_LOSS, |_, world: &World| !world.has_lost_data),
            Property::always(NO_STALE_READ, |_, world: &World| !world.serves_stale_data()),
            Property::sometimes(FAILS_OVER, |_, world: &World| {
                let is_on_one_disk = world.replicas.iter().any(|r| world.lacks_records(r));
                is_on_one_disk && world.failover().is_some()
            }),
        ]
    }
}
