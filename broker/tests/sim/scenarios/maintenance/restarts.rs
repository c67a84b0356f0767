//! Brokers whose start waits for the controller.

use super::cluster::ScriptedCluster;

/// Four brokers, and the one among them that cannot become the controller.
fn cluster_with_observer() -> (ScriptedCluster, usize) {
    let mut cluster = ScriptedCluster::start(4);
    let quorum = cluster.call(
        0,
        |member| async move { member.cluster.metadata.quorum().await },
    );
    let members = quorum.expect("a controller").members;
    let disk = members.iter().find(|m| !m.votes).expect("an observer").disk;
    let observer = cluster.world.brokers.iter().position(|b| b.disk_id == disk);
    (cluster, observer.expect("its broker"))
}

#[test]
fn restarted_followers_replace_a_leader_that_is_stuck_in_its_start() {
    let (mut cluster, leader) = cluster_with_observer();
    let brokers = [0, 1, 2, 3].map(|n| (leader + n) % 4);
    let orders = cluster.create("orders", 1, &brokers[..3]);
    cluster.world.net.delayed_calls = Some((leader, "Propose"));
    for broker in brokers {
        cluster.world.kill(broker);
    }
    for broker in brokers {
        cluster.world.restart(broker).unwrap();
    }
    cluster.wait("a new leader", 15_000, |c| {
        c.world.serving_leader(orders.start).is_some()
    });
    assert!(!cluster.broker(leader).is_ready());
}

#[test]
fn a_registration_is_repeated_when_its_controller_falls_silent() {
    let (mut cluster, starting) = cluster_with_observer();
    cluster.kill(starting);
    cluster.world.net.delayed_calls = Some((starting, "Propose"));
    cluster.world.restart(starting).unwrap();
    cluster.advance(3_000);
    let controller = cluster.world.brokers.iter().position(|broker| {
        broker
            .member()
            .is_some_and(|m| m.cluster.metadata.is_controller())
    });
    let controller = controller.unwrap();
    for other in 0..4 {
        cluster.world.net.cut[controller][other] = true;
        cluster.world.net.cut[other][controller] = true;
    }
    cluster.world.net.delayed_calls = None;
    cluster.wait("the start", 15_000, |c| c.broker(starting).is_ready());
}
