//! Fetches and configures Apache Kafka, with every node as a KRaft controller.

use super::node::Node;
use super::process::{self, Process};
use super::security::Credentials;
use crate::compare::wait::TIMEOUT;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

const CLUSTER_ID: &str = "bG9nZC1iZW5jaC1rYWZrYQ";
const BROKER_ARTIFACT: &str = "kafka_2.13";
const FETCH_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// The performance options of Kafka's start script.
const JVM_OPTIONS: [&str; 6] = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
];

#[derive(clap::Args)]
pub struct KafkaOptions {
    /// The Kafka release that Maven fetches into ~/.cache/logd-bench
    #[arg(long, value_name = "VERSION", default_value = "4.4.0")]
    kafka_version: String,
    /// An existing Kafka installation, or a directory with its jars, instead of fetching one
    #[arg(long, value_name = "DIR", conflicts_with = "kafka_version")]
    kafka_home: Option<PathBuf>,
    /// The heap of each Kafka broker
    #[arg(long, value_name = "SIZE", default_value = "1G")]
    kafka_heap: String,
}

pub struct Kafka {
    java: PathBuf,
    jars: PathBuf,
    heap: String,
    pub version: String,
    /// Whether the brokers will be stopped with SIGSTOP between their turns.
    pub(super) is_suspendable: bool,
}

/// Kafka's command-line tools.
pub struct KafkaTools {
    java: PathBuf,
    jars: PathBuf,
    pub version: String,
}

impl KafkaTools {
    pub async fn locate(options: &KafkaOptions) -> Result<Self> {
        let (java, runtime) = locate_java()?;
        let jars = options.jars("kafka-tools", "kafka-tools").await?;
        let release = release_in(&jars, "kafka-tools")
            .with_context(|| format!("{} has no kafka-tools-*.jar", jars.display()))?;
        Ok(Self {
            java,
            jars: jars.canonicalize()?,
            version: format!("Apache Kafka {release} ({runtime})"),
        })
    }

    /// Runs a tool with the heap of `kafka-producer-perf-test.sh`, and with numbers in English notation.
    pub fn command(&self, main_class: &str) -> Command {
        let mut command = process::command(&self.java);
        command
            .args(JVM_OPTIONS)
            .args(["-Xmx512M", "-Duser.language=en", "-Duser.country=US", "-cp"])
            .arg(self.jars.join("*"))
            .arg(main_class);
        command
    }
}

impl KafkaOptions {
    /// The directory with the jars of a Maven artifact, which the cache holds under `name`.
    async fn jars(&self, artifact: &str, name: &str) -> Result<PathBuf> {
        match &self.kafka_home {
            Some(home) if home.join("libs").is_dir() => Ok(home.join("libs")),
            Some(jars) => Ok(jars.clone()),
            None => fetch(artifact, name, &self.kafka_version)
                .await
                .context("cannot fetch Kafka; pass --kafka-home to use an existing installation"),
        }
    }
}

/// Returns the program and its version.
fn locate_java() -> Result<(PathBuf, String)> {
    const ADVICE: &str = "Kafka needs Java 17 or later: install it, set JAVA_HOME, or leave Kafka out with --system logd and without compressed-java";
    let java = env_path("JAVA_HOME").map_or("java".into(), |home| home.join("bin/java"));
    let runtime = process::version_of(&java)
        .with_context(|| format!("cannot run {}. {ADVICE}", java.display()))?;
    let major = runtime
        .split([' ', '.', '-'])
        .find_map(|word| word.parse::<u32>().ok());
    ensure!(
        major.is_none_or(|major| major >= 17),
        "found {runtime}. {ADVICE}"
    );
    Ok((java, runtime))
}

impl Kafka {
    pub async fn locate(options: &KafkaOptions) -> Result<Self> {
        let (java, runtime) = locate_java()?;
        let jars = options.jars(BROKER_ARTIFACT, "kafka").await?;
        let release = release_in(&jars, BROKER_ARTIFACT).with_context(|| {
            format!(
                "{} is not a Kafka installation: it has no kafka_2.13-*.jar",
                jars.display()
            )
        })?;
        let heap = options.kafka_heap.clone();
        let version = format!("Apache Kafka {release} ({runtime}, {heap} heap)");
        Ok(Self {
            java,
            jars,
            heap,
            version,
            is_suspendable: false,
        })
    }

    /// Formats the node's storage, and returns the command that starts its broker.
    pub(super) async fn format(
        &self,
        node: &Node,
        cluster: &[Node],
        settings: &BTreeMap<String, String>,
        credentials: Option<&Credentials>,
        log: &Path,
    ) -> Result<Command> {
        let parent = node.directory.as_path();
        let config = parent.join("server.properties");
        let mut text = match credentials {
            Some(credentials) => {
                credentials.kafka_properties() + &properties(node, cluster, "SASL_SSL", settings)
            }
            None => properties(node, cluster, "PLAINTEXT", settings),
        };
        if self.is_suspendable {
            // Otherwise the controller fences the brokers after a suspension, which moves the leaders of kept topics.
            text.insert_str(0, "broker.session.timeout.ms=86400000\n");
        }
        fs::create_dir(parent)
            .and_then(|()| fs::write(&config, text))
            .with_context(|| format!("cannot write {}", config.display()))?;

        let mut format = self.java(node)?;
        format
            .args([
                "-XX:TieredStopAtLevel=1",
                "kafka.tools.StorageTool",
                "format",
                "-t",
                CLUSTER_ID,
                "-c",
            ])
            .arg(&config)
            .args(credentials.into_iter().flat_map(Credentials::kafka_users));
        Process::spawn("Kafka's storage tool", format, log)?
            .wait_for_success(TIMEOUT)
            .await?;

        let mut broker = self.java(node)?;
        broker
            .args(JVM_OPTIONS)
            .args(["-Xms", "-Xmx"].map(|flag| format!("{flag}{}", self.heap)))
            .arg("kafka.Kafka")
            .arg(&config);
        Ok(broker)
    }

    fn java(&self, node: &Node) -> Result<Command> {
        let mut command = process::command(&self.java);
        command
            .current_dir(&node.directory)
            .arg("-cp")
            .arg(self.jars.canonicalize()?.join("*"));
        Ok(command)
    }
}

/// Kafka's defaults, except for majority replication and for delays that would carry work into the next trial.
fn properties(
    node: &Node,
    cluster: &[Node],
    protocol: &str,
    settings: &BTreeMap<String, String>,
) -> String {
    let Node {
        id,
        client_address,
        peer_address,
        ..
    } = node;
    let voters: Vec<_> = cluster
        .iter()
        .map(|voter| format!("{}@{}", voter.id, voter.peer_address))
        .collect();
    let voters = voters.join(",");
    let brokers = cluster.iter().filter(|node| !node.is_witness).count();
    let replicas = brokers.min(3);
    // With a witness, a partition continues on one replica.
    let min_isr = if brokers < cluster.len() {
        1
    } else {
        replicas / 2 + 1
    };
    // The harness needs its own listeners, so the setting adds to them.
    let more = settings
        .get("listeners")
        .map_or(String::new(), |more| format!(",{more}"));
    let controller = format!("CONTROLLER://{peer_address}");
    let (roles, listeners) = match node.is_witness {
        true => ("controller", controller),
        false => (
            "broker,controller",
            format!("{protocol}://{client_address},{controller}{more}"),
        ),
    };
    let mut text = format!(
        "process.roles={roles}\n\
         node.id={id}\n\
         controller.quorum.voters={voters}\n\
         controller.listener.names=CONTROLLER\n\
         listeners={listeners}\n\
         log.dirs=data\n\
         auto.create.topics.enable=false\n\
         offsets.topic.replication.factor={replicas}\n\
         transaction.state.log.replication.factor={replicas}\n\
         transaction.state.log.min.isr={min_isr}\n\
         share.coordinator.state.topic.replication.factor={replicas}\n\
         share.coordinator.state.topic.min.isr={min_isr}\n\
         min.insync.replicas={min_isr}\n\
         group.initial.rebalance.delay.ms=0\n\
         log.initial.task.delay.ms=100\n\
         log.segment.delete.delay.ms=100\n"
    );
    text.extend(
        settings
            .iter()
            .filter(|(key, _)| *key != "listeners")
            .map(|(key, value)| format!("{key}={value}\n")),
    );
    text
}

/// Counts the directories of `topics`, which Kafka removes long after it confirms a deletion. Zero for other brokers.
pub(super) fn partition_directories(node: &Node, topics: &[String]) -> u64 {
    let Ok(entries) = fs::read_dir(node.directory.join("data")) else {
        return 0;
    };
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names
        .filter(|name| topics.iter().any(|topic| name.starts_with(topic)))
        .count() as u64
}

/// Returns the cached jars of a release. Maven fetches them, so the user's mirrors and proxies apply.
async fn fetch(artifact: &str, name: &str, version: &str) -> Result<PathBuf> {
    let cache = env_path("XDG_CACHE_HOME")
        .or_else(|| Some(env::home_dir()?.join(".cache")))
        .context("HOME is not set")?
        .join("logd-bench");
    let jars = cache.join(format!("{name}-{version}"));
    if jars.is_dir() {
        return Ok(jars);
    }
    process::version_of("mvn").context("cannot run mvn; install Maven")?;
    eprintln!("Fetching Kafka {version} into {}", jars.display());
    fs::create_dir_all(&cache).with_context(|| format!("cannot create {}", cache.display()))?;
    let staging = tempfile::tempdir_in(&cache)?;
    fs::write(
        staging.path().join("pom.xml"),
        include_str!("kafka-pom.xml"),
    )?;
    let mut maven = process::command("mvn");
    maven
        .current_dir(&staging)
        .args(["--batch-mode", "--quiet", "--strict-checksums"])
        .arg("org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies")
        .args(["-DincludeScope=runtime", "-DoutputDirectory=jars"])
        .arg(format!("-Dkafka.artifact={artifact}"))
        .arg(format!("-Dkafka.version={version}"));
    Process::spawn("Maven", maven, &cache.join("maven.log"))?
        .wait_for_success(FETCH_TIMEOUT)
        .await?;
    // The rename keeps incomplete downloads out of the cache. A concurrent run may have finished first.
    match fs::rename(staging.path().join("jars"), &jars) {
        Err(error) if !jars.is_dir() => Err(error.into()),
        _ => Ok(jars),
    }
}

fn release_in(jars: &Path, artifact: &str) -> Option<String> {
    fs::read_dir(jars).ok()?.flatten().find_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let release = name
            .strip_prefix(artifact)?
            .strip_prefix('-')?
            .strip_suffix(".jar")?;
        // kafka-tools-api is another artifact.
        release
            .starts_with(|c: char| c.is_ascii_digit())
            .then(|| release.into())
    })
}

fn env_path(name: &str) -> Option<PathBuf> {
    std::path::absolute(env::var_os(name)?).ok()
}
