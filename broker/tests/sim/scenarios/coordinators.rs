//! The real coordinators under random faults and frequent leader transfers, with names and sizes
//! drawn from the seed. No committed offset may go back, and no transaction may be torn.

use crate::harness::faults::Fault;
use crate::harness::rng::Rng;
use crate::harness::seeds::run_until_covered;
use crate::harness::services::Catalog;
use crate::harness::world::World;
use crate::harness::{BROKERS, FAULTS_END_MS};
use crate::workloads::group_members::run_group;
use crate::workloads::service_client::ServiceClient;
use futures_util::future::{join_all, join3};
use logd::consumer_groups::OFFSETS_TOPIC;
use logd::coordinators::Producer;
use logd::partition::ValidBatch;
use logd::transactions::{Name, TRANSACTIONS_TOPIC};
use logd_proto::record_batch::{BatchBuilder, BatchHeader, Records};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

const PRODUCERS: usize = 4;
const CONSUMERS: usize = 2;
const GROUP_MEMBERS: usize = 3;

/// How long the clients may take to finish once the faults have ended.
const RECOVERY_MS: u64 = 60_000;

/// Short names are as likely as long ones, as each length shifts the bytes of a record.
pub fn random_name(letter: char, rng: &mut Rng) -> Name {
    let length_max = rng.pick(&[8, 8, 40, 249]);
    letter.to_string().repeat(1 + rng.index(length_max)).into()
}

/// Commits rising offsets, and reads each back. Returns how many.
async fn run_consumer(mut client: ServiceClient<'_>, mut rng: Rng) -> i64 {
    let (mut offset, mut may_arrive_late) = (0, BTreeSet::new());
    while client.world.borrow().now < FAULTS_END_MS {
        offset += 1;
        client.unanswered = 0;
        client
            .commit_offset(offset, random_name('m', &mut rng))
            .await;
        if client.unanswered > 0 {
            may_arrive_late.insert(offset);
        }
        client.sleep(rng.range(0..150)).await;
        let read = client.stable_offset().await;
        assert!(
            read == offset || may_arrive_late.contains(&read),
            "offset {offset} went back to {read}"
        );
    }
    offset
}

/// Writes numbered transactions. Each also commits its number as the group's offset.
struct TransactionalProducer<'w> {
    client: ServiceClient<'w>,
    rng: Rng,
    partitions: i32,
    sequences: BTreeMap<(Producer, i32), i32>,
}

impl TransactionalProducer<'_> {
    /// Returns the keys of all committed records.
    async fn run(mut self) -> Vec<String> {
        let (mut committed_keys, mut last_committed, mut number) = (Vec::new(), 0, 0);
        let mut producer = self.init(None).await;
        while self.client.world.borrow().now < FAULTS_END_MS {
            number += 1;
            self.client.unanswered = 0;
            let keys = self.write(producer, number).await;
            let commits = keys.is_some() && self.rng.chance(800);
            let ended = self.client.end(producer, commits).await;
            // Before KIP-890, only a new epoch keeps a delayed request out of the next transaction.
            let is_clean =
                keys.is_some() && (self.client.new_epochs || self.client.unanswered == 0);
            producer = match ended {
                Ok(next) if is_clean => next,
                _ => self.init(Some(ended.unwrap_or(producer))).await,
            };
            let offset = self.client.stable_offset().await;
            if commits && (ended.is_ok() || offset == number) {
                committed_keys.extend(keys.into_iter().flatten());
                last_committed = number;
            }
            assert_eq!(
                offset, last_committed,
                "after transaction {number}: {ended:?}"
            );
            self.client.sleep(self.rng.range(0..100)).await;
        }
        committed_keys
    }

    /// Recovers with the current epoch if possible, and restarts otherwise.
    async fn init(&mut self, current: Option<Producer>) -> Producer {
        let timeout = self.rng.range(500..15_000) as i64;
        match self.client.init(timeout, current).await {
            Ok(producer) => producer,
            Err(_) => self
                .client
                .init(timeout, None)
                .await
                .expect("a new producer"),
        }
    }

    /// Returns the keys written, or `None` if the transaction must be aborted.
    async fn write(&mut self, producer: Producer, number: i64) -> Option<Vec<String>> {
        let indexes: Vec<i32> = (0..self.partitions)
            .filter(|_| self.rng.chance(700))
            .collect();
        if !self.client.new_epochs {
            self.client.add(producer, &indexes).await.ok()?;
        }
        let mut keys = Vec::new();
        for index in indexes {
            let sequence = self.sequences.entry((producer, index)).or_default();
            let mut batch = BatchBuilder::new()
                .producer(producer.0, producer.1, *sequence)
                .transactional();
            for _ in 0..self.rng.range(1..4) {
                let key = format!("{}/{number}/{}", self.client.number, keys.len());
                let value = vec![2; self.rng.index(1_500)];
                batch
                    .push(0, Some(key.as_bytes()), Some(&value), &[])
                    .expect("a small record");
                keys.push(key);
                *sequence += 1;
            }
            let bytes = batch.build().expect("a batch");
            let header = BatchHeader::parse(&bytes).expect("a header");
            self.client
                .produce(producer, index, ValidBatch { bytes, header })
                .await
                .then_some(())?;
        }
        let metadata = random_name('m', &mut self.rng);
        self.client
            .commit_offset_in(producer, number, metadata)
            .await
            .then_some(keys)
    }
}

/// The keys that a `read_committed` consumer gets from a partition.
async fn consume(mut client: ServiceClient<'_>, index: i32) -> Vec<String> {
    let (mut keys, mut offset) = (Vec::new(), 0);
    loop {
        let mut read = client.fetch(index, offset).await;
        if offset >= read.offsets.high_watermark {
            return keys;
        }
        let mut aborting = BTreeSet::new();
        for batch in read.batches {
            let (header, bytes) = batch.expect("a whole batch");
            offset = header.next_offset();
            let begun = read
                .aborted
                .extract_if(.., |aborted| aborted.first_offset < offset);
            aborting.extend(begun.map(|aborted| aborted.producer_id));
            if header.attributes.is_control() {
                aborting.remove(&header.producer_id);
            } else if !aborting.contains(&header.producer_id) {
                for record in &Records::open(&bytes, 0).expect("records") {
                    let key = record.expect("a record").key.expect("a key");
                    keys.push(String::from_utf8_lossy(key).into_owned());
                }
            }
        }
    }
}

/// Returns the numbers of committed records and of plain offset commits.
async fn workload(
    world: &RefCell<World>,
    topic: Name,
    partitions: i32,
    mut rng: Rng,
) -> (usize, i64) {
    let mut clients = ('a'..).enumerate().map(|(number, letter)| {
        let client = ServiceClient {
            world,
            number,
            transactional_id: random_name(letter, &mut rng),
            group: random_name(letter, &mut rng),
            topic: topic.clone(),
            new_epochs: number % 2 == 0,
            routes: BTreeMap::new(),
            unanswered: 0,
        };
        (client, rng.fork())
    });
    let producers = join_all(clients.by_ref().take(PRODUCERS).map(|(client, rng)| {
        TransactionalProducer {
            client,
            rng,
            partitions,
            sequences: BTreeMap::new(),
        }
        .run()
    }));
    let consumers = clients.by_ref().take(CONSUMERS);
    let consumers = join_all(consumers.map(|(client, rng)| run_consumer(client, rng)));
    let group = run_group(
        clients.by_ref().take(GROUP_MEMBERS).collect(),
        partitions as usize,
    );
    let (committed, offsets, ()) = join3(producers, consumers, group).await;

    let readers = clients
        .zip(0..partitions)
        .map(|((client, _), index)| consume(client, index));
    let (mut committed, mut read) = (committed.concat(), join_all(readers).await.concat());
    committed.sort();
    read.sort();
    let difference = committed.iter().zip(&read).find(|(a, b)| a != b);
    assert!(
        committed == read,
        "{} records committed, {} read; first difference {difference:?}",
        committed.len(),
        read.len()
    );
    (read.len(), offsets.iter().sum())
}

/// Returns the numbers of committed records, of plain offset commits and of failovers.
fn simulate(seed: u64, two_replicas: bool) -> (usize, i64, u64) {
    let mut rng = Rng::new(!seed);
    let (topic, partitions) = (random_name('t', &mut rng), rng.range(2..6) as i32);
    let catalog = Catalog::default()
        .with_topic(&topic, [8; 16], partitions)
        .with_topic(OFFSETS_TOPIC, [9; 16], rng.range(1..4) as i32)
        .with_topic(TRANSACTIONS_TOPIC, [10; 16], rng.range(1..4) as i32);
    let clients = async |world: &_, rng| workload(world, topic, partitions, rng).await;
    let (counts, failovers) =
        run_under_faults(seed, &Arc::new(catalog), two_replicas, rng, clients);
    (counts.0, counts.1, failovers)
}

/// Runs `clients` against brokers that have the catalog's topics. Returns their result and the number of failovers.
pub fn run_under_faults<T>(
    seed: u64,
    catalog: &Arc<Catalog>,
    two_replicas: bool,
    mut rng: Rng,
    clients: impl AsyncFnOnce(&RefCell<World>, Rng) -> T,
) -> (T, u64) {
    let mut world = World::new(seed);
    world.use_services(catalog);
    for broker in &mut world.brokers {
        // New coordinators then find their newest batches in memory, as on real brokers.
        broker.copier_delay_ms = rng.range(20..400);
    }
    if two_replicas {
        world.use_two_replicas();
    }
    world.is_unobserved = true;
    world.begin().expect("three brokers");

    let world = RefCell::new(world);
    let mut clients = Box::pin(clients(&world, rng.fork()));
    loop {
        let polled = clients
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        let mut world = world.borrow_mut();
        if let Poll::Ready(output) = polled {
            return (output, world.counts().failovers.iter().sum());
        }
        assert!(
            world.now < FAULTS_END_MS + RECOVERY_MS,
            "the clients are stuck"
        );
        if world.now == FAULTS_END_MS {
            world.heal();
        } else if world.now < FAULTS_END_MS && rng.chance(2) {
            world.inject(Fault::TransferLeaders {
                broker: rng.index(BROKERS),
            });
        }
        world.responses.clear();
        world.step().expect("every disk opens");
    }
}

#[test]
fn good_coordinators_keep_offsets_and_transactions_under_faults() {
    check(false);
}

#[test]
fn good_coordinators_survive_failovers_of_two_replicas() {
    check(true);
}

fn check(two_replicas: bool) {
    run_until_covered(if two_replicas { 1 } else { 2 }, &|seed| {
        let (records, offsets, failovers) = simulate(seed, two_replicas);
        let mut events = vec![
            ("committed records", records as u64),
            ("offset commits", offsets as u64),
        ];
        events.extend(two_replicas.then_some(("failovers", failovers)));
        Ok(events)
    });
}
