//! What the tasks of one broker share.

use crate::error::{MirrorError, Result};
use crate::link::Link;
use crate::source::Source;
use logd_base::config::start::MirrorConfig;
use logd_cluster::{
    Cluster, ClusterState, Command, CommandError, MirrorCommand, MirrorLink, MirrorState, TopicId,
};
use logd_proto::Uuid;
use logd_replication::partition::PartitionRegistry;
use logd_storage::Disk;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::Status;

const NAME_BYTES_MAX: usize = 64;

pub struct MirrorContext {
    pub config: MirrorConfig,
    pub cluster: Arc<Cluster>,
    pub registry: Arc<PartitionRegistry>,
    pub disk: Disk,
    /// This cluster, as a super user sees it.
    pub local: Source,
    /// Only the supervisor adds and removes them.
    pub links: Mutex<BTreeMap<String, Arc<Link>>>,
    /// Each fetcher holds a clone, and gets an equal share of the buffer.
    pub fetchers: Arc<()>,
    /// Each comparison holds batches of both sides in memory.
    pub verifications: Semaphore,
    /// A read cannot be cancelled, so it keeps its permit after its fetcher has given up.
    pub disk_reads: Arc<Semaphore>,
}

impl MirrorContext {
    /// Reads a link's file, and connects to its source.
    pub async fn connect(&self, name: &str, expected_id: Option<&str>) -> Result<Source> {
        check_name(name)?;
        let Some(directory) = &self.config.config_dir else {
            return Err(MirrorError::Retriable(format!(
                "mirror.config_dir is not set: on every broker, set it to a directory with the file {name}.properties"
            )));
        };
        let source =
            Source::connect(directory.join(format!("{name}.properties")), expected_id).await?;
        match source.cluster_id == self.cluster.cluster_id() {
            true => Err(MirrorError::Retriable(format!(
                "{name}.properties leads to this cluster itself: check bootstrap.servers"
            ))),
            false => Ok(source),
        }
    }

    /// A task keeps its source only while that works, so a changed file takes effect after the next failure.
    pub async fn reconnect(&self, link: &Link, kept: Option<Source>) -> Result<Source> {
        match kept {
            Some(source) => Ok(source),
            None => self.connect(&link.name, Some(&link.source_cluster)).await,
        }
    }

    /// An empty one until the supervisor has seen the link.
    pub fn link(&self, name: &str) -> Arc<Link> {
        let known = self.links.lock().get(name).cloned();
        known.unwrap_or_else(|| Arc::new(Link::new(name, "")))
    }

    /// The caller repeats it until the metadata shows the failure.
    pub async fn fail_topic(&self, link: &str, id: Uuid, topic: &str, why: &str) {
        let command = MirrorCommand::SetState {
            link: link.to_owned(),
            topics: vec![TopicId(id)],
            state: MirrorState::Failed(why.to_owned()),
            adds_topics: None,
            only_if_fetching: true,
        };
        if self.propose(command).await.is_ok() {
            tracing::error!(
                link,
                topic,
                why,
                "the mirror topic has failed; run `logctl mirror resync` or `failover`"
            );
        }
    }

    pub async fn propose(&self, command: MirrorCommand) -> Result<(), Status> {
        match self
            .cluster
            .metadata
            .propose(Command::Mirror(command))
            .await
        {
            Err(CommandError::Refused(why)) => Err(Status::failed_precondition(why.to_string())),
            Ok(()) => Ok(()),
            Err(error) => Err(Status::unavailable(format!("the controller: {error}"))),
        }
    }
}

pub fn find_link<'a>(view: &'a ClusterState, name: &str) -> Result<&'a MirrorLink, Status> {
    let link = view.mirrors.by_name.get(name);
    link.ok_or_else(|| Status::not_found(format!("there is no link {name:?}")))
}

/// The name becomes part of a path.
pub fn check_name(name: &str) -> Result<(), Status> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    match name.len() <= NAME_BYTES_MAX
        && name.starts_with(char::is_alphanumeric)
        && name.chars().all(is_legal)
    {
        true => Ok(()),
        false => Err(Status::invalid_argument(format!(
            "a link's name has up to {NAME_BYTES_MAX} ASCII letters, digits, '.', '_' and '-', and starts with a letter or digit"
        ))),
    }
}
