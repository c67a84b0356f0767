//! Whether the service of a private topic is enabled anywhere in the cluster.
//!
//! A broker enables a service by opening its port, which the cluster metadata does not record. So the other brokers are
//! asked with DescribeSecurity, which all releases with these services answer.

use super::Services;
use futures_util::future::join_all;
use logd_base::config::start::Config;
use logd_proto::ErrorCode;
use logd_proto::rpc::admin::{DescribeSecurityRequest, admin_client::AdminClient};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The port that enables a service.
#[derive(Clone, Copy, Debug)]
enum ServicePort {
    ZooKeeper,
    S3,
}

impl ServicePort {
    /// By name, so that a broker that was built without a service protects its topics too.
    fn of_topic(name: &str) -> Option<Self> {
        match name {
            "__tree" => Some(Self::ZooKeeper),
            "__object_index" | "__object_data" => Some(Self::S3),
            _ => None,
        }
    }

    /// The port's kind in DescribeSecurity, and its section in the configuration.
    fn kind(self) -> &'static str {
        match self {
            Self::ZooKeeper => "zookeeper",
            Self::S3 => "s3",
        }
    }

    fn is_open(self, config: &Config) -> bool {
        match self {
            Self::ZooKeeper => config.zookeeper.listener.is_some(),
            Self::S3 => config.s3.listener.is_some(),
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
        let view = self.cluster.view();
        let others = view.brokers.values().filter(|broker| broker.id != local);
        let answers = others.map(|broker| async move {
            match self.has_port(broker.id, &broker.rpc, port).await {
                Some(is_open) => is_open.then(|| running(broker.id)),
                None => Some(Reservation::Unknown { broker: broker.id }),
            }
        });
        let reservations = join_all(answers).await.into_iter().flatten();
        reservations.min_by_key(|found| matches!(found, Reservation::Unknown { .. }))
    }

    /// `None` if the broker does not say.
    async fn has_port(&self, broker: i32, address: &str, port: ServicePort) -> Option<bool> {
        let call = Box::pin(async {
            let channel = self.cluster.peers.connector().open(address).await.ok()?;
            let mut client =
                AdminClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
            let response = client.describe_security(DescribeSecurityRequest { here: true });
            response.await.ok()?.into_inner().brokers.pop()
        });
        let described = tokio::time::timeout(REQUEST_TIMEOUT, call).await.ok()??;
        // A broker that is stopping lists no ports at all.
        let is_valid = described.node_id == broker && !described.ports.is_empty();
        is_valid.then(|| described.ports.iter().any(|open| open.kind == port.kind()))
    }
}
