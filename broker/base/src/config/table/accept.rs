//! The rows that decide how Kafka listeners accept connections.

use super::row::{Applies, Row, row};
use crate::config::topic::Kind;

pub(super) const PROXY_PROTOCOL_FROM: Row = row(
    "kafka.proxy_protocol_from",
    "logd.kafka.proxy_protocol_from",
    Kind::List,
    Applies::AtRestart,
    "Addresses and CIDR ranges of proxies, whose connections must begin with a PROXY protocol \
     header. A listener's own list replaces it.",
);

pub(super) const CONNECTION_RATE_MAX: Row = row(
    "kafka.connection_rate_max",
    "max.connection.creation.rate",
    Kind::Int,
    Applies::AtOnce,
    "Connections per second that all Kafka listeners together accept; further ones wait. 0: no \
     limit.",
);
