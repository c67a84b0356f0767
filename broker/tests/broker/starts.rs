//! Starts: how brokers come to a cluster by seeds, and what a start says.

use crate::common::requests::{ask, batch_of, fetch, produce, produced};
use crate::common::{Broker, free_addresses, grpc, until, until_seen};
use logd_proto::rpc::admin::*;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use tonic::Code;

/// A broker's cluster, and how many brokers it has; none while it belongs to none.
async fn cluster(at: &Broker) -> Option<(String, usize)> {
    let asked = async {
        let endpoint = grpc::endpoint(at.rpc);
        let mut operator = admin_client::AdminClient::connect(endpoint).await.ok()?;
        Some(operator.describe_cluster(DescribeClusterRequest {}).await)
    };
    match asked.await? {
        Ok(answer) => {
            let answer = answer.into_inner();
            Some((answer.cluster_id, answer.brokers.len()))
        }
        Err(status) => {
            assert_eq!(status.code(), Code::Unavailable, "{status}");
            None
        }
    }
}

/// The cluster that all of these are in.
async fn one_cluster(members: &[Broker]) -> String {
    let mut ids = Vec::new();
    for member in members {
        let met = |seen: &Option<(String, usize)>| {
            seen.as_ref()
                .is_some_and(|(_, count)| *count == members.len())
        };
        let seen = until_seen("all meet", || cluster(member), met).await;
        ids.extend(seen.map(|(id, _)| id));
    }
    ids.dedup();
    assert_eq!(ids.len(), 1, "{ids:?}");
    ids.remove(0)
}

async fn search(at: &Broker) -> Option<Search> {
    let endpoint = grpc::endpoint(at.rpc);
    let mut operator = admin_client::AdminClient::connect(endpoint).await.ok()?;
    let asked = operator.describe_search(DescribeSearchRequest {}).await;
    Some(asked.expect("an answer").into_inner())
}

fn by_name(address: SocketAddr) -> String {
    format!("localhost:{}", address.port())
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_that_are_given_the_others_under_any_name_found_one_cluster() {
    let [a, b, c] = [free_addresses(), free_addresses(), free_addresses()];
    let others = format!("{},{}", by_name(b[2]), c[2]);
    let mut members = vec![Broker::spawn(a, &others)];
    members.push(Broker::spawn(b, &format!("{},{}", a[2], c[2])));
    // Two of three found nothing, however long they wait: each says that it does not know all.
    for member in &members {
        let looks = |s: &Option<Search>| s.as_ref().is_some_and(|s| s.under_way);
        let said = until_seen("it looks for others", || search(member), looks).await;
        assert_eq!(said.expect("an answer").disks, Vec::<u64>::new());
        assert_eq!(cluster(member).await, None);
    }
    let all = format!("{},{},{}", c[2], by_name(a[2]), by_name(b[2]));
    members.push(Broker::spawn(c, &all));
    let founded = one_cluster(&members).await;

    // Until all vote on the metadata, the disk that is emptied may be the only one that has it.
    let first = &members[0];
    let look = async || {
        let asked = first.operator().await.health(HealthRequest {}).await;
        asked.expect("an answer").into_inner()
    };
    until_seen("the cluster is healthy", look, |h| h.healthy).await;

    // An emptied disk among members that come back too founds nothing.
    members.iter_mut().for_each(Broker::kill);
    members[0].respawn_wiped();
    let looks = |s: &Option<Search>| s.as_ref().is_some_and(|s| s.under_way);
    let wiped = &members[0];
    until_seen("it looks for others", || search(wiped), looks).await;
    members[1].respawn();
    members[2].respawn();
    for member in &members {
        let there = |seen: &Option<(String, usize)>| seen.is_some();
        let seen = until_seen("it is a member", || cluster(member), there).await;
        assert_eq!(seen.expect("a cluster").0, founded);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_healthy_again_when_a_replaced_disk_votes_on_metadata() {
    let mut members = Broker::cluster(3).start().await;
    members[2].kill();
    members[2].restart_wiped();
    let look = async || {
        let asked = members[0].operator().await.health(HealthRequest {}).await;
        asked.expect("an answer").into_inner()
    };
    until_seen("the cluster is healthy", look, |h| h.healthy).await;
    let (mut brokers, (voters, _)) = (members[0].brokers().await, members[0].quorum().await);
    brokers.sort_unstable();
    assert_eq!((voters.len(), voters), (3, brokers));
}

/// A broker at free ports, but for what is given.
fn logd(given: &[(&str, &str)]) -> Command {
    let mut logd = Command::new(env!("CARGO_BIN_EXE_logd"));
    let ports = ["--kafka-addr", "--admin-addr", "--rpc-addr"];
    let free = ports
        .into_iter()
        .filter(|p| given.iter().all(|g| g.0 != *p));
    for (flag, value) in free
        .map(|p| (p, "127.0.0.1:0"))
        .chain(given.iter().copied())
    {
        logd.args([flag, value]);
    }
    logd.stdin(Stdio::null());
    logd
}

#[test]
fn the_first_start_frightens_nobody() {
    let data = tempfile::tempdir().expect("a folder");
    let data = data.path().to_str().expect("a name");
    let mut broker = logd(&[("--data-dir", data)])
        // As Kubernetes sets them where there is a service called logd.
        .env("LOGD_SERVICE_HOST", "10.96.0.12")
        .env("LOGD_PORT", "tcp://10.96.0.12:9092")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the broker's binary runs");
    let stdout = BufReader::new(broker.stdout.take().expect("its output"));
    let serves = stdout
        .lines()
        .map_while(Result::ok)
        .any(|l| l.contains("serves"));
    broker.kill().expect("it runs");
    broker.wait().expect("it ends");
    let mut said = String::new();
    let mut stderr = broker.stderr.take().expect("its log");
    stderr.read_to_string(&mut said).expect("text");
    assert!(serves, "{said}");
    // Where few files may be open that is worth a word.
    let warned = |line: &&str| line.contains("WARN") && !line.contains("open files");
    assert_eq!(said.lines().find(warned), None);
    assert!(!said.contains("downgrade"), "{said}");
    let services = said.lines().filter(|l| l.contains("LOGD_"));
    let services: Vec<&str> = services.collect();
    assert_eq!(services.len(), 1, "{said}");
    assert!(services[0].contains("Kubernetes"), "{said}");
}

#[test]
fn a_second_broker_says_once_what_it_waits_for_and_once_why_it_ends() {
    let first = Broker::start();
    let data = tempfile::tempdir().expect("a folder");
    let data = data.path().to_str().expect("a name");
    let (shared, admin) = (first.data.path().to_str(), first.admin.to_string());
    let same_disk = [("--data-dir", shared.expect("a name"))];
    let same_port = [("--data-dir", data), ("--admin-addr", &*admin)];
    for (given, taken) in [
        (&same_disk[..], "is in use by another process"),
        (&same_port[..], "the admin port cannot bind"),
    ] {
        let ended = logd(given).output().expect("it ends");
        let said = String::from_utf8(ended.stderr).expect("text");
        assert_eq!(ended.status.code(), Some(1), "{said}");
        let waits = said.matches("waiting for another process").count();
        assert_eq!((waits, said.matches(taken).count()), (1, 2), "{said}");
        assert!(said.contains("hint: another process"), "{said}");
    }
}

#[test]
fn a_check_names_every_mistake_and_does_not_point_at_itself() {
    let data = tempfile::tempdir().expect("a folder");
    let file = data.path().join("logd.toml");
    let text = "[kafka]\nadress = \"x\"\n[topics]\ndefault_partitions = 0\n";
    std::fs::write(&file, text).expect("written");
    let said = |action: &[&str], variable: (&str, &str)| {
        let mut logd = Command::new(env!("CARGO_BIN_EXE_logd"));
        let ended = logd
            .args(action)
            .arg("--config")
            .arg(&file)
            .env(variable.0, variable.1);
        let ended = ended.stdin(Stdio::null()).output().expect("it ends");
        assert_eq!(ended.status.code(), Some(1));
        String::from_utf8(ended.stderr).expect("text")
    };
    let checked = said(&["config", "check"], ("LOGD_DATA_DIR", "/data"));
    for mistake in [
        "unknown key `kafka.adress`; did you mean `kafka.addr`?",
        "`topics.default_partitions` is 0, must be from 1",
        "environment LOGD_DATA_DIR: unknown key `data_dir`; did you mean `LOGD_NODE__DATA_DIR`?",
    ] {
        assert_eq!(checked.matches(mistake).count(), 1, "{checked}");
    }
    assert!(!checked.contains("config check"), "{checked}");
    // It does not start either, and then says how to look at them.
    let started = said(&[], ("LOGD_ADMIN__ADDR", "nowhere"));
    assert!(
        started.contains("`admin.addr`") && started.contains("config check"),
        "{started}"
    );

    std::fs::write(&file, "[kafka\n").expect("written");
    let unread = said(&["config", "check"], ("LOGD_DATA_DIR", "/data"));
    assert_eq!(unread.matches("logd.toml").count(), 1, "{unread}");
    assert_eq!(unread.matches("TOML parse error").count(), 1, "{unread}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_partition_of_a_broker_that_is_alone_is_named() {
    const BATCH_BYTES: usize = 600_000;
    let mut alone = Broker::join(free_addresses(), &[]);
    alone
        .create_with(
            "t",
            &[&[1]],
            &[("segment.bytes", "1048576"), ("retention.ms", "-1")],
        )
        .await;
    let mut socket = alone.connect().await;
    for _ in 0..4 {
        let request = produce("t", -1, 30_000, vec![batch_of(1, BATCH_BYTES)]);
        assert_eq!(produced(&mut socket, &request).await[0].error_code, 0);
    }
    alone.signal("TERM");
    until("it ends", || !alone.is_running());
    let oldest = alone.segment_files("").into_iter().find(|file| {
        let length = file.metadata().map_or(0, |m| m.len());
        length > BATCH_BYTES as u64
    });
    let oldest = oldest.expect("a segment with records");
    let mut bytes = std::fs::read(&oldest).expect("its bytes");
    bytes[BATCH_BYTES / 2] ^= 1;
    std::fs::write(&oldest, bytes).expect("written");
    alone.restart();

    let mut socket = alone.connect().await;
    let answer = ask(&mut socket, &fetch("t", 0, 1, 0), 11).await;
    let code = answer.responses[0].partitions[0].error_code;
    assert_eq!(code, logd_proto::ErrorCode::KafkaStorageError.code());
    let asked = alone.operator().await.health(HealthRequest {}).await;
    let health = asked.expect("an answer").into_inner();
    assert!(!health.healthy);
    let [failed] = &health.failed[..] else {
        panic!("{health:?}");
    };
    assert_eq!(
        (&*failed.topic, failed.partition, failed.node_id),
        ("t", 0, 1)
    );
    let file = oldest.file_name().expect("a name").to_string_lossy();
    assert!(failed.why.contains(&*file), "{}", failed.why);
    assert_eq!(
        crate::common::metric(alone.admin, "logd_partitions_failed"),
        1.0
    );
}

/// The cluster that a broker names in the first line of its log with these words.
fn cluster_named(broker: &mut std::process::Child, words: &str) -> String {
    let log = BufReader::new(broker.stderr.take().expect("its log"));
    let mut lines = log.lines().map_while(Result::ok);
    let line = lines.find(|l| l.contains(words)).expect("it says so");
    let id = line.split("cluster_id=").nth(1).expect("the cluster's id");
    id.split_whitespace().next().expect("an id").to_owned()
}

#[test]
fn a_founder_that_is_killed_in_its_first_moments_comes_back_to_its_cluster() {
    // The card is written a moment after the cluster is founded; on a busy machine the kill may come too late.
    const TRIES: usize = 50;
    for _ in 0..TRIES {
        let data = tempfile::tempdir().expect("a folder");
        let path = data.path().to_str().expect("a name");
        let start = || {
            let mut broker = logd(&[("--data-dir", path)]);
            let broker = broker.env("NO_COLOR", "1").stdout(Stdio::null());
            let broker = broker.stderr(Stdio::piped()).spawn();
            broker.expect("the broker's binary runs")
        };
        let kill = |mut broker: std::process::Child| {
            broker.kill().expect("it runs");
            broker.wait().expect("it ends");
        };
        let mut founder = start();
        let founded = cluster_named(&mut founder, "cluster bootstrapped");
        kill(founder);
        if data.path().join("cluster.json").exists() {
            continue;
        }
        let mut again = start();
        let loaded = cluster_named(&mut again, "metadata loaded");
        kill(again);
        assert_eq!(loaded, founded);
        return;
    }
    panic!("in {TRIES} tries no founder was killed before it had a card");
}

#[test]
fn a_start_says_whether_the_broker_was_stopped_before_it() {
    let mut broker = Broker::start();
    let unclean = |broker: &Broker| broker.metric("logd_unclean_start ");
    assert!(unclean(&broker) == 0.0, "there was no run before");
    broker.kill_and_restart();
    assert!(unclean(&broker) == 1.0, "{}", broker.get("/metrics"));
}

#[test]
fn version_shows_the_commit_and_feature_level() {
    let output = Command::new(env!("CARGO_BIN_EXE_logd"))
        .arg("--version")
        .output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    let (version, level) = (env!("CARGO_PKG_VERSION"), logd::cluster::BUILD.number());
    let pattern = format!(r"^logd {version} \(commit \S+, feature level {level}\)\n$");
    assert!(
        regex::Regex::new(&pattern).unwrap().is_match(&text),
        "{text}"
    );
}

#[tokio::test]
async fn no_broker_of_a_new_cluster_serves_before_every_seed_has_registered() {
    for third in ["broker", "witness"] {
        let addresses = [(); 3].map(|()| free_addresses());
        let seeds = addresses.map(|[.., rpc]| rpc.to_string()).join(",");
        let roles = addresses.into_iter().zip(["broker", "broker", third]);
        let spawn =
            |(at, role)| Broker::spawn_with::<&str>(at, &seeds, &[("LOGD_NODE__ROLE", role)]);
        let brokers = Vec::from_iter(roles.map(spawn));
        let first_responses = brokers
            .iter()
            .map(|broker| until_seen("the broker serves", || cluster(broker), Option::is_some));
        let first_responses = futures_util::future::join_all(first_responses).await;
        let sizes = first_responses.into_iter().flatten().map(|(_, size)| size);
        assert_eq!(Vec::from_iter(sizes), [3; 3], "with a {third}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seed_is_reported_once_its_broker_is_decommissioned() {
    use logd_proto::rpc::admin::admin_client::AdminClient;
    let mut members = Broker::cluster(3).start().await;
    let mut removed = members.remove(2);
    let stale_seeds = async || {
        let mut operator = AdminClient::connect(grpc::endpoint(members[0].rpc))
            .await
            .expect("a connection");
        let described = operator.describe_broker(DescribeBrokerRequest {}).await;
        described
            .expect("a response")
            .into_inner()
            .vitals
            .expect("vitals")
            .stale_seeds
    };
    removed.kill();
    assert_eq!(stale_seeds().await, [""; 0], "a member that is down");
    let decommission = async || {
        members[0]
            .operator()
            .await
            .decommission(NodeRequest { node_id: 3 })
            .await
            .is_ok()
    };
    until_seen("the request is accepted", decommission, |accepted| {
        *accepted
    })
    .await;
    until_seen("it is reported", stale_seeds, |seeds| {
        *seeds == [removed.rpc.to_string()]
    })
    .await;
}
