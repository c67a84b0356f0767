//! A running cluster: local processes with a temporary data directory, or a remote address.

pub mod kafka;
pub mod logd;
pub mod node;
pub mod process;
mod removal;
pub mod security;
pub mod system;

use super::endpoint::Endpoint;
use super::machine::Machine;
use super::topics::Topics;
use super::workload::Workload;
use super::{usage, wait};
use crate::{debug_build, page_cache};
use anyhow::{Context, Result, ensure};
use node::Node;
use process::Process;
use rustix::process::Signal;
use security::Credentials;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use system::{Backend, Installation, System};
use tempfile::TempDir;

/// Time for the heartbeat and election timeouts between brokers that expired during a suspension to take effect.
const RESUME_DELAY: Duration = Duration::from_secs(3);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Above the 30 s that logd allows itself for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Clone, Copy)]
pub enum Topology {
    Brokers(u32),
    TwoBrokersAndWitness,
}

#[derive(Default)]
pub struct Cluster {
    pub name: String,
    endpoint: Endpoint,
    /// Without the witness.
    pub nodes: Vec<Node>,
    // Declared before `directory`, so that the processes are gone when their data is removed.
    brokers: Vec<Process>,
    witness: Option<Process>,
    directory: Option<TempDir>,
    is_suspended: Cell<bool>,
    is_logd: bool,
    /// Set for a secured local cluster.
    credentials: Option<Rc<Credentials>>,
    /// The topics of the current trial, or those that the current stage keeps.
    topics: RefCell<Vec<Arc<Topics>>>,
}

impl Cluster {
    pub async fn start(
        system: &System,
        topology: Topology,
        credentials: Option<&Rc<Credentials>>,
        data_dir: &Path,
        log_dir: &Path,
    ) -> Result<Self> {
        let (name, settings) = (system.info.name.clone(), &system.info.settings);
        let installation = match &system.backend {
            Backend::Local(installation) => installation,
            Backend::Remote(endpoint) => {
                return Ok(Self {
                    name,
                    endpoint: endpoint.clone(),
                    ..Self::default()
                });
            }
        };
        let directory = TempDir::with_prefix_in("logd-bench-", data_dir)
            .with_context(|| format!("cannot write to {}", data_dir.display()))?;
        let (size, has_witness) = match topology {
            Topology::Brokers(count) => (count, false),
            Topology::TwoBrokersAndWitness => (3, true),
        };
        let mut nodes = Node::allocate(size, directory.path())?;
        if let Some(last) = nodes.last_mut() {
            last.is_witness = has_witness;
        }
        let secrets = credentials.map(Rc::as_ref);
        let suffix = secrets.map_or("", |_| "-secured");
        let mut brokers = Vec::new();
        for node in &nodes {
            let log = log_dir.join(format!("{name}-{}-of-{size}{suffix}.log", node.id));
            let command = match installation {
                Installation::Logd(logd) => logd.command(node, &nodes, settings, secrets),
                Installation::Kafka(kafka) => {
                    kafka.format(node, &nodes, settings, secrets, &log).await?
                }
            };
            brokers.push(Process::spawn(
                &format!("broker {}", node.id),
                command,
                &log,
            )?);
        }
        let witness = if has_witness { brokers.pop() } else { None };
        nodes.truncate(brokers.len());
        let addresses: Vec<_> = nodes
            .iter()
            .map(|node| node.client_address.as_str())
            .collect();
        Ok(Self {
            name,
            endpoint: endpoint(&addresses.join(","), secrets)?,
            credentials: credentials.cloned(),
            nodes,
            brokers,
            witness,
            directory: Some(directory),
            is_logd: matches!(installation, Installation::Logd(_)),
            ..Self::default()
        })
    }

    /// Warns if a broker is a debug build, and returns whether one is.
    pub async fn check_build(&self) -> bool {
        debug_build::check_cluster(&self.name, &self.endpoint.client().build()).await
    }

    /// `None` for a remote cluster.
    pub fn directory(&self) -> Option<&Path> {
        self.directory.as_ref().map(TempDir::path)
    }

    pub fn pids(&self) -> Vec<u32> {
        self.brokers.iter().map(Process::id).collect()
    }

    /// Runs `work` until it finishes, a broker exits or the disk fills up.
    pub async fn supervise<T>(
        &self,
        machine: &Machine,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        const INTERVAL: Duration = Duration::from_millis(100);
        let check = || self.check_health(machine);
        let mut work = Box::pin(work);
        let error = loop {
            check()?;
            match tokio::time::timeout(INTERVAL, &mut work).await {
                Ok(Ok(output)) => return Ok(output),
                Ok(Err(error)) => break error,
                Err(_still_running) => {}
            }
        };
        // Connections break before a broker's exit status is available. Prefer the cause to the symptom.
        for _ in 0..20 {
            tokio::time::sleep(INTERVAL).await;
            check()?;
        }
        Err(error)
    }

    /// Fails if the disk is full or a broker has exited.
    fn check_health(&self, machine: &Machine) -> Result<()> {
        if let Some(directory) = &self.directory {
            machine.check_free_space(directory.path())?;
        }
        self.processes().try_for_each(Process::check_running)
    }

    /// Waits until a new cluster serves the harness's clients.
    pub async fn finish_start(&self) -> Result<()> {
        if let Some(credentials) = &self.credentials {
            credentials.create_acls(&self.endpoint.bootstrap).await?;
        }
        self.wait_ready().await
    }

    /// Waits until each local broker lists all of them as live.
    async fn wait_ready(&self) -> Result<()> {
        let expected = self.brokers.len();
        for address in self.endpoint.bootstrap.split(',').take(expected) {
            let endpoint = endpoint(address, self.credentials.as_deref())?;
            wait::until("the cluster to form", async || {
                let cluster = endpoint.client().build().admin().describe_cluster().await?;
                let live = cluster.brokers.len();
                ensure!(
                    live == expected,
                    "{address} lists {live} of {expected} brokers"
                );
                Ok(())
            })
            .await?;
        }
        usage::settle(&self.pids()).await
    }

    /// Stops the brokers from using CPU time while keeping them warm.
    pub fn suspend(&self) {
        self.is_suspended.set(!self.brokers.is_empty());
        self.signal(Signal::STOP);
    }

    pub async fn resume(&self) -> Result<()> {
        if self.is_suspended.take() {
            self.signal(Signal::CONT);
            if self.brokers.len() > 1 {
                tokio::time::sleep(RESUME_DELAY).await;
            }
            self.wait_ready().await?;
        }
        Ok(())
    }

    pub async fn create_topics(&self, workload: &Workload) -> Result<Arc<Topics>> {
        let topics = Arc::new(Topics::at(
            &self.endpoint,
            workload.topics,
            workload.partitions_per_topic,
        ));
        self.topics.borrow_mut().push(topics.clone());
        topics
            .create_with(workload.replication_factor(), &workload.topic_config)
            .await?;
        usage::settle(&self.pids()).await?;
        Ok(topics)
    }

    pub fn kept_topics(&self) -> Option<Arc<Topics>> {
        self.topics.borrow().first().cloned()
    }

    /// Deletes all topics of the harness and flushes dirty pages, so that the next trial pays for neither.
    pub async fn delete_topics(&self) -> Result<()> {
        let all = self.topics.borrow().clone();
        if all.is_empty() {
            return Ok(());
        }
        for topics in all.iter().rev() {
            topics.delete().await?;
            self.topics.borrow_mut().pop();
        }
        let names: Vec<_> = all.iter().flat_map(|t| t.names.clone()).collect();
        usage::settle(&self.pids()).await?;
        let on_disk = |node| kafka::partition_directories(node, &names) + logd::logs_in_trash(node);
        let remaining = || Ok(self.nodes.iter().map(on_disk).sum());
        if let Err(error) =
            wait::until_zero("deleted partitions are still on disk", remaining).await
        {
            eprintln!("{}: warning: {error}", self.name);
        }
        usage::settle(&self.pids()).await?;
        self.sync().await
    }

    /// Makes the next read of each record come from the disk, unless a broker has mapped its page already.
    pub async fn evict_page_cache(&self) -> Result<()> {
        let directory = self.directory.as_ref().map(|d| d.path().to_owned());
        let directory = directory.context("coldRead needs local brokers")?;
        usage::settle(&self.pids()).await?;
        self.sync().await?;
        tokio::task::spawn_blocking(move || page_cache::evict(&directory))
            .await?
            .context("cannot evict the data directory from the page cache")
    }

    pub async fn sync(&self) -> Result<()> {
        if let Some(directory) = &self.directory {
            let directory = std::fs::File::open(directory)?;
            tokio::task::spawn_blocking(|| rustix::fs::syncfs(directory))
                .await?
                .context("cannot sync the data directory")?;
        }
        Ok(())
    }

    /// Lets logd exit by itself, because an instrumented build writes its profile only then.
    pub async fn terminate(&self) {
        if !self.is_logd {
            return;
        }
        self.signal(Signal::TERM);
        self.signal(Signal::CONT);
        let deadline = Instant::now() + STOP_TIMEOUT;
        for process in self.processes() {
            let left = deadline.saturating_duration_since(Instant::now());
            if let Err(error) = process.wait_for_success(left).await {
                eprintln!("{}: warning: after SIGTERM, {error}", self.name);
            }
        }
    }

    /// Like dropping the cluster, which kills local brokers, but also deletes the remaining topics from a remote one.
    pub async fn shut_down(mut self) {
        if let Some(directory) = &self.directory {
            self.brokers.clear();
            self.witness = None;
            removal::remove_leaf_directories(directory.path());
        } else {
            let deleted = tokio::time::timeout(CLEANUP_TIMEOUT, self.delete_topics()).await;
            if !matches!(deleted, Ok(Ok(()))) {
                eprintln!(
                    "{}: topics named logd-bench-* may be left; delete them by hand",
                    self.name
                );
            }
        }
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.brokers.iter().chain(&self.witness)
    }

    fn signal(&self, signal: Signal) {
        for process in self.processes() {
            process.signal(signal);
        }
    }
}

fn endpoint(bootstrap: &str, credentials: Option<&Credentials>) -> Result<Endpoint> {
    match credentials {
        Some(credentials) => credentials.endpoint(bootstrap),
        None => Ok(Endpoint::plaintext(bootstrap)),
    }
}
