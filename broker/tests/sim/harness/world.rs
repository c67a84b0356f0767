//! The world: one clock, one queue of events, the brokers and their clients. A step is a millisecond.
//!
//! A message arrives in a later step than it was sent in, so no broker's step depends on another's.

use super::broker::Broker;
use super::clients::{Connection, LastAck, SentRequest};
use super::counts::Installs;
use super::failovers::TwoReplicas;
use super::faults::Fault;
use super::injected_bugs::InjectedBug;
use super::logs::CapturedLog;
use super::net::{BROKERS_MAX, Net, OutgoingMessage, Target};
use super::observer::ObservedState;
use super::process::Inbound;
use super::requests::{ClientId, Response};
use super::rng::Rng;
use super::topics::{PARTITIONS, PartitionTable, partition_key, standard_topic};
use super::trace::Trace;
use super::{BROKERS, FAULTS_END_MS, TIMEOUT_MS};
use crate::invariants::Invariants;
use crate::workloads::producer::Producer;
use crate::workloads::reader::Reader;
use logd::cluster::{ClusterState, TopicRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const CLIENT_TICK_MS: u64 = 5;

pub enum Event {
    Arrives(Target, Inbound),
    /// A caller learns that its request or the answer was lost.
    LossReported(u64),
    RequestArrives(u64),
    RequestEnds(u64, Option<Response>),
    Restart {
        broker: usize,
    },
    Fault,
    FaultBegins(Fault),
    FaultEnds(Fault),
}

pub struct World {
    pub now: u64,
    pub rng: Rng,
    pub trace: Trace,
    pub brokers: Vec<Broker>,
    pub net: Net,
    pub invariants: Invariants,
    pub bug: InjectedBug,
    /// What [`World::begin`] creates.
    pub topics: Vec<TopicRecord>,
    pub partitions: PartitionTable,
    pub producers: Vec<Producer>,
    pub readers: Vec<Reader>,
    pub requests: BTreeMap<u64, SentRequest>,
    /// The responses to [`World::send`]; `None` for a timeout.
    pub responses: Vec<(u64, Option<Response>)>,
    /// Since when each broker has been isolated.
    pub cut_off_since: [Option<u64>; BROKERS_MAX],
    /// No random faults occur, and producers only trickle.
    pub is_fault_free: bool,
    /// Producers keep their full rate even without faults.
    pub keeps_traffic: bool,
    /// Brokers learn each other's disk usage.
    pub has_load_reports: bool,
    /// The scenario chooses the faults.
    pub has_scripted_faults: bool,
    /// The scenario has its own clients and checks.
    pub is_unobserved: bool,
    /// Every partition stays on the data brokers of the standard cluster.
    pub has_fixed_replicas: bool,
    /// The replicas that a fault has corrupted at some time, by broker and partition.
    pub corrupted: BTreeSet<(usize, u32)>,
    pub(super) two_replicas: Option<TwoReplicas>,
    pub(super) healed_at: u64,
    pub(super) last_acks: BTreeMap<u32, LastAck>,
    pub(super) connections: BTreeMap<(ClientId, usize), Connection>,
    pub(super) observed: ObservedState,
    pub(super) installs: Installs,
    pub(super) lost_transfers: u64,
    pub(super) log: CapturedLog,
    /// By the time at which they are due.
    events: BTreeMap<u64, Vec<Event>>,
    last_id: u64,
}

impl World {
    /// The standard cluster: three brokers, and three topics with two producers and two readers each.
    pub fn new(seed: u64) -> Self {
        let mut world = Self::empty(seed);
        world.has_fixed_replicas = true;
        for _ in 0..BROKERS {
            world.add_broker();
        }
        for partition in 0..PARTITIONS {
            world.topics.push(standard_topic(partition));
            world.track(partition, partition_key(partition), 2);
        }
        world
    }

    pub fn empty(seed: u64) -> Self {
        logd::raft::seed_randomness(seed);
        let mut rng = Rng::new(seed);
        Self {
            now: 0,
            trace: Trace::default(),
            brokers: Vec::new(),
            net: Net::new(rng.fork()),
            invariants: Invariants::default(),
            bug: InjectedBug::None,
            topics: Vec::new(),
            partitions: PartitionTable::default(),
            producers: Vec::new(),
            readers: Vec::new(),
            requests: BTreeMap::new(),
            responses: Vec::new(),
            cut_off_since: Default::default(),
            is_fault_free: false,
            keeps_traffic: false,
            has_load_reports: false,
            has_scripted_faults: false,
            is_unobserved: false,
            has_fixed_replicas: false,
            corrupted: BTreeSet::new(),
            two_replicas: None,
            healed_at: 0,
            last_acks: BTreeMap::new(),
            connections: BTreeMap::new(),
            observed: ObservedState::default(),
            installs: Installs::default(),
            lost_transfers: 0,
            log: CapturedLog::start(),
            events: BTreeMap::new(),
            last_id: 0,
            rng,
        }
    }

    /// Adds a machine, and does not start its broker.
    pub fn add_broker(&mut self) -> &mut Broker {
        let number = self.brokers.len();
        self.brokers.push(Broker::new(
            number,
            self.partitions.clone(),
            self.rng.fork(),
        ));
        &mut self.brokers[number]
    }

    /// The newest metadata of the running brokers.
    pub fn metadata(&self) -> Arc<ClusterState> {
        let views = self
            .brokers
            .iter()
            .filter_map(|broker| Some(broker.member()?.cluster.view()));
        views.max_by_key(|state| state.applied).unwrap_or_default()
    }

    pub fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub fn schedule(&mut self, after_ms: u64, event: Event) {
        self.events
            .entry(self.now + after_ms.max(1))
            .or_default()
            .push(event);
    }

    /// # Errors
    /// The first violation of an invariant.
    pub fn step(&mut self) -> Result<(), String> {
        self.now += 1;
        self.trace.now = self.now;
        if let Some(events) = self.events.remove(&self.now) {
            events
                .into_iter()
                .try_for_each(|event| self.handle(event))?;
        }
        for number in 0..self.brokers.len() {
            if self.brokers[number].step(self.now) {
                self.collect_output(number)?;
                self.follow_failovers(number);
                self.reap(number);
            }
        }
        if self.has_load_reports {
            self.report_load();
        }
        if self.is_unobserved || !self.now.is_multiple_of(CLIENT_TICK_MS) {
            return Ok(());
        }
        self.run_clients();
        self.forge()?;
        self.observe()
    }

    /// The standard run: random faults, and then convergence.
    pub fn run(&mut self) -> Result<(), String> {
        self.begin()?;
        self.advance(FAULTS_END_MS - self.now)?;
        self.heal();
        self.settle()
    }

    pub fn advance(&mut self, ms: u64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step())
    }

    pub fn step_until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = self.now + TIMEOUT_MS;
        while !is_done(self) {
            if self.now > deadline {
                return Err(format!("timed out waiting for {what}"));
            }
            self.step()?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Arrives(to, inbound) => self.deliver(to, inbound),
            Event::LossReported(call) => self.report_loss(call),
            Event::RequestArrives(op) => self.deliver_request(op),
            Event::RequestEnds(op, response) => self.end_request(op, response)?,
            Event::Restart { broker } => self.restart(broker)?,
            Event::Fault => self.next_fault(),
            Event::FaultBegins(_) if self.is_fault_free => {}
            Event::FaultBegins(fault) => self.inject(fault),
            Event::FaultEnds(fault) => self.end_fault(fault),
        }
        Ok(())
    }

    fn collect_output(&mut self, broker: usize) -> Result<(), String> {
        self.log.drain(broker, &mut self.trace)?;
        for outgoing in self.brokers[broker].outbox.take() {
            match outgoing {
                OutgoingMessage::Call {
                    to,
                    message,
                    on_answer,
                } => self.send_call(broker, to, message, on_answer),
                OutgoingMessage::Answer { call, answer } => self.send_answer(call, answer),
                OutgoingMessage::Response { op, response } => self.send_response(op, response)?,
            }
        }
        Ok(())
    }
}
