//! Runs the [`RegistryState`] on the coordinator runtime.
//!
//! The state has only committed records, so reads never wait and nothing is rolled back. Changes take turns.

use crate::error::ErrorCode;
use crate::messages::{Operation, Request, Response};
use crate::store::{Decision, LogOrigin, RegistryState, decide, pending_id_record};
use logd_base::config::replication::SCHEMAS_TOPIC;
use logd_base::metrics::{SchemaRegistryUsage, set_schema_registry_usage};
use logd_cluster::{ClusterState, TopicId, View};
use logd_coordinator::{
    ClientAccess, Content, Encoded, LogPosition, LogRecord, Millis, ProtobufCodec, RefusalPolicy,
    Responder, RoutedRequest, ServiceSpec, Shard, ShardFactory, StandbyPolicy, Write, WriteClass,
    WriteError,
};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

pub const SPEC: ServiceSpec = ServiceSpec {
    topic: SCHEMAS_TOPIC,
    partitions: |_| 1,
    client_access: ClientAccess::Private,
    on_refused_write: RefusalPolicy::FailAllPending,
    backlog_max: 65_536,
    standby: StandbyPolicy::Warm,
    // A version of another registry may be larger than logd's, and a soft deletion writes it again.
    topic_config: &[
        ("cleanup.policy", "compact"),
        ("max.message.bytes", "8388608"),
        ("segment.bytes", "104857600"),
    ],
};

const WAITING_CHANGES_MAX: usize = 512;

/// A restored partition refuses writes until it has a second replica.
const COUNTER_RETRY: Duration = Duration::from_secs(1);

pub type ShardMessage = (Request, Responder<Response>);

impl RoutedRequest for Request {
    type Message = ShardMessage;
    type Response = Response;
    type Codec = ProtobufCodec;

    /// A repeated deletion could take another version, or report that there was nothing to delete.
    fn is_idempotent(&self) -> bool {
        match &self.operation {
            Some(Operation::Delete(_)) => false,
            Some(Operation::Alter(change)) => change.values.is_some(),
            _ => true,
        }
    }

    fn into_message(self, _key: &str, responder: Responder<Response>) -> ShardMessage {
        (self, responder)
    }
}

pub fn log_origin(cluster: &ClusterState, generation: u64) -> LogOrigin {
    let topic = cluster
        .topic(SCHEMAS_TOPIC)
        .map(|topic| TopicId(topic.id).to_string());
    let mut topics = cluster.topics.values();
    LogOrigin {
        name: format!(
            "{}/{}",
            cluster.cluster.as_deref().unwrap_or_default(),
            topic.unwrap_or_default()
        ),
        generation,
        has_copied_records: cluster.generation > 0
            || topics.any(|topic| topic.mirror.is_some() || !topic.recoveries.is_empty()),
    }
}

pub struct RegistryShard {
    metadata: View,
    state: RegistryState,
    origin: LogOrigin,
    waiting: VecDeque<ShardMessage>,
    writes: Vec<Write<Vec<Encoded>>>,
    /// The writes of the current change whose outcome is not known yet.
    uncommitted: usize,
    response: Option<(Responder<Response>, Response)>,
    /// Skipped IDs are stored without a request, so that a backup has them before any later ID is issued.
    counter_due: Option<Instant>,
}

impl RegistryShard {
    fn queue(&mut self, records: Vec<Encoded>) {
        self.uncommitted += 1;
        self.writes.push(Write {
            token: records.clone(),
            content: Content::Plain(records),
            class: WriteClass::UserData,
        });
    }

    fn start_next_change(&mut self) {
        while self.uncommitted == 0
            && let Some((request, responder)) = self.waiting.pop_front()
        {
            if responder.is_closed() {
                continue;
            }
            let Decision { response, writes } = decide(&self.state, &self.origin, &request);
            match writes.is_empty() {
                true => drop(responder.send(response)),
                false => self.response = Some((responder, response)),
            }
            for records in writes {
                self.queue(records);
            }
        }
    }
}

impl Shard for RegistryShard {
    type Message = ShardMessage;
    type Token = Vec<Encoded>;

    /// A later record may replace an unreadable one, so only `on_loaded` refuses the log.
    fn replay(&mut self, record: LogRecord) -> Result<(), String> {
        self.state.apply(&record.key, record.value.as_ref());
        Ok(())
    }

    fn on_loaded(&mut self, generation: u64) -> Result<(), String> {
        let cluster = self.metadata.borrow().clone();
        self.origin = log_origin(&cluster, generation);
        self.state.corrupt_records().next().map_or(Ok(()), Err)
    }

    fn handle(&mut self, (request, responder): ShardMessage) {
        if !request.is_change() {
            drop(responder.send(decide(&self.state, &self.origin, &request).response));
        } else if self.waiting.len() >= WAITING_CHANGES_MAX {
            let error = ErrorCode::Unavailable.with("Too many changes are waiting; try again.");
            drop(responder.send(Response::failure(error)));
        } else {
            self.waiting.push_back((request, responder));
            self.start_next_change();
        }
    }

    fn take_writes(&mut self) -> Vec<Write<Vec<Encoded>>> {
        std::mem::take(&mut self.writes)
    }

    fn on_written(&mut self, records: Vec<Encoded>, outcome: Result<LogPosition, WriteError>) {
        self.uncommitted -= 1;
        match (outcome, &mut self.response) {
            (Ok(_), _) => records
                .iter()
                .for_each(|(key, value)| self.state.apply(key, value.as_ref())),
            (Err(error), Some((_, response))) => {
                let why = format!(
                    "Cannot write to _schemas: {error}; check min.insync.replicas and free disk space."
                );
                *response = Response::failure(ErrorCode::Store.with(why));
            }
            (Err(_), None) => {}
        }
        if self.uncommitted == 0 {
            set_schema_registry_usage(self.state.usage());
            if let Some((responder, response)) = self.response.take() {
                drop(responder.send(response));
            }
            self.start_next_change();
        }
    }

    fn until_deadline(&self) -> Millis {
        let left = self
            .counter_due
            .map(|due| due.saturating_duration_since(Instant::now()));
        left.map_or(Millis::MAX, |left| left.as_millis() as Millis)
    }

    fn on_deadline(&mut self) {
        let record = pending_id_record(&self.state, &self.origin);
        self.counter_due = record.is_some().then(|| Instant::now() + COUNTER_RETRY);
        if let Some(record) = record.filter(|_| self.uncommitted == 0) {
            self.queue(vec![record]);
        }
    }
}

pub struct RegistryFactory(pub View);

impl ShardFactory for RegistryFactory {
    type Shard = RegistryShard;

    fn create(&self) -> RegistryShard {
        RegistryShard {
            metadata: self.0.clone(),
            state: RegistryState::default(),
            origin: LogOrigin::default(),
            waiting: VecDeque::new(),
            writes: Vec::new(),
            uncommitted: 0,
            response: None,
            counter_due: None,
        }
    }

    fn activate(&mut self, shard: &mut RegistryShard, _epoch: i32) {
        shard.counter_due = Some(Instant::now());
        set_schema_registry_usage(shard.state.usage());
        if let Some(first) = shard.state.unreadable_versions().next() {
            tracing::warn!(
                ?first,
                "the schema registry has versions that some clients cannot read; `logctl schema status` lists them"
            );
        }
        let stored = shard
            .state
            .stored_counter()
            .and_then(|counter| counter.skipped.last());
        if let Some(ids) = shard
            .state
            .counter(&shard.origin)
            .skipped
            .last()
            .filter(|ids| Some(*ids) != stored)
        {
            tracing::warn!(%ids, "the schema registry skips IDs, because its log was copied or recovered and may lack the newest schemas");
        }
    }

    fn deactivate(&mut self, shard: &mut RegistryShard) {
        shard.waiting.clear();
        shard.writes.clear();
        (shard.uncommitted, shard.response) = (0, None);
        set_schema_registry_usage(SchemaRegistryUsage::default());
    }
}
