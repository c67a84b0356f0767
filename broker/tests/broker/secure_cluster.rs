//! Brokers that know each other by certificates, operators at the same port, and an open cluster that is closed while it
//! is in use.

use crate::common::pki::{ADMIN, Pki, connect, tls};
use crate::common::requests::{SET, alter_or_try};
use crate::common::{Addresses, Broker, PATIENCE, free_addresses, grpc, until_seen};
use crate::secure_files::is_served;
use hyper_util::rt::TokioIo;
use logd_client::{
    Acl, Client, NewTopic, Operation, Record, ResourceKind, RetryPolicy, StartAt, Tls,
};
use logd_proto::rpc::admin::admin_client::AdminClient;
use logd_proto::rpc::admin::*;
use rcgen::SanType;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Uri};
use tonic::{Code, Status};

pub fn seeds(places: &[Addresses]) -> String {
    let all: Vec<String> = places.iter().map(|p| p[2].to_string()).collect();
    all.join(",")
}

/// A client of these brokers, with a certificate or without TLS.
pub fn client(brokers: &[SocketAddr], folder: Option<&Path>) -> Client {
    let brokers = brokers.iter().map(ToString::to_string);
    let client = Client::builder(brokers).retry(RetryPolicy::until(PATIENCE));
    match folder {
        Some(folder) => client.tls(tls(folder)).build(),
        None => client.build(),
    }
}

/// An operator's tool, with a certificate.
pub async fn operator(folder: &Path, to: SocketAddr) -> AdminClient<Channel> {
    AdminClient::new(channel(folder, to).await)
}

/// A gRPC connection with a certificate.
pub async fn channel(folder: &Path, to: SocketAddr) -> Channel {
    let tls: Tls = tls(folder);
    let connect = move |_: Uri| {
        let tls = tls.clone();
        async move {
            let stream = tls.connect(&to.to_string(), "h2", PATIENCE).await;
            stream.map(TokioIo::new).map_err(io::Error::other)
        }
    };
    let endpoint = grpc::endpoint(to);
    let channel = endpoint.connect_with_connector(tower::service_fn(connect));
    channel.await.expect("it accepts")
}

pub fn code<T>(answer: Result<T, Status>) -> Code {
    answer.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Three brokers that found a closed cluster.
pub async fn closed(pki: &Pki, places: &[Addresses]) -> Vec<Broker> {
    let mut members = Vec::new();
    for (place, number) in places.iter().zip(1..) {
        let settings = pki.closed(&pki.broker(&format!("kafka-{number}")));
        members.push(Broker::spawn_with(*place, &seeds(places), &settings));
    }
    members.iter().for_each(Broker::wait);
    let admin = client(&[places[0][0]], Some(&pki.user(ADMIN))).admin();
    let look = async || {
        let cluster = admin.describe_cluster().await.ok()?;
        Some(cluster.brokers.len())
    };
    let all = |seen: &Option<usize>| *seen == Some(places.len());
    until_seen("all meet", look, all).await;
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn only_brokers_join_and_only_who_may_operates() {
    let pki = Pki::new();
    let places = [free_addresses(), free_addresses(), free_addresses()];
    let _members = closed(&pki, &places).await;
    let (admin, rpc) = (pki.user(ADMIN), places[0][2]);

    // The same authority gave it a certificate, and it is a client's. Only its own `rpc.peers` lists it.
    let names = [
        SanType::IpAddress([127, 0, 0, 1].into()),
        SanType::DnsName("eve".try_into().expect("a name")),
    ];
    let mut settings = pki.closed(&pki.issue("eve", "eve", &names));
    settings.push(("LOGD_RPC__PEERS", "uri:logd://broker/*,dns:eve".into()));
    let _eve = Broker::spawn_with(free_addresses(), &seeds(&places), &settings);
    pki.until_said("your certificate is not a broker's");
    let asked = client(&[places[0][0]], Some(&admin)).admin();
    let brokers = asked.describe_cluster().await.expect("an answer").brokers;
    assert_eq!(brokers.len(), places.len());

    let plain = async {
        let mut plain = AdminClient::connect(grpc::endpoint(rpc)).await.ok()?;
        plain.health(HealthRequest {}).await.ok()
    };
    assert!(plain.await.is_none(), "who speaks no TLS is not heard");

    let mut ann = operator(&pki.user("ann"), rpc).await;
    let health = code(ann.health(HealthRequest {}).await);
    assert_eq!(health, Code::PermissionDenied);
    let may = |operation| {
        Acl::allow(
            "User:CN=ann",
            operation,
            ResourceKind::Cluster,
            "kafka-cluster",
        )
    };
    let nobody = NodeRequest { node_id: 99 };
    let granted = asked.create_acls(&[may(Operation::Describe)]).await;
    granted.expect("granted");
    let look = async || code(ann.clone().health(HealthRequest {}).await);
    until_seen("ann may look", look, |code| *code == Code::Ok).await;
    assert_eq!(code(ann.drain(nobody).await), Code::PermissionDenied);
    let granted = asked.create_acls(&[may(Operation::Alter)]).await;
    granted.expect("granted");
    let look = async || code(ann.clone().drain(nobody).await);
    until_seen("ann may order", look, |code| *code == Code::NotFound).await;

    let recovery = RecoverPartitionRequest {
        topic: "nothing".into(),
        dry_run: true,
        ..RecoverPartitionRequest::default()
    };
    let refused = code(ann.recover_partition(recovery.clone()).await);
    assert_eq!(refused, Code::PermissionDenied, "it may lose records");
    let mut admin = operator(&admin, rpc).await;
    assert_eq!(
        code(admin.recover_partition(recovery).await),
        Code::NotFound
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_report_names_a_broker_whose_links_could_not_reconnect() {
    let (pki, places) = (Pki::new(), [free_addresses(), free_addresses()]);
    let _members = closed(&pki, &places).await;
    let admin = operator(&pki.user(ADMIN), places[0][2]).await;
    let other_ca = Pki::new().authority.pem();
    std::fs::write(pki.path("kafka-2").join("ca.crt"), other_ca).expect("written");
    let look = async || {
        let report = admin.clone().health(HealthRequest::default()).await;
        report.expect("a report").into_inner()
    };
    let is_named = |report: &HealthResponse| {
        let mut reasons = report.unreported_brokers.iter().map(|b| &b.reason);
        reasons.any(|reason| reason.contains("refuses the calling broker's certificate"))
    };
    until_seen("the refusal is reported", look, is_named).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_is_known_by_its_certificate_and_all_answer_for_one() {
    let pki = Pki::new();
    let places = [free_addresses(), free_addresses(), free_addresses()];
    let mut members = closed(&pki, &places).await;
    let mut admin = operator(&pki.user(ADMIN), places[0][2]).await;
    let look = async || {
        let request = DescribeSecurityRequest::default();
        let told = admin.clone().describe_security(request).await.ok()?;
        let brokers = told.into_inner().brokers.into_iter();
        let mut names: Vec<String> = brokers.map(|broker| broker.identity).collect();
        names.sort();
        Some(names)
    };
    let all = ["kafka-1", "kafka-2", "kafka-3"].map(|name| format!("logd://broker/{name}"));
    let known = |names: &Option<Vec<String>>| names.as_deref() == Some(&all);
    until_seen("all answer, and are known", look, known).await;
    let cluster = admin.describe_cluster(DescribeClusterRequest {}).await;
    let cluster = cluster.expect("an answer").into_inner();
    assert!(
        cluster
            .brokers
            .iter()
            .all(|broker| !broker.version.is_empty())
    );

    // Whoever has the key of one broker cannot be another.
    let stolen = pki.broker("kafka-2");
    members[2].kill();
    members[2].set_all(&pki.closed(&stolen));
    members[2].respawn();
    pki.until_said("is bound to logd://broker/kafka-3");
    let third = cluster.brokers.iter().find(|broker| {
        let (_, port) = broker.rpc_address.rsplit_once(':').expect("a port");
        port == places[2][2].port().to_string()
    });
    let trusted = TrustBrokerRequest {
        node_id: third.expect("it is there").node_id,
        identity: "logd://broker/kafka-2".into(),
    };
    admin.trust_broker(trusted).await.expect("trusted");
    members[2].wait();
}

/// An idempotent producer that writes numbers to a topic, one after the other, until it is told to stop.
struct Writing {
    stop: Arc<AtomicBool>,
    task: JoinHandle<usize>,
}

impl Writing {
    fn begin(client: &Client, first: usize) -> Self {
        let (producer, stop) = (client.producer().build(), Arc::new(AtomicBool::new(false)));
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let (mut next, mut deliveries) = (first, Vec::new());
            while !stopped.load(Ordering::Relaxed) {
                let record = Record::value(next.to_string());
                deliveries.push(producer.send("orders", record).await.expect("taken"));
                next += 1;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            for delivery in deliveries {
                delivery.await.expect("stored");
            }
            next
        });
        Self { stop, task }
    }

    /// The number that would have been the next; all before it are stored.
    async fn end(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("no record fails")
    }
}

/// Changes a setting of all brokers; the reason if it is refused.
pub async fn set(admin: &Path, to: SocketAddr, name: &str, value: &str) -> Result<(), String> {
    let mut socket = connect(admin, to).await;
    let changes = [(name, SET, Some(value))];
    match alter_or_try(&mut socket, (4, ""), &changes, false).await {
        (0, _) => Ok(()),
        (_, why) => Err(why),
    }
}

/// Until all replicas of the topic keep up.
async fn until_whole(client: &Client) {
    let look = async || {
        let topic = client.admin().describe_topic("orders").await.ok()?;
        let partition = topic.partitions.first()?;
        Some((partition.leader?, partition.isr.len()))
    };
    let whole = |seen: &Option<(i32, usize)>| matches!(seen, Some((_, 3)));
    until_seen("all replicas keep up", look, whole).await;
}

async fn read_all(client: &Client, count: usize) -> Vec<usize> {
    let mut consumer = client.consumer().build();
    consumer.assign("orders", 0, StartAt::Start);
    let mut seen = Vec::new();
    while seen.len() < count {
        for record in consumer.next_batch().await.expect("records") {
            let value = record.value.expect("a value");
            let value = std::str::from_utf8(&value).expect("UTF-8");
            seen.push(value.parse().expect("a number"));
        }
    }
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn who_came_without_tls_is_heard_no_more_when_it_is_on() {
    let (pki, place) = (Pki::new(), free_addresses());
    let mut settings = pki.closed(&pki.broker("kafka-1"));
    settings.push(("LOGD_RPC__TLS", "optional".into()));
    let member = Broker::spawn_with(place, "", &settings);
    member.wait();
    // One connection: who ends it gets no other.
    let socket = Arc::new(Mutex::new(Some(TcpStream::connect(place[2]).await)));
    let connect = move |_: Uri| {
        let socket = socket.lock().expect("a lock").take();
        async move {
            let gone = || Err(io::ErrorKind::ConnectionRefused.into());
            socket.unwrap_or_else(gone).map(TokioIo::new)
        }
    };
    let endpoint = grpc::endpoint("a.broker");
    let channel = endpoint.connect_with_connector(tower::service_fn(connect));
    let plain = AdminClient::new(channel.await.expect("it accepts"));
    let look = async || code(plain.clone().health(HealthRequest {}).await);
    assert_eq!(look().await, Code::Ok);
    let on = set(&pki.user(ADMIN), place[0], "logd.rpc.tls", "on").await;
    on.expect("it has a certificate");
    until_seen("it is not heard", look, |code| *code != Code::Ok).await;
}

/// The steps of docs/security.md, "Securing a running cluster".
#[tokio::test(flavor = "multi_thread")]
async fn an_open_cluster_is_closed_while_a_producer_works() {
    let pki = Pki::new();
    let mut members = Broker::cluster(3).start().await;
    let kafka: Vec<SocketAddr> = members.iter().map(|m| m.kafka).collect();
    let (old, admin) = (client(&kafka, None), pki.user(ADMIN));
    let orders = NewTopic::new("orders").partitions(1).replicas(3);
    old.admin().create_topic(&orders).await.expect("a topic");
    let writing = Writing::begin(&old, 0);

    for (member, number) in members.iter_mut().zip(1..) {
        until_whole(&old).await;
        if number == 3 {
            // `auto` means `on` for the two that have a certificate.
            for mode in ["on", "auto"] {
                let refused = set(&admin, kafka[0], "logd.rpc.tls", mode).await;
                let why = refused.expect_err("one broker has no certificate");
                assert!(why.contains("over TLS"), "{mode}: {why}");
            }
        }
        member.set_all(&pki.closed(&pki.broker(&format!("kafka-{number}"))));
        member.set_all(&[
            ("LOGD_TLS__MODE", "optional"),
            ("LOGD_RPC__TLS", "optional"),
            ("LOGD_AUTH__MECHANISMS", "SCRAM-SHA-512,SCRAM-SHA-256"),
            ("LOGD_AUTH__REQUIRED", "false"),
            ("LOGD_AUTH__ACLS", "log"),
        ]);
        member.kill();
        member.restart();
    }
    until_whole(&old).await;
    let look = async || set(&admin, kafka[0], "logd.rpc.tls", "on").await.err();
    until_seen("all reach all over TLS", look, Option::is_none).await;
    let until_now = writing.end().await;

    let new = client(&kafka, Some(&admin));
    let writing = Writing::begin(&new, until_now);
    for (name, value) in [
        ("logd.auth.acls", "on"),
        ("logd.auth.required", "true"),
        ("logd.tls.mode", "on"),
    ] {
        set(&admin, kafka[1], name, value).await.expect(name);
        until_whole(&new).await;
    }
    let plain = Client::builder([kafka[2].to_string()]).retry(RetryPolicy::until(Duration::ZERO));
    let look = async || plain.clone().connect().await.is_err();
    until_seen("who speaks no TLS is sent away", look, |away| *away).await;
    // What the cluster says counts after a restart too.
    members[0].kill();
    members[0].restart();
    until_whole(&new).await;
    let count = writing.end().await;
    let seen = read_all(&new, count).await;
    assert!(
        seen.into_iter().eq(0..count),
        "every record, once, in order"
    );
}

#[tokio::test]
async fn stricter_settings_end_open_connections_and_those_that_have_sent_nothing_yet() {
    let pki = Pki::new();
    let mut settings = pki.closed(&pki.broker("kafka-1"));
    settings.push(("LOGD_TLS__MODE", "optional".into()));
    settings.push(("LOGD_AUTH__REQUIRED", "false".into()));
    let broker = Broker::spawn_with(free_addresses(), "", &settings);
    broker.wait();
    let admin = pki.user(ADMIN);
    let mut silent = broker.connect().await;
    let mut anonymous = connect(&admin.join("ca.crt"), broker.kafka).await;
    let mut certified = connect(&admin, broker.kafka).await;
    assert!(is_served(&mut anonymous).await);
    for (name, value) in [("logd.tls.mode", "on"), ("ssl.client.auth", "required")] {
        set(&admin, broker.kafka, name, value).await.expect(name);
    }
    until_seen(
        "the connection ends",
        async || is_served(&mut anonymous).await,
        |served| !served,
    )
    .await;
    assert!(!is_served(&mut silent).await);
    assert!(is_served(&mut certified).await);
}

#[tokio::test]
async fn a_broker_on_a_new_disk_joins_through_a_seed_that_is_not_the_controller() {
    let (pki, places) = (
        Pki::new(),
        [free_addresses(), free_addresses(), free_addresses()],
    );
    let mut brokers = closed(&pki, &places).await;
    let admin = operator(&pki.user(ADMIN), places[0][2]).await;
    let followers = async || {
        let cluster = admin
            .clone()
            .describe_cluster(DescribeClusterRequest {})
            .await
            .ok()?
            .into_inner();
        let security = admin
            .clone()
            .describe_security(DescribeSecurityRequest::default())
            .await
            .ok()?
            .into_inner();
        let is_settled = security
            .brokers
            .iter()
            .all(|broker| !broker.identity.is_empty())
            && admin
                .clone()
                .health(HealthRequest::default())
                .await
                .ok()?
                .into_inner()
                .metadata_voters_missing
                == 0;
        let controller = cluster
            .brokers
            .iter()
            .find(|broker| Some(broker.node_id) == cluster.controller)?;
        let others = (0..3).filter(|index| places[*index][2].to_string() != controller.rpc_address);
        is_settled.then(|| others.collect::<Vec<usize>>())
    };
    let followers = until_seen("all brokers vote and are bound", followers, Option::is_some)
        .await
        .expect("followers");
    let (replaced, seed) = (followers[0], followers[1]);
    brokers[replaced].kill();
    brokers[replaced].respawn_at(places[replaced], &seeds(&places[seed..=seed]));
    brokers[replaced].kill();
    brokers[replaced].restart_wiped();
}
