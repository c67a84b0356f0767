//! Applies `resources.file` once per cluster.
//!
//! Every broker that has the file works on it until the metadata records that one has finished. Each attempt plans anew,
//! so it continues after a crash, and after another broker made the same change first.

use crate::access::Principal;
use crate::cluster::{AlterAccessError, Cluster, Command};
use crate::config::start::{Acls, Config};
use crate::config::topic::TopicConfig;
use crate::internal::{InternalCaller, InternalClients};
use crate::login::scram_credentials;
use crate::tasks::TaskSupervisor;
use anyhow::Context as _;
use logd_base::backoff::Backoff;
use logd_client_core::Admin;
use logd_client_core::error::AdminError;
use logd_client_tools::resources::{self, Change, LoadError, Mode, Problem, Resources};
use logd_kafka::api::internal_listener;
use logd_network::authorizer::Requester;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info, warn};

/// The name in the audit log.
const SERVICE: &str = "declared-resources";

/// How long a broker postpones being ready, so that the first clients find the resources.
const READINESS_DELAY_MAX: Duration = Duration::from_secs(30);

/// How long to wait for a last broker, if it is unclear whether the seeds include this one.
const LAST_SEED_WAIT: Duration = Duration::from_secs(10);

/// How often in a row the same change may be refused. Once is no proof: another broker may have made it first.
const REFUSALS_MAX: usize = 5;

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Failures are expected while a cluster forms, so they become warnings only once retries are this far apart.
const RETRY_QUIET: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
#[error("resources.file {path}: {reason}")]
pub struct ResourcesError {
    path: PathBuf,
    reason: String,
}

/// Reads `resources.file`, and checks all that needs no cluster.
///
/// # Errors
/// If the file cannot be read, or could never be applied.
pub fn load_resources(config: &Config) -> Result<Option<Resources>, ResourcesError> {
    let Some(path) = config.resources.file.as_deref() else {
        return Ok(None);
    };
    let error = |reason: String| ResourcesError {
        path: path.to_owned(),
        reason,
    };
    let file = Resources::load(path).map_err(|why| error(why.to_string()))?;
    let problems = file.topics.iter().flatten().filter_map(|topic| {
        let parsed = TopicConfig::parse(&topic.value.config);
        let checked = parsed.and_then(|parsed| parsed.check_together());
        let (line, message) = (topic.line, checked.err()?.to_string());
        Some(Problem { line, message })
    });
    let problems: Vec<Problem> = problems.collect();
    if !problems.is_empty() {
        return Err(error(LoadError::Invalid(problems).to_string()));
    }
    if let Some(first) = file.subjects.first() {
        return Err(error(format!(
            "line {}: a broker does not register subjects; move them to a file for `logctl apply`",
            first.line
        )));
    }
    if file.acls.is_some() && config.auth.acls == Acls::Off {
        let reason =
            "it declares ACLs, but authorization is off; secure the cluster or remove them";
        return Err(error(reason.to_owned()));
    }
    Ok(Some(file))
}

/// Applies the file in the background, and waits a limited time for that. `rpc_address` is this broker's.
pub(super) async fn apply_once(
    file: Resources,
    cluster: &Arc<Cluster>,
    clients: &InternalClients,
    (seeds, rpc_address): (&[String], &str),
    tasks: &mut TaskSupervisor,
) {
    let view = cluster.view();
    if view.resources_applied {
        info!("resources.file was already applied to this cluster; use `logctl apply` for changes");
        return;
    }
    let client = clients.client(InternalCaller::super_user(SERVICE));
    let applier = Applier {
        file,
        cluster: cluster.clone(),
        admin: client.client_id(SERVICE).build().admin(),
        seeds: seeds.iter().collect::<BTreeSet<_>>().len(),
        is_seed: seeds.is_empty() || seeds.iter().any(|seed| seed == rpc_address),
    };
    let expected_brokers = applier.seeds + usize::from(!applier.is_seed);
    let topics = applier.file.topics.iter().flatten();
    let replicas = topics
        .filter_map(|topic| topic.value.replication_factor)
        .max();
    let replicas = usize::from(replicas.unwrap_or(1).unsigned_abs());
    let completed = cluster.clone();
    tasks.spawn_once("declared-resources", async move {
        tokio::select! {
            biased;
            () = until_applied(&completed) => {}
            result = applier.run() => if let Err(why) = result {
                error!("resources.file is partly applied: {why:#}. Correct it and restart, or use `logctl apply`");
                return;
            }
        }
        info!("resources.file is applied");
    });
    // In the first case, whoever starts the next broker may be waiting for this one to be ready.
    if replicas > expected_brokers.max(view.brokers.len()) {
        warn!("resources.file is not applied yet: it needs {replicas} brokers");
    } else if timeout(READINESS_DELAY_MAX, until_applied(cluster))
        .await
        .is_err()
    {
        let (brokers, seeds) = (cluster.view().brokers.len(), seeds.len());
        warn!(
            brokers,
            seeds, "resources.file is not applied yet; the broker keeps trying"
        );
    }
}

async fn until_applied(cluster: &Cluster) {
    let mut view = cluster.watch();
    // An error means that the broker stops.
    drop(view.wait_for(|state| state.resources_applied).await);
}

fn is_final_refusal(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(refusal @ AdminError::Refused { .. }) => !refusal.is_retriable(),
        _ => matches!(error.downcast_ref(), Some(AlterAccessError::TooManyUsers)),
    }
}

struct Applier {
    file: Resources,
    cluster: Arc<Cluster>,
    admin: Admin,
    seeds: usize,
    /// Whether `seeds` is known to count this broker. A seed may be another spelling of its address.
    is_seed: bool,
}

impl Applier {
    /// Gives up on a change that is refused for good: each further attempt would undo what operators have changed since.
    async fn run(&self) -> anyhow::Result<()> {
        self.until_formed().await;
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut refusals = Vec::new();
        while let Err(error) = Box::pin(self.attempt()).await {
            if is_final_refusal(&error) {
                let text = error.to_string();
                refusals.retain(|earlier| *earlier == text);
                refusals.push(text);
                if refusals.len() == REFUSALS_MAX {
                    return Err(error);
                }
            }
            match backoff.peek() < RETRY_QUIET {
                true => debug!("resources.file is not applied yet: {error:#}"),
                false => warn!("resources.file is not applied yet: {error:#}"),
            }
            sleep(backoff.advance()).await;
        }
        Ok(())
    }

    /// Waits for all seeds, because placement and the default replication factor depend on the number of brokers.
    async fn until_formed(&self) {
        let mut view = self.cluster.watch();
        let formed = view.wait_for(|state| state.brokers.len() >= self.seeds);
        drop(formed.await);
        if !self.is_seed {
            let last = view.wait_for(|state| state.brokers.len() > self.seeds);
            drop(timeout(LAST_SEED_WAIT, last).await);
        }
    }

    /// In one metadata command. The Kafka API takes a request per mechanism, and a user who was left with only the first
    /// would look like an existing user, whom the file must not change.
    async fn create_user(&self, name: &str, password: &[u8]) -> anyhow::Result<()> {
        let (user, password) = (name.to_owned(), password.to_vec());
        let credentials = spawn_blocking(move || scram_credentials(&user, &password)).await??;
        self.cluster.access.alter_users(credentials).await?;
        let requester = Requester {
            principal: &Principal::broker_service(SERVICE),
            peer: (Ipv4Addr::LOCALHOST, 0).into(),
            listener: &internal_listener(SERVICE),
            client_id: SERVICE,
            api: "AlterUserScramCredentials",
        };
        requester.audit_change(&format!("set the password of user {name:?}"));
        Ok(())
    }

    async fn attempt(&self) -> anyhow::Result<()> {
        let plan = resources::plan(&self.admin, &self.file, Mode::FirstStart).await?;
        for change in &plan.changes {
            match change {
                Change::SetUser { name, password, .. } => {
                    self.create_user(name, password.as_bytes()).await?;
                }
                _ => resources::execute(&self.admin, change).await?,
            }
        }
        for warning in &plan.warnings {
            warn!("resources.file: skipped {warning}");
        }
        let recorded = self
            .cluster
            .metadata
            .propose(Command::ResourcesApplied {})
            .await;
        recorded.context("its completion was not recorded")
    }
}
