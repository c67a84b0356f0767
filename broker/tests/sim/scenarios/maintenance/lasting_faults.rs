//! A partition with a healthy majority serves producers and the consumers of every rack, whatever else is broken for good.
//!
//! Each seed takes one kind of fault, and draws the brokers' roles, the sizes and the timing.

use super::MB;
use super::cluster::ScriptedCluster;
use crate::harness::faults::Fault;
use crate::harness::rng::Rng;
use crate::harness::seeds::run_until_covered;
use crate::workloads::rack_consumers::RackConsumers;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// Longer than the interval between two checks for preferred leaders.
const DRAIN_MS_MAX: u64 = 8_000;

type Script = fn(&mut ScriptedCluster, &mut Rng, [usize; 3]);

const SCRIPTS: [(&str, Script); 7] = [
    ("crashes of idle followers", crash_idle_follower),
    ("links closed in one direction", close_one_direction),
    ("graceful stops", stop_leader),
    (
        "repairs beside offline partitions",
        repair_beside_offline_partitions,
    ),
    ("moves to lagging replicas", move_to_lagging_replica),
    ("copies beside a slow link", copy_beside_slow_link),
    ("restarts of a transfer's target", restart_transfer_target),
];

#[test]
fn healthy_partitions_make_progress() {
    run_until_covered(21, &|seed| {
        let mut cluster = ScriptedCluster::with_seed(seed, 3, true);
        let mut rng = cluster.world.rng.fork();
        let (first, step) = (rng.index(3), 1 + rng.index(2));
        let (name, script) = SCRIPTS[seed as usize % SCRIPTS.len()];
        cluster.world.trace.log(format_args!("-- {name}"));
        cluster.consumers = Some(RackConsumers::default());
        script(
            &mut cluster,
            &mut rng,
            [0, 1, 2].map(|n| (first + n * step) % 3),
        );
        cluster.producers.clear();
        cluster.wait("the consumers", 15_000, |c| {
            c.consumers
                .as_ref()
                .is_some_and(|all| all.have_read_all(&c.world))
        });
        let mut events: Vec<_> = SCRIPTS
            .iter()
            .map(|(other, _)| (*other, u64::from(*other == name)))
            .collect();
        events.extend(
            cluster
                .consumers
                .map(|all| ("follower reads", all.follower_reads)),
        );
        Ok(events)
    });
}

/// A few partitions that have consumers.
fn create_orders(cluster: &mut ScriptedCluster, rng: &mut Rng, brokers: &[usize]) -> Range<u32> {
    let orders = cluster.create("orders", rng.range(1..5) as u32, brokers);
    cluster.advance(500);
    orders
}

/// The follower restarts with the high watermark of its last checkpoint, and no write follows.
fn crash_idle_follower(
    cluster: &mut ScriptedCluster,
    rng: &mut Rng,
    brokers @ [_, _, follower]: [usize; 3],
) {
    let orders = create_orders(cluster, rng, &brokers);
    let new_consumers = cluster.consumers.replace(RackConsumers::default());
    cluster.fill(&orders, MB / 5);
    cluster.advance(rng.range(0..3_000));
    if rng.chance(500) {
        cluster.world.brokers[follower].cut_power();
    }
    cluster.kill(follower);
    cluster.restart(follower);
    cluster.advance(rng.range(0..3_000));
    // They have not read the last records yet.
    cluster.consumers = new_consumers;
}

fn close_one_direction(
    cluster: &mut ScriptedCluster,
    rng: &mut Rng,
    brokers @ [leader, _, follower]: [usize; 3],
) {
    let orders = create_orders(cluster, rng, &brokers);
    cluster.produce(&orders, 100, 200);
    let (broker, peer) = rng.pick(&[(follower, leader), (follower, leader), (leader, follower)]);
    cluster.world.inject_for(
        Fault::CannotCall {
            broker,
            peer: Some(peer),
        },
        0,
    );
    cluster.advance(15_000);
    cluster.check_write_gaps(2_000);
}

/// The stopping broker stays the preferred leader, connected and in sync, until its clients have gone.
fn stop_leader(cluster: &mut ScriptedCluster, rng: &mut Rng, brokers @ [leader, ..]: [usize; 3]) {
    let orders = create_orders(cluster, rng, &brokers);
    cluster.produce(&orders, 100, 200);
    cluster.advance(rng.range(10_000..15_000));
    let terms = |cluster: &ScriptedCluster| -> Vec<u64> {
        let replicas = orders
            .clone()
            .filter_map(|p| cluster.broker(brokers[1]).partition(p));
        replicas.map(|replica| replica.leadership().term).collect()
    };
    let before = terms(cluster);
    let process = cluster.broker(leader).process.as_ref().expect("a process");
    process
        .state
        .drain_ms
        .store(rng.range(1_000..DRAIN_MS_MAX), Ordering::Relaxed);
    cluster.world.inject(Fault::Stop { broker: leader });
    cluster.wait("the stop", 2 * DRAIN_MS_MAX, |c| {
        c.broker(leader).member().is_none()
    });
    cluster.world.kill(leader);
    cluster.advance(4_000);
    let after = terms(cluster);
    let moved_once = before.iter().map(|term| term + 1).eq(after.iter().copied());
    cluster.check(
        moved_once,
        &format!("the terms went from {before:?} to {after:?}"),
    );
    cluster.check_write_gaps(1_000);
}

/// The leader waits for a target that is stopping. The restarted target responds before it has opened its replicas.
fn restart_transfer_target(
    cluster: &mut ScriptedCluster,
    rng: &mut Rng,
    brokers @ [leader, _, target]: [usize; 3],
) {
    let orders = cluster.create("orders", 1, &brokers);
    cluster.advance(500);
    cluster.produce(&orders, 100, 200);
    cluster.advance(rng.range(1_000..3_000));
    let process = cluster.broker(target).process.as_ref().expect("a process");
    process
        .state
        .drain_ms
        .store(DRAIN_MS_MAX, Ordering::Relaxed);
    let node = cluster
        .broker(target)
        .member()
        .expect("a member")
        .cluster
        .node_id();
    cluster.world.inject(Fault::Stop { broker: target });
    cluster.advance(100);
    let topic = cluster
        .broker(leader)
        .partition(orders.start)
        .expect("a replica")
        .topic_id();
    let _transfer = cluster.broker(leader).spawn(move |member| async move {
        member.cluster.leadership.transfer(&topic, 0, node).await
    });
    cluster.advance(rng.range(50..300));
    cluster.world.kill(target);
    cluster.restart(target);
    cluster.advance(5_000);
    cluster.check_write_gaps(1_000);
}

fn repair_beside_offline_partitions(
    cluster: &mut ScriptedCluster,
    rng: &mut Rng,
    brokers @ [leader, lost, _]: [usize; 3],
) {
    let pairs = cluster.create("pairs", rng.range(16..24) as u32, &[leader, lost]);
    let orders = create_orders(cluster, rng, &brokers);
    pairs.for_each(|partition| cluster.world.untrack(partition));
    cluster.produce(&orders, 100, 200);
    cluster.replace_disk(lost);
    cluster.wait_in_sync(lost, &orders, 20_000);
    cluster.check_write_gaps(1_000);
}

/// The new voters have no caught-up majority until the copy ends.
fn move_to_lagging_replica(
    cluster: &mut ScriptedCluster,
    rng: &mut Rng,
    brokers @ [leader, _, lagging]: [usize; 3],
) {
    let orders = cluster.create("orders", 1, &brokers);
    cluster.kill(lagging);
    cluster.fill(&orders, rng.range(2..4) * MB);
    cluster
        .world
        .net
        .slow_links
        .insert((leader, lagging), rng.range(100_000..300_000));
    cluster.restart(lagging);
    cluster.produce(&orders, 100, 200);
    cluster.reassign(&orders, &[leader, lagging]);
    cluster.wait("the reassignment", 60_000, |c| {
        c.world.metadata().reassignments().next().is_none()
    });
    cluster.check_write_gaps(2_500);
}

/// The slow link has the smaller backlogs, which come first.
fn copy_beside_slow_link(
    cluster: &mut ScriptedCluster,
    rng: &mut Rng,
    [far, near, returning]: [usize; 3],
) {
    let history = cluster.create("history", rng.range(4..8) as u32, &[far, near, returning]);
    let orders = cluster.create("orders", 1, &[near, far, returning]);
    cluster.kill(returning);
    cluster.fill(&history, MB);
    cluster.fill(&orders, 2 * MB);
    cluster
        .world
        .net
        .slow_links
        .insert((far, returning), rng.range(200_000..400_000));
    cluster.restart(returning);
    cluster.wait_in_sync(returning, &orders, 6_000);
}
