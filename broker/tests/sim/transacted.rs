//! Transactions on bad days: tellers write to several partitions at once, and auditors read what is committed.
//!
//! Their coordinator is played here: it decides once, and tells each partition until it has heard. A batch may arrive when its
//! transaction is long over, and the coordinator's word may come late.
//! Not here: the real coordinators (`coordinators`).

use crate::client::{Ask, Coordinator, Reply};
use crate::coverage::run_until_covered;
use crate::dice::Dice;
use crate::lies::Lie;
use crate::net::BROKERS;
use crate::world::World;
use crate::{BAD_DAYS_MS, PARTITIONS};
use logd::partition::{
    AppendError, MarkerRequest, ReadError, ReadFrom, ReadOutcome, ReadRequest, ServedBy, ValidBatch,
};
use logd_proto::record_batch::{BatchBuilder, BatchHeader, Records};
use std::collections::{BTreeMap, HashSet};

const TELLERS: usize = 3;

/// How long a healed cluster may take until all transactions are over.
pub const PATIENCE_MS: u64 = 60_000;

const BATCH_BYTES_MAX: usize = 64 << 10;

/// What is wrong on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trick {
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

/// A partition in a teller's transaction.
struct Place {
    batches_left: u64,
    next_sequence: i32,
    batch: Option<ValidBatch>,
    flying: Option<u64>,
    target: usize,
    next_at: u64,
    is_over: bool,
}

enum Phase {
    Idle,
    Writing { until: u64 },
    Ending { commits: bool },
}

pub struct Teller {
    number: usize,
    pub epoch: i16,
    dice: Dice,
    pub coordinator: Coordinator,
    phase: Phase,
    places: BTreeMap<u32, Place>,
    next_at: u64,
}

impl Teller {
    pub fn new(number: usize, dice: Dice) -> Self {
        Self {
            number,
            epoch: 0,
            dice,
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
                    let commits = is_written && !self.dice.chance(300);
                    // From here on it is so, whoever has heard.
                    truth.decided.insert((self.id(), self.epoch), commits);
                    self.coordinator.closes();
                    self.phase = Phase::Ending { commits };
                    for place in self.places.values_mut() {
                        place.flying = None;
                    }
                }
            }
            Phase::Ending { .. } if self.places.values().all(|place| place.is_over) => {
                self.phase = Phase::Idle;
                self.next_at = now + self.dice.range(1..150);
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
        let until = now + self.dice.range(500..4_000);
        self.phase = Phase::Writing { until };
        self.places.clear();
        let always = self.dice.range(0..u64::from(PARTITIONS)) as u32;
        for partition in 0..PARTITIONS {
            if partition == always || self.dice.chance(500) {
                let place = Place {
                    batches_left: self.dice.range(1..4),
                    next_sequence: 0,
                    batch: None,
                    flying: None,
                    target: self.dice.index(BROKERS),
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
        if place.flying.is_some() || world.now < place.next_at {
            return;
        }
        let ask = match ending {
            None if writes && place.batches_left > 0 => {
                let dice = &mut self.dice;
                let first = place.next_sequence;
                let batch = place
                    .batch
                    .get_or_insert_with(|| batch(transaction, first, dice));
                Ask::Write {
                    partition,
                    batch: batch.clone(),
                    coordinator: self.coordinator.clone(),
                }
            }
            Some(ending) if !place.is_over => Ask::End { partition, ending },
            _ => return,
        };
        place.flying = Some(world.ask(self.number, place.target, ask));
    }

    /// Whether it was for this teller.
    fn hear(
        &mut self,
        op: u64,
        reply: Option<&Reply>,
        now: u64,
        truth: &mut Truth,
    ) -> Result<bool, String> {
        let transaction = (self.id(), self.epoch);
        let mut places = self.places.iter_mut();
        let Some((partition, place)) = places.find(|(_, place)| place.flying == Some(op)) else {
            return Ok(false);
        };
        place.flying = None;
        match reply {
            Some(Reply::Appended(Ok(appended))) => {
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
            Some(Reply::Ended(Ok(()))) => place.is_over = true,
            reply => {
                place.next_at = now + self.dice.range(20..200);
                place.target = match reply {
                    Some(
                        Reply::Appended(Err(AppendError::NotLeader {
                            leader: Some(leader),
                            ..
                        }))
                        | Reply::Ended(Err(AppendError::NotLeader {
                            leader: Some(leader),
                            ..
                        })),
                    ) => *leader as usize - 1,
                    _ => self.dice.index(BROKERS),
                };
            }
        }
        Ok(true)
    }
}

/// Every key is written once, so that compaction removes what was aborted and nothing else.
pub fn batch((id, epoch): Transaction, first: i32, dice: &mut Dice) -> ValidBatch {
    let mut builder = BatchBuilder::new()
        .producer(id, epoch, first)
        .transactional();
    for n in 0..dice.range(1..4) {
        let key = format!("{id}/{epoch}/{first}/{n}");
        let value = vec![b'.'; dice.range(16..1_500) as usize];
        let pushed = builder.push(0, Some(key.as_bytes()), Some(&value), &[]);
        pushed.expect("a small record");
    }
    let bytes = builder.build().expect("a batch");
    let header = BatchHeader::parse(&bytes).expect("a header");
    ValidBatch { bytes, header }
}

/// Reads one partition, as a reader of committed data.
struct Auditor {
    number: usize,
    partition: u32,
    /// The only broker it asks. All others ask whoever leads.
    only: Option<usize>,
    asks: usize,
    offset: i64,
    log_start: i64,
    /// Up to where it was told that all is decided, by leaders.
    stable: i64,
    flying: Option<u64>,
    next_at: u64,
    shown: BTreeMap<i64, Transaction>,
    /// It has to come so far.
    target: i64,
}

impl Auditor {
    fn new(number: usize, partition: u32, only: Option<usize>, target: i64) -> Self {
        Self {
            number,
            partition,
            only,
            asks: only.unwrap_or(0),
            offset: 0,
            log_start: 0,
            stable: 0,
            flying: None,
            next_at: 0,
            shown: BTreeMap::new(),
            target,
        }
    }

    fn tick(&mut self, world: &mut World, dice: &mut Dice, trick: Trick) {
        if self.flying.is_some() || world.now < self.next_at {
            return;
        }
        let request = ReadRequest {
            offset: self.offset,
            max_bytes: dice.pick(&[1, 4 << 10, 64 << 10]),
            at_least_one: true,
            current_leader_epoch: -1,
            from: match self.only {
                Some(_) => ReadFrom::AnyReplica,
                None => ReadFrom::Leader,
            },
            committed_only: trick != Trick::ShowsAll,
        };
        let partition = self.partition;
        let ask = Ask::Read { partition, request };
        self.flying = Some(world.ask(TELLERS + self.number, self.asks, ask));
    }

    /// Whether it was for this one.
    fn hear(
        &mut self,
        op: u64,
        reply: Option<&Reply>,
        (now, dice): (u64, &mut Dice),
        truth: &Truth,
    ) -> Result<bool, String> {
        if self.flying != Some(op) {
            return Ok(false);
        }
        self.flying = None;
        self.next_at = now + dice.range(5..100);
        match reply {
            Some(Reply::Read(Ok(read))) => self.read(read, truth)?,
            Some(Reply::Read(Err(ReadError::OffsetOutOfRange { log_start, .. }))) => {
                (self.log_start, self.offset) = (*log_start, self.offset.max(*log_start));
            }
            _ => self.asks = self.only.unwrap_or_else(|| dice.index(BROKERS)),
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

pub struct Bank {
    truth: Truth,
    tellers: Vec<Teller>,
    auditors: Vec<Auditor>,
    dice: Dice,
    trick: Trick,
    pub goes_on: bool,
}

impl Bank {
    fn new(seed: u64, trick: Trick) -> Self {
        let mut dice = Dice::new(!seed);
        let tellers = (0..TELLERS).map(|number| Teller::new(number, dice.fork()));
        Self {
            truth: Truth::default(),
            tellers: tellers.collect(),
            auditors: (0..PARTITIONS)
                .map(|p| Auditor::new(p as usize, p, None, 0))
                .collect(),
            dice,
            trick,
            goes_on: true,
        }
    }

    /// Only the transactional producers, for a scenario that has its own consumers.
    #[cfg(feature = "tiered")]
    pub fn producers_only(seed: u64) -> Self {
        Self {
            auditors: Vec::new(),
            ..Self::new(seed, Trick::None)
        }
    }

    /// `None` while the transaction is open.
    #[cfg(feature = "tiered")]
    pub fn commits(&self, transaction: Transaction) -> Option<bool> {
        self.truth.decided.get(&transaction).copied()
    }

    pub fn is_idle(&self) -> bool {
        self.tellers
            .iter()
            .all(|teller| matches!(teller.phase, Phase::Idle))
    }

    fn step(&mut self, world: &mut World) -> Result<(), String> {
        world.step()?;
        self.tick(world)
    }

    /// Takes all responses, and sends the next requests.
    pub fn tick(&mut self, world: &mut World) -> Result<(), String> {
        let now = world.now;
        for (op, reply) in std::mem::take(&mut world.told) {
            let reply = reply.as_ref();
            let mut is_heard = false;
            for teller in &mut self.tellers {
                is_heard |= teller.hear(op, reply, now, &mut self.truth)?;
            }
            if is_heard {
                continue;
            }
            for auditor in &mut self.auditors {
                if auditor.hear(op, reply, (now, &mut self.dice), &self.truth)? {
                    break;
                }
            }
        }
        for teller in &mut self.tellers {
            teller.advance_phase(now, &mut self.truth, self.goes_on);
            if self.trick == Trick::LosesAnEnd
                && now > BAD_DAYS_MS / 2
                && let Phase::Ending { .. } = teller.phase
            {
                let places = teller.places.values_mut();
                places.for_each(|place| place.is_over = true);
            }
            teller.send_requests(world);
        }
        for auditor in &mut self.auditors {
            auditor.tick(world, &mut self.dice, self.trick);
        }
        Ok(())
    }

    /// Goes on in fair weather until `done`.
    fn wait(
        &mut self,
        world: &mut World,
        what: &str,
        done: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let deadline = world.now + PATIENCE_MS;
        while !done(self) {
            self.step(world)?;
            if world.now > deadline {
                let ends = self
                    .auditors
                    .iter()
                    .map(|a| (a.partition, a.offset, a.stable));
                return Err(format!("not {what}: {:?}", ends.collect::<Vec<_>>()));
            }
        }
        Ok(())
    }

    fn day(&mut self, world: &mut World) -> Result<(), String> {
        world.unwatched = true;
        world.begin()?;
        while world.now < BAD_DAYS_MS {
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
        let auditors = places.enumerate();
        self.auditors = auditors
            .map(|(n, (broker, p))| Auditor::new(n, p, Some(broker), end(p)))
            .collect();
        // Followers learn what is committed from what comes next.
        self.goes_on = true;
        self.wait(world, "read to the end", |bank| {
            bank.auditors.iter().all(|a| a.offset >= a.target)
        })?;
        let mut auditors = self.auditors.iter();
        auditors.try_for_each(|auditor| auditor.compare(&self.truth))
    }
}

/// How many transactions were committed and aborted, and how many replicas began with files.
fn run(seed: u64, trick: Trick) -> Result<[usize; 3], String> {
    logd::raft::seed_randomness(seed);
    let echo = std::env::var_os("LOGD_SIM_TRACE").is_some();
    let mut world = World::new(seed, Lie::None, echo);
    let mut bank = Bank::new(seed, trick);
    let verdict = bank.day(&mut world);
    let installed = world.tally().installed as usize;
    world.brokers.iter_mut().for_each(|b| b.switch_off());
    verdict.map_err(|why| format!("seed {seed}: {why}"))?;
    let committed = bank
        .truth
        .decided
        .values()
        .filter(|commits| **commits)
        .count();
    Ok([committed, bank.truth.decided.len() - committed, installed])
}

/// Each run ends by reading the committed records of every replica.
#[test]
fn trap_56_good_transactions_survive_faults_and_snapshots() {
    run_until_covered(1, &|seed| {
        let [commits, aborts, snapshots] = run(seed, Trick::None)?.map(|count| count as u64);
        Ok(vec![
            ("commits", commits),
            ("aborts", aborts),
            ("snapshots with files", snapshots),
        ])
    });
}

fn find_out(trick: Trick) {
    let found = (1..=10).find_map(|seed| run(seed, trick).err());
    println!("{}", found.expect("it is found out"));
}

#[test]
fn an_end_that_gets_lost_is_found_out() {
    find_out(Trick::LosesAnEnd);
}

#[test]
fn readers_of_committed_data_who_are_shown_everything_find_it_out() {
    find_out(Trick::ShowsAll);
}
