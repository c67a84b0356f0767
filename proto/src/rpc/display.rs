//! The texts of admin messages that the broker, `logctl` and the console share.

use std::fmt;

use super::admin::{ClosedPort, CopyProgress, FailoverReplica, PartitionName, UnreportedBroker};

impl fmt::Display for UnreportedBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broker {}: {}", self.node_id, self.reason)
    }
}

impl fmt::Display for ClosedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (node, port, reason) = (self.node_id, &self.port, &self.reason);
        write!(f, "broker {node} has closed its port {port}: {reason}")
    }
}

impl fmt::Display for PartitionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

impl fmt::Display for FailoverReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition, node) = (&self.topic, self.partition, self.node_id);
        write!(f, "{topic}/{partition} ")?;
        match &self.offline_reason {
            None => write!(f, "runs on a single copy, on broker {node}"),
            Some(reason) => write!(f, "is offline; on broker {node}, {reason}"),
        }
    }
}

impl CopyProgress {
    /// Why the copy is blocked, if it is.
    pub fn explanation(&self) -> Option<&str> {
        Some(match self.blocked_by.as_str() {
            "" => return None,
            "unreachable" => "a leader cannot reach the broker",
            "disk_space" => "its disk is nearly full; free space there, or move replicas elsewhere",
            "no_progress" => {
                "the backlog has not shrunk for a minute; check its disk and network, or slow the producers"
            }
            other => other,
        })
    }
}
