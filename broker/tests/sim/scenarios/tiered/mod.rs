//! Tiered storage under the simulation's faults and those of the bucket, with plain and transactional producers.
//!
//! Safety is checked throughout (`model`). After the faults, uploads and retention must catch up, requests must end, the
//! bucket must hold no garbage, and every replica must serve the whole log.

mod archivers;
mod bucket;
mod consumer;
mod model;

use crate::harness::requests::{Request, Response};
use crate::harness::rng::Rng;
use crate::harness::seeds::run_until_covered;
use crate::harness::topics::{PARTITIONS, Settings};
use crate::harness::world::World;
use crate::harness::{BROKERS, CLOCK_BEGINS_MS, FAULTS_END_MS};
use crate::scenarios::transactions::TransactionWorkload;
use crate::workloads::producer::{Fresh, Producer};
use anyhow::{Context, Error, Result, ensure};
use archivers::{Archivers, DELETE_DELAY_MS, PROBE};
use bucket::{LATE_MS, SimBucket};
use consumer::Consumer;
use logd::partition::Manifest;
use model::PartitionModel;
use std::collections::BTreeMap;
use std::sync::Arc;

const SEGMENT_BYTES: u64 = 16 << 10;

/// Retention removes whole segments and objects, which can exceed their size by a batch.
const RETENTION_SLACK_BYTES: u64 = SEGMENT_BYTES + (5 << 10);

/// Nothing is evicted: ties between sections are broken by object names, which do not follow from the seed.
const CACHE_BYTES: usize = 1 << 30;

/// Without faults, nothing takes longer.
const TIMEOUT_MS: u64 = 60_000;

/// Client numbers, after those of the transactional producers.
const FIRST_PRODUCER: usize = 100;
const FIRST_CONSUMER: usize = 200;

/// Retention by size, none, and by age. Only the last partition has current timestamps, mixed with old ones.
fn topic_settings(partition: u32) -> Settings {
    let retention = match partition {
        0 => [
            ("local.retention.bytes", "8000"),
            ("retention.bytes", "100000"),
        ],
        1 => [("local.retention.bytes", "8000"), ("retention.ms", "-1")],
        _ => [("local.retention.ms", "500"), ("retention.ms", "6000")],
    };
    let segment_bytes = SEGMENT_BYTES.to_string();
    let common = [
        ("remote.storage.enable", "true"),
        ("segment.bytes", segment_bytes.as_str()),
        ("retention.ms", "-1"),
    ];
    let settings = common
        .into_iter()
        .chain(retention)
        .map(|(name, value)| (name.into(), value.into()));
    settings.collect()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.expect("a runtime").block_on(future)
}

/// How often the things happened that the scenario is there for.
#[derive(Debug, Default)]
struct Coverage(BTreeMap<&'static str, u64>);

impl Coverage {
    fn add(&mut self, what: &'static str, count: u64) {
        *self.0.entry(what).or_default() += count;
    }
}

struct Scenario {
    world: World,
    rng: Rng,
    archivers: Archivers,
    /// The start of each broker in which its archivers were started.
    started: [u64; BROKERS],
    transactions: TransactionWorkload,
    producers: Vec<Producer>,
    consumers: Vec<Consumer>,
    models: Vec<PartitionModel>,
    /// Of each replica, in the previous step.
    log_ends: [[i64; PARTITIONS as usize]; BROKERS],
    coverage: Coverage,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let mut world = World::new(seed);
        world.is_unobserved = true;
        if seed % 5 == 2 {
            world.use_two_replicas();
        }
        for (partition, topic) in (0..).zip(&mut world.topics) {
            topic.overrides = topic_settings(partition);
        }
        Self {
            rng: world.rng.fork(),
            archivers: Archivers {
                bucket: SimBucket::default(),
                object_bytes: [4 << 10, SEGMENT_BYTES, 8 << 10, 1][seed as usize % 4],
                errors: Arc::default(),
            },
            started: [0; BROKERS],
            transactions: TransactionWorkload::producers_only(seed),
            producers: std::mem::take(&mut world.producers),
            consumers: Vec::new(),
            models: (0..PARTITIONS).map(PartitionModel::new).collect(),
            log_ends: Default::default(),
            coverage: Coverage::default(),
            world,
        }
    }

    fn run(&mut self) -> Result<()> {
        let bucket = self.archivers.bucket.clone();
        block_on(bucket.directory().write_probe(PROBE))?;
        bucket.0.lock().faults = Some(self.rng.fork());
        self.world.begin().map_err(Error::msg)?;
        self.start_consumers();
        for _ in 0..4 {
            self.advance(FAULTS_END_MS / 4)?;
            self.check_bucket()?;
        }

        self.world.heal();
        bucket.0.lock().faults = None;
        self.consumers.clear();
        // An object that lands later than the delete delay is only collected after the next upload.
        self.advance(LATE_MS)?;
        // With an object per batch, a catalog soon gets a page.
        if self.archivers.object_bytes == 1 {
            self.wait_until(|_| {
                let has_page = bucket.0.lock().objects.keys().any(|p| p.contains("/page/"));
                has_page.then_some(()).context("no catalog has a page")
            })?;
        }
        self.transactions.goes_on = false;
        self.wait_until(Self::check_idle)?;
        let garbage = self.check_bucket()?;
        ensure!(garbage.is_empty(), "garbage remains: {garbage:?}");

        self.start_consumers();
        self.wait_until(|scenario| {
            let mut consumers = scenario.consumers.iter();
            let behind = consumers.find(|c| c.offset < scenario.models[c.partition as usize].end);
            ensure!(behind.is_none(), "{behind:?} is not at the end");
            Ok(())
        })?;
        let state = bucket.0.lock();
        self.coverage.add("deleted objects", state.deleted);
        self.coverage
            .add("failed puts that landed", state.unanswered_puts);
        self.coverage
            .add("records expired by size", self.models[0].log_start as u64);
        self.models
            .iter()
            .try_for_each(PartitionModel::check_acknowledged)
    }

    fn start_consumers(&mut self) {
        let of_broker = |broker| (0..PARTITIONS).map(move |p| Consumer::new(broker, p));
        self.consumers = self.world.data_brokers().flat_map(of_broker).collect();
    }

    fn advance(&mut self, ms: u64) -> Result<()> {
        (0..ms).try_for_each(|_| self.step())
    }

    fn wait_until(&mut self, check: impl Fn(&Self) -> Result<()>) -> Result<()> {
        let deadline = self.world.now + TIMEOUT_MS;
        while check(self).is_err() && self.world.now < deadline {
            self.advance(100)?;
        }
        check(self).context("stalled")
    }

    fn step(&mut self) -> Result<()> {
        let now_ms = CLOCK_BEGINS_MS + self.world.now as i64;
        self.archivers.bucket.tick(now_ms);
        self.world.step().map_err(Error::msg)?;
        for error in self.archivers.errors.lock().drain(..) {
            self.world.trace.log(format_args!("{error}"));
        }
        for broker in self.world.data_brokers() {
            self.observe(broker, now_ms)?;
        }
        if !self.world.is_fault_free && self.rng.chance(2) {
            self.propose_stale_manifest();
        }
        self.handle_responses()?;
        let world = &mut self.world;
        self.transactions.tick(world).map_err(Error::msg)?;
        let fresh = if self.transactions.goes_on {
            Fresh::Many
        } else {
            Fresh::None
        };
        for (client, producer) in (FIRST_PRODUCER..).zip(&mut self.producers) {
            producer.tick(world.now, fresh, world.brokers.len(), &mut |to, ask| {
                world.send(client, to, ask)
            });
        }
        for (client, consumer) in (FIRST_CONSUMER..).zip(&mut self.consumers) {
            let model = &self.models[consumer.partition as usize];
            consumer.tick(client, world, model, &mut self.rng);
        }
        Ok(())
    }

    fn observe(&mut self, number: usize, now_ms: i64) -> Result<()> {
        let broker = &self.world.brokers[number];
        let Some((process, member)) = broker.process.as_ref().zip(broker.member()) else {
            return Ok(());
        };
        if std::mem::replace(&mut self.started[number], broker.pid) != broker.pid {
            let _runtime = process.runtime.enter();
            self.archivers.start(&member.registry);
        }

        for (model, log_end) in self.models.iter_mut().zip(&mut self.log_ends[number]) {
            let (index, known_revision) = (model.index, model.manifest().revision);
            let Some((replica, log)) = broker.partition(index).zip(broker.log(index)) else {
                continue;
            };
            model
                .observe(&replica, &log, now_ms)
                .with_context(|| format!("p{index} on broker {number}"))?;
            let Manifest {
                revision,
                remote,
                local_start,
                ..
            } = model.manifest();
            if revision > known_revision {
                self.world.trace.log(format_args!(
                    "p{index} has revision {revision}: {remote:?}, local from {local_start}"
                ));
            }
            let bounds = log.bounds();
            let previous_end = std::mem::replace(log_end, bounds.end_offset);
            if bounds.start_offset > previous_end.max(model.log_start) {
                self.coverage.add(SNAPSHOTS, 1);
            }
        }
        Ok(())
    }

    /// What a leader proposes after an unknown outcome, if its first proposal commits meanwhile.
    fn propose_stale_manifest(&mut self) {
        let broker = &self.world.brokers[self.rng.index(BROKERS)];
        let replica = broker.partition(self.rng.index(PARTITIONS as usize) as u32);
        if let Some((process, replica)) = broker.process.as_ref().zip(replica)
            && let Some(committed) = replica.tier().manifest()
        {
            let stale = Manifest {
                uploaded_ms: self.archivers.bucket.now_ms(),
                ..committed
            };
            process
                .runtime
                .spawn(async move { replica.tier().propose(&stale).await });
        }
    }

    fn handle_responses(&mut self) -> Result<()> {
        for (op, reply) in &self.world.responses {
            let request = &self.world.requests[op].request;
            let model = &mut self.models[request.partition() as usize];
            if let Request::Produce { batch, .. } | Request::Write { batch, .. } = request
                && let Some(Response::Appended(Ok(appended))) = reply
            {
                model
                    .acknowledged
                    .push((appended.base_offset, batch.bytes.clone()));
            }
            for producer in &mut self.producers {
                producer.answered(self.world.now, *op, reply.as_ref());
            }
            if let Some(consumer) = self.consumers.iter_mut().find(|c| c.in_flight == Some(*op)) {
                let remote =
                    consumer.on_response(reply.as_ref(), model, &self.transactions, &self.world);
                let what = match self.world.is_fault_free {
                    true => "remote records read after the faults",
                    false => "remote records read during the faults",
                };
                self.coverage
                    .add(what, remote.with_context(|| format!("{consumer:?}"))?);
            }
        }
        Ok(())
    }

    /// Reads every partition's copy, and returns the objects that were not needed for it.
    fn check_bucket(&self) -> Result<Vec<String>> {
        let bucket = self.archivers.bucket.snapshot();
        for model in &self.models {
            block_on(model.check_bucket(&bucket, &self.transactions))
                .with_context(|| format!("p{} in the bucket", model.index))?;
        }
        let state = bucket.0.lock();
        let is_unused =
            |path: &&String| !state.downloaded.contains(*path) && !path.contains("/probe/");
        Ok(state.objects.keys().filter(is_unused).cloned().collect())
    }

    fn check_idle(&self) -> Result<()> {
        ensure!(
            self.transactions.is_idle() && self.producers.iter().all(Producer::is_idle),
            "a producer waits"
        );
        for model in &self.models {
            let (index, log, manifest) =
                (model.index, model.log_start..model.end, model.manifest());
            ensure!(
                (manifest.remote.start..manifest.remote.end) == log,
                "p{index} is {log:?}, but has uploaded {manifest:?}"
            );
            let (total_max, local_max) = match index {
                0 => (
                    100_000 + RETENTION_SLACK_BYTES,
                    8_000 + RETENTION_SLACK_BYTES,
                ),
                1 => (u64::MAX, 8_000 + RETENTION_SLACK_BYTES),
                _ => (0, 0),
            };
            let local_start = manifest.local_start.max(log.start);
            let (total, local) = (model.bytes_from(log.start), model.bytes_from(local_start));
            ensure!(
                total <= total_max && local <= local_max,
                "p{index} retains {total} bytes, {local} of them locally: {manifest:?}"
            );
            for broker in self.world.data_brokers() {
                let replica = self.world.brokers[broker]
                    .partition(index)
                    .context("a replica is closed")?;
                let (tier, offsets) = (replica.tier(), replica.offsets());
                ensure!(
                    tier.manifest() == Some(manifest),
                    "p{index} lags on broker {broker}: {offsets:?}, {:?}",
                    tier.manifest()
                );
                // Replicas end their segments at different offsets, so the first one may span the local start.
                let mut segments = tier.segments();
                segments.retain(|s| s.bytes > 0 && s.next_offset <= local_start);
                ensure!(
                    segments.is_empty(),
                    "p{index} on broker {broker} keeps {segments:?}: {manifest:?}"
                );
            }
        }
        let bucket = self.archivers.bucket.0.lock();
        ensure!(
            bucket.now_ms - bucket.last_request_ms > 2 * DELETE_DELAY_MS,
            "idle partitions send requests"
        );
        Ok(())
    }
}

const SNAPSHOTS: &str = "snapshots with a remote tier";

fn run(seed: u64) -> Result<Coverage, String> {
    let mut scenario = Scenario::new(seed);
    scenario.coverage.add(SNAPSHOTS, 0);
    let (result, world) = (scenario.run(), &mut scenario.world);
    result.map_err(|error| format!("seed {seed}, at {} ms: {error:#}", world.now))?;
    Ok(scenario.coverage)
}

#[test]
fn records_stay_readable_under_faults() {
    run_until_covered(2, &|seed| Ok(run(seed)?.0.into_iter().collect()));
}

#[cfg(feature = "mutants")]
mod mutants {
    use logd::raft::TieredMutant;

    fn assert_caught(mutant: TieredMutant, symptom: &str) {
        let search = std::thread::spawn(move || {
            mutant.inject();
            (1..=20).find_map(|seed| super::run(seed).err())
        });
        let error = search.join().expect("no panic").expect("a seed fails");
        println!("{mutant:?}: {error}");
        assert!(error.contains(symptom), "{error}");
    }

    #[test]
    fn a_missing_revision_check_is_caught() {
        assert_caught(
            TieredMutant::NoRevisionCheck,
            "two manifests of one revision",
        );
    }

    #[test]
    fn dropping_records_before_the_commit_is_caught() {
        assert_caught(
            TieredMutant::DropBeforeCommit,
            "beyond the committed uploads",
        );
    }

    #[test]
    fn missing_aborts_are_caught() {
        assert_caught(TieredMutant::MissingAborts, "an aborted record is visible");
    }
}
