//! Creates the missing topics of `resources.create_topics`. Existing topics are never changed.

use crate::cluster::Cluster;
use crate::config::start::{Config, StartupTopic};
use crate::internal::{InternalCaller, InternalClients};
use crate::tasks::TaskSupervisor;
use logd_client_core::{Admin, NewTopic};
use logd_client_tools::resources::Resources;
use logd_proto::ErrorCode;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{error, warn};

/// The name in the audit log.
const SERVICE: &str = "startup-topics";

/// How long a broker postpones being ready, so that the first clients find the topics.
const READINESS_DELAY_MAX: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The topics that this start may create: those of `resources.create_topics`, and of a `resources.file` that is not applied yet.
pub(super) fn names(
    config: &Config,
    cluster: &Cluster,
    file: Option<&Resources>,
) -> BTreeSet<String> {
    let file = file.filter(|_| !cluster.view().resources_applied);
    let declared = file.iter().flat_map(|file| file.topics.iter().flatten());
    let listed = config.resources.create_topics.iter().map(|t| &t.name);
    let mut names = BTreeSet::new();
    names.extend(listed.chain(declared.map(|t| &t.value.name)).cloned());
    names
}

/// Creates the topics in the background, and waits a limited time for that.
pub(super) async fn create(
    config: &Config,
    cluster: &Arc<Cluster>,
    clients: &InternalClients,
    tasks: &mut TaskSupervisor,
) {
    let view = cluster.view();
    let expected_brokers = view.brokers.len().max(config.node.seeds.len());
    let deadline = Instant::now() + READINESS_DELAY_MAX;
    let topics = config.resources.create_topics.iter();
    for topic in topics.filter(|topic| view.topic(&topic.name).is_none()) {
        let client = clients.client(InternalCaller::super_user(SERVICE));
        let admin = client.client_id(SERVICE).build().admin();
        let (name, replicas) = (&topic.name, usize::from(topic.replicas.unsigned_abs()));
        let (running, finished) = oneshot::channel::<()>();
        let (topic, cluster, mut metadata) = (topic.clone(), cluster.clone(), cluster.watch());
        tasks.spawn_once("startup-topics", async move {
            let _running = running;
            let has_brokers = metadata.wait_for(|state| state.brokers.len() >= replicas);
            if has_brokers.await.is_ok() {
                Box::pin(create_one(&admin, &cluster, &topic)).await;
            }
        });
        // An orchestrator may start the next broker only after this one is ready.
        if replicas > expected_brokers || timeout_at(deadline, finished).await.is_err() {
            warn!(
                "resources.create_topics: {name} will be created once {replicas} brokers are running"
            );
        }
    }
}

async fn create_one(admin: &Admin, cluster: &Cluster, topic: &StartupTopic) {
    let name = &topic.name;
    let mut request = NewTopic::new(name)
        .partitions(topic.partitions)
        .replicas(topic.replicas);
    for (key, value) in &topic.config {
        request = request.config(key, value);
    }
    while let Err(why) = admin.create_topic(&request).await {
        match why.kafka_code() {
            Some(ErrorCode::TopicAlreadyExists) => return warn_if_different(cluster, topic).await,
            // A registered broker may not be running yet.
            Some(code) if code != ErrorCode::InvalidReplicationFactor && !code.is_retriable() => {
                return error!("resources.create_topics: {name} cannot be created: {why}");
            }
            _ => warn!("resources.create_topics: {name} is not created yet: {why}"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// For a topic that someone else has created since the start: a broker with the same entry, or a client.
async fn warn_if_different(cluster: &Cluster, declared: &StartupTopic) {
    cluster.metadata.catch_up().await;
    let (name, view) = (&declared.name, cluster.view());
    let Some(topic) = view.topic(name) else {
        return;
    };
    let has = |(key, value)| topic.overrides.get(key) == Some(value);
    let is_as_declared = topic.partitions.len() == declared.partitions as usize
        && topic.replicas(0).len() == declared.replicas as usize
        && declared.config.iter().all(has);
    if !is_as_declared {
        warn!(
            "resources.create_topics: a client has created {name} first, with other settings; change or delete it with \
             `logctl topic`"
        );
    }
}
