//! The transaction service: its registration with the runtime, and its operations.

use crate::TRANSACTIONS_TOPIC;
use crate::host::TransactionHost;
use crate::markers::MarkerWriter;
use crate::metadata::{
    AddPartitions, EndTransaction, InitProducer, Name, ProducerPartition, TransactionMetadata,
    TransactionState, TxnError,
};
use crate::shard::{Message, Request, Settings, TransactionShard, TxnResponder};
use crate::verification::{VerifyPartition, verdict};
use futures_util::future::{BoxFuture, FutureExt};
use logd_base::metrics;
use logd_coordinator::{
    ClientAccess, CoordinatorError, Lease, Producer, RefusalPolicy, RegistrationError, Route,
    Runtime, Service, ServiceSpec, ShardFactory, StandbyPolicy, TopicInfo,
};
use logd_proto::rpc::peer as rpc;
use logd_proto::rpc::peer::envelope::Body;
use logd_replication::partition::VerificationError;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SPEC: ServiceSpec = ServiceSpec {
    topic: TRANSACTIONS_TOPIC,
    partitions: |config| config.topics.transactions_partitions,
    client_access: ClientAccess::Readable,
    // Each transactional id has at most one write pending.
    on_refused_write: RefusalPolicy::FailBatch,
    backlog_max: 65_536,
    standby: StandbyPolicy::Cold,
    topic_config: &[],
};

/// Long enough for a coordinator failover.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// Transactional ids are counted in the background, so that a scrape never waits for a shard.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);

struct TransactionShardFactory {
    partition: i32,
    settings: Settings,
    markers: Arc<MarkerWriter>,
    /// Outlives the shard, so that rounds keep rising when a leader reloads within its epoch.
    last_round: Arc<AtomicU64>,
}

impl ShardFactory for TransactionShardFactory {
    type Shard = TransactionShard;

    fn create(&self) -> TransactionShard {
        TransactionShard::new(self.settings.clone(), self.last_round.clone())
    }

    fn activate(&mut self, shard: &mut TransactionShard, epoch: i32) {
        shard.activate(self.partition, epoch);
    }

    fn take_tasks(
        &self,
        shard: &mut TransactionShard,
        lease: &Lease,
    ) -> Vec<BoxFuture<'static, Message>> {
        let tasks = shard.take_pending_markers().into_iter().map(|pending| {
            let (markers, lease) = (self.markers.clone(), lease.clone());
            async move {
                markers.write_all(&pending, &lease).await;
                Message::MarkersWritten(pending.id, pending.metadata.round)
            }
            .boxed()
        });
        tasks.collect()
    }
}

impl From<CoordinatorError> for TxnError {
    fn from(error: CoordinatorError) -> Self {
        use CoordinatorError as Error;
        match error {
            Error::NoTopic | Error::NotCoordinator | Error::OutcomeUnknown => Self::NotCoordinator,
            Error::Loading | Error::CorruptLog => Self::Loading,
            Error::Overloaded | Error::Unsupported | Error::TooLarge => Self::NotAvailable,
        }
    }
}

/// One broker's part in the cluster's transactions. Clients connect to an id's coordinator
/// themselves, so only [`TransactionCoordinator::verify_partition`] is forwarded.
pub struct TransactionCoordinator {
    pub(super) service: Arc<Service<Message>>,
    pub(super) markers: Arc<MarkerWriter>,
    pub(super) host: Arc<dyn TransactionHost>,
}

impl std::fmt::Debug for TransactionCoordinator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.service.fmt(f)
    }
}

impl TransactionCoordinator {
    /// # Errors
    /// If the service is already registered.
    pub fn register(
        runtime: &Runtime,
        settings: Settings,
        host: Arc<dyn TransactionHost>,
        groups: Arc<logd_groups::GroupCoordinator>,
    ) -> Result<Arc<Self>, RegistrationError> {
        let markers = Arc::new(MarkerWriter {
            host: host.clone(),
            groups,
            clock: settings.wall_clock.clone(),
        });
        let shared = markers.clone();
        let factory = move |partition| TransactionShardFactory {
            partition,
            settings: settings.clone(),
            markers: shared.clone(),
            last_round: Arc::default(),
        };
        let service = runtime.register_routed::<VerifyPartition, _>(SPEC, factory)?;
        let coordinator = Arc::new(Self {
            service,
            markers,
            host,
        });
        for message in [
            Body::EndTransaction(rpc::EndTransaction::default()),
            Body::AskProducer(rpc::AskProducer::default()),
        ] {
            runtime.add_peer_handler(Route::of(&message), &coordinator, |coordinator, body| {
                coordinator.serve_peer(body).boxed()
            })?;
        }
        Ok(coordinator)
    }

    /// Serves the peer messages that address a broker, not a transactional id.
    async fn serve_peer(self: Arc<Self>, request: Body) -> Body {
        match request {
            Body::EndTransaction(request) => {
                let ended = self.markers.write_requested(&request).await;
                Body::TransactionEnded(rpc::TransactionEnded { ended })
            }
            Body::AskProducer(request) => Body::ProducerSought(self.find_producer(&request).await),
            _ => Body::Done(rpc::Done {}),
        }
    }

    /// `__transaction_state`, created if necessary.
    ///
    /// # Errors
    /// A message for the client, if the topic cannot be created now.
    pub async fn ensure_topic(&self) -> Result<TopicInfo, String> {
        self.service.ensure_topic().await
    }

    async fn request<T>(
        &self,
        id: &str,
        request: impl FnOnce(TxnResponder<T>) -> Request,
    ) -> Result<T, TxnError> {
        let message = |responder| Message::Request(id.into(), request(responder));
        self.service.submit(id, message).await?.wait().await?
    }

    /// InitProducerId: returns the producer's id and new epoch.
    ///
    /// # Errors
    /// If the producer is fenced, or its previous transaction is still completing.
    pub async fn init(&self, id: &str, mut init: InitProducer) -> Result<Producer, TxnError> {
        loop {
            let message =
                |responder| Message::Request(id.into(), Request::Init(init.clone(), responder));
            let pending = self.service.submit(id, message).await?;
            // The next coordinator would fence a producer that repeats a successful epoch bump.
            match pending.wait_for_commit(Result::is_ok).await?? {
                Some(producer) => return Ok(producer),
                None => init.fresh_id = Some(self.allocate_producer_id().await?),
            }
        }
    }

    /// Adds partitions to the producer's transaction, which the first ones begin. Returns its round.
    ///
    /// # Errors
    /// As [`TransactionCoordinator::init`].
    pub async fn add(&self, id: &str, add: AddPartitions) -> Result<u64, TxnError> {
        self.request(id, |responder| Request::Add(add, responder))
            .await
    }

    /// Returns the round of the producer's transaction, if these partitions belong to it.
    ///
    /// # Errors
    /// If they do not.
    pub async fn verify(&self, id: &str, wanted: AddPartitions) -> Result<u64, TxnError> {
        self.request(id, |responder| Request::Verify(wanted, responder))
            .await
    }

    /// Verifies or adds one partition at the transaction's coordinator, on whichever broker that is.
    ///
    /// # Errors
    /// If the partition does not belong to the transaction, or no coordinator responds in time.
    pub async fn verify_partition(
        &self,
        request: &VerifyPartition,
    ) -> Result<u64, VerificationError> {
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        verdict(self.service.call(&request.id, request, deadline).await)
    }

    /// EndTxn: returns the producer's next id and epoch once the decision is durable.
    ///
    /// # Errors
    /// As [`TransactionCoordinator::init`].
    pub async fn end(&self, id: &str, mut end: EndTransaction) -> Result<Producer, TxnError> {
        loop {
            let request = |responder| Request::End(end.clone(), responder);
            match self.request(id, request).await? {
                Some(producer) => return Ok(producer),
                None => end.fresh_id = Some(self.allocate_producer_id().await?),
            }
        }
    }

    /// The committed metadata of an id. Does not wait for pending changes.
    ///
    /// # Errors
    /// If there is no such id.
    pub async fn describe(&self, id: &str) -> Result<TransactionMetadata, TxnError> {
        let message = |responder| Message::Describe(id.into(), responder);
        self.service.submit(id, message).await?.wait().await?
    }

    /// The ids that this broker coordinates.
    ///
    /// # Errors
    /// While one of its shards is loading.
    pub async fn list(&self) -> Result<Vec<(Name, TransactionMetadata)>, TxnError> {
        let listed = self.service.query_all(Message::List).await?;
        Ok(listed.into_values().flatten().collect())
    }

    /// Searches this broker's shards for an unfinished transaction of a producer in a partition.
    pub(super) async fn find_producer(&self, request: &rpc::AskProducer) -> rpc::ProducerSought {
        let wanted = ProducerPartition {
            producer_id: request.producer_id,
            topic: request.topic.as_str().into(),
            index: request.partition,
        };
        let message = |responder| Message::FindProducer(wanted.clone(), responder);
        let searched = self.service.query_all(message).await.unwrap_or_default();
        rpc::ProducerSought {
            found: searched.values().any(|found| *found),
            looked_at: searched.into_keys().map(i32::unsigned_abs).collect(),
        }
    }

    /// Updates the gauge of transactional ids, until the future is dropped.
    pub async fn report_counts(self: Arc<Self>) {
        loop {
            sleep(COUNT_INTERVAL).await;
            // While a shard is loading, the gauge keeps its value.
            if let Ok(shards) = self.service.query_all(Message::Count).await {
                let total = |state| shards.values().map(|counts| counts[state as usize]).sum();
                metrics::set_transactional_ids(
                    &TransactionState::ALL.map(|state| (state.name(), total(state))),
                );
            }
        }
    }

    async fn allocate_producer_id(&self) -> Result<i64, TxnError> {
        self.host
            .allocate_producer_id()
            .await
            .ok_or(TxnError::NotAvailable)
    }
}
