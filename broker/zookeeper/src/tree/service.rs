//! The tree's registration with the coordinator runtime, and the handle that the rest of the broker uses.

use super::channel::{RequestSender, ResponseReceiver};
use super::client::Client;
use super::message::{ConnectionId, Message, PARTITION};
use super::outbox::{Outbox, UnreadBytes};
use super::report::{Report, ReportKind, TreeStats};
use super::settings::TreeSettings;
use super::shard::TreeFactory;
use logd_coordinator::{
    ClientAccess, CoordinatorError, PartitionLeader, RefusalPolicy, RegistrationError, Runtime,
    Service, ServiceSpec, StandbyPolicy, TopicInfo,
};
use logd_proto::zookeeper::ConnectRequest;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub const TOPIC: &str = "__tree";

pub const SPEC: ServiceSpec = ServiceSpec {
    topic: TOPIC,
    partitions: |_| 1,
    client_access: ClientAccess::Private,
    // The shard hands over one write at a time, and rolls back the others itself.
    on_refused_write: RefusalPolicy::FailBatch,
    // Each connection has its own flow control. A limit here would stop pings during a slow append.
    backlog_max: usize::MAX,
    standby: StandbyPolicy::Warm,
    topic_config: &[
        // The end of a session deletes its ephemeral nodes in one batch.
        ("max.message.bytes", "50331648"),
        // The newest segment is never compacted, and a cold start replays all of it.
        ("segment.bytes", "16777216"),
    ],
};

/// The broker that serves the tree, as last known here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    Local,
    Remote(PartitionLeader),
    Unknown,
}

#[derive(Debug)]
pub struct TreeService {
    service: Arc<Service<Message>>,
    stats: Arc<Mutex<TreeStats>>,
    unread: UnreadBytes,
    next_connection: AtomicU64,
}

impl TreeService {
    /// Registers the service. It holds no state until its topic exists.
    ///
    /// # Errors
    /// If it is registered already.
    pub fn register(
        runtime: &Runtime,
        settings: TreeSettings,
    ) -> Result<Arc<Self>, RegistrationError> {
        let stats = Arc::<Mutex<TreeStats>>::default();
        let unread = UnreadBytes::default();
        let shared = (stats.clone(), unread.clone());
        let factory = move |_| TreeFactory {
            settings: settings.clone(),
            stats: shared.0.clone(),
            unread: shared.1.clone(),
        };
        Ok(Arc::new(Self {
            service: runtime.register(SPEC, factory)?,
            stats,
            unread,
            next_connection: AtomicU64::new(0),
        }))
    }

    /// The tree's topic, once it exists.
    pub fn topic(&self) -> Option<TopicInfo> {
        self.service.topic()
    }

    /// The tree's topic, created if necessary.
    ///
    /// # Errors
    /// A message for the operator, if the topic cannot be created now.
    pub async fn ensure_topic(&self) -> Result<TopicInfo, String> {
        self.service.ensure_topic().await
    }

    pub fn leader(&self) -> Leader {
        match self.service.leader(PARTITION) {
            Some((_, true)) => Leader::Local,
            Some((leader, false)) => Leader::Remote(leader),
            None => Leader::Unknown,
        }
    }

    /// Opens a connection to the local leader. Its first response frame is the `ConnectResponse`.
    /// After an error the call may be repeated: at worst an unused session expires.
    ///
    /// # Errors
    /// If this broker does not serve the tree now.
    pub async fn connect(
        &self,
        request: ConnectRequest,
        client: Client,
    ) -> Result<(RequestSender, ResponseReceiver), CoordinatorError> {
        let id = ConnectionId(self.next_connection.fetch_add(1, Ordering::Relaxed));
        let outbox = Outbox::new(self.unread.clone());
        let sender = RequestSender::new(self.service.clone(), id, outbox.reader());
        let message = |accepted| Message::Connect {
            id,
            request,
            client: Box::new(client),
            outbox,
            accepted,
        };
        let pending = self.service.submit_to(PARTITION, message).await?;
        let ((), lease) = pending.wait_with_lease().await?;
        let receiver = sender.responses(lease);
        Ok((sender, receiver))
    }

    /// One of the local leader's lists.
    ///
    /// # Errors
    /// If this broker does not serve the tree now.
    pub async fn report(&self, kind: ReportKind) -> Result<Report, CoordinatorError> {
        let message = |responder| Message::Report(kind, responder);
        self.service
            .submit_to(PARTITION, message)
            .await?
            .wait()
            .await
    }

    pub fn stats(&self) -> TreeStats {
        *self.stats.lock()
    }
}
