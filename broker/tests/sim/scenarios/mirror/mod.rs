//! A mirror's log under random faults: it copies a generated source, and is promoted while one broker has stale metadata.
//!
//! The real fetcher needs sockets, so `calls` stands in for it, with overlapping, late and cancelled appends.

mod calls;
mod consumer;
mod source;

use crate::harness::rng::Rng;
use crate::harness::seeds::run_until_covered;
use crate::harness::topics::{COMPACTED, PARTITIONS, RETAINED, number_of};
use crate::harness::world::World;
use crate::harness::{BROKERS, DISKS, TIMEOUT_MS};
use calls::{Call, Coverage, History, Model};
use futures_util::FutureExt;
use logd::cluster::{MirrorState, MirrorTopic};
use logd::partition::{MirrorPhase, Partition};
use parking_lot::Mutex;
use source::Source;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

const TICK_MS: u64 = 10;

struct Scenario {
    world: World,
    rng: Rng,
    models: Vec<Arc<Model>>,
    /// What each broker's metadata says.
    phases: [MirrorPhase; BROKERS],
    /// The phases as of the last tick, for the calls.
    believed: [Arc<Mutex<MirrorPhase>>; BROKERS],
    /// The broker to which all leaders transfer their partitions.
    preferred_leader: Option<usize>,
    /// By partition: how far consumers read each replica from its log start.
    scan_ends: Vec<i64>,
    ignores_position: bool,
}

impl Scenario {
    fn new(seed: u64, ignores_position: bool) -> Self {
        let mut rng = Rng::new(!seed);
        let model = |_| {
            Arc::new(Model {
                source: Source::new(rng.fork()).into(),
                history: Default::default(),
            })
        };
        let mut world = World::new(seed);
        world.is_unobserved = true;
        // The metadata stays at the first phase. Each tick overrides it with what the broker is to believe.
        for topic in &mut world.topics {
            topic.mirror = Some(Box::new(MirrorTopic {
                link: String::new(),
                source_id: topic.id,
                state: MirrorState::Mirroring,
                created_ms: 0,
                settings: Default::default(),
                marks_offsets: false,
                first_offsets: Vec::new(),
                losses: Vec::new(),
            }));
        }
        Self {
            world,
            models: (0..PARTITIONS).map(model).collect(),
            rng,
            phases: [MirrorPhase::ReadOnly; BROKERS],
            believed: std::array::from_fn(|_| Arc::new(MirrorPhase::ReadOnly.into())),
            preferred_leader: None,
            scan_ends: vec![0; PARTITIONS as usize],
            ignores_position,
        }
    }

    fn run(&mut self) -> Result<(), String> {
        self.world.begin()?;
        self.inject_faults(14_000)?;
        let ends: Vec<_> = self
            .models
            .iter()
            .map(|model| model.source.lock().end)
            .collect();
        self.scan_to(&ends)?;

        let stale = self.rng.index(BROKERS);
        self.phases = [MirrorPhase::Prepared; BROKERS];
        self.world.is_fault_free = false;
        self.world.next_fault();
        let delay = self.rng.range(0..1_000);
        self.advance(delay)?;
        self.phases = [MirrorPhase::Promoted; BROKERS];
        self.phases[stale] = self
            .rng
            .pick(&[MirrorPhase::ReadOnly, MirrorPhase::Prepared]);
        self.inject_faults(5_000)?;
        self.preferred_leader = Some((stale + 1) % BROKERS);
        self.wait("a write", |_, history| !history.produced.is_empty())?;
        self.preferred_leader = Some(stale);
        self.wait("the stale leader's refusal", |_, history| {
            history.refused[stale]
        })?;
        let last_write =
            |model: &Arc<Model>| *model.history.lock().produced.last().expect("a write");
        self.scan_to(
            &self
                .models
                .iter()
                .map(|model| last_write(model) + 1)
                .collect::<Vec<_>>(),
        )
    }

    fn advance(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / TICK_MS).try_for_each(|_| self.tick())
    }

    fn inject_faults(&mut self, ms: u64) -> Result<(), String> {
        self.advance(ms)?;
        self.world.heal();
        Ok(())
    }

    /// Waits until every replica has served all that it has below these offsets, at both isolation levels.
    fn scan_to(&mut self, ends: &[i64]) -> Result<(), String> {
        self.wait("the catch-up", |index, history| {
            history.end.is_some() || history.mirrored >= ends[index]
        })?;
        self.scan_ends = ends.to_vec();
        self.wait("reads of all replicas", |index, history| {
            history
                .scanned
                .as_flattened()
                .iter()
                .all(|end| *end >= ends[index])
        })
    }

    fn wait(
        &mut self,
        what: &str,
        is_done: impl Fn(usize, &History) -> bool,
    ) -> Result<(), String> {
        let deadline = self.world.now + TIMEOUT_MS;
        for index in 0..self.models.len() {
            while !is_done(index, &self.models[index].history.lock()) {
                if self.world.now > deadline {
                    let offsets = self
                        .world
                        .brokers
                        .iter()
                        .map(|broker| Some(broker.partition(index as u32)?.offsets()));
                    return Err(format!(
                        "p{index}: timed out waiting for {what}: {:?}",
                        offsets.collect::<Vec<_>>()
                    ));
                }
                self.tick()?;
            }
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), String> {
        (0..TICK_MS).try_for_each(|_| self.world.step())?;
        for partition in 0..PARTITIONS {
            self.change_source(partition);
            for broker in 0..BROKERS {
                let host = &self.world.brokers[broker];
                if let Some(replica) = host
                    .partition(partition)
                    .filter(|_| !host.is_paused(self.world.now))
                {
                    *self.believed[broker].lock() = self.phases[broker];
                    replica.mirror().set_phase(Some(self.phases[broker]));
                    self.check_offsets(&replica)
                        .map_err(|why| format!("p{partition} on broker {broker}: {why}"))?;
                    self.start_call(broker, replica);
                }
            }
            if let Some(why) = self.models[partition as usize]
                .history
                .lock()
                .violation
                .take()
            {
                return Err(format!("p{partition} {why}"));
            }
        }
        Ok(())
    }

    fn change_source(&mut self, partition: u32) {
        let mut source = self.models[partition as usize].source.lock();
        let deletes = partition != COMPACTED
            && !self.world.is_fault_free
            && self.phases == [MirrorPhase::ReadOnly; BROKERS];
        match self.rng.range(0..1_000) {
            0 if deletes => source.delete_unread(),
            1..4 if deletes => source.keep_last(80),
            800.. => source.append(),
            _ => {}
        }
    }

    fn check_offsets(&self, replica: &Partition) -> Result<(), String> {
        let (partition, log) = (number_of(replica), replica.mirror());
        let model = &self.models[partition as usize];
        if let Some(why) = replica.raft().failure().filter(|_| !replica.is_damaged()) {
            return Err(format!("the Raft group has stopped: {why}"));
        }
        // The third partition has a retention limit of its own.
        if [RETAINED, COMPACTED].contains(&partition)
            && replica.offsets().log_start > model.source.lock().log_start
        {
            return Err("it has deleted records that the source has".into());
        }
        let (mut history, end) = (model.history.lock(), log.end_offset());
        let is_valid = match log.is_mirroring() {
            true => history.end.is_none_or(|agreed| end <= agreed),
            false => {
                *history.end.get_or_insert(end) == end
                    && end >= history.mirrored
                    && self.phases.contains(&MirrorPhase::Promoted)
            }
        };
        match is_valid {
            true => Ok(()),
            false => Err(format!(
                "the mirror ends at {end}, elsewhere at {:?}, and {} was acknowledged",
                history.end, history.mirrored
            )),
        }
    }

    fn start_call(&mut self, broker: usize, replica: Arc<Partition>) {
        let index = number_of(&replica) as usize;
        let model = self.models[index].clone();
        let writes = replica.leadership().serving || self.rng.chance(20);
        let at_random =
            (!self.world.is_fault_free && self.rng.chance(100)).then(|| self.rng.index(BROKERS));
        let successor = self
            .preferred_leader
            .or(at_random)
            .filter(|to| *to != broker);
        let call = Call {
            broker,
            replica: replica.clone(),
            model: model.clone(),
            rng: self.rng.fork(),
        };
        let mut task = match (self.rng.range(0..100), successor) {
            (0..20, _) if writes => call.mirror(self.ignores_position).boxed(),
            (20..25, _) if writes => call.produce().boxed(),
            (29, _) => call.consume(self.scan_ends[index]).boxed(),
            (30..33, Some(to)) if writes => Box::pin(async move {
                // A later call repeats it.
                let _ = call.replica.transfer_leadership(DISKS[to]).await;
                Ok(())
            }),
            _ => return,
        };
        // The reconciler resets the phase to the metadata's between two ticks. A real broker's never goes back from `Promoted`.
        let phase = self.believed[broker].clone();
        let task = poll_fn(move |context| {
            replica.mirror().set_phase(Some(*phase.lock()));
            task.poll_unpin(context)
        });
        let process = self.world.brokers[broker]
            .process
            .as_ref()
            .expect("it has a replica");
        process.runtime.spawn(async move {
            let outcome = AssertUnwindSafe(task).catch_unwind().await;
            if let Err(why) = outcome.unwrap_or_else(|_| Err("a panic".into())) {
                model.history.lock().violation = Some(format!("on broker {broker}: {why}"));
            }
        });
    }
}

fn run(seed: u64, ignores_position: bool) -> Result<BTreeSet<Coverage>, String> {
    let mut scenario = Scenario::new(seed, ignores_position);
    let verdict = scenario.run();
    let Scenario { world, models, .. } = scenario;
    verdict.map_err(|why| format!("at {} ms: {why}", world.now))?;
    let installed = (world.counts().installed > 0).then_some(Coverage::SnapshotInstalled);
    Ok(models
        .iter()
        .flat_map(|model| model.history.lock().coverage.clone())
        .chain(installed)
        .collect())
}

#[test]
fn a_good_mirror_equals_its_source_through_faults_and_promotion() {
    run_until_covered(1, &|seed| {
        let covered = run(seed, false)?;
        Ok(Coverage::ALL
            .map(|(event, name)| (name, u64::from(covered.contains(&event))))
            .to_vec())
    });
}

#[test]
fn a_rejected_proposal_that_becomes_a_gap_is_detected() {
    let why = run(1, true).unwrap_err();
    assert!(why.contains("differ from the source's"), "{why}");
}
