//! `[zookeeper]`: the ZooKeeper service.

use super::listener::ListenerConfig;
use crate::config::described::Kind;
use crate::config::setting::{INT_MAX, YEAR_MS, settings};
use logd_proto::zookeeper::REQUEST_BYTES_MAX;

settings! {
    [zookeeper] RawZooKeeper => ZooKeeperConfig {
        /// `None` without `listen`. The limits still apply if this broker leads the tree.
        listener: Option<ListenerConfig>,
    };

    /// Bind address of the listener for ZooKeeper clients, usually on port 2181; empty: disabled.
    listen: String = "" => ();

    /// A ZooKeeper client that requests a shorter session timeout gets this one.
    min_session_timeout_ms: i32 = 4_000, range 1..=INT_MAX, dynamic;

    /// A ZooKeeper client that requests a longer session timeout gets this one.
    max_session_timeout_ms: i32 = 40_000, dynamic;

    /// Memory for the ZooKeeper tree on each of its replicas; above it, creates and sets fail.
    max_tree_bytes: usize = 1 << 30, min 1024, kind Kind::Long, dynamic;

    /// Memory for the watches of all ZooKeeper clients.
    max_watch_bytes: usize = 256 << 20, min 1024, kind Kind::Long, dynamic;

    /// The largest request of a ZooKeeper client, like `jute.maxbuffer`; it limits the size of a
    /// node.
    max_request_bytes: usize = REQUEST_BYTES_MAX;

    /// Interval between checks for empty container nodes and expired TTL nodes.
    container_check_interval_ms: i64 = 60_000, range 1..=YEAR_MS, dynamic;
}
