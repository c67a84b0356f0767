//! `logctl dev up --s3`: the printed environment works as it is, also after a restart and on a secured cluster.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};

use crate::cluster::Cluster;
use crate::command_output::CommandOutput;
use crate::objects::{until, without_aws_variables};

pub type Environment = BTreeMap<String, String>;

/// The variables of the `export` lines that `dev up` prints.
pub fn exported(up: &CommandOutput) -> Environment {
    let lines = up.code(0).out.lines();
    let exports = lines.filter_map(|line| line.strip_prefix("  export "));
    let pairs = exports.flat_map(|line| line.split(' ').filter_map(|word| word.split_once('=')));
    pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect()
}

pub fn run(cluster: &Cluster, environment: &Environment, line: &str) -> CommandOutput {
    let words: Vec<_> = line.split(' ').collect();
    let mut command = Command::new(env!("CARGO_BIN_EXE_logctl"));
    let child = without_aws_variables(&mut command)
        .envs(environment)
        .args(&words)
        .current_dir(cluster.folder.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    CommandOutput::wait(child.expect("logctl runs"), &words)
}

#[test]
fn a_stopped_cluster_gains_s3_ports_and_keeps_its_key() {
    let cluster = Cluster::new();
    fs::write(cluster.folder.path().join("file"), "hello").expect("a file");
    cluster.up(&["-n", "1"]).code(0);
    cluster.up(&["--s3"]).code(1).says("without S3 ports");
    cluster.dev(&["down"]).code(0);
    let environment = exported(&cluster.up(&["--s3"]));
    run(&cluster, &environment, "bucket create data").code(0);
    run(&cluster, &environment, "object put file data").code(0);

    cluster.dev(&["down"]).code(0);
    assert_eq!(exported(&cluster.up(&[])), environment);
    let got = run(&cluster, &environment, "object get data/file");
    got.code(0).out("hello");

    let delete = format!("user key delete {}", environment["AWS_ACCESS_KEY_ID"]);
    run(&cluster, &environment, &delete).code(0);
    cluster.dev(&["down"]).code(0);
    let renewed = exported(&cluster.up(&[]));
    run(&cluster, &renewed, "object ls data").code(0);
    cluster.dev(&["down", "--volumes"]).code(0);
    assert!(!cluster.home().exists(), "its keys are gone too");
}

#[test]
fn a_secured_cluster_checks_keys_and_acls_and_survives_a_broker() {
    let cluster = Cluster::new();
    fs::write(cluster.folder.path().join("file"), "hello").expect("a file");
    let mut admin = exported(&cluster.up(&["--s3", "--secure"]));
    run(&cluster, &admin, "bucket create data").code(0);
    run(&cluster, &admin, "object put file data").code(0);
    let checked = run(&cluster, &admin, "security check -o json");
    let ports = checked.code(0).json()["ports"].clone();
    let ports = ports.as_array().expect("ports").iter();
    assert_eq!(ports.filter(|port| port["port"] == "s3").count(), 3);

    let mut ann = admin.clone();
    ann.retain(|name, _| name == "AWS_ENDPOINT_URL" || name == "AWS_CA_BUNDLE");
    let unsigned = run(&cluster, &ann, "object get data/file");
    unsigned.code(1).says("unsigned");
    let key = run(&cluster, &admin, "user key create ann");
    let variables = key.code(0).out.lines().filter_map(|l| l.split_once('='));
    ann.extend(variables.map(|(a, b)| (a.to_owned(), b.to_owned())));
    let denied = run(&cluster, &ann, "object get data/file");
    denied.code(1).says("--bucket data");
    let allow = "acl allow User:ann --operation read --bucket=data";
    let denials = run(&cluster, &admin, "security denied");
    assert!(denials.code(0).out.contains(allow), "{denials:?}");

    run(&cluster, &admin, allow).code(0);
    until("ann may read", || {
        run(&cluster, &ann, "object get data/file").out == "hello"
    });
    run(&cluster, &ann, "object rm data/file").code(1);

    cluster.dev(&["kill", "1"]).code(0);
    admin.remove("AWS_ENDPOINT_URL");
    let got = run(&cluster, &admin, "object get data/file");
    got.code(0).out("hello");
}
