//! Restarts, repairs and reassignments on limited links and disks. All times are simulated.

mod cluster;
mod lasting_faults;
mod restarts;
mod transfers;
mod upgrades;

use crate::harness::broker::DISK_BYTES;
use cluster::ScriptedCluster;
use logd::cluster::{Command, LifecycleState};
use logd::partition::{ReadError, ReadFrom, ReadRequest};
use std::ops::Range;

const MB: u64 = 1_000_000;

#[test]
fn a_restarted_broker_joins_the_isr_only_with_the_records_that_it_missed() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[0, 1, 2]);
    cluster.kill(2);
    cluster.fill(&orders, 6 * MB);
    cluster.world.net.bytes_per_second = MB;
    cluster.restart(2);
    cluster.wait_in_sync(2, &orders, 20_000);
    assert_eq!(
        cluster.stored_bytes(2, &orders),
        cluster.stored_bytes(0, &orders)
    );
}

#[test]
fn a_slow_learner_does_not_stop_its_leaders_retention() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[0, 1]);
    cluster.fill(&orders, 12 * MB);
    cluster.throttle(MB / 5);
    cluster.reassign(&orders, &[0, 2]);
    cluster.wait("the copy to begin", 20_000, |c| {
        c.stored_bytes(2, &orders) > MB
    });
    cluster.alter_topic("orders", "retention.bytes", MB);
    cluster.wait("the leader's retention", 15_000, |c| {
        c.stored_bytes(0, &orders) < 2 * MB
    });
    cluster.wait_in_sync(2, &orders, 30_000);
}

const BACKLOG_BYTES: u64 = 24 * MB;

/// Restarts broker 2 with a backlog, and a disk that is slower than the network. Returns the backlog's partitions.
fn restart_on_a_slow_disk(cluster: &mut ScriptedCluster) -> Range<u32> {
    let history = cluster.create("history", 8, &[0, 1, 2]);
    cluster.kill(2);
    cluster.fill(&history, BACKLOG_BYTES / 8);
    cluster.world.brokers[2].disk_bytes_per_second = 4 * MB;
    cluster.world.brokers[2].disk_options.wal_budget_bytes = 256 * MB;
    cluster.world.net.bytes_sent_to[2] = 0;
    cluster.restart(2);
    history
}

#[track_caller]
fn check_bytes_sent(cluster: &ScriptedCluster, broker: usize, partitions: &Range<u32>) {
    let sent = cluster.world.net.bytes_sent_to[broker];
    let stored = cluster.stored_bytes(broker, partitions);
    cluster.check(
        sent <= stored + stored / 10,
        &format!("{sent} bytes were sent to store {stored}"),
    );
}

#[test]
fn a_broker_that_catches_up_keeps_serving_its_producers() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[2]);
    let history = restart_on_a_slow_disk(&mut cluster);
    cluster.produce(&orders, 50_000, 200);
    cluster.wait("the copy", 60_000, |c| {
        c.stored_bytes(2, &history) >= BACKLOG_BYTES
    });
    cluster.advance(2_000);
    cluster.check_write_gaps(1_000);
}

#[test]
fn a_slow_disk_is_sent_its_backlog_once() {
    let mut cluster = ScriptedCluster::start(3);
    let history = restart_on_a_slow_disk(&mut cluster);
    cluster.wait("the copy", 60_000, |c| {
        c.stored_bytes(2, &history) >= BACKLOG_BYTES
    });
    check_bytes_sent(&cluster, 2, &history);
}

#[test]
fn a_full_disk_is_sent_its_backlog_once_it_has_space() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 4, &[0, 1, 2]);
    cluster.exhaust_disk(2);
    cluster.kill(2);
    cluster.fill(&orders, 2 * MB);
    cluster.world.net.bytes_sent_to[2] = 0;
    cluster.restart(2);
    cluster.advance(10_000);
    cluster.check(
        cluster.stored_bytes(2, &orders) < 4 * MB,
        "the disk is not full",
    );
    cluster.world.brokers[2].resize_disk(DISK_BYTES);
    cluster.wait("the copy", 10_000, |c| c.stored_bytes(2, &orders) >= 8 * MB);
    check_bytes_sent(&cluster, 2, &orders);
}

#[test]
fn a_move_pauses_before_it_fills_a_disk() {
    let mut cluster = ScriptedCluster::start(2);
    let history = cluster.create("history", 2, &[0]);
    let orders = cluster.create("orders", 1, &[1]);
    cluster.fill(&history, 12 * MB);
    cluster.world.brokers[1].resize_disk(32 * MB);
    cluster.throttle(5 * MB);
    cluster.produce(&orders, 100, 200);
    cluster.reassign(&history, &[0, 1]);
    for _ in 0..120 {
        cluster.advance(100);
        cluster.check(
            cluster.broker(1).space().unwrap().accepting,
            "the move has filled the disk",
        );
    }
    cluster.world.brokers[1].resize_disk(DISK_BYTES);
    cluster.wait_in_sync(1, &history, 20_000);
    cluster.check_write_gaps(1_000);
}

#[test]
fn moves_to_a_dead_broker_delay_no_repair() {
    // Five brokers keep their metadata quorum without two of them.
    let mut cluster = ScriptedCluster::start(5);
    let history = cluster.create("history", 16, &[0, 1, 2]);
    let orders = cluster.create("orders", 1, &[0, 1, 2]);
    cluster.fill(&history, MB / 5);
    cluster.throttle(10_000);
    cluster.reassign(&history, &[0, 1, 3]);
    cluster.advance(3_000);
    cluster.kill(3);
    cluster.throttle(0);
    cluster.produce(&orders, 100, 200);
    cluster.replace_disk(1);
    cluster.wait_in_sync(1, &orders, 20_000);
    // A partition whose move has ended has lost two of its three replicas.
    cluster.wait("the repair of the moving topic", 20_000, |c| {
        c.world.unfinished_copy().is_none()
    });
    let repaired = history.filter(|p| cluster.is_in_sync(1, &(*p..p + 1)));
    cluster.check(repaired.count() > 0, "no partition was still moving");
}

#[test]
fn a_full_follower_sends_its_consumers_to_the_leader() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[0, 1, 2]);
    let read_at_end = |cluster: &mut ScriptedCluster| {
        let replica = cluster.broker(2).partition(orders.start).unwrap();
        let request = ReadRequest {
            offset: replica.offsets().high_watermark,
            max_bytes: 1_000,
            at_least_one: true,
            current_leader_epoch: -1,
            from: ReadFrom::AnyReplica,
            committed_only: false,
        };
        cluster.call(2, |_| async move {
            replica
                .reader()
                .read(request, &Default::default())
                .await
                .map(|read| read.bytes)
        })
    };
    cluster.produce(&orders, 100, 200);
    cluster.advance(1_000);
    read_at_end(&mut cluster).unwrap();
    cluster.exhaust_disk(2);
    cluster.advance(10_000);
    let read = read_at_end(&mut cluster);
    cluster.check(
        matches!(read, Err(ReadError::NotLeader { .. })),
        &format!("the follower answers {read:?}"),
    );
    cluster.check(
        !cluster.is_in_sync(2, &orders),
        "the follower is still in the ISR",
    );
    cluster.world.brokers[2].resize_disk(DISK_BYTES);
    cluster.wait_in_sync(2, &orders, 10_000);
    cluster.advance(1_000);
    read_at_end(&mut cluster).unwrap();
}

/// At least 200 entries are always in flight.
fn busy_partition() -> (ScriptedCluster, Range<u32>) {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[0, 1, 2]);
    cluster.world.net.link_delay_ms = 100;
    cluster.produce(&orders, 10, 1);
    cluster.advance(500);
    (cluster, orders)
}

#[test]
fn a_busy_partition_promotes_a_rebuilt_replica() {
    let (mut cluster, orders) = busy_partition();
    cluster.replace_disk(2);
    cluster.wait_in_sync(2, &orders, 15_000);
}

#[test]
fn a_busy_partition_keeps_its_isr_and_can_be_drained() {
    let (mut cluster, orders) = busy_partition();
    for _ in 0..30 {
        cluster.advance(100);
        cluster.check(
            (0..3).all(|broker| cluster.is_in_sync(broker, &orders)),
            "the ISR has shrunk",
        );
    }
    let (node, lifecycle) = (cluster.world.node_id(0), LifecycleState::Draining);
    cluster.propose(Command::SetLifecycle { node, lifecycle });
    cluster.wait("another leader", 10_000, |c| {
        c.world
            .serving_leader(orders.start)
            .is_some_and(|leader| leader.number != 0)
    });
}

#[test]
fn a_rebuild_ends_although_producers_outrun_its_throttle() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 4, &[0, 1, 2]);
    // Together they write 160 KB/s.
    cluster.produce(&orders, 1_000, 25);
    cluster.advance(3_000);
    cluster.throttle(100_000);
    cluster.replace_disk(2);
    cluster.wait_in_sync(2, &orders, 40_000);
    cluster.check_write_gaps(1_000);
}

#[test]
fn a_copy_ends_although_retention_outruns_its_throttle() {
    let mut cluster = ScriptedCluster::start(2);
    let orders = cluster.create("orders", 1, &[0]);
    cluster.alter_topic("orders", "retention.bytes", 6 * MB);
    cluster.fill(&orders, 6 * MB);
    cluster.produce(&orders, 100_000, 100);
    cluster.advance(3_000);
    cluster.throttle(MB / 4);
    cluster.reassign(&orders, &[0, 1]);
    cluster.wait_in_sync(1, &orders, 60_000);
}

#[test]
fn a_follower_that_lacked_space_returns_although_retention_outruns_its_retries() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[0, 1, 2]);
    // The log holds two seconds of records, and loses a segment several times between two retries.
    cluster.alter_brokers("storage.retention_check_interval_ms", 300);
    cluster.alter_topic("orders", "retention.bytes", 4 * MB);
    cluster.produce(&orders, 100_000, 50);
    cluster.exhaust_disk(2);
    cluster.wait("the ISR to shrink", 30_000, |c| !c.is_in_sync(2, &orders));
    cluster.advance(6_000);

    cluster.world.brokers[2].resize_disk(DISK_BYTES);
    cluster.wait_in_sync(2, &orders, 15_000);
}

#[test]
fn the_throttle_covers_the_first_message_of_a_copy() {
    let mut cluster = ScriptedCluster::start(2);
    let orders = cluster.create("orders", 1, &[0]);
    cluster.fill(&orders, MB / 10);
    cluster.throttle(10_000);
    cluster.reassign(&orders, &[0, 1]);
    cluster.advance(8_000);
    assert_eq!(cluster.stored_bytes(1, &orders), 0);
    cluster.wait_in_sync(1, &orders, 8_000);
}

#[test]
fn a_small_copy_does_not_wait_for_the_messages_of_large_ones() {
    let mut cluster = ScriptedCluster::start(2);
    let history = cluster.create("history", 2, &[0]);
    let orders = cluster.create("orders", 1, &[0]);
    cluster.fill(&history, 2 * MB);
    cluster.throttle(16_000);
    cluster.reassign(&history, &[0, 1]);
    cluster.advance(2_000);
    cluster.produce(&orders, 2_000, 100);
    cluster.advance(1_000);
    cluster.reassign(&orders, &[0, 1]);
    cluster.wait_in_sync(1, &orders, 20_000);
}

#[test]
fn a_backlog_stays_paced_when_its_leader_fails() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[2]);
    let history = restart_on_a_slow_disk(&mut cluster);
    cluster.produce(&orders, 50_000, 200);
    cluster.kill(0);
    cluster.wait_in_sync(2, &history, 60_000);
    cluster.check_write_gaps(1_000);
}

#[test]
fn a_slow_follower_gives_up_its_consumers_while_it_is_still_in_sync() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[0, 1, 2]);
    cluster.world.brokers[2].disk_bytes_per_second = MB;
    cluster.produce(&orders, 100_000, 50);
    cluster.wait("the follower to notice its lag", 15_000, |c| {
        let replica = c.broker(2).partition(orders.start);
        replica.is_some_and(|replica| replica.raft().progress.is_catching_up())
    });
    cluster.check(cluster.is_in_sync(2, &orders), "the ISR has shrunk");
}

#[test]
fn a_redirected_move_stops_copying_to_its_first_target() {
    let mut cluster = ScriptedCluster::start(3);
    let orders = cluster.create("orders", 1, &[0]);
    cluster.fill(&orders, 6 * MB);
    cluster.throttle(MB / 10);
    for target in [1, 2] {
        cluster.reassign(&orders, &[0, target]);
        cluster.wait("the target to be the only learner", 5_000, |c| {
            c.broker(0).members(orders.start).unwrap().learners == [c.broker(target).disk_id].into()
        });
    }
}
