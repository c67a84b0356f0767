//! `logctl dev up --secure`: a secured cluster of real brokers, its administrator, and a user with
//! few permissions.

use std::fs;
use std::time::Instant;

use crate::cluster::Cluster;
use crate::command_output::DEADLINE;

#[test]
fn a_secured_cluster_authenticates_and_authorizes_its_users() {
    let cluster = Cluster::new();
    let up = cluster.up(&["--secure", "-o", "json"]).code(0).json();
    let export = up["next"][0].as_str().expect("a line to try");
    let (_, certificates) = export
        .split_once(" LOGCTL_TLS=")
        .expect("what it says of TLS");
    let java = up["client_properties"].as_str().expect("a file for Java");
    assert!(fs::read_to_string(java).is_ok_and(|text| text.contains("security.protocol=SSL")));
    let admin = |line: &[&str]| cluster.run(&[line, &["--tls", certificates]].concat());
    let lines = cluster.folder.path().join("lines");
    fs::write(&lines, "1\n2\n3\n").expect("a file");
    let lines = lines.to_str().expect("UTF-8");

    let plain = cluster.run(&["topic", "list"]);
    plain.code(5).says("pass --tls");
    for topic in ["orders", "secrets"] {
        admin(&["topic", "create", topic, "-p", "3", "-r", "3"]).code(0);
    }
    admin(&["produce", "secrets", "--file", lines]).code(0);
    let health = admin(&["cluster", "health", "-o", "json"]);
    assert_eq!(health.code(0).json()["healthy"], true, "{health:?}");

    let password = cluster.folder.path().join("password");
    fs::write(&password, "a password\n").expect("a file");
    let password = password.to_str().expect("UTF-8");
    admin(&["user", "set", "ann", "--new-password-file", password]).code(0);
    let (pki, _) = certificates.rsplit_once('/').expect("a folder");
    let authority = format!("{pki}/ca.crt");
    let login = [
        "--tls",
        &authority,
        "--user",
        "ann",
        "--password-file",
        password,
    ];
    let ann = |line: &[&str]| cluster.run(&[line, &login].concat());
    let denied = ann(&["produce", "orders", "--file", lines]);
    assert_ne!(denied.code, Some(0), "{denied:?}");
    let allowed = ["--produce", "orders", "--consume", "orders"];
    admin(&[&["acl", "allow", "User:ann"][..], &allowed].concat()).code(0);
    ann(&["produce", "orders", "--file", lines]).code(0);
    let read = ann(&["consume", "orders", "-e"]);
    assert_eq!(read.code(0).out.lines().count(), 3, "{read:?}");
    let secrets = ann(&["consume", "secrets", "-e"]);
    assert!(
        secrets.code != Some(0) && secrets.out.is_empty(),
        "{secrets:?}"
    );

    assert_eq!(cluster.states(), ["up", "up", "up"]);
    let begun = Instant::now();
    while admin(&["top", "--once", "-o", "json"])
        .code(0)
        .out
        .matches("age_ms")
        .count()
        < 3
    {
        assert!(begun.elapsed() < DEADLINE, "no gossip over TLS");
    }
    cluster.dev(&["kill", "1"]).code(0);
    assert_eq!(cluster.states(), ["down", "up", "up"]);
    cluster.dev(&["start", "1"]).code(0);
    assert_eq!(cluster.states(), ["up", "up", "up"]);
    let read = ann(&["consume", "orders", "-e"]);
    assert_eq!(read.code(0).out.lines().count(), 3, "{read:?}");
    cluster.dev(&["down", "--volumes"]).code(0);
    assert!(!cluster.home().exists(), "its certificates are gone too");
}
