//! Each seed draws a cluster, its settings, its lasting limits, and a history of operations and faults.
//!
//! A seed uses only a random subset of the operations, so that those few meet each other more often (swarm testing).

use crate::harness::TIMEOUT_MS;
use crate::harness::broker::NEXT_BUILD;
use crate::harness::faults::Fault;
use crate::harness::progress::{SpaceMonitor, WriteMonitor};
use crate::harness::rng::Rng;
use crate::harness::seeds::{EventCounts, assert_reproducible, run_until_covered, seeds};
use crate::harness::world::{Event, World};
use crate::workloads::limits::{Limits, enlarge_crowded_disks};
use crate::workloads::operator::{
    AdminRequest, CREATE_TOPIC, HOLD_LEVEL, Operator, REASSIGN, REQUESTS,
};
use crate::workloads::rack_consumers::RackConsumers;
use crate::workloads::settings::{self, PRODUCER_EXPIRATION};
use logd::cluster::{BUILD, FeatureLevel};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

const OPERATIONS: usize = 20;
const POLL_INTERVAL_MS: u64 = 50;
/// More than twice the length of any run.
const RUN_MS_MAX: i64 = 600_000;
const YEAR_MS: i64 = 365 * 86_400_000;
const PROGRESS_INTERVAL_MS: u64 = 250;
/// A copy has the time to fill a disk before the operator enlarges it.
const ENLARGE_INTERVAL_MS: u64 = 5_000;
const ENLARGED_DISKS: &str = "enlarged disks";
const LATE_COPIES: &str = "copies that outlast the faults";

/// Work on the machines. It returns whether it was possible.
type Maintenance = (&'static str, fn(&mut Scenario) -> Result<bool, String>);

const MAINTENANCE: [Maintenance; 5] = [
    ("added brokers", Scenario::add_broker),
    ("replaced disks", Scenario::replace_disk),
    ("upgrades", Scenario::upgrade),
    ("clock steps", Scenario::step_clock),
    ("cluster restarts", Scenario::restart_cluster),
];

#[derive(Clone, Copy)]
enum Operation {
    Request(AdminRequest),
    Maintenance(Maintenance),
}

struct Scenario {
    world: World,
    rng: Rng,
    operator: Operator,
    limits: Limits,
    space: SpaceMonitor,
    follower_reads: u64,
    /// The static settings that all brokers share.
    shared: [(&'static str, String); 2],
    /// A clock step expires no producer in a run that checks for duplicates.
    clock_error_ms_max: i64,
    done: BTreeMap<&'static str, u64>,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let mut world = World::empty(seed);
        let mut rng = world.rng.fork();
        let brokers = rng.pick(&[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3, 3, 3, 4, 4, 4, 5, 5, 6, 7]);
        let has_witness = brokers > 1 && rng.chance(200);
        let build = if rng.chance(300) { BUILD } else { NEXT_BUILD };
        let held_at = if rng.chance(100) { BUILD.number() } else { 0 };
        let shortest = if rng.chance(200) {
            1
        } else {
            rng.pick(&[RUN_MS_MAX, 86_400_000])
        };
        let expiration_ms = settings::number(&mut rng, shortest, i32::MAX.into());
        let producers_expire = expiration_ms < RUN_MS_MAX;
        if producers_expire {
            world.invariants.allow_duplicates();
        }
        let limits = Limits::draw(&mut rng);
        limits.apply(&mut world);
        let mut this = Self {
            world,
            operator: Operator::new(rng.fork(), producers_expire, limits.learner_throttle),
            limits,
            space: SpaceMonitor::default(),
            follower_reads: 0,
            shared: [
                ("node.feature_level_max", held_at.to_string()),
                (PRODUCER_EXPIRATION, expiration_ms.to_string()),
            ],
            clock_error_ms_max: if producers_expire {
                YEAR_MS
            } else {
                expiration_ms / 4
            },
            done: MAINTENANCE
                .iter()
                .map(|(name, _)| *name)
                .chain([ENLARGED_DISKS, LATE_COPIES])
                .map(|name| (name, 0))
                .collect(),
            rng,
        };
        (0..brokers).for_each(|number| this.install_broker(build, has_witness && number == 1));
        this
    }

    fn install_broker(&mut self, build: FeatureLevel, is_witness: bool) {
        let broker = self.world.add_broker();
        settings::configure(&mut self.rng, broker);
        self.limits.configure(&mut self.rng, broker);
        broker.settings.extend(self.shared.clone());
        broker
            .settings
            .extend(is_witness.then(|| ("node.role", "witness".into())));
        broker.build = build;
        let broker = self.world.brokers.last().expect("the new broker");
        self.world.trace.detail(|| {
            format!(
                "{} has build {build}, {:?}, {:?}",
                broker.number, broker.settings, broker.disk_options
            )
        });
        self.world.schedule(
            self.rng.range(1..300),
            Event::Restart {
                broker: broker.number,
            },
        );
    }

    fn run(&mut self) -> Result<(), String> {
        let mut operations = REQUESTS.map(Operation::Request).to_vec();
        operations.extend(MAINTENANCE.map(Operation::Maintenance));
        operations.retain(|_| self.rng.chance(500));
        operations.push(Operation::Request(CREATE_TOPIC));
        let fault_rate = self.rng.pick(&[50, 200, 400]);
        // The bootstrap has its faults too.
        while self.rng.chance(fault_rate) {
            self.pause()?;
            self.inject_fault();
        }
        self.world.step_until("the bootstrap", |world| {
            world.now.is_multiple_of(POLL_INTERVAL_MS)
                && world.brokers.iter().all(|broker| broker.is_ready())
        })?;
        self.operator.poll(&mut self.world)?;
        for number in 0..OPERATIONS {
            match self.rng.pick(&operations) {
                _ if number < 2 => drop(self.operator.send(&mut self.world, CREATE_TOPIC)),
                Operation::Request(request) => drop(self.operator.send(&mut self.world, request)),
                Operation::Maintenance((name, work)) => {
                    *self.done.entry(name).or_default() += u64::from(work(self)?)
                }
            }
            self.pause()?;
            if self.rng.chance(fault_rate) {
                self.inject_fault();
            }
        }
        self.converge()?;
        self.read_without_writes()
    }

    /// The last records are written, and then a broker crashes. No further write tells a follower what is committed.
    fn read_without_writes(&mut self) -> Result<(), String> {
        let mut consumers = RackConsumers::default();
        consumers.check(&self.world)?;
        self.world.is_fault_free = true;
        self.world.keeps_traffic = true;
        self.world.advance(500)?;
        let producers = std::mem::take(&mut self.world.producers);
        self.world.advance(self.rng.range(0..1_500))?;
        let broker = self.rng.index(self.world.brokers.len());
        self.world.inject(
            self.rng
                .pick(&[Fault::Kill { broker }, Fault::PowerCut { broker }]),
        );
        self.world.step_until("the restart", |world| {
            world.now.is_multiple_of(POLL_INTERVAL_MS) && world.check_brokers().is_ok()
        })?;
        let deadline = self.world.now + TIMEOUT_MS;
        while !consumers.have_read_all(&self.world) {
            if self.world.now > deadline {
                return Err("an idle partition has no leader".into());
            }
            self.world.advance(POLL_INTERVAL_MS)?;
            consumers.check(&self.world)?;
        }
        self.world.producers = producers;
        self.follower_reads += consumers.follower_reads;
        Ok(())
    }

    fn pause(&mut self) -> Result<(), String> {
        let longest = self.rng.pick(&[20, 500, 2_000]);
        let ms = self.rng.range(0..longest);
        self.world.advance(ms % POLL_INTERVAL_MS)?;
        self.run_for(ms)
    }

    /// Runs for the whole poll intervals in `ms`.
    fn run_for(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / POLL_INTERVAL_MS).try_for_each(|_| {
            self.world.advance(POLL_INTERVAL_MS)?;
            self.space.check(&self.world)?;
            self.operator.poll(&mut self.world)
        })
    }

    fn inject_fault(&mut self) {
        self.world
            .inject(Fault::draw(&mut self.rng, self.world.brokers.len()));
    }

    fn converge(&mut self) -> Result<(), String> {
        self.world.heal();
        self.finish_under_traffic()?;
        self.world.settle_with(|world| {
            enlarge_crowded_disks(world);
            self.operator.clean_up(world)
        })?;
        self.world.is_fault_free = false;
        self.operator.check_promises()
    }

    /// The faults have ended, but neither the limits nor the traffic.
    fn finish_under_traffic(&mut self) -> Result<(), String> {
        self.world.keeps_traffic = true;
        self.run_until(|this| {
            let is_clean = this.operator.clean_up(&mut this.world)?;
            let broken = this.world.check_brokers().err().map(|why| why.to_string());
            Ok(broken.or((!is_clean).then(|| "a request does not end".into())))
        })?;
        // Faults and leader changes can hide a copy that would never end by itself.
        if self.world.brokers.len() > 1 && self.operator.send(&mut self.world, REASSIGN) {
            self.run_until(|this| {
                let is_clean = this.operator.clean_up(&mut this.world)?;
                Ok((!is_clean).then(|| "the reassignment gets no response".into()))
            })?;
        }
        let (state, is_copying) = (
            self.world.metadata(),
            self.world.unfinished_copy().is_some(),
        );
        *self.done.entry(LATE_COPIES).or_default() += u64::from(is_copying);
        // The metadata quorum must survive the outage.
        if is_copying
            && state.brokers.len() > 3
            && state.lifecycles.is_empty()
            && self.rng.chance(500)
        {
            let broker = self.rng.index(self.world.brokers.len());
            self.world.trace.log(format_args!("-- {broker} stays down"));
            self.world.kill(broker);
            self.run_until(|this| Ok(this.world.unfinished_copy()))?;
            self.world.restart(broker)?;
        }
        self.run_until(|this| {
            this.operator.clean_up(&mut this.world)?;
            Ok(this
                .world
                .unfinished_copy()
                .or_else(|| this.world.unfinished_operation()))
        })?;
        self.world.keeps_traffic = false;
        Ok(())
    }

    /// Runs until `unfinished` names nothing. Meanwhile, healthy partitions must take writes, and serve them in every rack.
    fn run_until(
        &mut self,
        unfinished: fn(&mut Self) -> Result<Option<String>, String>,
    ) -> Result<(), String> {
        let timeout_ms = TIMEOUT_MS + self.limits.copy_time_ms(&self.world);
        let (deadline, mut writes) = (self.world.now + timeout_ms, WriteMonitor::default());
        let mut consumers = RackConsumers::default();
        while let Some(why) = unfinished(self)? {
            if self.world.now > deadline {
                return Err(format!(
                    "no progress under traffic in {timeout_ms} ms: {why}"
                ));
            }
            if self.world.now % ENLARGE_INTERVAL_MS < PROGRESS_INTERVAL_MS {
                *self.done.entry(ENLARGED_DISKS).or_default() +=
                    enlarge_crowded_disks(&mut self.world);
            }
            self.run_for(PROGRESS_INTERVAL_MS)?;
            writes.check(&self.world)?;
            consumers.check(&self.world)?;
        }
        self.follower_reads += consumers.follower_reads;
        Ok(())
    }

    fn add_broker(&mut self) -> Result<bool, String> {
        let is_possible = self.done["added brokers"] == 0;
        if is_possible {
            self.install_broker(NEXT_BUILD, false);
        }
        Ok(is_possible)
    }

    /// Waits for a healthy cluster first, as the manual says. A partition without a majority elsewhere is lost.
    fn replace_disk(&mut self) -> Result<bool, String> {
        if self.world.brokers.len() < 3 || self.done["replaced disks"] > 0 {
            return Ok(false);
        }
        self.converge()?;
        self.limits.scale_throttle(&self.world);
        self.operator.converge_at(self.limits.learner_throttle);
        let (state, broker) = (
            self.operator.state.clone(),
            self.rng.index(self.world.brokers.len()),
        );
        let Some(node) = state
            .node_of(self.world.brokers[broker].disk_id)
            .filter(|_| state.brokers.len() >= 3)
        else {
            return Ok(false);
        };
        let lost = state.topics.values().filter(|topic| {
            topic
                .partitions
                .iter()
                .any(|replicas| replicas.contains(&node) && replicas.len() < 3)
        });
        self.operator.lost_topics.extend(lost.map(|topic| topic.id));
        self.operator.follow_metadata(&mut self.world);
        self.world
            .trace
            .log(format_args!("-- {broker} gets a new disk"));
        self.world.inject(Fault::PowerCut { broker });
        self.world.brokers[broker].replace_disk();
        Ok(true)
    }

    /// A rolling upgrade, often under a hold of the feature level.
    fn upgrade(&mut self) -> Result<bool, String> {
        let old: Vec<_> = self
            .world
            .brokers
            .iter()
            .filter(|broker| broker.build < NEXT_BUILD)
            .map(|broker| broker.number)
            .collect();
        if !old.is_empty() && self.rng.chance(500) {
            self.operator.send(&mut self.world, HOLD_LEVEL);
        }
        for &broker in &old {
            self.pause()?;
            self.world.brokers[broker].build = NEXT_BUILD;
            self.world.inject(Fault::Stop { broker });
        }
        Ok(!old.is_empty())
    }

    fn step_clock(&mut self) -> Result<bool, String> {
        let broker = self.rng.index(self.world.brokers.len());
        let offset_ms =
            settings::number(&mut self.rng, 0, self.clock_error_ms_max) * self.rng.pick(&[-1, 1]);
        self.world.trace.log(format_args!(
            "-- the clock of {broker} is off by {offset_ms} ms"
        ));
        self.world.brokers[broker].clock_offset_ms = offset_ms;
        Ok(true)
    }

    fn restart_cluster(&mut self) -> Result<bool, String> {
        if !self.world.brokers.iter().any(|broker| broker.is_ready()) {
            return Ok(false);
        }
        let way = self.rng.index(3);
        for broker in 0..self.world.brokers.len() {
            self.world.inject(
                [
                    Fault::Stop { broker },
                    Fault::Kill { broker },
                    Fault::PowerCut { broker },
                ][way],
            );
            self.world
                .schedule(self.rng.range(50..1_000), Event::Restart { broker });
        }
        self.world.advance(1_500).map(|()| true)
    }

    fn events(self) -> EventCounts {
        let (counts, state) = (self.world.counts(), &self.operator.state);
        let is_held = state
            .brokers
            .values()
            .all(|broker| broker.features > state.features);
        let mut events = vec![
            ("acknowledged batches", counts.acked),
            ("follower reads", self.follower_reads),
            ("feature level rises", counts.raised),
            ("runs that end at a held feature level", is_held.into()),
            ("decommissioned brokers", state.removed.len() as u64),
            (
                "syncfs calls",
                self.world
                    .brokers
                    .iter()
                    .map(|broker| broker.syncfs_calls.load(Ordering::Relaxed))
                    .sum(),
            ),
            ("simulated seconds", self.world.now / 1_000),
        ];
        events.extend(self.done.into_iter().chain(self.operator.successes));
        events
    }
}

#[test]
fn good_clusters_stay_safe_and_converge() {
    run_until_covered(20, &|seed| {
        let mut scenario = Scenario::new(seed);
        scenario
            .run()
            .map_err(|why| scenario.world.trace.explain(&why))?;
        Ok(scenario.events())
    });
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in seeds(3) {
        assert_reproducible(seed, &|seed| {
            let mut scenario = Scenario::new(seed);
            scenario.world.trace.is_detailed = true;
            let result = scenario.run();
            format!("{}{result:?}", scenario.world.trace.text)
        });
    }
}
