//! A share group under random faults and leader transfers, with workers that stall and vanish.
//!
//! No record may be delivered after its confirmed acknowledgement, and once the faults end, each must be accepted or
//! dead-lettered.

use crate::harness::FAULTS_END_MS;
use crate::harness::rng::Rng;
use crate::harness::seeds::run_until_covered;
use crate::harness::services::{Catalog, Services};
use crate::harness::world::World;
use crate::scenarios::coordinators::{random_name, run_under_faults};
use crate::workloads::service_client::ServiceClient;
use futures_util::future::{BoxFuture, join, join_all};
use logd::config::replication::SHARE_STATE_TOPIC;
use logd::config::start::{OffsetReset, ShareSettings};
use logd::partition::{Clock, Partition, ValidBatch};
use logd::transactions::Name;
use logd_proto::record_batch::{BatchBuilder, BatchHeader};
use logd_proto::{ErrorCode, Uuid};
use logd_share::{
    AcknowledgeType, Acknowledgement, DeadLetterOutcome, DeadLetterSink, FailedRange, FetchLimits,
    Heartbeat, INITIAL_EPOCH, MemberValue, PartitionConsumer, ShareHost,
};
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const TOPIC_ID: [u8; 16] = [8; 16];
const WORKERS: usize = 4;
const LOCK_DURATION_MS: u64 = 1_500;

/// A partition and an offset.
pub type RecordId = (i32, i64);

/// A broker's settings for share groups, and a dead-letter topic that is slow and sometimes fails.
pub struct SimShareHost {
    pub catalog: Arc<Catalog>,
    pub clock: Clock,
    pub rng: Mutex<Rng>,
    /// Until a read barrier succeeds, the broker does not know that the group starts at the earliest offset.
    pub has_current_metadata: Mutex<bool>,
}

impl ShareHost for SimShareHost {
    fn now(&self) -> i64 {
        (self.clock)()
    }

    fn random(&self) -> u64 {
        self.rng.lock().next()
    }

    fn settings(&self, _: &str) -> ShareSettings {
        ShareSettings {
            session_timeout_ms: 4_000,
            heartbeat_interval_ms: 500,
            members_max: 200,
            lock_duration_ms: LOCK_DURATION_MS as i64,
            locks_max: 100,
            delivery_limit: 4,
            allows_renewal: true,
            read_committed: false,
            offset_reset: match *self.has_current_metadata.lock() {
                true => OffsetReset::Earliest,
                false => OffsetReset::Latest,
            },
            dead_letter_topic: Some("dlq.sim".into()),
            dead_letter_copies_record: false,
        }
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            if self.rng.lock().chance(300) {
                return Err("injected".into());
            }
            *self.has_current_metadata.lock() = true;
            Ok(())
        })
    }

    fn max_sessions(&self) -> usize {
        usize::MAX
    }

    fn topic(&self, name: &str) -> Option<(Uuid, i32)> {
        let topic = self.catalog.topics.get(name)?;
        Some((topic.id, topic.partitions))
    }
}

impl DeadLetterSink for SimShareHost {
    fn write<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        source: &'a Partition,
        failed: &'a [FailedRange],
        _: &'a ShareSettings,
    ) -> BoxFuture<'a, DeadLetterOutcome> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(self.random() % 200)).await;
            let fails = self.rng.lock().chance(100);
            let written = &failed[..if fails {
                failed.len() / 2
            } else {
                failed.len()
            }];
            let written: Vec<_> = written.iter().map(|f| f.offsets.clone()).collect();
            let offsets = written.iter().cloned().flatten();
            let letters = offsets.map(|offset| (source.index(), offset));
            self.catalog.dead_letters.lock().extend(letters);
            (
                written,
                if fails {
                    Err("injected".into())
                } else {
                    Ok(())
                },
            )
        })
    }
}

/// What the workers have done. Brokers write it while they serve a request, so that it has their order of events.
#[derive(Default)]
struct Ledger {
    /// Records whose acceptance a leader has applied, whether or not it became durable.
    accepted: BTreeSet<RecordId>,
    /// Accepted or rejected, each with the number of confirmations before it.
    confirmed: BTreeMap<RecordId, (usize, AcknowledgeType)>,
    delivered_again: Vec<RecordId>,
}

#[derive(Clone)]
struct Member {
    group: Name,
    topic: Name,
    id: String,
    /// Also its connection.
    number: u64,
    ledger: Arc<Mutex<Ledger>>,
}

impl Member {
    fn consumer(&self, broker: &Services, index: i32) -> Option<Arc<PartitionConsumer>> {
        let source = broker.partition(&self.topic, index)?;
        let (share, connection) = (&broker.share, self.number);
        let session = share.session(&self.group, &self.id, INITIAL_EPOCH, connection);
        share.consumer(&*session.ok()?, &source).ok()
    }

    async fn join(self, broker: Arc<Services>) -> Option<()> {
        let heartbeat = Heartbeat {
            member_id: self.id,
            member_epoch: 0,
            metadata: Some(MemberValue {
                topics: vec![self.topic.to_string()],
                ..MemberValue::default()
            }),
            may_create_group: true,
        };
        let joined = broker.share.coordinator().heartbeat(&self.group, heartbeat);
        joined.await.ok().map(drop)
    }

    async fn fetch(
        self,
        broker: Arc<Services>,
        index: i32,
        limits: FetchLimits,
    ) -> Option<Vec<i64>> {
        let confirmed_before = self.ledger.lock().confirmed.len();
        let consumer = self.consumer(&broker, index)?;
        let (due, resolve) = ((logd_proto::Uuid::ZERO, index).into(), |_| {
            Ok(consumer.clone())
        });
        let settings = broker.share.settings(&self.group);
        let fetching = logd_share::fetch(due, resolve, limits, &settings, std::future::pending());
        let ranges = fetching.await.pop()?.1.ok()?.ranges.into_iter();
        let offsets: Vec<_> = ranges.flat_map(|range| range.offsets).collect();
        let ledger = &mut *self.ledger.lock();
        for id in offsets.iter().map(|offset| (index, *offset)) {
            let confirmed = ledger.confirmed.get(&id);
            if confirmed.is_some_and(|(order, _)| *order < confirmed_before) {
                ledger.delivered_again.push(id);
            }
        }
        Some(offsets)
    }

    async fn acknowledge(
        self,
        broker: Arc<Services>,
        index: i32,
        sent: Vec<Acknowledgement>,
    ) -> Option<()> {
        let (consumer, settings) = (
            self.consumer(&broker, index)?,
            broker.share.settings(&self.group),
        );
        let records = |kind| {
            let matching = sent.iter().filter(move |a| a.kind == kind);
            matching.map(|a| (index, a.offsets.start))
        };
        let mut confirming = Box::pin(consumer.acknowledge(&sent, &settings));
        let at_once = futures_util::FutureExt::now_or_never(&mut confirming);
        if matches!(&at_once, Some(Err(error)) if error.code == ErrorCode::InvalidRecordState) {
            return Some(());
        }
        self.ledger
            .lock()
            .accepted
            .extend(records(AcknowledgeType::Accept));
        let outcome = match at_once {
            Some(outcome) => outcome,
            None => confirming.await,
        };
        if outcome.is_ok() {
            let confirmed = &mut self.ledger.lock().confirmed;
            for kind in [AcknowledgeType::Accept, AcknowledgeType::Reject] {
                for id in records(kind) {
                    let order = confirmed.len();
                    confirmed.entry(id).or_insert((order, kind));
                }
            }
        }
        Some(())
    }
}

async fn run_worker(
    mut client: ServiceClient<'_>,
    mut rng: Rng,
    partitions: i32,
    ledger: &Arc<Mutex<Ledger>>,
    is_drained: &Cell<bool>,
) {
    use AcknowledgeType::{Accept, Reject, Release, Renew};
    // The group starts on a backlog.
    while client.world.borrow().now < FAULTS_END_MS / 5 {
        client.sleep(100).await;
    }
    for incarnation in 0.. {
        let member = Member {
            group: client.group.clone(),
            topic: client.topic.clone(),
            id: format!("{}-{incarnation}", client.number),
            number: (incarnation * WORKERS + client.number) as u64,
            ledger: ledger.clone(),
        };
        let joining = member.clone();
        client
            .call(("ShareGroupHeartbeat", 0), |broker| joining.join(broker))
            .await;
        loop {
            if is_drained.get() {
                return;
            }
            let index = rng.index(partitions as usize) as i32;
            let limits = FetchLimits {
                max_wait: Duration::from_millis(rng.range(0..100)),
                min_bytes: 1,
                max_bytes: rng.pick(&[1, 4_000, 1 << 20]),
                max_records: rng.range(1..30) as i64,
                is_exact: rng.chance(500),
                downloads_max: 1,
            };
            let fetching = member.clone();
            let fetch = move |broker| fetching.fetch(broker, index, limits);
            let offsets = client.call(("ShareFetch", index), fetch).await;
            // It crashes, and leaves its locks to expire; or it is slow, and acknowledges expired ones.
            if rng.chance(10) {
                break;
            }
            let work_ms = if rng.chance(10) {
                2 * LOCK_DURATION_MS
            } else {
                20
            };
            client.sleep(rng.range(0..work_ms)).await;
            let acknowledgement = |offset| Acknowledgement {
                offsets: offset..offset + 1,
                kind: match rng.index(100) {
                    0 => Renew,
                    1..10 => Reject,
                    10..30 => Release,
                    _ => Accept,
                },
            };
            let sent: Vec<_> = offsets.into_iter().map(acknowledgement).collect();
            if !sent.is_empty() {
                let member = member.clone();
                let acknowledge = move |broker| member.acknowledge(broker, index, sent);
                client.call(("ShareFetch", index), acknowledge).await;
            }
        }
    }
}

/// Returns each partition's end offset. Retries may append a batch twice, which only makes more work.
async fn run_producer(client: &mut ServiceClient<'_>, mut rng: Rng, partitions: i32) -> Vec<i64> {
    while client.world.borrow().now < FAULTS_END_MS {
        let mut batch = BatchBuilder::new();
        for _ in 0..rng.range(1..12) {
            let value = vec![3; rng.index(300)];
            batch
                .push(0, None, Some(&value), &[])
                .expect("a small record");
        }
        let bytes = batch.build().expect("a batch");
        let header = BatchHeader::parse(&bytes).expect("a header");
        let (topic, index) = (client.topic.clone(), rng.index(partitions as usize) as i32);
        let append = move |broker: Arc<Services>| async move {
            let (partition, batch) = (
                broker.partition(&topic, index)?,
                ValidBatch { bytes, header },
            );
            let appending = partition.writer().append_from(batch, None, None).await;
            appending.ok()?.await.ok().map(drop)
        };
        client.call(("Produce", index), append).await;
        client.sleep(rng.range(0..60)).await;
    }
    let mut ends = Vec::new();
    for index in 0..partitions {
        ends.push(client.fetch(index, 0).await.offsets.high_watermark);
    }
    ends
}

/// Returns the numbers of confirmed and of dead-lettered records.
async fn workload(
    world: &RefCell<World>,
    catalog: &Catalog,
    (topic, partitions): (Name, i32),
    mut rng: Rng,
) -> (usize, usize) {
    let group = random_name('g', &mut rng);
    let client = |number| ServiceClient {
        world,
        number,
        transactional_id: "".into(),
        group: group.clone(),
        topic: topic.clone(),
        new_epochs: false,
        routes: BTreeMap::new(),
        unanswered: 0,
    };
    let (ledger, is_drained) = (Arc::default(), Cell::new(false));
    let worker = |number| run_worker(client(number), rng.fork(), partitions, &ledger, &is_drained);
    let workers = join_all((0..WORKERS).map(worker));
    let produce_and_wait = async {
        let mut client = client(WORKERS);
        let ends = run_producer(&mut client, rng.fork(), partitions).await;
        for (index, end) in (0..).zip(ends.iter().copied()) {
            let group = group.clone();
            let is_finished = move |broker: Arc<Services>| async move {
                let stored = broker.share.coordinator().offsets(&group).await.ok()?;
                let snapshot = stored.get(&(Uuid::from_bytes(TOPIC_ID), index))?.as_ref()?;
                (snapshot.start_offset() >= end).then_some(())
            };
            client
                .call(("DescribeShareGroupOffsets", 0), is_finished)
                .await;
        }
        is_drained.set(true);
        ends
    };
    let (ends, _) = join(produce_and_wait, workers).await;

    let (ledger, dead_letters) = (ledger.lock(), catalog.dead_letters.lock());
    assert_eq!(
        ledger.delivered_again,
        [],
        "delivered after their confirmation"
    );
    for (index, end) in (0..).zip(ends) {
        for id in (0..end).map(|offset| (index, offset)) {
            let is_rejected = matches!(
                ledger.confirmed.get(&id),
                Some((_, AcknowledgeType::Reject))
            );
            let is_accepted = ledger.accepted.contains(&id) && !is_rejected;
            assert!(
                is_accepted || dead_letters.contains(&id),
                "{id:?} was skipped"
            );
        }
    }
    (ledger.confirmed.len(), dead_letters.len())
}

fn simulate(seed: u64) -> (usize, usize) {
    let mut rng = Rng::new(!seed);
    let (topic, partitions) = (random_name('t', &mut rng), rng.range(1..4) as i32);
    let catalog = Catalog::default()
        .with_topic(&topic, TOPIC_ID, partitions)
        .with_topic(SHARE_STATE_TOPIC, [11; 16], rng.range(1..4) as i32);
    let catalog = Arc::new(catalog);
    let two_replicas = seed % 4 == 2;
    let clients = async |world: &_, rng| workload(world, &catalog, (topic, partitions), rng).await;
    run_under_faults(seed, &catalog, two_replicas, rng, clients).0
}

#[test]
fn good_share_groups_finish_every_record_under_faults() {
    run_until_covered(2, &|seed| {
        let (confirmed, dead_letters) = simulate(seed);
        Ok(vec![
            ("confirmed records", confirmed as u64),
            ("dead letters", dead_letters as u64),
        ])
    });
}
