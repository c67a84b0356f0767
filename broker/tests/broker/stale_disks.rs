//! Copies of a data directory: restored from a snapshot, or started beside their original.

use crate::common::traffic::{consume_all, produce_all};
use crate::common::{Broker, free_addresses, until};
use std::process::Command;
use tempfile::TempDir;

/// What a volume snapshot takes of a running broker.
fn snapshot(broker: &Broker) -> TempDir {
    let copy = tempfile::tempdir().expect("a folder");
    broker.signal("STOP");
    let mut cp = Command::new("cp");
    cp.arg("-aT").args([broker.data.path(), copy.path()]);
    assert!(cp.status().expect("cp runs").success());
    broker.signal("CONT");
    copy
}

async fn cluster_with_records() -> Vec<Broker> {
    let brokers = Broker::cluster(3).start().await;
    brokers[0].create("orders", &[&[1, 2, 3]]).await;
    produce_all(&[brokers[0].kafka], "orders", 0..10);
    brokers
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_stays_refused_until_it_is_emptied() {
    let mut brokers = cluster_with_records().await;
    let older = snapshot(&brokers[1]);
    brokers[1].kill_and_restart();
    until("broker 3 has stored the second start", || {
        let file: serde_json::Value = serde_json::from_str(&brokers[2].membership_file()).unwrap();
        let starts = file["starts"].as_object();
        starts.is_some_and(|starts| starts.values().any(|start| start == 2))
    });
    brokers[2].kill();
    produce_all(&[brokers[0].kafka, brokers[1].kafka], "orders", 10..20);
    brokers[0].kill();
    brokers[1].kill();

    brokers[1].data = older;
    brokers[2].respawn();
    for _ in 0..3 {
        let log = brokers[1].refused_start();
        assert!(
            log.contains("older copy") && log.contains("accept-stale-disk"),
            "{log}"
        );
    }
    brokers[2].kill();
    let without_peers = brokers[1].refused_start();
    assert!(without_peers.contains("older copy"), "{without_peers}");

    brokers[0].respawn();
    brokers[2].restart();
    brokers[0].wait();
    brokers[1].restart_wiped();
    let all = Vec::from_iter(0..20);
    assert_eq!(consume_all(&[brokers[0].kafka], "orders"), all);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_can_accept_an_older_copy() {
    let mut brokers = cluster_with_records().await;
    brokers[0].create("single", &[&[2]]).await;
    produce_all(&[brokers[0].kafka], "single", 0..10);
    let older = snapshot(&brokers[1]);
    for _ in 0..4 {
        brokers[1].kill_and_restart();
    }
    brokers[1].kill();
    assert_eq!(brokers[1].accept_stale_disk(true).status.code(), Some(1));

    brokers[1].data = older;
    brokers[1].refused_start();
    assert!(!brokers[1].config_check().status.success());
    assert_eq!(brokers[1].accept_stale_disk(false).status.code(), Some(2));
    brokers[1].refused_start();
    assert!(brokers[1].accept_stale_disk(true).status.success());
    brokers[1].restart();
    produce_all(&[brokers[0].kafka], "single", 10..20);
    let all = Vec::from_iter(0..20);
    assert_eq!(consume_all(&[brokers[0].kafka], "single"), all);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_does_not_take_the_id_of_a_running_broker() {
    let mut brokers = cluster_with_records().await;
    let seeds = brokers[0].rpc.to_string();
    // One of the three is the controller.
    for original in &brokers {
        let mut copy = Broker::start();
        copy.kill();
        copy.data = snapshot(original);
        copy.respawn_at(free_addresses(), &seeds);
        until("the copy is refused", || !copy.is_running());
        let log = copy.refused_start();
        let running = format!("which is running at {}", original.rpc);
        assert!(log.contains(&running), "{log}");
    }
    assert!(brokers.iter_mut().all(Broker::is_running));
    produce_all(&[brokers[0].kafka], "orders", 10..20);
    let all = Vec::from_iter(0..20);
    assert_eq!(consume_all(&[brokers[0].kafka], "orders"), all);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_disk_does_not_replace_a_running_broker() {
    let brokers = cluster_with_records().await;
    let mut second = Broker::start();
    second.kill();
    second.data = tempfile::tempdir().unwrap();
    second.set("--rpc-advertise", &brokers[1].rpc.to_string());
    second.set("--seed", &brokers[0].rpc.to_string());
    let log = second.refused_start();
    assert!(log.contains("broker 2 is running at"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_its_active_wal_file_does_not_start() {
    let mut broker = Broker::start_with(&[("LOGD_STORAGE__CHECKPOINT_INTERVAL_MS", "600000")]);
    broker.create("orders", &[&[1]]).await;
    produce_all(&[broker.kafka], "orders", 0..10);
    broker.terminate();
    let wal = broker.data.path().join("wal");
    let files = || Vec::from_iter(std::fs::read_dir(&wal).unwrap().map(|f| f.unwrap().path()));
    let earlier = files();
    broker.restart();
    produce_all(&[broker.kafka], "orders", 10..20);
    broker.kill();
    for file in files().iter().filter(|file| !earlier.contains(file)) {
        std::fs::remove_file(file).unwrap();
    }
    for _ in 0..2 {
        let log = broker.refused_start();
        assert!(log.contains(".wal is damaged"), "{log}");
    }
}
