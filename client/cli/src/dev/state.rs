//! `cluster.json`, the state that the `logctl dev` commands share.
//!
//! The file is replaced atomically, and a lock keeps two commands from changing a cluster at the
//! same time.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use logctl_common::failure::{Exit, Failure};
use logctl_common::output;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use super::layout::{ClusterDir, NODES_MAX, Ports, loopback_address};
use super::process::Process;

/// The format version. A file with another version is rejected.
const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalCluster {
    version: u32,
    pub base_port: u16,
    /// Whether the cluster uses TLS on all ports and requires authentication.
    #[serde(default)]
    pub secure: bool,
    pub nodes: Vec<LocalNode>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalNode {
    /// Counted from 1.
    pub node: u16,
    #[serde(flatten)]
    pub ports: Ports,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// The process of its last start, which may have exited since.
    pub process: Option<Process>,
}

impl LocalNode {
    /// The process, if it has not ended.
    pub fn running(&self) -> Option<&Process> {
        self.process
            .as_ref()
            .filter(|process| !process.has_exited())
    }
}

impl LocalCluster {
    pub fn new(nodes: u16, base_port: u16) -> LocalCluster {
        let nodes = (1..=nodes.min(NODES_MAX)).map(|node| LocalNode {
            node,
            ports: Ports::for_node(base_port, node),
            witness: false,
            process: None,
        });
        LocalCluster {
            version: VERSION,
            base_port,
            secure: false,
            nodes: nodes.collect(),
        }
    }

    /// Appends a stopped node; `None` if the cluster has [`NODES_MAX`] already.
    pub fn add(&mut self, witness: bool) -> Option<LocalNode> {
        let number = u16::try_from(self.nodes.len() + 1).ok();
        let number = number.filter(|number| *number <= NODES_MAX)?;
        let mut ports = match self.zookeeper() {
            Some(_) => Ports::with_zookeeper(self.base_port, number),
            None => Ports::for_node(self.base_port, number),
        };
        ports.s3 = self.s3().map(|_| Ports::s3_port(self.base_port, number));
        ports.schema_registry = self
            .schema_registry()
            .map(|_| Ports::schema_registry_port(self.base_port, number));
        let node = LocalNode {
            node: number,
            ports,
            witness,
            process: None,
        };
        self.nodes.push(node.clone());
        Some(node)
    }

    /// The bootstrap addresses for Kafka clients.
    pub fn bootstrap(&self) -> String {
        let all = self
            .nodes
            .iter()
            .map(|node| loopback_address(node.ports.kafka));
        all.collect::<Vec<_>>().join(",")
    }

    /// Gives every broker a ZooKeeper port, from its next start on.
    pub fn enable_zookeeper(&mut self) {
        for node in &mut self.nodes {
            node.ports.zookeeper = Ports::with_zookeeper(self.base_port, node.node).zookeeper;
        }
    }

    /// The connect string for ZooKeeper clients; `None` if the cluster has no such ports.
    pub fn zookeeper(&self) -> Option<String> {
        let all = self
            .nodes
            .iter()
            .map(|n| n.ports.zookeeper.map(loopback_address));
        Some(all.collect::<Option<Vec<_>>>()?.join(","))
    }

    /// Gives every broker an S3 port, from its next start on.
    pub fn enable_s3(&mut self) {
        for node in &mut self.nodes {
            node.ports.s3 = Some(Ports::s3_port(self.base_port, node.node));
        }
    }

    /// The URLs of the S3 ports, separated by commas; `None` if the cluster has none.
    pub fn s3(&self) -> Option<String> {
        self.urls(|ports| ports.s3)
    }

    /// Gives every broker a schema registry port, from its next start on.
    pub fn enable_schema_registry(&mut self) {
        for node in &mut self.nodes {
            node.ports.schema_registry =
                Some(Ports::schema_registry_port(self.base_port, node.node));
        }
    }

    /// The value for `schema.registry.url`; `None` if the cluster has no such ports.
    pub fn schema_registry(&self) -> Option<String> {
        self.urls(|ports| ports.schema_registry)
    }

    fn urls(&self, port: fn(Ports) -> Option<u16>) -> Option<String> {
        let scheme = if self.secure { "https" } else { "http" };
        let ports = self.nodes.iter().filter_map(|node| port(node.ports));
        let urls: Vec<_> = ports
            .map(|port| format!("{scheme}://{}", loopback_address(port)))
            .collect();
        (!urls.is_empty()).then(|| urls.join(","))
    }

    /// The seed addresses with which brokers find each other.
    pub fn seeds(&self) -> String {
        let all = self
            .nodes
            .iter()
            .map(|node| loopback_address(node.ports.rpc));
        all.collect::<Vec<_>>().join(",")
    }

    /// # Errors
    /// If it has no such broker.
    pub fn node(&mut self, number: u16) -> Result<&mut LocalNode, Failure> {
        let nodes = self.nodes.len();
        let found = self.nodes.iter_mut().find(|node| node.node == number);
        found.ok_or_else(|| {
            let there = match nodes {
                1 => "node 1 only".to_owned(),
                _ => format!("nodes 1 to {nodes}"),
            };
            Failure::not_found(format!(
                "there is no node {number}: the cluster has {there}"
            ))
        })
    }
}

/// Reads the state of the cluster in a directory.
///
/// # Errors
/// If there is no cluster, or its file cannot be parsed or has another version.
pub fn read(home: &ClusterDir) -> Result<LocalCluster, Failure> {
    find(home)?.ok_or_else(|| {
        Failure::not_found(format!("there is no cluster in {home}"))
            .hint("create one with `logctl dev up`, or select another directory with --dir")
    })
}

/// As [`read`], but `None` if there is no cluster.
pub fn find(home: &ClusterDir) -> Result<Option<LocalCluster>, Failure> {
    let path = home.state();
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(Failure::io(
                &format!("cannot read {}", path.display()),
                &error,
            ));
        }
        Ok(text) => text,
    };
    match serde_json::from_str::<LocalCluster>(&text) {
        Ok(cluster) if cluster.version == VERSION => Ok(Some(cluster)),
        Ok(cluster) => Err(unsupported_file(
            &path,
            &format!("it has version {}", cluster.version),
        )),
        Err(error) => Err(unsupported_file(&path, &error.to_string())),
    }
}

fn unsupported_file(path: &Path, why: &str) -> Failure {
    let message = format!("{} cannot be understood: {why}", path.display());
    Failure::new(Exit::Failed, message)
        .hint("another version of logctl may have written it; select another directory with --dir")
}

pub fn write(home: &ClusterDir, cluster: &LocalCluster) -> Result<(), Failure> {
    let (path, text) = (home.state(), output::json(cluster)? + "\n");
    let temporary = path.with_extension("json.new");
    let written = fs::write(&temporary, text).and_then(|()| fs::rename(&temporary, &path));
    written.map_err(|error| Failure::io(&format!("cannot write {}", path.display()), &error))
}

/// The lock on a cluster's directory, which a command holds while it changes the cluster. Dropping
/// it unlocks.
#[derive(Debug)]
#[must_use = "the folder is free again when this is dropped"]
pub struct ClusterLock(File);

impl Drop for ClusterLock {
    /// Closing is not enough: a child process that another thread has forked shares the lock until its `exec`.
    fn drop(&mut self) {
        _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// # Errors
/// If another command holds the lock, or the directory does not exist.
pub fn lock(home: &ClusterDir) -> Result<ClusterLock, Failure> {
    let what = format!("cannot open {home}");
    let folder = File::open(home.path()).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            let failure = Failure::not_found(format!("there is no cluster in {home}"));
            failure.hint("create one with `logctl dev up`, or select another directory with --dir")
        }
        _ => Failure::io(&what, &error),
    })?;
    match flock(&folder, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(ClusterLock(folder)),
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let message = format!("another logctl command is changing the cluster in {home}");
            Err(Failure::new(Exit::Failed, message).hint("retry when that command has finished"))
        }
        Err(error) => Err(Failure::io(&what, &error.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_round_trips_and_foreign_files_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let home = ClusterDir::new(folder.path().to_owned());
        assert_eq!(find(&home).unwrap(), None);
        assert_eq!(read(&home).unwrap_err().exit(), Exit::NotFound);
        let mut cluster = LocalCluster::new(3, 9092);
        cluster.nodes[1].process = Process::from_pid(std::process::id());
        write(&home, &cluster).unwrap();
        assert_eq!(read(&home).unwrap(), cluster);
        for wrong in ["{}", "", r#"{"version":2,"base_port":1,"nodes":[]}"#] {
            fs::write(home.state(), wrong).unwrap();
            assert_eq!(read(&home).unwrap_err().exit(), Exit::Failed, "{wrong:?}");
        }
    }

    #[test]
    fn a_cluster_knows_its_addresses_and_its_nodes() {
        let mut cluster = LocalCluster::new(3, 9092);
        assert_eq!(
            cluster.bootstrap(),
            "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094"
        );
        assert_eq!(
            cluster.seeds(),
            "127.0.0.1:9645,127.0.0.1:9655,127.0.0.1:9665"
        );
        assert_eq!(cluster.node(3).unwrap().ports.kafka, 9094);
        assert_eq!(cluster.node(4).unwrap_err().exit(), Exit::NotFound);
        assert_eq!(cluster.node(0).unwrap_err().exit(), Exit::NotFound);
    }

    #[test]
    fn two_commands_do_not_change_a_cluster_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let home = ClusterDir::new(folder.path().to_owned());
        let first = lock(&home).unwrap();
        assert_eq!(lock(&home).unwrap_err().exit(), Exit::Failed);
        let _inherited_by_a_child = first.0.try_clone().unwrap();
        drop(first);
        drop(lock(&home).unwrap());
        let nowhere = ClusterDir::new(folder.path().join("nothing"));
        assert_eq!(lock(&nowhere).unwrap_err().exit(), Exit::NotFound);
    }
}
