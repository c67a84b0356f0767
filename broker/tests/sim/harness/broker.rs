//! One broker's machine: its settings, disk and clock, which outlive its processes.
//!
//! The disk has no threads, so each step does their work, at a pace that faults change.

use super::CLOCK_BEGINS_MS;
use super::file_system::ProcessFs;
use super::injected_bugs::InjectedBug;
use super::net::Outbox;
use super::process::{Inbound, Process};
use super::rng::Rng;
use super::services::Catalog;
use super::topics::PartitionTable;
use super::transport::SimNetwork;
use futures_util::FutureExt;
use logd::cluster::{BUILD, BrokerSpec, DataDir, FeatureLevel};
use logd::config::start::{Config, load};
use logd::node::{BrokerEnvironment, Member};
use logd::partition::Partition;
use logd::peers::Connector;
use logd::raft::Members;
use logd_proto::Uuid;
use logd_storage::vfs::{Fault, OpenFlags, SimFs, Vfs};
use logd_storage::{Disk, DiskOptions, DiskTuning, Log, OpenError, Pump, SpaceStatus};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::EnterGuard;
use tokio::sync::oneshot;

/// A pretended later release. It runs the current code.
pub const NEXT_BUILD: FeatureLevel = FeatureLevel::new(BUILD.number() + 1);

pub const ROOT: &str = "/data";
pub const LISTENER: &str = "plaintext";
pub const DISK_BYTES: u64 = 1 << 40;
pub const QUICK_DISK: Range<u64> = 1..3;
/// A broker without messages or disk work runs only this often, which saves most of its steps. Its timers fire in order,
/// but what they send is late by up to this time.
const IDLE_STEP_MS: u64 = 20;
const MAINTENANCE_INTERVAL_MS: u64 = 200;

pub type DiskSnapshot = Vec<(PathBuf, Vec<u8>)>;

fn address_of(broker: usize) -> String {
    format!("broker-{broker}")
}

pub fn broker_at(address: &str) -> usize {
    address
        .trim_start_matches("broker-")
        .parse()
        .expect("a simulated address")
}

pub struct Broker {
    pub number: usize,
    /// The static configuration, which is loaded at the first start.
    pub settings: BTreeMap<&'static str, String>,
    config: OnceCell<Config>,
    /// Compaction has less memory than a run's keys need. No valid setting is that small, so such a broker takes no
    /// dynamic configuration.
    pub has_tiny_key_map: bool,
    /// The highest feature level that its binary supports.
    pub build: FeatureLevel,
    /// Far smaller than `config` allows, so that a run's few records fill files and budgets.
    pub disk_options: DiskOptions,
    /// By default some batches are longer, and are sent ahead of their appends.
    pub inline_bytes_max: usize,
    /// With a catalog, the broker runs the coordinators.
    pub catalog: Option<Arc<Catalog>>,
    pub fs: SimFs,
    pub disk_id: u64,
    /// The size of the disk while no fault fills it.
    pub disk_bytes: u64,
    /// Written bytes delay the disk's next write. Reads are free.
    pub disk_bytes_per_second: u64,
    /// The written bytes whose time has not been charged yet.
    written_bytes: Arc<AtomicU64>,
    pub syncfs_calls: Arc<AtomicU64>,
    pub process: Option<Process>,
    /// Counts its processes.
    pub pid: u64,
    pub inbox: Vec<Inbound>,
    pub outbox: Outbox,
    pub has_power: bool,
    /// It was decommissioned, and does not start again.
    pub is_retired: bool,
    pub paused_until: u64,
    /// The disk completes a write this often.
    pub pace_ms: Range<u64>,
    pub disk_hangs: bool,
    /// Runs of entries that can still grow stay in memory for this long.
    pub copier_delay_ms: u64,
    /// How far its wall clock is ahead.
    pub clock_offset_ms: i64,
    wall_clock: Arc<AtomicI64>,
    /// Its monotonic clock gains a millisecond this often.
    gains_every: u64,
    last_step: u64,
    is_disk_busy: bool,
    next_write: u64,
    next_copy: u64,
    next_maintenance: u64,
    last_checkpoint: u64,
    partitions: PartitionTable,
    rng: Rng,
}

impl Broker {
    pub fn new(number: usize, partitions: PartitionTable, mut rng: Rng) -> Self {
        let settings = [
            ("topics.retention_ms", "-1".into()),
            ("storage.reserve_bytes", "65536".into()),
            ("storage.write_once", rng.chance(500).to_string()),
            (
                "storage.checkpoint_interval_ms",
                rng.range(1_000..5_000).to_string(),
            ),
            (
                "storage.retention_check_interval_ms",
                rng.range(400..2_500).to_string(),
            ),
            (
                "storage.compaction_check_interval_ms",
                rng.range(200..1_500).to_string(),
            ),
            (
                "storage.compaction_bytes_per_second",
                rng.pick(&[0, 200_000, 1_000_000]).to_string(),
            ),
        ];
        Self {
            number,
            settings: settings.into(),
            config: OnceCell::new(),
            has_tiny_key_map: rng.chance(500),
            build: BUILD,
            disk_options: DiskOptions {
                wal_file_bytes: 128 << 10,
                wal_budget_bytes: 4 << 20,
                bypass_bytes_min: 600,
                pump: Pump::Manual,
                ..DiskOptions::default()
            },
            inline_bytes_max: 1_000,
            catalog: None,
            fs: SimFs::new(rng.next()),
            disk_id: number as u64 + 1,
            disk_bytes: DISK_BYTES,
            disk_bytes_per_second: u64::MAX,
            written_bytes: Arc::default(),
            syncfs_calls: Arc::default(),
            process: None,
            pid: 0,
            inbox: Vec::new(),
            outbox: Outbox::default(),
            has_power: true,
            is_retired: false,
            paused_until: 0,
            pace_ms: QUICK_DISK,
            disk_hangs: false,
            copier_delay_ms: 0,
            clock_offset_ms: 0,
            wall_clock: Arc::default(),
            gains_every: if rng.chance(300) {
                rng.range(5_000..50_000)
            } else {
                u64::MAX
            },
            last_step: 0,
            is_disk_busy: false,
            next_write: 0,
            next_copy: 0,
            next_maintenance: 0,
            last_checkpoint: 0,
            partitions,
            rng,
        }
    }

    pub fn config(&self) -> &Config {
        self.config.get_or_init(|| {
            let overrides = self
                .settings
                .iter()
                .map(|(key, value)| (*key, "simulation", value.clone()));
            let loaded =
                load(None, std::iter::empty(), overrides.collect()).expect("known settings");
            let mut config = Config::try_from(loaded.raw).expect("valid settings");
            config.storage.tail_budget_bytes = self.disk_options.tail_budget_bytes;
            if self.has_tiny_key_map {
                (
                    config.storage.compaction_map_bytes,
                    config.written.storage.compaction_map_bytes,
                ) = (0, 0);
            }
            config
        })
    }

    /// Recovers the disk and starts a process, with the first `seeds` brokers as its seeds.
    pub fn start(&mut self, now: u64, seeds: usize, bug: InjectedBug) -> Result<(), OpenError> {
        let fs = Arc::new(ProcessFs {
            fs: self.fs.process(),
            skips_wal_syncs: bug == InjectedBug::NoSync,
            syncfs_calls: self.syncfs_calls.clone(),
            written_bytes: self.written_bytes.clone(),
        });
        let (storage, mut tuning) = (&self.config().storage, DiskTuning::default());
        (tuning.tail_bytes_per_log, tuning.syncfs) =
            (storage.tail_bytes_per_replica, storage.syncfs);
        let options = DiskOptions {
            reserve_bytes: storage.reserve_bytes,
            checkpoint_every: storage.checkpoint_interval,
            ..self.disk_options.clone()
        };
        let disk = Disk::open_tuned(fs.clone(), Path::new(ROOT), options, tuning, &|_| {})?;
        match bug {
            InjectedBug::WipedDisk => drop(disk.publish_start(self.pid + 1)),
            InjectedBug::CountsRefusedStarts => {
                drop(disk.publish_start(disk.identity().start - 1));
                drop(fs.remove_file(&Path::new(ROOT).join("stale-disk.json")));
            }
            _ => {}
        }
        (self.pid, self.last_step, self.last_checkpoint) = (self.pid + 1, now, now);
        (self.has_power, self.paused_until) = (true, 0);
        let clock = self.wall_clock.clone();
        let environment = BrokerEnvironment {
            start_status: Default::default(),
            spec: BrokerSpec {
                start: if bug == InjectedBug::WipedDisk {
                    self.pid
                } else {
                    disk.identity().start
                },
                rack: self.config().node.rack.clone(),
                witness: self.config().node.witness,
                rpc_addr: address_of(self.number),
                seeds: (0..seeds).map(address_of).collect(),
                listeners: [(LISTENER.into(), (address_of(self.number), 9092))].into(),
            },
            build: self.build,
            disk,
            disk_id: self.disk_id.into(),
            data_dir: DataDir {
                fs,
                root: ROOT.into(),
            },
            syncs: Arc::default(),
            connector: Connector::over(Arc::new(SimNetwork {
                outbox: self.outbox.clone(),
                inline_bytes_max: self.inline_bytes_max,
            })),
            clock: Arc::new(move || clock.load(Ordering::Relaxed)),
        };
        self.process = Some(Process::start(
            self.pid,
            self.config().clone(),
            environment,
            self.catalog.clone(),
            self.outbox.clone(),
        ));
        Ok(())
    }

    pub fn resize_disk(&mut self, bytes: u64) {
        self.disk_bytes = bytes;
        self.restore_disk_size();
    }

    pub fn restore_disk_size(&self) {
        self.fs.inject(Fault::Space(self.disk_bytes));
    }

    /// Installs an empty disk of the same size. The process must have ended.
    pub fn replace_disk(&mut self) {
        (self.fs, self.disk_id) = (SimFs::new(self.rng.next()), self.disk_id + 100);
        self.restore_disk_size();
    }

    /// Copies all files at one instant, as a volume snapshot does.
    pub fn snapshot_disk(&self) -> DiskSnapshot {
        let contents = |path: PathBuf| Some((path.clone(), self.fs.contents(&path)?));
        self.fs.files().into_iter().filter_map(contents).collect()
    }

    /// Restores a snapshot of this disk. The process must have ended.
    pub fn roll_back_disk(&mut self, snapshot: &DiskSnapshot) {
        self.fs = SimFs::new(self.rng.next());
        self.restore_disk_size();
        let how = OpenFlags {
            write: true,
            create: true,
            ..OpenFlags::default()
        };
        for (path, bytes) in snapshot {
            let folder = path.parent().expect("a folder");
            self.fs.create_dir_all(folder).expect("a folder");
            let file = self.fs.open(path, how).expect("a file");
            file.write_all_at(&[IoSlice::new(bytes)], 0)
                .and_then(|()| file.sync_data())
                .and_then(|()| self.fs.sync_dir(folder))
                .expect("a durable file");
        }
    }

    /// `None` without a process.
    pub fn space(&self) -> Option<SpaceStatus> {
        Some(self.process.as_ref()?.disk.space())
    }

    pub fn cut_power(&mut self) {
        self.has_power = false;
        self.fs.reboot();
        // `SimFs` can undo the rename of a directory for its files alone.
        let (_, size) = self.fs.free_space(Path::new(ROOT)).expect("a size");
        self.fs.inject(Fault::Space(DISK_BYTES));
        for folder in self.fs.files().iter().filter_map(|file| file.parent()) {
            self.fs.create_dir_all(folder).expect("a folder");
        }
        self.fs.inject(Fault::Space(size));
    }

    /// Runs the process up to `now`, unless it is paused or idle. Returns whether it ran.
    pub fn step(&mut self, now: u64) -> bool {
        let Some(process) = &self.process else {
            return false;
        };
        let writes = now >= self.next_write && !self.disk_hangs;
        let is_due = !self.inbox.is_empty()
            || (writes && self.is_disk_busy)
            || now >= self.last_step + IDLE_STEP_MS;
        if !is_due || now < self.paused_until || now == self.last_step {
            return false;
        }
        let last = std::mem::replace(&mut self.last_step, now);
        let behind_ms = now - last - 1 + now / self.gains_every - last / self.gains_every;
        self.wall_clock.store(
            CLOCK_BEGINS_MS + now as i64 + self.clock_offset_ms,
            Ordering::Relaxed,
        );
        let (disk, mut has_written) = (&process.disk, false);
        process.runtime.block_on(async {
            if behind_ms > IDLE_STEP_MS {
                // A pause: all timers are overdue at once.
                tokio::time::advance(Duration::from_millis(behind_ms)).await;
            } else if behind_ms > 0 {
                tokio::time::sleep(Duration::from_millis(behind_ms)).await;
            }
            self.inbox
                .drain(..)
                .for_each(|inbound| process.receive(inbound));
            if writes {
                if now >= self.next_copy {
                    self.next_copy = now + self.copier_delay_ms;
                    has_written = disk.pump();
                } else {
                    has_written = disk.pump_closed_runs();
                }
                let bytes = self.written_bytes.swap(0, Ordering::Relaxed);
                let latency_ms = self.rng.range(self.pace_ms.clone())
                    + bytes * 1_000 / self.disk_bytes_per_second;
                self.next_write = now + latency_ms;
                if has_written {
                    process.syncs.record(Duration::from_millis(latency_ms));
                }
            }
            if writes && now >= self.next_maintenance {
                self.next_maintenance = now + MAINTENANCE_INTERVAL_MS;
                if disk.pump_maintenance(Duration::from_millis(now - self.last_checkpoint)) {
                    self.last_checkpoint = now;
                }
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        });
        self.is_disk_busy = disk.oldest_pending_write().is_some();
        true
    }

    /// `None` before the broker has registered, and once it closes its replicas.
    pub fn member(&self) -> Option<&Arc<Member>> {
        self.process.as_ref()?.state.member()
    }

    /// Whether the broker accepts clients.
    pub fn is_ready(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| process.state.is_ready())
    }

    pub fn is_paused(&self, now: u64) -> bool {
        now < self.paused_until
    }

    /// Runs a task in the broker. The channel closes if the broker is no member, or its process ends first.
    pub fn spawn<F: Future<Output: Send> + Send + 'static>(
        &self,
        task: impl FnOnce(Arc<Member>) -> F,
    ) -> oneshot::Receiver<F::Output> {
        let (sender, output) = oneshot::channel();
        if let (Some(process), Some(member)) = (&self.process, self.member()) {
            let task = task(member.clone());
            process
                .runtime
                .spawn(async { drop(sender.send(task.await)) }.boxed());
        }
        output
    }

    /// `None` also if the log is corrupt.
    pub fn log(&self, partition: u32) -> Option<Log> {
        let key = *self.partitions.borrow().get(&partition)?;
        self.process
            .as_ref()?
            .disk
            .log(key)
            .filter(|log| log.fenced().is_none())
    }

    pub fn partition(&self, partition: u32) -> Option<Arc<Partition>> {
        let key = *self.partitions.borrow().get(&partition)?;
        self.member()?
            .registry
            .get(&Uuid::from_bytes(key.topic), key.partition as i32)
    }

    /// Outside this guard, tokio's clock is the real one, and a result that depends on it does not follow from the seed.
    pub fn enter_runtime(&self) -> Option<EnterGuard<'_>> {
        Some(self.process.as_ref()?.runtime.enter())
    }

    /// Asking a leader for its members also updates its ISR, by the clock.
    pub fn members(&self, partition: u32) -> Option<Members> {
        let _runtime = self.enter_runtime();
        Some(self.partition(partition)?.raft().members())
    }
}
