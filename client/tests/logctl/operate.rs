//! `logctl cluster`, `node` and `partition` with real brokers.

use std::io::{BufRead, BufReader};
use std::time::Instant;

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::command_output::{CommandOutput, DEADLINE};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

/// Repeats a command until its JSON output meets the condition, and returns that output.
fn until(cluster: &Cluster, line: &[&str], condition: impl Fn(&Value) -> bool) -> Value {
    let begun = Instant::now();
    loop {
        let ended = as_json(cluster, line);
        if ended.code == Some(0) && condition(&ended.json()) {
            return ended.json();
        }
        assert!(begun.elapsed() < DEADLINE, "waited in vain: {ended:#?}");
    }
}

fn as_json(cluster: &Cluster, line: &[&str]) -> CommandOutput {
    cluster.run(&[line, &["-o", "json"]].concat())
}

fn ids(value: &Value) -> Vec<i64> {
    let all = value.as_array().expect("a list").iter();
    let mut ids: Vec<i64> = all.filter_map(Value::as_i64).collect();
    ids.sort_unstable();
    ids
}

fn assert_headers(ended: &CommandOutput, headers: &[&str]) {
    let first = ended.out.lines().next().unwrap_or_default();
    let shown: Vec<&str> = first.split_whitespace().collect();
    assert_eq!(shown, headers, "{ended:#?}");
}

fn four_brokers() -> Cluster {
    let cluster = Cluster::new();
    cluster.up(&["-n", "4"]).code(0);
    let health = as_json(&cluster, &["cluster", "health", "--wait", "healthy"]);
    assert_eq!(health.code(0).json()["healthy"], true);
    let topic = ["topic", "create", "orders", "-p", "3", "-r", "3"];
    cluster.run(&topic).code(0);
    cluster
        .run(&["cluster", "health", "--wait", "healthy"])
        .code(0);
    cluster
}

#[test]
fn a_cluster_is_described_and_changed() {
    let cluster = four_brokers();
    the_cluster_is_described(&cluster);
    settings_are_shown_set_and_unset(&cluster);
    brokers_and_partitions_are_shown(&cluster);
    leaders_and_replicas_change(&cluster);
    the_cluster_is_rebalanced(&cluster);
    a_broker_is_drained_and_resumed(&cluster);
    missing_resources_are_reported(&cluster);
    a_broker_is_decommissioned(&cluster);
    a_dead_broker_is_reported(&cluster);
}

fn the_cluster_is_described(cluster: &Cluster) {
    let info = cluster.run(&["cluster", "info"]);
    let headers = [
        "CLUSTER",
        "CONTROLLER",
        "BROKERS",
        "ALIVE",
        "TOPICS",
        "PARTITIONS",
        "MOVING",
        "VERSIONS",
        "FEATURES",
    ];
    assert_headers(info.code(0), &headers);
    let info = as_json(cluster, &["cluster", "info"]).code(0).json();
    for (field, expected) in [("brokers", 4), ("brokers_alive", 4), ("partitions", 3)] {
        assert_eq!(info[field], expected, "{info:#}");
    }
    let level = info["feature_level"].to_string();
    assert_eq!(ids(&info["builds"][level]).len(), 4, "{info:#}");

    let health = cluster.run(&["cluster", "health", "--wait", "healthy"]);
    assert_headers(health.code(0), &["CHECK", "STATE", "DETAIL"]);
    assert_eq!(health.out.lines().count(), 8, "{health:#?}");

    let quorum = cluster.run(&["cluster", "quorum"]);
    assert_headers(quorum.code(0), &["LEADER", "TERM", "COMMITTED"]);
    let quorum = as_json(cluster, &["cluster", "quorum"]).code(0).json();
    let members = quorum["members"].as_array().expect("members");
    let leads = |member: &&Value| member["role"] == "leader";
    let leader = members.iter().find(leads).expect("one leads");
    assert_eq!(leader["node_id"], quorum["leader"], "{quorum:#}");
    assert_eq!(members.len(), 4);
}

/// One setting of a broker, or of all.
fn setting(all: &Value, name: &str) -> Value {
    let all = all.as_array().expect("settings");
    let one = all.iter().find(|one| one["name"] == name);
    one.cloned().unwrap_or_default()
}

fn settings_are_shown_set_and_unset(cluster: &Cluster) {
    let config = ["cluster", "config"];
    let describe = |more: &[&'static str]| [&config[..], &["describe"], more].concat();
    let set = |more: &[&'static str]| cluster.run(&[&config[..], &["set"], more].concat());
    let shown = cluster.run(&describe(&["--node", "2"]));
    assert_headers(shown.code(0), &["NAME", "VALUE", "SOURCE", "APPLIES"]);
    let nothing = cluster.run(&describe(&[]));
    assert!(
        nothing.code(0).err.contains("nothing is set"),
        "{nothing:#?}"
    );

    let tried = set(&["num.partitions=5", "--dry-run"]);
    assert!(tried.code(0).err.contains("nothing was"), "{tried:#?}");
    assert_eq!(tried.out, "");
    set(&["num.partitions=6", "topics.retention_ms=1d"]).code(0);
    let changed = |value: Value, node: Value, status: &str| json!([{"name": "num.partitions", "value": value, "node_id": node, "status": status}]);
    let tried = set(&["num.partitions=7", "--dry-run", "-o", "json"]);
    let expected = changed(json!("7"), Value::Null, "valid");
    assert_eq!(tried.code(0).json(), expected);
    let done = set(&["num.partitions=7", "--node", "2", "-o", "json"]);
    assert_eq!(
        done.code(0).json(),
        changed(json!("7"), json!(2), "changed")
    );
    let all = until(cluster, &describe(&[]), |all| {
        setting(all, "num.partitions")["value"] == "6"
    });
    let retention = setting(&all, "log.retention.ms");
    assert_eq!(retention["source"], "cluster");
    assert_eq!(retention["value"], "86400000");
    for (node, value, source) in [("1", "6", "cluster"), ("2", "7", "node")] {
        let line = [&config[..], &["describe", "--node", node]].concat();
        let is_so = |all: &Value| {
            let partitions = setting(all, "num.partitions");
            partitions["value"] == value && partitions["source"] == source
        };
        let all = until(cluster, &line, is_so);
        for (name, applies) in [
            ("num.partitions", "at_once"),
            ("logd.storage.wal_budget_bytes", "at_restart"),
            ("broker.id", "never"),
        ] {
            assert_eq!(setting(&all, name)["applies"], applies, "{name}");
        }
    }
    for (wrong, why) in [
        ("storage.wal_budget_bytes=1", "restart"),
        ("num.partitions=0", "from 1 to 10000"),
        ("num.partition=1", "did you mean num.partitions?"),
    ] {
        let refused = set(&[wrong]);
        assert!(refused.code(1).err.contains(why), "{refused:#?}");
    }
    let unset = ["cluster", "config", "unset", "num.partitions"];
    let undone = as_json(cluster, &[&unset[..], &["--node", "2"]].concat());
    let expected = changed(Value::Null, json!(2), "changed");
    assert_eq!(undone.code(0).json(), expected);
    cluster
        .run(&[&unset[..], &["log.retention.ms"]].concat())
        .code(0);
    until(cluster, &describe(&[]), |all| *all == json!([]));
}

fn brokers_and_partitions_are_shown(cluster: &Cluster) {
    let listed = cluster.run(&["node", "list"]);
    assert_eq!(listed.code(0).out.lines().count(), 5, "{listed:#?}");
    let nodes = as_json(cluster, &["node", "list"]).code(0).json();
    let all = nodes.as_array().expect("nodes");
    let held = all.iter().filter_map(|node| node["replicas"].as_u64());
    assert_eq!(held.sum::<u64>(), 9, "{nodes:#}");
    let node = cluster.run(&["node", "describe", "2"]);
    assert_headers(node.code(0), &["FIELD", "VALUE"]);
    let node = as_json(cluster, &["node", "describe", "2"]).code(0).json();
    assert_eq!(
        (&node["node_id"], &node["duty"]),
        (&json!(2), &json!("active"))
    );

    let listed = cluster.run(&["partition", "list", "--topic", "orders"]);
    assert_eq!(listed.code(0).out.lines().count(), 4, "{listed:#?}");
    let all = as_json(cluster, &["partition", "list"]).code(0).json();
    assert_eq!(all["partitions"].as_array().map(Vec::len), Some(3));
    assert_eq!(all["silent"], json!([]));
    let one = cluster.run(&["partition", "describe", "orders/0"]);
    assert!(one.code(0).out.contains("\nNODE  ROLE"), "{one:#?}");
}

fn leaders_and_replicas_change(cluster: &Cluster) {
    let describe = ["partition", "describe", "orders/0"];
    let begun = Instant::now();
    // A slow target is refused, and the preferred leader can take the partition back between any two commands.
    let before = loop {
        let before = until(cluster, &describe, |p| p["leader"].is_i64());
        let mut voters = ids(&before["voters"]).into_iter();
        let transferee = voters
            .find(|voter| before["leader"] != *voter)
            .expect("another");
        let to = transferee.to_string();
        let transfer = ["partition", "transfer-leader", "orders/0", "--to", &to];
        let done = cluster.run(&transfer);
        if !done.err.contains("may be temporary") && !done.out.contains("unchanged") {
            assert_eq!(
                done.code(0).out,
                "TOPIC   PARTITION  STATUS\norders          0  transferred\n"
            );
            let after = until(cluster, &describe, |p| {
                p["leader"].is_i64() && p["epoch"].as_i64() > before["epoch"].as_i64()
            });
            let again = as_json(cluster, &transfer);
            if after["leader"] == transferee
                && again.code == Some(0)
                && again.json()["status"] == "unchanged"
            {
                break before;
            }
        }
        assert!(begun.elapsed() < DEADLINE, "no transfer lasts: {done:#?}");
    };
    let voters = ids(&before["voters"]);

    let stays: Vec<i64> = voters.into_iter().take(2).collect();
    let comes = (1..=4).find(|node| !ids(&before["target"]).contains(node));
    let target_replicas = [stays[0], stays[1], comes.expect("one has it not")];
    let to = target_replicas.map(|node| node.to_string()).join(",");
    let line = ["partition", "move", "orders/0", "--to", &to, "--watch"];
    let moved = as_json(cluster, &line).code(0).json();
    assert_eq!(moved["status"], "moved");
    let after = until(cluster, &describe, |p| p["moving_from"] == json!([]));
    assert_eq!(after["target"], json!(target_replicas));
    until(cluster, &describe, |p| {
        ids(&p["voters"]) == ids(&json!(target_replicas))
    });
    let nothing = cluster.run(&["partition", "cancel-move", "orders/0"]);
    nothing.code(1).says("move of orders/0");
}

fn the_cluster_is_rebalanced(cluster: &Cluster) {
    let plan = cluster.run(&["cluster", "rebalance", "plan"]);
    assert_headers(
        plan.code(0),
        &["TOPIC", "PARTITION", "FROM", "TO", "STATUS"],
    );
    let plan = as_json(cluster, &["cluster", "rebalance", "plan"]);
    assert!(plan.code(0).json()["moves"].is_array());
    cluster.run(&["cluster", "rebalance", "run"]).code(0);
    until(cluster, &["cluster", "info"], |info| info["moving"] == 0);
    let by_load = ["cluster", "rebalance", "plan", "--by", "load"];
    let plan = until(cluster, &by_load, |plan| plan["brokers"].is_array());
    assert!(plan["brokers"][0]["after"]["disk_bytes"].is_u64(), "{plan}");
    let status = ["cluster", "rebalance", "status"];
    until(cluster, &status, |status| status["state"] == "disabled");
    let cancel = cluster.run(&["cluster", "rebalance", "cancel"]);
    cancel.code(0).says("nothing is moving");
    cluster
        .run(&["cluster", "health", "--wait", "healthy"])
        .code(0);
}

fn a_broker_is_drained_and_resumed(cluster: &Cluster) {
    let drained = cluster.run(&["node", "drain", "1", "--watch"]);
    assert_eq!(drained.code(0).out, "NODE  STATUS\n   1  drained\n");
    let node = as_json(cluster, &["node", "describe", "1"]).code(0).json();
    assert_eq!(
        (&node["duty"], &node["leaders"]),
        (&json!("draining"), &json!(0))
    );
    assert_eq!(node["drained"], true);
    assert!(cluster.run(&["node", "list"]).out.contains(" drained "));
    let resumed = as_json(cluster, &["node", "resume", "1"]).code(0).json();
    assert_eq!(resumed, json!({"node_id": 1, "status": "active"}));
    until(cluster, &["node", "describe", "1"], |n| {
        n["duty"] == "active"
    });
}

fn missing_resources_are_reported(cluster: &Cluster) {
    let node = cluster.run(&["node", "describe", "9"]);
    node.code(3).says("there is no broker 9").says("node list");
    cluster
        .run(&["node", "drain", "9"])
        .code(3)
        .says("reported by");
    let partition = cluster.run(&["partition", "describe", "orders/9"]);
    partition.code(3).says("there is no partition orders/9");
    let topic = cluster.run(&["partition", "list", "--topic", "bills"]);
    topic.code(3).says("there is no topic \"bills\"");
    let wrong = cluster.run(&["partition", "describe", "orders"]);
    wrong.code(2).says("expected TOPIC/PARTITION");
    let recover = ["partition", "recover", "orders/0"];
    cluster.run(&recover).code(2).says("--accept-data-loss");
    for flag in ["--dry-run", "--accept-data-loss"] {
        // The resumed broker may be taking its leaderships back. Recovery is refused meanwhile too,
        // for another reason.
        let begun = Instant::now();
        loop {
            let refused = cluster.run(&[&recover[..], &[flag]].concat());
            if refused.code(1).err.contains("it has a leader") {
                refused.says("no recovery is needed");
                break;
            }
            assert!(begun.elapsed() < DEADLINE, "no leader: {refused:#?}");
        }
    }
    // The socket is bound, which reserves the port, but does not listen.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let addr = socket.local_addr().expect("an address").to_string();
    let unreachable = cluster.run(&["cluster", "info", "--rpc", &addr]);
    unreachable
        .code(5)
        .says(&format!("cannot reach the admin API of any broker: {addr}"))
        .says("LOGCTL_RPC");
}

fn a_broker_is_decommissioned(cluster: &Cluster) {
    let left = cluster.run(&["node", "decommission", "4", "--watch"]);
    assert_eq!(left.code(0).out, "NODE  STATUS\n   4  decommissioned\n");
    let nodes = until(cluster, &["node", "list"], |nodes| {
        nodes.as_array().map(Vec::len) == Some(3)
    });
    assert!(
        nodes
            .as_array()
            .expect("nodes")
            .iter()
            .all(|n| n["node_id"] != 4)
    );
    let begun = Instant::now();
    while !cluster.states().contains(&"down".to_owned()) {
        assert!(begun.elapsed() < DEADLINE, "its process goes on");
    }
    let health = ["cluster", "health", "--wait", "healthy"];
    cluster.run(&health).code(0);
    let full = cluster.run(&["node", "decommission", "1"]);
    full.code(1).says("add a broker first");
}

fn a_dead_broker_is_reported(cluster: &Cluster) {
    let mut up = cluster
        .nodes()
        .into_iter()
        .filter(|row| row["state"] == "up");
    let victim = up.next().expect("one is up");
    let (node, id) = (victim["node"].to_string(), &victim["broker_id"]);
    let listed = |flag, count| {
        until(
            cluster,
            &["partition", "list", "--topic", "orders", flag],
            |list| list["partitions"].as_array().map(Vec::len) == Some(count),
        )
    };
    listed("--under-replicated", 0);
    cluster.dev(&["kill", &node]).code(0);
    listed("--under-replicated", 3);
    listed("--offline", 0);
    let begun = Instant::now();
    let unhealthy = loop {
        let health = as_json(cluster, &["cluster", "health"]);
        if health.code != Some(0) && !ids(&health.code(6).json()["dead_brokers"]).is_empty() {
            break health.code(6).json();
        }
        assert!(begun.elapsed() < DEADLINE, "nobody misses it");
    };
    assert_eq!(unhealthy["healthy"], false);
    let wait = ["cluster", "health", "--wait", "healthy", "--timeout", "1s"];
    let late = cluster.run(&wait);
    late.code(6).says("timed out after 1s");
    assert!(late.out.contains(&format!("dead: {id}")), "{late:#?}");
    cluster.dev(&["start", &node]).code(0);
    cluster
        .run(&["cluster", "health", "--wait", "healthy"])
        .code(0);
}

#[test]
fn draining_the_only_replica_fails_instead_of_waiting() {
    let broker = Broker::start();
    broker
        .run(&["topic", "create", "orders", "-p", "2"])
        .code(0);
    let problem = "holds the only replica of 2 partitions";
    broker.run(&["node", "drain", "1"]).code(0).says(problem);
    broker
        .run(&["node", "drain", "1", "--watch", "--timeout", "1m"])
        .code(1)
        .says(problem);
}

#[test]
fn produce_and_health_name_a_full_disk() {
    let mut cluster = Cluster::new();
    cluster.up(&["-n", "1"]).code(0);
    cluster.run(&["topic", "create", "orders"]).code(0);
    cluster.dev(&["down"]).code(0);
    cluster
        .settings
        .push(("LOGD_STORAGE__RESERVE_BYTES", "1125899906842624"));
    cluster.up(&["-n", "1"]).code(0);
    let health = CommandOutput::poll_for(" free, reserve 1.00 PiB", || {
        cluster.run(&["cluster", "health"])
    });
    assert!(health.code(6).out.contains("disk full on broker 1: "));
    let json = cluster.run(&["cluster", "health", "-o", "json"]).json();
    assert_eq!(json["full_disks"][0]["node_id"], 1);
    let doctor = cluster.run(&["doctor"]);
    assert!(doctor.out.contains("disk full on broker 1: "), "{doctor:?}");

    let mut produce = cluster.spawn(&["produce", "orders", "-kk", "--tombstone"]);
    let mut notes = BufReader::new(produce.stderr.take().expect("its stderr")).lines();
    let named = notes.any(|line| {
        line.expect("a line")
            .starts_with("  last error: orders/0: the disk is full")
    });
    produce.kill().ok();
    produce.wait().expect("it ends");
    assert!(named);
}

#[test]
fn a_dead_broker_leads_nothing_and_health_advises_starting_it() {
    let cluster = Cluster::new();
    cluster.up(&["-n", "3"]).code(0);
    let run = |line: &str| cluster.run(&Vec::from_iter(line.split(' ')));
    run("cluster health --wait healthy").code(0);
    run("topic create single -p 1 -r 1").code(0);
    run("topic create triple -p 1 -r 3").code(0);
    run("consume triple -g readers -e").code(0);
    run("cluster health --wait healthy").code(0);
    for line in ["node list", "partition list", "top --once"] {
        let table = run(line);
        assert!(
            table.code(0).out.lines().all(|line| line.len() <= 100),
            "{table:#?}"
        );
    }
    assert!(run("node list -o wide").out.contains("FSYNC"));

    let id = run("partition describe single/0 -o json").json()["target"][0].take();
    let owner = cluster.nodes().into_iter().find(|n| n["broker_id"] == id);
    let owner = owner.expect("its node")["node"].to_string();
    cluster.dev(&["kill", &owner]).code(0);
    CommandOutput::poll_for("replicas  bad    triple/0, __consumer_offsets/", || {
        run("cluster health")
    });
    CommandOutput::poll_for(&format!("dead: {id}\n"), || run("cluster health"))
        .says("start the brokers that are down");
    let node = until(&cluster, &["node", "describe", &id.to_string()], |node| {
        node["alive"] == false
    });
    assert_eq!(node["leaders"], 0);
    run(&format!("node drain {id} --watch"))
        .code(1)
        .says("holds the only replica");
}
