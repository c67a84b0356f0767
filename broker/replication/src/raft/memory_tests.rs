//! The heap and the allocations of three replicas, without sockets. Everything runs on the test's thread, which is the one
//! that the allocator counts.

use super::test_entries::{NoopStateMachine, follower_spec};
use super::{CallError, GroupRouter, Proposal, RaftGroup, Transport};
use crate::test_support::disk_options;
use allocation_counter::{AllocationInfo, measure, opt_out};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer::{GroupMessage, group_message::Kind};
use logd_storage::vfs::{RealFs, SimFs, Vfs};
use logd_storage::{Disk, DiskOptions, LogKey, LogOptions, Pump};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

const KEY: LogKey = LogKey {
    topic: [7; 16],
    partition: 0,
};

struct DirectTransport([GroupRouter; 3]);

impl Transport for DirectTransport {
    fn call(
        &self,
        message: GroupMessage,
        _: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        self.0[message.to as usize - 1]
            .deliver(message)
            .map(Ok)
            .boxed()
    }
}

struct Replicas {
    runtime: Runtime,
    disks: [Disk; 3],
    /// The last one leads.
    groups: Vec<RaftGroup<NoopStateMachine>>,
    _transport: Arc<DirectTransport>,
}

impl Replicas {
    fn start(fs: fn() -> Arc<dyn Vfs>, roots: [&Path; 3]) -> Self {
        super::seed_randomness(1);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let disks = roots.map(|root| {
            // The cache of recent entries belongs to the disk, not to a replica.
            let options = DiskOptions {
                pump: Pump::Manual,
                tail_budget_bytes: 16 << 10,
                ..disk_options()
            };
            Disk::open(fs(), root, options, &|_| {}).unwrap()
        });
        for disk in disks.clone() {
            runtime.spawn(async move {
                loop {
                    // The simulated file system allocates for its files.
                    opt_out(|| while disk.pump() {});
                    sleep(Duration::from_millis(5)).await;
                }
            });
        }
        let router = |_| {
            GroupRouter::new(
                Arc::new(|_| false),
                Arc::new(|| true),
                Arc::new(Default::default),
            )
        };
        let transport = Arc::new(DirectTransport(std::array::from_fn(router)));
        let mut groups = Vec::new();
        for ((disk, router), id) in disks.iter().zip(&transport.0).zip(1..) {
            let mut spec = follower_spec(router);
            spec.replica = id;
            spec.bootstrap_voters = (id == 3).then(|| [1, 2, 3].into());
            spec.links.transport = transport.clone();
            let log = disk.open_log(KEY, LogOptions::default()).unwrap();
            groups.push(
                runtime
                    .block_on(RaftGroup::open(spec, log, NoopStateMachine))
                    .unwrap(),
            );
        }
        runtime
            .block_on(groups[2].wait_until_serving(Duration::from_secs(1)))
            .unwrap();
        Self {
            runtime,
            disks,
            groups,
            _transport: transport,
        }
    }

    fn append(&self, rounds: usize, batches_per_round: usize) -> AllocationInfo {
        let append = async {
            let mut pending = Vec::new();
            for _ in 0..rounds {
                for _ in 0..batches_per_round {
                    let batch = Proposal::data("batch".into(), 1, 0);
                    pending.push(self.groups[2].propose(batch).await.unwrap());
                }
                for outcome in pending.drain(..) {
                    outcome.await.unwrap();
                }
            }
        };
        measure(|| self.runtime.block_on(append))
    }
}

/// Measures what is freed when a replica is closed and its log deleted.
#[test]
fn a_replica_holds_less_than_100_kb_after_10_000_appends() {
    // Simulated files would count as heap.
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let replicas = Replicas::start(|| Arc::new(RealFs), dirs.each_ref().map(|dir| dir.path()));
    replicas.append(200, 50);
    let settle = || {
        replicas
            .runtime
            .block_on(async { sleep(Duration::from_secs(1)).await })
    };
    settle();
    let mut total = 0;
    for (group, disk) in replicas.groups.into_iter().zip(&replicas.disks).rev() {
        assert!(group.members().applied > 10_000);
        disk.checkpoint().unwrap();
        let raft = measure(|| {
            replicas.runtime.block_on(group.close());
            drop(group);
            settle();
        });
        let storage = measure(|| {
            disk.delete_log(KEY).unwrap();
            while disk.pump() {}
            disk.checkpoint().unwrap();
        });
        let (raft, storage) = (-raft.bytes_current, -storage.bytes_current);
        println!("Raft: {raft} bytes, log: {storage} bytes");
        assert!(raft > 10_000, "the group was not freed");
        total += raft + storage;
    }
    assert!(total / 3 < 100_000, "{} bytes per replica", total / 3);
}

/// Most of them are openraft's copies of its metrics.
#[test]
fn a_lone_replicated_batch_has_an_allocation_budget() {
    let replicas = Replicas::start(|| Arc::new(SimFs::new(1)), [Path::new("/data"); 3]);
    replicas.append(10, 1);
    let allocations = replicas.append(20, 1).count_total / 20;
    println!("{allocations} allocations per batch");
    assert!(allocations <= 131);
}

/// A Raft core builds and publishes its metrics in every pass, so their version counts the passes.
#[test]
fn a_lone_replicated_batch_takes_few_passes_of_the_raft_cores() {
    const BATCHES: usize = 20;
    let replicas = Replicas::start(|| Arc::new(SimFs::new(1)), [Path::new("/data"); 3]);
    let passes = || [0, 1, 2].map(|n| replicas.groups[n].raft.metrics().version() as usize);
    replicas.append(10, 1);
    let before = passes();
    replicas.append(BATCHES, 1);
    let after = passes();
    let per_batch = [0, 1, 2].map(|n| (after[n] - before[n]).div_ceil(BATCHES));
    println!("passes per batch of the followers and the leader: {per_batch:?}");
    assert!(per_batch[0].max(per_batch[1]) <= 3 && per_batch[2] <= 5);
}
