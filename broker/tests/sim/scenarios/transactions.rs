//! Transactions under faults: producers write to several partitions at once, and readers fetch what is committed.
//!
//! Their coordinator is played here: it decides once, and tells each partition until it has heard. A batch may arrive when its
//! transaction is long over, and the coordinator's word may come late.
//! Not here: the real coordinators (`coordinators`).

use crate::harness::requests::{Coordinator, Request, Response};
use crate::harness::rng::Rng;
use crate::harness::seeds::run_until_covered;
use crate::harness::topics::PARTITIONS;
use crate::harness::world::World;
use crate::harness::{BROKERS, FAULTS_END_MS, TIMEOUT_MS};
use logd::partition::{
    AppendError, MarkerRequest, ReadError, ReadFrom, ReadOutcome, ReadRequest, ServedBy, ValidBatch,
};
use logd_proto::record_batch::{BatchBuilder, BatchHeader, Records};
use std::collections::{BTreeMap, HashSet};

const PRODUCERS: usize = 3;

const BATCH_BYTES_MAX: usize = 64 << 10;

/// What is wrong on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TransactionBug {
    None,
    /// The coordinator counts markers as written without sending them.
    LosesAnEnd,
    /// Brokers show readers of committed data everything.
    ShowsAll,
}

/// A transaction: its producer and the epoch that is its own.
type Transaction = (i64, i16);

/// What everybody knows, as nobody but a simulation can.
#[derive(Default)]
struct Truth {
    /// Whether it commits. Those that are not in here are open.
    decided: BTreeMap<Transaction, bool>,
    /// By partition: where acknowledged batches are.
    written: BTreeMap<u32, BTreeMap<i64, Transaction>>,
}

/// A partition in a producer's transaction.
struct Place {
    batches_left: u64,
    next_sequence: i32,
    batch: Option<ValidBatch>,
    in_flight: Option<u64>,
    target: usize,
    next_at: u64,
    is_over: bool,
}

enum Phase {
    Idle,
    Writing { until: u64 },
    Ending { commits: bool },
}

pub struct TransactionalProducer {
    number: usize,
    pub epoch: i16,
    rng: Rng,
    pub coordinator: Coordinator,
    phase: Phase,
    places: BTreeMap<u32, Place>,
    next_at: u64,
}

impl TransactionalProducer {
    pub fn new(number: usize, rng: Rng) -> Self {
        Self {
            number,
            epoch: 0,
            rng,
            coordinator: Coordinator::default(),
            phase: Phase::Idle,
            places: BTreeMap::new(),
            next_at: 500,
        }
    }

    pub fn id(&self) -> i64 {
        500 + self.number as i64
    }

    fn advance_phase(&mut self, now: u64, truth: &mut Truth, goes_on: bool) {
        match self.phase {
            Phase::Idle if goes_on && now >= self.next_at => self.begin(now),
            Phase::Idle => {}
            Phase::Writing { until } => {
                let is_written = self.places.values().all(|place| place.batches_left == 0);
                if is_written || now > until {
                    let commits = is_written && !self.rng.chance(300);
                    // From here on it is so, whoever has heard.
                    truth.decided.insert((self.id(), self.epoch), commits);
                    self.coordinator.closes();
                    self.phase = Phase::Ending { commits };
                    for place in self.places.values_mut() {
                        place.in_flight = None;
                    }
                }
            }
            Phase::Ending { .. } if self.places.values().all(|place| place.is_over) => {
                self.phase = Phase::Idle;
                self.next_at = now + self.rng.range(1..150);
            }
            Phase::Ending { .. } => {}
        }
    }

    fn send_requests(&mut self, world: &mut World) {
        let partitions: Vec<u32> = self.places.keys().copied().collect();
        for partition in partitions {
            self.go_on_with(partition, world);
        }
    }

    pub fn begin(&mut self, now: u64) {
        self.epoch += 1;
        self.coordinator.opens(self.epoch);
        let until = now + self.rng.range(500..4_000);
        self.phase = Phase::Writing { until };
        self.places.clear();
        let always = self.rng.range(0..u64::from(PARTITIONS)) as u32;
        for partition in 0..PARTITIONS {
            if partition == always || self.rng.chance(500) {
                let place = Place {
                    batches_left: self.rng.range(1..4),
                    next_sequence: 0,
                    batch: None,
                    in_flight: None,
                    target: self.rng.index(BROKERS),
                    next_at: now,
                    is_over: false,
                };
                self.places.insert(partition, place);
            }
        }
    }

    pub fn ending(&self, commits: bool) -> MarkerRequest {
        MarkerRequest {
            producer_id: self.id(),
            epoch: self.epoch + 1,
            bumps_epoch: true,
            commits,
            coordinator_epoch: 1,
            transaction_number: self.epoch as u64,
            first_offset: None,
            timestamp: 0,
        }
    }

    fn go_on_with(&mut self, partition: u32, world: &mut World) {
        let transaction = (self.id(), self.epoch);
        let ending = match self.phase {
            Phase::Ending { commits } => Some(self.ending(commits)),
            _ => None,
        };
        let writes = matches!(self.phase, Phase::Writing { .. });
        let Some(place) = self.places.get_mut(&partition) else {
            return;
        };
        if place.in_flight.is_some() || world.now < place.next_at {
            return;
        }
        let ask = match ending {
            None if writes && place.batches_left > 0 => {
                let rng = &mut self.rng;
                let first = place.next_sequence;
                let batch = place
                    .batch
                    .get_or_insert_with(|| batch(transaction, first, rng));
                Request::Write {
                    partition,
                    batch: batch.clone(),
                    coordinator: self.coordinator.clone(),
                }
            }
            Some(ending) if !place.is_over => Request::End { partition, ending },
            _ => return,
        };
        place.in_flight = Some(world.send(self.number, place.target, ask));
    }

    /// Whether it was for this producer.
    fn hear(
        &mut self,
        op: u64,
        reply: Option<&Response>,
        now: u64,
        truth: &mut Truth,
    ) -> Result<bool, String> {
        let transaction = (self.id(), self.epoch);
        let mut places = self.places.iter_mut();
        let Some((partition, place)) = places.find(|(_, place)| place.in_flight == Some(op)) else {
            return Ok(false);
        };
        place.in_flight = None;
        match reply {
            Some(Response::Appended(Ok(appended))) => {
                if !self.coordinator.knows(*partition, self.epoch) {
                    return Err(format!(
                        "p{partition} took a batch of {transaction:?} and never asked"
                    ));
                }
                let written = truth.written.entry(*partition).or_default();
                written.insert(appended.base_offset, transaction);
                let batch = place.batch.take().expect("it was sent");
                place.next_sequence += batch.header.last_offset_delta + 1;
                place.batches_left -= 1;
            }
            Some(Response::Ended(Ok(()))) => place.is_over = true,
            reply => {
                place.next_at = now + self.rng.range(20..200);
                place.target = match reply {
                    Some(
                        Response::Appended(Err(AppendError::NotLeader {
                            leader: Some(leader),
                            ..
                        }))
                        | Response::Ended(Err(AppendError::NotLeader {
                            leader: Some(leader),
                            ..
                        })),
                    ) => *leader as usize,
                    _ => self.rng.index(BROKERS),
                };
            }
        }
        Ok(true)
    }
}

/// Every key is written once, so that compaction removes what was aborted and nothing else.
pub fn batch((id, epoch): Transaction, first: i32, rng: &mut Rng) -> ValidBatch {
    let mut builder = BatchBuilder::new()
        .producer(id, epoch, first)
        .transactional();
    for n in 0..rng.range(1..4) {
        let key = format!("{id}/{epoch}/{first}/{n}");
        let value = vec![b'.'; rng.range(16..1_500) as usize];
        let pushed = builder.push(0, Some(key.as_bytes()), Some(&value), &[]);
        pushed.expect("a small record");
    }
    let bytes = builder.build().expect("a batch");
    let header = BatchHeader::parse(&bytes).expect("a header");
    ValidBatch { bytes, header }
}

/// Reads one partition, as a reader of committed data.
struct CommittedReader {
    number: usize,
    partition: u32,
    /// The only broker it asks. All others ask whoever leads.
    only: Option<usize>,
    asks: usize,
    offset: i64,
    log_start: i64,
    /// Up to where it was told that all is decided, by leaders.
    stable: i64,
    in_flight: Option<u64>,
    next_at: u64,
    shown: BTreeMap<i64, Transaction>,
    /// It has to come so far.
    target: i64,
}

impl CommittedReader {
    fn new(number: usize, partition: u32, only: Option<usize>, target: i64) -> Self {
        Self {
            number,
            partition,
            only,
            asks: only.unwrap_or(0),
            offset: 0,
            log_start: 0,
            stable: 0,
            in_flight: None,
            next_at: 0,
            shown: BTreeMap::new(),
            target,
        }
    }

    fn tick(&mut self, world: &mut World, rng: &mut Rng, bug: TransactionBug) {
        if self.in_flight.is_some() || world.now < self.next_at {
            return;
        }
        let request = ReadRequest {
            offset: self.offset,
            max_bytes: rng.pick(&[1, 4 << 10, 64 << 10]),
            at_least_one: true,
            current_leader_epoch: -1,
            from: match self.only {
                Some(_) => ReadFrom::AnyReplica,
                None => ReadFrom::Leader,
            },
            committed_only: bug != TransactionBug::ShowsAll,
        };
        let partition = self.partition;
        let ask = Request::Read { partition, request };
        self.in_flight = Some(world.send(PRODUCERS + self.number, self.asks, ask));
    }

    /// Whether it was for this one.
    fn hear(
        &mut self,
        op: u64,
        reply: Option<&Response>,
        (now, rng): (u64, &mut Rng),
        truth: &Truth,
    ) -> Result<bool, String> {
        if self.in_flight != Some(op) {
            return Ok(false);
        }
        self.in_flight = None;
        self.next_at = now + rng.range(5..100);
        match reply {
            Some(Response::Read(Ok(read))) => self.read(read, truth)?,
            Some(Response::Read(Err(ReadError::OffsetOutOfRange { log_start, .. }))) => {
                (self.log_start, self.offset) = (*log_start, self.offset.max(*log_start));
            }
            _ => self.asks = self.only.unwrap_or_else(|| rng.index(BROKERS)),
        }
        Ok(true)
    }

    fn read(&mut self, read: &ReadOutcome, truth: &Truth) -> Result<(), String> {
        let (partition, offsets) = (self.partition, read.offsets);
        if read.by == ServedBy::Leader {
            if offsets.last_stable < self.stable {
                let (before, now) = (self.stable, offsets.last_stable);
                return Err(format!(
                    "p{partition} was decided up to {before}, and now up to {now}"
                ));
            }
            self.stable = offsets.last_stable;
        }
        self.log_start = offsets.log_start;
        let mut aborted = read.aborted.clone();
        aborted.sort_by_key(|one| one.first_offset);
        let (mut aborted, mut skipped) = (aborted.into_iter().peekable(), HashSet::new());
        for batch in read.batches.clone() {
            let (header, bytes) = batch.map_err(|e| e.to_string())?;
            while let Some(one) = aborted.next_if(|a| a.first_offset <= header.last_offset()) {
                skipped.insert(one.producer_id);
            }
            self.offset = header.next_offset();
            let (flags, id) = (header.attributes, header.producer_id);
            if flags.is_control() {
                skipped.remove(&id);
                continue;
            }
            let records = Records::open(&bytes, BATCH_BYTES_MAX).map_err(|e| e.to_string())?;
            // Of a producer's last batch compaction leaves the header.
            let is_empty = records.iter().next().is_none();
            if is_empty || flags.is_transactional() && skipped.contains(&id) {
                continue;
            }
            let transaction = (id, header.producer_epoch);
            if truth.decided.get(&transaction) != Some(&true) {
                let known = truth.decided.get(&transaction);
                return Err(format!(
                    "p{partition} shows {transaction:?} at {}; it commits: {known:?}",
                    header.base_offset
                ));
            }
            self.shown.insert(header.base_offset, transaction);
        }
        Ok(())
    }

    /// All that was committed, and nothing else.
    fn compare(&self, truth: &Truth) -> Result<(), String> {
        let written = truth.written.get(&self.partition).into_iter().flatten();
        let commits = |transaction| truth.decided.get(transaction) == Some(&true);
        let range = self.log_start..self.target;
        let expected = written.filter(|(at, one)| range.contains(at) && commits(one));
        let missing = expected.filter(|(at, one)| self.shown.get(at) != Some(one));
        match missing.collect::<Vec<_>>().first() {
            None => Ok(()),
            Some(missing) => Err(format!(
                "p{} on broker {:?} lacks {missing:?}",
                self.partition, self.only
            )),
        }
    }
}

pub struct TransactionWorkload {
    truth: Truth,
    producers: Vec<TransactionalProducer>,
    readers: Vec<CommittedReader>,
    rng: Rng,
    bug: TransactionBug,
    pub goes_on: bool,
}

impl TransactionWorkload {
    fn new(seed: u64, bug: TransactionBug) -> Self {
        let mut rng = Rng::new(!seed);
        let producers = (0..PRODUCERS).map(|number| TransactionalProducer::new(number, rng.fork()));
        Self {
            truth: Truth::default(),
            producers: producers.collect(),
            readers: (0..PARTITIONS)
                .map(|p| CommittedReader::new(p as usize, p, None, 0))
                .collect(),
            rng,
            bug,
            goes_on: true,
        }
    }

    /// Only the transactional producers, for a scenario that has its own consumers.
    #[cfg(feature = "tiered")]
    pub fn producers_only(seed: u64) -> Self {
        Self {
            readers: Vec::new(),
            ..Self::new(seed, TransactionBug::None)
        }
    }

    /// `None` while the transaction is open.
    #[cfg(feature = "tiered")]
    pub fn commits(&self, transaction: Transaction) -> Option<bool> {
        self.truth.decided.get(&transaction).copied()
    }

    pub fn is_idle(&self) -> bool {
        self.producers
            .iter()
            .all(|producer| matches!(producer.phase, Phase::Idle))
    }

    fn step(&mut self, world: &mut World) -> Result<(), String> {
        world.step()?;
        self.tick(world)
    }

    /// Takes all responses, and sends the next requests.
    pub fn tick(&mut self, world: &mut World) -> Result<(), String> {
        let now = world.now;
        for (op, reply) in std::mem::take(&mut world.responses) {
            let reply = reply.as_ref();
            let mut is_heard = false;
            for producer in &mut self.producers {
                is_heard |= producer.hear(op, reply, now, &mut self.truth)?;
            }
            if is_heard {
                continue;
            }
            for reader in &mut self.readers {
                if reader.hear(op, reply, (now, &mut self.rng), &self.truth)? {
                    break;
                }
            }
        }
        for producer in &mut self.producers {
            producer.advance_phase(now, &mut self.truth, self.goes_on);
            if self.bug == TransactionBug::LosesAnEnd
                && now > FAULTS_END_MS / 2
                && let Phase::Ending { .. } = producer.phase
            {
                let places = producer.places.values_mut();
                places.for_each(|place| place.is_over = true);
            }
            producer.send_requests(world);
        }
        for reader in &mut self.readers {
            reader.tick(world, &mut self.rng, self.bug);
        }
        Ok(())
    }

    /// Goes on without faults until `done`.
    fn wait(
        &mut self,
        world: &mut World,
        what: &str,
        done: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = world.now + TIMEOUT_MS;
        while !done(self) {
            self.step(world)?;
            if world.now > deadline {
                let ends = self
                    .readers
                    .iter()
                    .map(|a| (a.partition, a.offset, a.stable));
                return Err(format!("not {what}: {:?}", ends.collect::<Vec<_>>()));
            }
        }
        Ok(())
    }

    fn run(&mut self, world: &mut World) -> Result<(), String> {
        world.is_unobserved = true;
        world.begin()?;
        while world.now < FAULTS_END_MS {
            self.step(world)?;
        }
        world.heal();
        self.goes_on = false;
        self.wait(world, "ended", Self::is_idle)?;
        // What each replica shows, also one that began with a snapshot.
        let places = (0..BROKERS).flat_map(|b| (0..PARTITIONS).map(move |p| (b, p)));
        let ends = self.truth.written.iter();
        let ends = ends.filter_map(|(p, all)| Some((*p, all.last_key_value()?.0 + 1)));
        let ends: BTreeMap<u32, i64> = ends.collect();
        let end = |partition| ends.get(&partition).copied().unwrap_or(0);
        let readers = places.enumerate();
        self.readers = readers
            .map(|(n, (broker, p))| CommittedReader::new(n, p, Some(broker), end(p)))
            .collect();
        // Followers learn what is committed from what comes next.
        self.goes_on = true;
        self.wait(world, "read to the end", |workload| {
            workload.readers.iter().all(|a| a.offset >= a.target)
        })?;
        let mut readers = self.readers.iter();
        readers.try_for_each(|reader| reader.compare(&self.truth))
    }
}

/// How many transactions were committed and aborted, and how many replicas began with files.
fn run(seed: u64, bug: TransactionBug) -> Result<[usize; 3], String> {
    let mut world = World::new(seed);
    let mut workload = TransactionWorkload::new(seed, bug);
    let verdict = workload.run(&mut world);
    let installed = world.counts().installed as usize;
    verdict.map_err(|why| format!("seed {seed}: {why}"))?;
    let committed = workload
        .truth
        .decided
        .values()
        .filter(|commits| **commits)
        .count();
    Ok([
        committed,
        workload.truth.decided.len() - committed,
        installed,
    ])
}

/// Each run ends by reading the committed records of every replica.
#[test]
fn trap_56_good_transactions_survive_faults_and_snapshots() {
    run_until_covered(1, &|seed| {
        let [commits, aborts, snapshots] =
            run(seed, TransactionBug::None)?.map(|count| count as u64);
        Ok(vec![
            ("commits", commits),
            ("aborts", aborts),
            ("snapshots with files", snapshots),
        ])
    });
}

fn assert_detected(bug: TransactionBug) {
    let found = (1..=10).find_map(|seed| run(seed, bug).err());
    println!("{}", found.expect("it is found out"));
}

#[test]
fn an_end_that_gets_lost_is_found_out() {
    assert_detected(TransactionBug::LosesAnEnd);
}

#[test]
fn readers_of_committed_data_who_are_shown_everything_find_it_out() {
    assert_detected(TransactionBug::ShowsAll);
}
