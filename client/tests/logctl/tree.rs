//! `logctl tree` on one broker, and copies between two.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;

use logd_client::coordination::{CreateMode, NewNode, NodeAcl, Session};
use serde_json::{Value, json};

use crate::broker::Broker;
use crate::command_output::CommandOutput;
use crate::locks::{LISTEN, Running};

fn address(broker: &Broker) -> String {
    let bound = broker.node.as_ref().expect("a running broker").bound();
    bound
        .zookeeper
        .as_ref()
        .expect("a ZooKeeper listener")
        .address
        .to_string()
}

fn paths(broker: &Broker, root: &str) -> Vec<Value> {
    let listing = broker
        .run(&["tree", "ls", "-r", root, "-o", "json"])
        .code(0)
        .json();
    listing
        .as_array()
        .expect("rows")
        .iter()
        .map(|row| row["path"].clone())
        .collect()
}

#[test]
fn a_cluster_without_the_listener_says_what_to_set() {
    Broker::start()
        .run(&["tree", "ls"])
        .code(1)
        .says("set zookeeper.listen");
}

#[test]
fn nodes_are_set_listed_read_and_deleted() {
    let broker = Broker::with(&[LISTEN]);
    let tree = |line: &[&str]| broker.run(&[&["tree"], line].concat());
    tree(&["set", "/a/b/c", "one"]).code(3).says("--parents");
    tree(&["set", "/a/b/c", "one", "--parents"]).code(0);
    tree(&["set", "/a/b/c", "two", "--if-absent"])
        .code(1)
        .says("already exists");
    tree(&["set", "/a/b/c", "two", "--if-version", "1"])
        .code(1)
        .says("another version");
    tree(&["set", "/a/b/c", "two", "--if-version", "0"])
        .code(0)
        .says("version 1");
    tree(&["get", "/a/b/c"]).code(0).out("two");
    broker
        .run_with(&["tree", "set", "/a/b-2", "-f", "-"], "\u{9b}2J\n")
        .code(0);
    tree(&["get", "/a/b-2"]).code(0).out("\u{9b}2J\n");
    assert!(
        tree(&["get", "/a/b-2", "-o", "json"])
            .out
            .contains(r#""\u009b2J\n""#)
    );
    assert!(
        tree(&["get", "/a", "--stat"])
            .out
            .contains("world:anyone:cdrwa")
    );
    assert_eq!(paths(&broker, "/a"), ["/a/b", "/a/b/c", "/a/b-2"]);

    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("data");
    let set_file = |data: &[u8]| {
        fs::write(&file, data).expect("a file");
        tree(&["set", "/a", "--file", file.to_str().expect("UTF-8")])
    };
    set_file(&vec![0; 1 << 20])
        .code(1)
        .says("smaller than 1 MiB");
    set_file(&[0xff, 0]).code(0);
    let node = tree(&["get", "/a", "-o", "json"]).code(0).json();
    assert_eq!(
        (&node["data"], &node["data_encoding"]),
        (&json!("/wA="), &json!("base64"))
    );
    let raw = broker.command(&["tree", "get", "/a"]).output();
    assert_eq!(raw.expect("logctl runs").stdout, [0xff, 0]);

    tree(&["get", "a"]).code(2).says("must start with /");
    tree(&["delete", "/a", "-r"]).code(2).says("--yes");
    tree(&["delete", "/", "-ry"]).code(2);
    tree(&["delete", "/a", "-y"]).code(1).says("--recursive");
    tree(&["delete", "/a", "-ry"])
        .code(0)
        .says("deleted 4 nodes");
    tree(&["ls", "/a"]).code(3);
}

#[test]
fn watch_prints_each_change_below_a_path() {
    let broker = Broker::with(&[LISTEN]);
    let mut watch = Running::new(broker.spawn(&["tree", "watch", "/a", "-n", "4"]));
    let mut notice = String::new();
    let stderr = watch.child().stderr.as_mut().expect("piped stderr");
    BufReader::new(stderr)
        .read_line(&mut notice)
        .expect("a line");
    assert_eq!(notice, "watching /a\n");
    for path in ["/other", "/a/b", "/a/b"] {
        broker.run(&["tree", "set", "-p", path, "x"]).code(0);
    }
    broker.run(&["tree", "delete", "-y", "/a/b"]).code(0);
    for expected in [
        "created  /a",
        "created  /a/b",
        "changed  /a/b",
        "deleted  /a/b",
    ] {
        assert_eq!(watch.line(), expected);
    }
    watch.end().code(0);
}

/// `state` is where the copy keeps its identity.
fn run_copy(destination: &Broker, state: &Path, line: &[&str]) -> CommandOutput {
    let line = [&["tree", "copy"], line].concat();
    let child = destination
        .command(&line)
        .env("XDG_STATE_HOME", state)
        .spawn();
    CommandOutput::wait(child.expect("logctl runs"), &line)
}

#[test]
fn a_failed_copy_opens_no_node_and_can_be_completed() {
    let (source, destination) = (Broker::with(&[LISTEN]), Broker::with(&[LISTEN]));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let connect = |user| {
        let builder = Session::builder([address(&source)]).digest("app", "secret");
        runtime
            .block_on(builder.digest(user, "secret").connect())
            .expect("a session")
    };
    let (app, both) = (connect("app"), connect("other"));
    let private = || vec![NodeAcl::new("auth", "", NodeAcl::ALL)];
    let parent = NewNode::new("/app").data("password").acl(private());
    runtime.block_on(app.create(parent)).expect("a node");
    runtime
        .block_on(both.create(NewNode::new("/app/other").acl(private())))
        .expect("a node");
    let mut others = runtime.block_on(both.acl("/app/other")).expect("an ACL");
    others.retain(|entry| entry.id.starts_with("other:"));
    runtime
        .block_on(both.set_acl("/app/other", others, None))
        .expect("an ACL");

    let directory = tempfile::tempdir().expect("a directory");
    let digest = directory.path().join("digest");
    fs::write(&digest, "app:secret\n").expect("a file");
    let digest = digest.to_str().expect("UTF-8");
    let subtree = format!("{}/app", address(&source));
    let line = [&*subtree, "-y", "--source-digest-file", digest];
    let copy = || run_copy(&destination, directory.path(), &line);
    copy().code(1).says("/app/other");
    destination.run(&["tree", "get", "/app"]).code(1);
    let listed = destination.run(&["tree", "ls", "-r"]);
    listed.code(1).says("may lack descendants");

    runtime
        .block_on(both.set_acl("/app/other", vec![NodeAcl::open()], None))
        .expect("an ACL");
    copy().code(0);
    destination.run(&["tree", "get", "/app"]).code(1);
    destination
        .run(&["tree", "get", "/app", "--digest-file", digest])
        .code(0)
        .out("password");
}

#[test]
fn copy_keeps_data_acls_and_sequence_order_and_can_be_repeated() {
    let (source, destination) = (Broker::with(&[LISTEN]), Broker::with(&[LISTEN]));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let connect = |broker| {
        let builder = Session::builder([address(broker)]).digest("ann", "secret");
        runtime.block_on(builder.connect()).expect("a session")
    };
    let (from, to) = (connect(&source), connect(&destination));
    let create =
        |session: &Session, node| runtime.block_on(session.create(node)).expect("a node").path;
    let item = || NewNode::new("/app/queue/item-").mode(CreateMode::PersistentSequential);
    let private = vec![NodeAcl::new("auth", "", NodeAcl::ALL)];
    create(&from, NewNode::new("/app").null_data());
    create(&from, NewNode::new("/app/private").data("s").acl(private));
    create(
        &from,
        NewNode::new("/app/alive").mode(CreateMode::Ephemeral),
    );
    create(&from, NewNode::new("/app/backup-1700000000"));
    create(&from, NewNode::new("/app/queue"));
    create(&from, NewNode::new("/app/frozen"));
    create(&from, NewNode::new("/app/frozen/child"));
    let read_only = vec![NodeAcl::new("world", "anyone", NodeAcl::READ)];
    runtime
        .block_on(from.set_acl("/app/frozen", read_only, None))
        .expect("an ACL");
    for _ in 0..5 {
        runtime
            .block_on(from.delete(&create(&from, item()), None))
            .expect("a delete");
    }
    assert_eq!(create(&from, item()), "/app/queue/item-0000000005");

    // The highest number is gone, and must not be issued again.
    runtime
        .block_on(from.delete(&create(&from, item()), None))
        .expect("a delete");

    let directory = tempfile::tempdir().expect("a directory");
    let digest = directory.path().join("digest");
    fs::write(&digest, "ann:secret\n").expect("a file");
    let digest = digest.to_str().expect("UTF-8");
    let source_address = address(&source);
    let copy_to = |broker, line: &[&str]| run_copy(broker, directory.path(), line);
    let copy = |more: &[&str]| {
        copy_to(
            &destination,
            &[&[&*source_address, "-o", "json"], more].concat(),
        )
    };
    let counts = |summary: Value| {
        ["created", "updated", "skipped", "failed"].map(|key| summary[key].clone())
    };
    assert_eq!(
        counts(
            copy(&[])
                .code(1)
                .says("source /app/private: not authorized")
                .json()
        ),
        [6, 0, 1, 1]
    );
    copy(&[]).code(2).says("--yes");
    source.run(&["tree", "set", "/app/queue", "new"]).code(0);
    assert_eq!(
        counts(
            copy(&[
                "-y",
                "--digest-file",
                digest,
                "--source-digest-file",
                digest
            ])
            .code(0)
            .json()
        ),
        [1, 1, 1, 0]
    );
    assert_eq!(
        counts(
            copy(&[
                "-y",
                "--digest-file",
                digest,
                "--source-digest-file",
                digest
            ])
            .code(0)
            .json()
        ),
        [0, 0, 1, 0]
    );

    let paths = |broker: &Broker, root| {
        let line = [
            "tree",
            "ls",
            "-r",
            root,
            "-o",
            "json",
            "--digest-file",
            digest,
        ];
        let listing = broker.run(&line).code(0).json();
        Vec::from_iter(
            listing
                .as_array()
                .expect("rows")
                .iter()
                .map(|row| row["path"].clone()),
        )
    };
    let mut expected = paths(&source, "/");
    expected.retain(|path| path != "/app/alive");
    assert_eq!(paths(&destination, "/"), expected);
    for path in expected.iter().filter_map(Value::as_str) {
        let read = |session: &Session| {
            let data = runtime.block_on(session.get(path)).expect("a node").data;
            (data, runtime.block_on(session.acl(path)).expect("an ACL"))
        };
        assert_eq!(read(&to), read(&from), "{path}");
    }
    assert_eq!(create(&to, item()), "/app/queue/item-0000000007");

    let subtree = format!("{source_address}/app/queue");
    copy_to(&destination, &[&subtree, "/", "-y"])
        .code(1)
        .says("--skip-root-data");
    copy_to(&source, &[&subtree, "/app", "-y"])
        .code(2)
        .says("overlap");
    copy_to(&destination, &[&subtree, "/moved/here"]).code(0);
    assert_eq!(
        paths(&destination, "/moved"),
        ["/moved/here", "/moved/here/item-0000000005"]
    );
}
