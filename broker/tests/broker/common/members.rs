//! Several broker processes that form a cluster.

use super::requests::ask;
use super::{BrokerProcess, PATIENCE, free_port, grpc, owned};
use logd_proto::message;
use logd_proto::messages::*;
use logd_proto::rpc::admin::admin_client::AdminClient;
use logd_proto::rpc::admin::{HealthRequest, HealthResponse, TransferLeaderRequest};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tonic::Code;
use tonic::transport::Channel;

/// One broker of several. Killed when dropped.
pub struct Member {
    process: BrokerProcess,
    pub kafka: SocketAddr,
    pub admin: SocketAddr,
    pub rpc: SocketAddr,
    pub rack: String,
    seeds: String,
    pub data: tempfile::TempDir,
    environment: Vec<(String, String)>,
}

/// Where a broker will be: its Kafka, admin and broker-to-broker ports.
pub type Place = [SocketAddr; 3];

pub fn place() -> Place {
    [free_port(), free_port(), free_port()]
}

/// A partition as clients are told of it.
#[derive(Debug)]
pub struct PartitionView {
    /// -1 while nobody leads.
    pub leader: i32,
    /// The preferred leader first.
    pub replicas: Vec<i32>,
    /// Sorted.
    pub in_sync: Vec<i32>,
}

impl PartitionView {
    /// It has a leader, and every replica keeps up.
    pub fn is_whole(&self) -> bool {
        self.leader > 0 && self.replicas.len() == self.in_sync.len()
    }
}

impl Member {
    /// Starts a broker that looks for others at `seeds`, and waits until it serves.
    pub fn start(place: Place, seeds: &[SocketAddr]) -> Self {
        let member = Self::begin(place, seeds, "");
        member.wait();
        member
    }

    fn begin(place: Place, seeds: &[SocketAddr], rack: &str) -> Self {
        let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
        Self::begin_with(place, &seeds.join(","), rack)
    }

    /// Starts a broker whose seeds are written so; it may have to wait for them.
    pub fn begin_with(place: Place, seeds: &str, rack: &str) -> Self {
        Self::begin_set::<&str>(place, seeds, rack, &[])
    }

    /// As [`Member::begin_with`], with settings such as `("LOGD_RPC__TLS", "on")`.
    pub fn begin_set<V: AsRef<str>>(
        place: Place,
        seeds: &str,
        rack: &str,
        environment: &[(&str, V)],
    ) -> Self {
        let (data, environment) = (tempfile::tempdir().expect("a folder"), owned(environment));
        let process = spawn(place, seeds, rack, data.path().to_owned(), &environment);
        let [kafka, admin, rpc] = place;
        Self {
            process,
            kafka,
            admin,
            rpc,
            rack: rack.to_owned(),
            seeds: seeds.to_owned(),
            data,
            environment,
        }
    }

    /// Brokers that found a cluster together, in the order of their node ids.
    pub async fn found(count: usize) -> Vec<Self> {
        Self::found_in(&vec![""; count]).await
    }

    /// As [`Member::found`], each in a rack of its own.
    pub async fn found_in(racks: &[&str]) -> Vec<Self> {
        let count = racks.len();
        let ports: Vec<_> = (0..count).map(|_| place()).collect();
        let seeds: Vec<_> = ports.iter().map(|p| p[2]).collect();
        let begin = |(place, rack): (&Place, &&str)| Self::begin(*place, &seeds, rack);
        let mut members: Vec<_> = ports.iter().zip(racks).map(begin).collect();
        members.iter().for_each(Self::wait);
        let mut known = Vec::new();
        for member in &members {
            let look = async || member.addresses().await;
            known = until_seen("all meet", look, |all| all.len() == count).await;
            member.until_formed().await;
        }
        members.sort_by_key(|m| known.iter().find(|(_, at)| *at == m.kafka).map(|k| k.0));
        members
    }

    /// Registered brokers may not be connected yet, and the first may be the only metadata voter.
    pub async fn until_formed(&self) {
        let is_formed =
            |h: &HealthResponse| h.dead_brokers.is_empty() && h.metadata_voters_missing == 0;
        until_seen("the cluster has formed", || self.health(), is_formed).await;
    }

    /// Until it serves.
    pub fn wait(&self) {
        until("a broker serves", || {
            super::has_started(self.kafka, self.admin, &self.environment)
        });
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill().expect("it runs");
        self.process.wait().expect("it ends");
    }

    /// SIGSTOP or SIGCONT: it is there, and does nothing, or goes on.
    pub fn signal(&self, name: &str) {
        // The shell's builtin: minimal systems have no kill program.
        let kill = format!("kill -s {name} {}", self.process.id());
        let sent = Command::new("sh").args(["-c", &kill]).status();
        assert!(sent.expect("kill runs").success());
    }

    pub fn is_running(&mut self) -> bool {
        self.process.try_wait().expect("its state").is_none()
    }

    /// A start at the same place, of a broker that has ended.
    pub fn begin_again(&mut self) {
        let ports = [self.kafka, self.admin, self.rpc];
        let data = self.data.path().to_owned();
        self.process = spawn(ports, &self.seeds, &self.rack, data, &self.environment);
    }

    /// Starts a stopped broker at other addresses, with other seeds.
    pub fn begin_at(&mut self, place: Place, seeds: &str) {
        [self.kafka, self.admin, self.rpc] = place;
        seeds.clone_into(&mut self.seeds);
        self.begin_again();
    }

    /// Settings from the next start on: variables, or flags such as `--rpc-tls`.
    pub fn set<V: AsRef<str>>(&mut self, environment: &[(&str, V)]) {
        self.environment.extend(owned(environment));
    }

    /// A start at the same place, of a broker that was killed; it serves.
    pub fn restart(&mut self) {
        self.begin_again();
        self.wait();
    }

    /// `logd recover-metadata` with this broker's settings.
    pub fn recover_metadata(&self, accept_data_loss: bool) -> Output {
        let ports = [self.kafka, self.admin, self.rpc];
        let mut command = command(ports, &self.seeds, &self.rack, self.data.path().to_owned());
        command.arg("recover-metadata");
        if accept_data_loss {
            command.arg("--accept-data-loss");
        }
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.output().expect("the broker's binary runs")
    }

    /// What it keeps of its membership.
    pub fn card(&self) -> String {
        std::fs::read_to_string(self.data.path().join("cluster.json")).expect("a card")
    }

    pub fn put_card(&self, card: &str) {
        std::fs::write(self.data.path().join("cluster.json"), card).expect("written");
    }

    /// A start at the same place with an empty disk.
    pub fn restart_wiped(&mut self) {
        self.begin_wiped();
        self.wait();
    }

    /// As [`Member::restart_wiped`]; it may have to wait for others.
    pub fn begin_wiped(&mut self) {
        self.data = tempfile::tempdir().expect("a folder");
        self.begin_again();
    }

    /// Whether a folder of one of the topic's partitions lies on its disk.
    pub fn holds(&self, topic_id: &str) -> bool {
        let folders = std::fs::read_dir(self.data.path().join("logs"));
        let mut names = folders.into_iter().flatten().flatten();
        names.any(|e| e.file_name().to_string_lossy().contains(topic_id))
    }

    /// Segments of the topic's partitions on its disk.
    pub fn segments_of(&self, topic_id: &str) -> usize {
        self.segment_files(topic_id).len()
    }

    /// Those segments, the oldest of each partition first.
    pub fn segment_files(&self, topic_id: &str) -> Vec<PathBuf> {
        let folders = std::fs::read_dir(self.data.path().join("logs"));
        let of_topic = |e: &std::fs::DirEntry| e.file_name().to_string_lossy().contains(topic_id);
        let folders = folders.into_iter().flatten().flatten().filter(of_topic);
        let files =
            folders.flat_map(|folder| std::fs::read_dir(folder.path()).into_iter().flatten());
        let names = files.flatten().map(|file| file.path());
        let segments = names.filter(|file| file.extension().is_some_and(|e| e == "log"));
        let mut segments: Vec<PathBuf> = segments.collect();
        segments.sort();
        segments
    }

    /// What an operator's tool speaks to.
    pub async fn operator(&self) -> AdminClient<Channel> {
        AdminClient::connect(grpc::endpoint(self.rpc))
            .await
            .expect("it accepts")
    }

    pub async fn health(&self) -> HealthResponse {
        let asked = self.operator().await.health(HealthRequest {}).await;
        asked.expect("an answer").into_inner()
    }

    /// Transfers the leadership of a topic's first partition, which `to` must not have yet.
    pub async fn transfer_leader(&self, topic: &str, to: i32) {
        let mut is_retry = false;
        let attempt = async || {
            let request = TransferLeaderRequest {
                topic: topic.into(),
                partition: 0,
                to: Some(to),
            };
            let was_retry = std::mem::replace(&mut is_retry, true);
            match self.operator().await.transfer_leader(request).await {
                Ok(_) => Ok(()),
                // A slow target is refused, and an election that is reported as late can still succeed.
                Err(why) if why.code() == Code::Unavailable => Err(why),
                Err(why) if why.code() == Code::AlreadyExists && was_retry => Ok(()),
                Err(why) => panic!("the transfer to {to} failed: {why}"),
            }
        };
        let done = until_seen("the transfer", attempt, Result::is_ok).await;
        done.expect("it succeeded");
    }

    pub async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.kafka).await.expect("it accepts")
    }

    pub async fn create(&self, topic: &str, replicas: &[&[i32]]) {
        self.create_with(topic, replicas, &[]).await;
    }

    pub async fn create_with(&self, topic: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(name, value)| {
            message!(create_topics_request::CreatableTopicConfig {
                name: (*name).into(),
                value: Some((*value).into())
            })
        });
        let assignments = replicas.iter().zip(0..).map(|(replicas, index)| {
            message!(create_topics_request::CreatableReplicaAssignment {
                partition_index: index,
                broker_ids: replicas.to_vec()
            })
        });
        let wanted = message!(create_topics_request::CreatableTopic {
            name: topic.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            configs: configs.collect()
        });
        let request = message!(CreateTopicsRequest {
            topics: vec![wanted],
            timeout_ms: 30_000
        });
        let created = ask(&mut self.connect().await, &request, 5).await;
        let created = &created.topics[0];
        assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    }

    /// A topic's id in hexadecimal digits.
    pub async fn topic_id(&self, topic: &str) -> String {
        let wanted = message!(metadata_request::MetadataRequestTopic {
            name: Some(topic.into())
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![wanted])
        });
        let answer = ask(&mut self.connect().await, &request, 12).await;
        let bytes = answer.topics[0].topic_id.to_bytes();
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    /// The topic's partitions, in order.
    pub async fn describe(&self, topic: &str) -> Vec<PartitionView> {
        let wanted = message!(metadata_request::MetadataRequestTopic {
            name: Some(topic.into())
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![wanted])
        });
        let mut answer = ask(&mut self.connect().await, &request, 7).await;
        let mut partitions = answer.topics.remove(0).partitions;
        partitions.sort_by_key(|p| p.partition_index);
        let shown = partitions.into_iter().map(|p| {
            let mut in_sync = p.isr_nodes;
            in_sync.sort_unstable();
            PartitionView {
                leader: p.leader_id,
                replicas: p.replica_nodes,
                in_sync,
            }
        });
        shown.collect()
    }

    /// Asks for a partition's replicas, or to go back; the error code.
    pub async fn reassign(&self, topic: &str, index: i32, replicas: Option<&[i32]>) -> i16 {
        let partition = message!(
            alter_partition_reassignments_request::ReassignablePartition {
                partition_index: index,
                replicas: replicas.map(<[i32]>::to_vec)
            }
        );
        let topic = message!(alter_partition_reassignments_request::ReassignableTopic {
            name: topic.into(),
            partitions: vec![partition]
        });
        let request = message!(AlterPartitionReassignmentsRequest {
            timeout_ms: 30_000,
            allow_replication_factor_change: true,
            topics: vec![topic]
        });
        let answer = ask(&mut self.connect().await, &request, 1).await;
        answer.responses[0].partitions[0].error_code
    }

    /// Moves under way: topic, partition, adding, removing.
    pub async fn moving(&self) -> Vec<(String, i32, Vec<i32>, Vec<i32>)> {
        let request = message!(ListPartitionReassignmentsRequest {
            timeout_ms: 30_000,
            topics: None
        });
        let answer = ask(&mut self.connect().await, &request, 0).await;
        let topics = answer.topics.into_iter();
        let rows = topics.flat_map(|t| {
            let name = t.name.to_string();
            t.partitions.into_iter().map(move |p| {
                (
                    name.clone(),
                    p.partition_index,
                    p.adding_replicas,
                    p.removing_replicas,
                )
            })
        });
        rows.collect()
    }

    /// Asks for preferred leaders: of everything, or of one partition. The codes.
    pub async fn elect(&self, of: Option<(&str, i32)>) -> Vec<i16> {
        let one = of.map(|(topic, index)| {
            vec![message!(elect_leaders_request::TopicPartitions {
                topic: topic.into(),
                partitions: vec![index]
            })]
        });
        let request = message!(ElectLeadersRequest {
            election_type: 0,
            topic_partitions: one,
            timeout_ms: 30_000
        });
        let answer = ask(&mut self.connect().await, &request, 2).await;
        let results = answer.replica_election_results.into_iter();
        results
            .flat_map(|r| r.partition_result)
            .map(|p| p.error_code)
            .collect()
    }

    /// Voters and observers of the metadata group.
    pub async fn quorum(&self) -> (Vec<i32>, Vec<i32>) {
        let partition = message!(describe_quorum_request::PartitionData { partition_index: 0 });
        let topic = message!(describe_quorum_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![partition]
        });
        let request = message!(DescribeQuorumRequest {
            topics: vec![topic]
        });
        let answer = ask(&mut self.connect().await, &request, 2).await;
        let partition = &answer.topics[0].partitions[0];
        let nodes = |of: &[describe_quorum_response::ReplicaState]| {
            let mut nodes: Vec<_> = of.iter().map(|r| r.replica_id).collect();
            nodes.sort_unstable();
            nodes
        };
        (
            nodes(&partition.current_voters),
            nodes(&partition.observers),
        )
    }

    /// Ids of the brokers that are there.
    pub async fn brokers(&self) -> Vec<i32> {
        let all = self.addresses().await;
        all.into_iter().map(|(id, _)| id).collect()
    }

    async fn addresses(&self) -> Vec<(i32, SocketAddr)> {
        let request = message!(DescribeClusterRequest { endpoint_type: 1 });
        let answer = ask(&mut self.connect().await, &request, 2).await;
        let brokers = answer.brokers.iter().map(|b| {
            let host = b.host.parse().expect("an address");
            (b.broker_id, SocketAddr::new(host, b.port as u16))
        });
        brokers.collect()
    }
}

fn spawn(
    place: Place,
    seeds: &str,
    rack: &str,
    data: PathBuf,
    environment: &[(String, String)],
) -> BrokerProcess {
    let mut command = command(place, seeds, rack, data);
    let flags = environment
        .iter()
        .filter(|(name, _)| name.starts_with("--"));
    command
        .args(flags.flat_map(|(name, value)| [name, value]))
        .envs(environment.iter().cloned());
    BrokerProcess::spawn(command, environment)
}

fn command([kafka, admin, rpc]: Place, seeds: &str, rack: &str, data: PathBuf) -> Command {
    let mut command = Command::new(super::scale::broker_program());
    command
        .args(["--kafka-addr", &kafka.to_string()])
        .args(["--admin-addr", &admin.to_string()])
        .args(["--rpc-addr", &rpc.to_string()])
        .arg("--data-dir")
        .arg(data)
        .envs(super::scale::broker_environment())
        .env("LOGD_NODE__RACK", rack)
        .env("LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS", "0")
        .env("LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS", "1000")
        .env("LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS", "500")
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    if !seeds.is_empty() {
        command.args(["--seed", seeds]);
    }
    command
}

/// Waits until something is so.
pub fn until(what: &str, mut so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < PATIENCE, "waited for: {what}");
        std::thread::sleep(poll_interval(begun.elapsed()));
    }
}

/// Waits until what is looked at is so; says what it was last if it never is.
pub async fn until_seen<T: std::fmt::Debug>(
    what: &str,
    mut look: impl AsyncFnMut() -> T,
    so: impl Fn(&T) -> bool,
) -> T {
    let begun = Instant::now();
    loop {
        let seen = look().await;
        if so(&seen) {
            return seen;
        }
        let pause = next_poll(what, begun, &seen);
        pause.await;
    }
}

/// The part of [`until_seen`] that is not compiled again for each of its callers. Short waits end promptly, and long
/// ones put little load on the brokers.
fn next_poll(what: &str, begun: Instant, seen: &dyn std::fmt::Debug) -> tokio::time::Sleep {
    let waited = begun.elapsed();
    assert!(waited < PATIENCE, "waited for: {what}; last seen {seen:?}");
    tokio::time::sleep(poll_interval(waited))
}

fn poll_interval(waited: Duration) -> Duration {
    (waited / 4).clamp(Duration::from_millis(30), Duration::from_millis(250))
}
