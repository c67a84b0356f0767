//! `logctl dev add` and `logctl topic alter --replication-factor`: a secured cluster grows from one broker.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::Cluster;

fn column(rows: &Value, field: &str) -> Vec<Value> {
    let rows = rows.as_array().expect("a list").iter();
    rows.map(|row| row[field].clone()).collect()
}

#[test]
fn a_topic_gains_and_loses_replicas_on_added_brokers() {
    let cluster = Cluster::new();
    let up = cluster
        .up(&["-n", "1", "--secure", "-o", "json"])
        .code(0)
        .json();
    let export = up["next"][0].as_str().expect("a line to try");
    let (_, certificates) = export.split_once(" LOGCTL_TLS=").expect("a directory");
    let run = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        cluster.run(&[&words[..], &["--tls", certificates, "-o", "json"]].concat())
    };
    let partitions = |topic: &str, field: &str| {
        let listed = run(&format!("partition list --topic {topic}"))
            .code(0)
            .json();
        column(&listed["partitions"], field)
    };
    let voters = |topic: &str| -> Vec<BTreeSet<i64>> {
        let all = Value::from(partitions(topic, "voters"));
        serde_json::from_value(all).expect("lists of broker ids")
    };
    let (first, both) = (BTreeSet::from([1]), BTreeSet::from([1, 2]));
    run("topic create orders -p 2").code(0);
    let lines = cluster.folder.path().join("lines");
    std::fs::write(&lines, "1\n2\n3\n").expect("a file");
    run(&format!("produce orders --file {}", lines.display())).code(0);
    run("consume orders -g readers -e").code(0);

    cluster.dev(&["add"]).code(0).says("rebalance run");
    let added = cluster
        .dev(&["add", "--witness", "-o", "json"])
        .code(0)
        .json();
    assert_eq!(column(&added["nodes"], "witness"), [false, false, true]);
    run("cluster health --wait healthy").code(0);
    let nodes = run("node list").code(0).json();
    assert_eq!(column(&nodes, "duty"), ["active", "active", "witness"]);
    run("topic alter orders -r 3")
        .code(1)
        .says("at most 2 replicas");
    run("topic alter missing -r 2").code(3);
    run("topic alter orders -r 2 -c retention.ms=1d").code(2);

    let planned = run("topic alter orders -r 2 --dry-run").code(0).json();
    assert_eq!(
        column(&planned["moves"], "to"),
        [json!([1, 2]), json!([1, 2])]
    );
    assert_eq!(partitions("orders", "target"), [json!([1]), json!([1])]);
    run("topic alter orders __consumer_offsets -r 2 --watch").code(0);
    assert_eq!(voters("orders"), vec![both.clone(); 2]);
    assert_eq!(partitions("orders", "leader"), [1, 1]);
    assert_eq!(voters("__consumer_offsets")[0], both);
    run("topic alter orders -r 2").code(0).says("already");
    run("topic create strict -r 2 -c min.insync.replicas=2").code(0);

    // With three brokers, a rebalance gives a third replica to topics whose factor nobody chose.
    cluster.dev(&["add"]).code(0);
    run("cluster health --wait healthy").code(0);
    let plan = run("cluster rebalance plan").code(0).json();
    let widths = column(&plan["moves"], "to");
    assert!(widths.iter().all(|to| to.get(2).is_none()), "{plan}");

    run("topic alter strict -r 1")
        .code(1)
        .says("min.insync.replicas");
    let apply = |factor: u8, min_isr: u8, flags: &str| {
        let file = cluster.folder.path().join("resources.toml");
        let text = format!(
            "[[topics]]\nname = 'strict'\nreplication_factor = {factor}\nconfig.min.insync.replicas = {min_isr}"
        );
        std::fs::write(&file, text).expect("a file");
        run(&format!("apply {}{flags}", file.display()))
    };
    apply(4, 1, "").code(1).says("line 1: replication factor");
    apply(1, 2, " -y").code(1).says("min.insync.replicas");
    apply(1, 1, "").code(2).says("requires confirmation");
    let diff = apply(3, 2, " --diff").code(6).json();
    assert_eq!(
        column(&diff["changes"], "detail"),
        ["replication_factor: 2 -> 3"]
    );
    for (factor, min_isr, flags) in [(3, 2, ""), (1, 1, " -y")] {
        apply(factor, min_isr, flags).code(0);
        run(&format!("topic alter strict -r {factor} --watch"))
            .code(0)
            .says("already");
        assert_eq!(voters("strict")[0].len(), usize::from(factor));
        apply(factor, min_isr, " --diff").code(0);
    }
    run("topic create mixed -p 2 -r 3").code(0);
    run("cluster health --wait healthy").code(0);
    run("partition move mixed/0 --to 1 --watch").code(0);
    run("cluster health --wait healthy").code(0);
    let file = cluster.folder.path().join("mixed.toml");
    std::fs::write(&file, "[[topics]]\nname = 'mixed'\nreplication_factor = 2").expect("a file");
    run(&format!("apply {}", file.display()))
        .code(2)
        .says("requires confirmation");
    run("topic alter orders -r 1 --watch").code(0);
    assert_eq!(voters("orders"), vec![first; 2]);
    let read = run("consume orders -e");
    assert_eq!(read.code(0).out.lines().count(), 3, "{read:?}");

    cluster.dev(&["down"]).code(0);
    cluster.dev(&["add"]).code(1).says("is stopped");
}
