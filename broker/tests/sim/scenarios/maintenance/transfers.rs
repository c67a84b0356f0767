//! Leadership transfers beside slow disks, disk pauses and other stopping brokers.
//!
//! Each seed draws the brokers' roles, the number of partitions, the traffic and the timing.

use super::cluster::ScriptedCluster;
use crate::harness::faults::Fault;
use crate::harness::rng::Rng;
use crate::harness::seeds::run_until_covered;
use crate::workloads::steady_producer::batch_of;
use logd::partition::LeaderWait;
use std::ops::Range;
use tokio::time::Instant;

/// The first broker leads all partitions, and the second is next in their replica lists.
struct Setup {
    cluster: ScriptedCluster,
    rng: Rng,
    brokers: [usize; 3],
    orders: Range<u32>,
}

fn with_seeds(script: fn(Setup)) {
    run_until_covered(8, &|seed| {
        let mut cluster = ScriptedCluster::with_seed(seed, 3, false);
        let mut rng = cluster.world.rng.fork();
        let (first, step) = (rng.index(3), 1 + rng.index(2));
        let brokers = [0, 1, 2].map(|n| (first + n * step) % 3);
        let orders = cluster.create("orders", rng.range(6..12) as u32, &brokers);
        if rng.chance(500) {
            cluster.produce(&orders, 100, 200);
        }
        cluster.advance(rng.range(500..1_500));
        script(Setup {
            cluster,
            rng,
            brokers,
            orders,
        });
        Ok(Vec::new())
    });
}

impl Setup {
    fn stop(&mut self, broker: usize) {
        self.cluster.world.inject(Fault::Stop { broker });
    }

    /// Returns how long that took. The brokers are not restarted.
    fn await_exits(&mut self, brokers: &[usize], must_lead_nothing: bool) -> u64 {
        let (began, mut running) = (self.cluster.world.now, brokers.to_vec());
        while !running.is_empty() {
            let cluster = &mut self.cluster;
            cluster.check(cluster.world.now < began + 20_000, "a broker does not stop");
            cluster.advance(1);
            for broker in running.clone() {
                if cluster.broker(broker).member().is_some() {
                    continue;
                }
                running.retain(|other| *other != broker);
                for partition in self.orders.clone().filter(|_| must_lead_nothing) {
                    let has_successor = cluster.world.serving_leader(partition).is_some();
                    let why = format!("broker {broker} leaves p{partition} without a leader");
                    cluster.check(has_successor, &why);
                }
                cluster.world.brokers[broker].is_retired = true;
            }
        }
        self.cluster.world.now - began
    }

    fn terms(&self, broker: usize) -> Vec<u64> {
        let broker = self.cluster.broker(broker);
        let replicas = self.orders.clone().filter_map(|p| broker.partition(p));
        replicas.map(|replica| replica.leadership().term).collect()
    }

    /// Stops the leader, and expects the third broker to take over in one step.
    fn stop_and_expect_third(&mut self) {
        let [leader, _, healthy] = self.brokers;
        let before = self.terms(healthy);
        self.stop(leader);
        self.await_exits(&[leader], true);
        let after = self.terms(healthy);
        let has_moved_once = before.iter().map(|term| term + 1).eq(after.iter().copied());
        let why = format!("the terms went from {before:?} to {after:?}");
        self.cluster.check(has_moved_once, &why);
        for partition in self.orders.clone() {
            let replica = self
                .cluster
                .broker(healthy)
                .partition(partition)
                .expect("a replica");
            let why = format!("the healthy broker does not lead p{partition}");
            self.cluster.check(replica.leadership().serving, &why);
        }
        if !self.cluster.producers.is_empty() {
            self.cluster.check_write_gaps(600);
        }
    }

    /// Hangs the second broker's disk once the leader has named it as a successor.
    fn hang_successor(&mut self) {
        let [leader, successor, _] = self.brokers;
        let replica = self.cluster.broker(leader).partition(0).expect("a replica");
        let began = self.cluster.world.now;
        while !replica.lease().is_transferring() {
            let is_due = self.cluster.world.now > began + 1_000;
            self.cluster.check(!is_due, "no transfer begins");
            self.cluster.advance(1);
        }
        self.cluster.world.brokers[successor].disk_hangs = true;
    }
}

#[test]
fn a_stopping_broker_passes_over_a_follower_whose_disk_has_just_paused() {
    with_seeds(|mut setup| {
        setup.cluster.world.brokers[setup.brokers[1]].disk_hangs = true;
        setup.cluster.advance(setup.rng.range(0..400));
        setup.stop_and_expect_third();
    });
}

#[test]
fn a_stopping_broker_passes_over_a_follower_with_a_slow_disk() {
    with_seeds(|mut setup| {
        let [leader, slow, healthy] = setup.brokers;
        let audit = setup.cluster.create("audit", 1, &[healthy, leader, slow]);
        setup.cluster.produce(&audit, 100, 100);
        let pace_ms = setup.rng.range(220..400);
        setup.cluster.world.brokers[slow].pace_ms = pace_ms..pace_ms + 20;
        setup.cluster.advance(setup.rng.range(0..3_000));
        let disk = setup.cluster.broker(slow).disk_id;
        let is_reported = |cluster: &ScriptedCluster| {
            let member = cluster.broker(leader).member().unwrap();
            member.peers.detector().disk_is_slow(disk)
        };
        // Before that, one flush of a slow disk can be quick enough for the probe.
        if setup.rng.chance(300) {
            setup.stop(leader);
            setup.await_exits(&[leader], true);
            return;
        }
        setup
            .cluster
            .wait("the slow disk's report", 10_000, is_reported);
        setup.stop_and_expect_third();
    });
}

#[test]
fn a_stopping_broker_outlasts_a_failed_transfer() {
    with_seeds(|mut setup| {
        let leader = setup.brokers[0];
        setup.stop(leader);
        setup.hang_successor();
        setup.await_exits(&[leader], true);
        if !setup.cluster.producers.is_empty() {
            setup.cluster.check_write_gaps(3_500);
        }
    });
}

#[test]
fn two_brokers_that_stop_together_leave_their_partitions_to_the_third() {
    with_seeds(|mut setup| {
        let [leader, second, _] = setup.brokers;
        let [one, other] = setup.rng.pick(&[[leader, second], [second, leader]]);
        setup.stop(one);
        setup.cluster.advance(setup.rng.range(0..30));
        setup.stop(other);
        setup.await_exits(&[leader, second], true);
    });
}

#[test]
fn a_cluster_that_stops_waits_for_no_successor() {
    with_seeds(|mut setup| {
        for broker in setup.brokers {
            setup.stop(broker);
            setup.cluster.advance(setup.rng.range(0..30));
        }
        let took_ms = setup.await_exits(&setup.brokers.clone(), false);
        let why = format!("the stop took {took_ms} ms");
        setup.cluster.check(took_ms < 2_000, &why);
    });
}

#[test]
fn a_failed_transfer_delays_no_request_for_long() {
    with_seeds(|mut setup| {
        let [leader, successor, _] = setup.brokers;
        let transfer = Fault::TransferLeaders { broker: leader };
        setup.cluster.world.inject(transfer);
        setup.hang_successor();
        let cluster = &mut setup.cluster;
        cluster.advance(100);

        let replica = cluster.broker(leader).partition(0).unwrap();
        let waited = cluster.call(leader, |_| async move {
            let (began, batch) = (Instant::now(), batch_of(1));
            drop(replica.writer().append(batch).await);
            began.elapsed().as_millis()
        });
        let why = format!("a batch held up its connection for {waited} ms");
        cluster.check(waited < 50, &why);

        let replicas = setup.orders.clone();
        let replicas = replicas.filter_map(|p| cluster.broker(successor).partition(p));
        let replicas: Vec<_> = replicas.collect();
        let read = replicas.clone();
        let waited = cluster.call(successor, |_| async move {
            let (began, wait) = (Instant::now(), LeaderWait::default());
            for replica in read {
                let epoch = replica.leadership().epoch + 1;
                drop(replica.reader().check_epoch(epoch, &wait).await);
            }
            began.elapsed().as_millis()
        });
        cluster.check(waited <= 510, &format!("a request waited for {waited} ms"));

        cluster.advance(2_000);
        let node = cluster.world.node_id(successor);
        let has_expired = cluster.call(successor, |_| async move {
            replicas
                .iter()
                .all(|replica| replica.leadership().expected != Some(node))
        });
        cluster.check(has_expired, "the announcement does not expire");
    });
}

/// sarama fails a batch after three retries in 300 ms, and a slow successor needs longer to flush its vote.
#[test]
fn a_refusal_can_be_held_while_a_transfer_lasts() {
    with_seeds(|mut setup| {
        let [leader, ..] = setup.brokers;
        let held_for = |cluster: &mut ScriptedCluster| {
            let replica = cluster.broker(leader).partition(0).unwrap();
            cluster.call(leader, |_| async move {
                let (began, wait) = (Instant::now(), LeaderWait::default());
                replica.lease().wait_for_transfer(&wait).await;
                replica.lease().wait_for_transfer(&wait).await;
                began.elapsed().as_millis()
            })
        };
        let before = held_for(&mut setup.cluster);
        let transfer = Fault::TransferLeaders { broker: leader };
        setup.cluster.world.inject(transfer);
        setup.hang_successor();
        let cluster = &mut setup.cluster;
        cluster.advance(100);
        let during = held_for(cluster);
        cluster.advance(3_000);
        let after = held_for(cluster);
        let why = format!("held for {before}, {during} and {after} ms");
        cluster.check(before + after == 0 && (500..=510).contains(&during), &why);
    });
}

#[test]
fn partitions_without_a_ready_follower_do_not_hold_up_the_others() {
    let mut cluster = ScriptedCluster::start(3);
    let stuck = cluster.create("stuck", 200, &[0, 1]);
    let orders = cluster.create("orders", 2, &[0, 2]);
    stuck.for_each(|partition| cluster.world.untrack(partition));
    // Too slow for a probe, but each write ends before the disk counts as stalled.
    cluster.world.brokers[1].pace_ms = 2_200..2_300;
    cluster.advance(100);
    cluster.world.inject(Fault::Stop { broker: 0 });
    cluster.wait("the transfers", 3_000, |c| {
        let serves = |p| {
            c.broker(2)
                .partition(p)
                .is_some_and(|r| r.leadership().serving)
        };
        orders.clone().all(serves)
    });
}
