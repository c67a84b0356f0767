//! `resources.file` is applied once per cluster, also across crashes; `resources.create_topics` at every start.

use crate::common::requests::{ask, described};
use crate::common::{Broker, LOG, PATIENCE, free_addresses, until, until_seen};
use logd_client::{Admin, Client};
use logd_proto::limits::USERS_MAX;
use logd_proto::message;
use logd_proto::messages::AlterUserScramCredentialsRequest;
use logd_proto::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use logd_proto::messages::{MetadataRequest, metadata_request::MetadataRequestTopic};
use std::net::SocketAddr;
use std::process::Command;
use std::time::Instant;

/// A file of resources, and the log of the brokers that use it.
struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new(resources: &str) -> Self {
        let fixture = Self(tempfile::tempdir().expect("a directory"));
        std::fs::write(fixture.path("resources.toml"), resources).expect("a file");
        std::fs::write(fixture.path("password"), "hunter2\n").expect("a file");
        fixture
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("LOGD_RESOURCES__FILE", self.path("resources.toml")),
            (LOG, self.path("log")),
        ]
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).expect("a log")
    }

    fn until_logged(&self, words: &str, times: usize) {
        until(words, || self.log().matches(words).count() >= times);
    }
}

fn admin(broker: SocketAddr) -> Admin {
    Client::builder([broker.to_string()]).build().admin()
}

/// The replication factor of each topic.
async fn replication_factors(admin: &Admin) -> Vec<usize> {
    let topics = admin.list_topics().await.expect("topics");
    let factors = topics.iter().map(|t| t.partitions[0].replicas.len());
    factors.collect()
}

#[tokio::test]
async fn three_brokers_finish_the_file_after_a_crash_and_never_repeat_it() {
    const TOPICS: usize = 4;
    // The first topic relies on the default, which is 3 only once all seeds have joined.
    let mut file = "users = [{ name = 'ann', password_file = 'password' }]
        quotas = [{ user = 'ann', produce = '1MiB' }]
        [[topics]]\nname = 't0'\n"
        .to_owned();
    for n in 1..TOPICS {
        file += &format!("[[topics]]\nname = 't{n}'\nreplication_factor = 3\n");
    }
    let fixture = Fixture::new(&file);
    let places = [free_addresses(), free_addresses(), free_addresses()];
    let seeds = places.map(|place| place[2].to_string()).join(",");
    let mut brokers = places.map(|at| Broker::spawn_with(at, &seeds, &fixture.environment()));
    fixture.until_logged("topic created", 1);
    brokers.iter_mut().for_each(Broker::kill);
    brokers.iter_mut().for_each(Broker::respawn);
    for broker in &brokers {
        broker.wait();
        let is_ready = || {
            let mut check = Command::new(env!("CARGO_BIN_EXE_logd"));
            check.args(["healthcheck", "--admin-addr", &broker.admin.to_string()]);
            check.output().expect("logd runs").status.success()
        };
        until("a broker is ready", is_ready);
    }
    let first = admin(brokers[0].kafka);
    let users = async || first.list_users().await.expect("users");
    let users = until_seen("the last resource exists", users, |all| !all.is_empty()).await;
    assert_eq!(users[0].mechanisms.len(), 2);
    assert_eq!(replication_factors(&first).await, [3; TOPICS]);
    let quotas = first.describe_quotas().await.expect("quotas");
    assert_eq!(quotas[0].produce, Some(1 << 20));

    first.delete_topic("t1").await.expect("deleted");
    let skipped = fixture.log().matches("was already applied").count();
    brokers[0].kill();
    brokers[0].restart();
    fixture.until_logged("was already applied", skipped + 1);
    assert_eq!(replication_factors(&first).await.len(), TOPICS - 1);
    assert!(!fixture.log().contains("hunter2"));
}

/// Whatever is visible can be all that remains: an applier may be stopped, and the next one leaves existing users alone.
#[tokio::test]
async fn no_user_ever_has_only_one_mechanism() {
    const USERS: usize = 30;
    let user = |n| format!("[[users]]\nname = 'u{n}'\npassword_file = 'password'\n");
    let fixture = Fixture::new(&(0..USERS).map(user).collect::<String>());
    let broker = Broker::start_with(&fixture.environment());
    let (admin, begun) = (admin(broker.kafka), Instant::now());
    loop {
        let users = admin.list_users().await.expect("users");
        assert!(users.iter().all(|u| u.mechanisms.len() == 2), "{users:?}");
        if users.len() == USERS {
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "only {users:?}");
    }
    fixture.until_logged("set the password of user", USERS);
}

#[tokio::test]
async fn the_file_leaves_existing_topics() {
    let fixture = Fixture::new("topics = [{ name = 'wide', partitions = 1 }, { name = 'new' }]");
    let mut broker = Broker::start();
    let admin = admin(broker.kafka);
    for name in ["wide", "undeclared"] {
        let topic = logd_client::NewTopic::new(name).partitions(2);
        admin.create_topic(&topic).await.expect("created");
    }
    assert_eq!(replication_factors(&admin).await.len(), 2);

    for (name, value) in fixture.environment() {
        broker.set(name, &value);
    }
    broker.kill_and_restart();
    fixture.until_logged("skipped line 1: topic", 1);
    assert_eq!(replication_factors(&admin).await.len(), 3);
}

#[tokio::test]
async fn nothing_is_applied_of_a_file_beyond_a_limit() {
    // One more than a cluster takes.
    let names: Vec<String> = (0..=50_000).map(|n| format!("t{n}")).collect();
    let fixture = Fixture::new(&format!(
        "topics = [{{ name = 'a' }}]
        acls = [{{ principal = 'User:a', operations = ['read'], resource = 'topic', names = {names:?} }}]"
    ));
    let mut environment = fixture.environment();
    environment.push(("LOGD_AUTH__ACLS", "log".to_owned()));
    let mut broker = Broker::start_with(&environment);
    fixture.until_logged("the limit on ACLs per cluster is 50000", 1);
    assert!(replication_factors(&admin(broker.kafka)).await.is_empty());

    let corrected = "topics = [{ name = 'a' }, { name = 'b' }]";
    std::fs::write(fixture.path("resources.toml"), corrected).expect("a file");
    broker.kill_and_restart();
    fixture.until_logged("resources.file is applied", 1);
    assert_eq!(replication_factors(&admin(broker.kafka)).await.len(), 2);
}

/// The plan counts a new user once, and the command that creates it counts each of its two mechanisms.
#[tokio::test]
async fn a_change_that_is_always_refused_ends_the_retries() {
    let mut broker = Broker::start();
    let mut socket = broker.connect().await;
    for numbers in Vec::from_iter(1..USERS_MAX).chunks(1_000) {
        let upsertions = numbers.iter().map(|number| {
            message!(ScramCredentialUpsertion {
                name: format!("u{number}").into(),
                mechanism: 1,
                iterations: 4_096,
                salt: vec![1; 16].into(),
                salted_password: vec![2; 32].into()
            })
        });
        let request = message!(AlterUserScramCredentialsRequest {
            upsertions: upsertions.collect()
        });
        let results = ask(&mut socket, &request, 0).await.results;
        assert!(results.iter().all(|result| result.error_code == 0));
    }

    let fixture = Fixture::new(
        "topics = [{ name = 'a' }]\nusers = [{ name = 'ann', password_file = 'password' }]",
    );
    broker.set_all(&fixture.environment());
    broker.kill_and_restart();
    fixture.until_logged("resources.file is partly applied", 1);
    assert_eq!(replication_factors(&admin(broker.kafka)).await.len(), 1);
}

#[test]
fn a_broken_file_stops_the_check_and_the_start() {
    for (file, expected) in [
        (
            "\n[[topics]]\nname = 'a'\nconfig.retention.mss = 1",
            "line 2: Unknown topic config name: retention.mss",
        ),
        (
            "[[users]]\nname = 'a'\npassword_file = 'missing'",
            "line 1: password_file",
        ),
        (
            "acls = [{ principal = 'User:a', operations = ['all'], resource = 'cluster' }]",
            "authorization is off",
        ),
        (
            "\n[[subjects]]\nname = 'a-value'\nfile = 'a.avsc'",
            "line 2: a broker does not register subjects",
        ),
    ] {
        let fixture = Fixture::new(file);
        for command in [&["config", "check"][..], &[]] {
            let mut logd = Command::new(env!("CARGO_BIN_EXE_logd"));
            for port in ["--kafka-addr", "--admin-addr", "--rpc-addr"] {
                logd.args([port, "127.0.0.1:0"]);
            }
            logd.args(["--data-dir", &fixture.path("data")])
                .args(command);
            let ended = logd.envs(fixture.environment()).output().expect("it ends");
            let stderr = String::from_utf8_lossy(&ended.stderr);
            assert_eq!(ended.status.code(), Some(1), "{stderr}");
            assert!(stderr.contains(expected), "{stderr}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_create_topics_adds_missing_topics_and_changes_no_others() {
    let mut broker = Broker::start_with(&[
        ("LOGD_COMPAT__KAFKA_ENVIRONMENT", "true"),
        (
            "KAFKA_CREATE_TOPICS",
            "wide:1:3,malformed,bad name:1:1, orders:3:1",
        ),
    ]);
    let until_topics = async |broker: &Broker, expected: &[&str]| {
        let topics = async || {
            let all = admin(broker.kafka).list_topics().await.expect("topics");
            all.iter()
                .map(|t| format!("{}:{}", t.name, t.partitions.len()))
                .collect::<Vec<_>>()
        };
        until_seen("the topics", topics, |found| found == expected).await;
    };
    until_topics(&broker, &["orders:3"]).await;

    broker.set("KAFKA_CREATE_TOPICS_SEPARATOR", ";");
    broker.set(
        "KAFKA_CREATE_TOPICS",
        "orders:5:1:compact;prices:1:1:compact,delete",
    );
    broker.kill_and_restart();
    until_topics(&broker, &["orders:3", "prices:1"]).await;
    for (topic, expected) in [("orders", "delete"), ("prices", "compact,delete")] {
        let configs = described(&mut broker.connect().await, 2, topic)
            .await
            .configs;
        let policy = configs.iter().find(|c| c.name.as_str() == "cleanup.policy");
        assert_eq!(policy.unwrap().value.as_deref(), Some(expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_waits_for_the_port_does_not_auto_create_a_declared_topic() {
    let fixture = Fixture::new("topics = [{ name = 'in-file', partitions = 2 }]");
    let mut settings = fixture.environment();
    let listed = "first:1:1:,listed:3:1:compact --config=segment.ms=5000,wide:4:3";
    settings.push(("LOGD_COMPAT__KAFKA_ENVIRONMENT", "true".into()));
    settings.push(("KAFKA_CREATE_TOPICS", listed.into()));
    let broker = Broker::spawn_with(free_addresses(), "", &settings);
    broker.wait();
    let topic = |name: &str| {
        message!(MetadataRequestTopic {
            name: Some(name.into())
        })
    };
    let request = message!(MetadataRequest {
        topics: Some(["in-file", "listed", "wide"].map(topic).into()),
        allow_auto_topic_creation: true
    });
    let partitions = async || {
        let mut topics = ask(&mut broker.connect().await, &request, 4).await.topics;
        topics.sort_by_key(|topic| topic.name.as_deref().map(str::to_owned));
        Vec::from_iter(topics.iter().map(|topic| topic.partitions.len()))
    };
    let found = until_seen("the topics", partitions, |found| !found.contains(&0)).await;
    // One broker cannot create `wide` as declared, so its clients get the defaults, as on Kafka.
    assert_eq!(found, [2, 3, 1]);
    let configs = described(&mut broker.connect().await, 2, "listed")
        .await
        .configs;
    for (name, value) in [("cleanup.policy", "compact"), ("segment.ms", "5000")] {
        let config = configs.iter().find(|config| config.name.as_str() == name);
        assert_eq!(config.and_then(|c| c.value.as_deref()), Some(value));
    }
}
