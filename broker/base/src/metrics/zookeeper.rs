//! The ZooKeeper listener and the tree. Both count for themselves, because the four-letter commands report the same numbers.

use super::table::{
    ZOOKEEPER_BYTES, ZOOKEEPER_CONNECTIONS, ZOOKEEPER_CONNECTIONS_CLOSED,
    ZOOKEEPER_EPHEMERAL_NODES, ZOOKEEPER_LEADER, ZOOKEEPER_NODES, ZOOKEEPER_REQUESTS,
    ZOOKEEPER_SESSIONS, ZOOKEEPER_SESSIONS_EXPIRED, ZOOKEEPER_SLOW_CLIENTS, ZOOKEEPER_TREE_BYTES,
    ZOOKEEPER_TREE_BYTES_MAX, ZOOKEEPER_WATCH_BYTES, ZOOKEEPER_WATCH_BYTES_MAX, ZOOKEEPER_WATCHES,
    ZOOKEEPER_WRITES_REFUSED,
};
use super::{CORE, counter, set};

const CLOSE_REASONS: [&str; 8] = [
    "limit",
    "handshake",
    "stalled",
    "unread",
    "frame_size",
    "malformed",
    "login",
    "no_leader",
];

/// The ZooKeeper listener at a scrape.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ZooKeeperTraffic {
    pub local_connections: u64,
    pub relayed_connections: u64,
    pub requests: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

/// This broker's replica of the tree at a scrape.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ZooKeeperTree {
    pub is_leader: bool,
    pub sessions: u64,
    pub nodes: u64,
    pub ephemeral_nodes: u64,
    pub watches: u64,
    pub tree_bytes: u64,
    pub tree_bytes_max: u64,
    pub watch_bytes: u64,
    pub watch_bytes_max: u64,
    pub sessions_expired: u64,
    pub writes_refused: u64,
    pub slow_clients: u64,
}

pub fn set_zookeeper_traffic(now: ZooKeeperTraffic) {
    set(
        &ZOOKEEPER_CONNECTIONS,
        &["local"],
        now.local_connections as f64,
    );
    set(
        &ZOOKEEPER_CONNECTIONS,
        &["relayed"],
        now.relayed_connections as f64,
    );
    // `increase()` misses the event that creates a series.
    for reason in CLOSE_REASONS {
        counter(&CORE.recorder, &ZOOKEEPER_CONNECTIONS_CLOSED, &[reason]).increment(0);
    }
    counter(&CORE.recorder, &ZOOKEEPER_REQUESTS, &[]).absolute(now.requests);
    counter(&CORE.recorder, &ZOOKEEPER_BYTES, &["in"]).absolute(now.bytes_in);
    counter(&CORE.recorder, &ZOOKEEPER_BYTES, &["out"]).absolute(now.bytes_out);
}

pub fn set_zookeeper_tree(now: ZooKeeperTree) {
    for (metric, value) in [
        (ZOOKEEPER_LEADER, now.is_leader.into()),
        (ZOOKEEPER_SESSIONS, now.sessions),
        (ZOOKEEPER_NODES, now.nodes),
        (ZOOKEEPER_EPHEMERAL_NODES, now.ephemeral_nodes),
        (ZOOKEEPER_WATCHES, now.watches),
        (ZOOKEEPER_TREE_BYTES, now.tree_bytes),
        (ZOOKEEPER_TREE_BYTES_MAX, now.tree_bytes_max),
        (ZOOKEEPER_WATCH_BYTES, now.watch_bytes),
        (ZOOKEEPER_WATCH_BYTES_MAX, now.watch_bytes_max),
    ] {
        set(&metric, &[], value as f64);
    }
    for (metric, value) in [
        (ZOOKEEPER_SESSIONS_EXPIRED, now.sessions_expired),
        (ZOOKEEPER_WRITES_REFUSED, now.writes_refused),
        (ZOOKEEPER_SLOW_CLIENTS, now.slow_clients),
    ] {
        counter(&CORE.recorder, &metric, &[]).absolute(value);
    }
}

/// The broker closed a ZooKeeper client's connection; `reason` is one of `CLOSE_REASONS`.
pub fn zookeeper_connection_closed(reason: &'static str) {
    counter(&CORE.recorder, &ZOOKEEPER_CONNECTIONS_CLOSED, &[reason]).increment(1);
}
