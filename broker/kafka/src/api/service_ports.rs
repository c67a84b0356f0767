//! Whether the service of a private topic is enabled anywhere in the cluster.
//!
//! A broker enables a service by opening its port, which the cluster metadata does not record. So the other brokers are
//! asked with DescribeSecurity, which all releases with these services answer.

use super::Services;
use logd_base::config::replication::SCHEMAS_TOPIC;
use logd_base::config::start::Config;
use logd_proto::ErrorCode;
use logd_proto::rpc::admin::{DescribeSecurityRequest, DescribeSecurityResponse};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The port that enables a service.
#[derive(Clone, Copy, Debug)]
enum ServicePort {
    ZooKeeper,
    S3,
    SchemaRegistry,
}

impl ServicePort {
    /// By name, so that a broker that was built without a service protects its topics too.
    fn of_topic(name: &str) -> Option<Self> {
        match name {
            "__tree" => Some(Self::ZooKeeper),
            "__object_index" | "__object_data" => Some(Self::S3),
            SCHEMAS_TOPIC => Some(Self::SchemaRegistry),
            _ => None,
        }
    }

    /// The port's kind in DescribeSecurity, and its section in the configuration.
    fn kind(self) -> &'static str {
        match self {
            Self::ZooKeeper => "zookeeper",
            Self::S3 => "s3",
            Self::SchemaRegistry => "schema_registry",
        }
    }

    fn is_open(self, config: &Config) -> bool {
        match self {
            Self::ZooKeeper => config.zookeeper.listener.is_some(),
            Self::S3 => config.s3.listener.is_some(),
            Self::SchemaRegistry => config.schema_registry.listener.is_some(),
        }
    }
}

/// Why clients can neither create nor delete a topic of some name.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Reservation {
    #[error(
        "the name belongs to a running service: broker {broker} has `{section}.listen`; turn the service off on all brokers first"
    )]
    Running { broker: i32, section: &'static str },
    #[error(
        "the name belongs to a service that broker {broker} may run, and that broker does not respond; start or decommission it first"
    )]
    Unknown { broker: i32 },
}

impl Reservation {
    pub(super) fn code(self) -> ErrorCode {
        match self {
            Self::Running { .. } => ErrorCode::InvalidTopic,
            Self::Unknown { .. } => ErrorCode::BrokerNotAvailable,
        }
    }
}

impl Services {
    /// `None` if no service uses this topic name, or every broker confirms that the service is off.
    pub(super) async fn reservation(&self, name: &str) -> Option<Reservation> {
        let port = ServicePort::of_topic(name)?;
        let (local, section) = (self.cluster.node_id(), port.kind());
        let running = |broker| Reservation::Running { broker, section };
        if port.is_open(&self.settings.snapshot().config) {
            return Some(running(local));
        }
        // Other registries create a topic of this name, which must also work while a broker is down.
        if name == SCHEMAS_TOPIC && !self.names_private_topic(name) {
            return None;
        }
        let request = DescribeSecurityRequest {
            here: true,
            ..Default::default()
        };
        let cluster = &self.cluster;
        let responses = cluster
            .for_others(|node| cluster.query_even_if_dead(node, request.clone(), REQUEST_TIMEOUT));
        let reservations = responses
            .await
            .into_iter()
            .filter_map(|(broker, response)| {
                match response
                    .ok()
                    .and_then(|response| has_port(broker, response, port))
                {
                    Some(is_open) => is_open.then(|| running(broker)),
                    None => Some(Reservation::Unknown { broker }),
                }
            });
        reservations.min_by_key(|found| matches!(found, Reservation::Unknown { .. }))
    }
}

/// `None` if the broker does not say.
fn has_port(
    broker: i32,
    mut response: DescribeSecurityResponse,
    port: ServicePort,
) -> Option<bool> {
    let described = response.brokers.pop()?;
    // A broker that is stopping lists no ports at all.
    let is_valid = described.node_id == broker && !described.ports.is_empty();
    is_valid.then(|| described.ports.iter().any(|open| open.kind == port.kind()))
}
