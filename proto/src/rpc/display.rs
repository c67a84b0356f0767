//! The texts of admin messages that both `logctl` and the console show.

use std::fmt;

use super::admin::{ClosedPort, UnreportedBroker};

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
