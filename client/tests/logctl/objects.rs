//! `logctl bucket`, `object`, `user key` and `acl --bucket` on one broker.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::broker::Broker;
use crate::command_output::{CommandOutput, DEADLINE};

pub const MIB: usize = 1 << 20;

/// A broker with an S3 port and the bucket `data`, and a working directory for `logctl`.
pub struct Store {
    broker: Broker,
    pub folder: tempfile::TempDir,
    /// The S3 port's `host:port`.
    pub address: String,
}

/// Keeps the developer's own AWS settings away from a test.
pub fn without_aws_variables(command: &mut Command) -> &mut Command {
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| name.as_encoded_bytes().starts_with(b"AWS_")) {
        command.env_remove(name);
    }
    command
}

/// Bytes in which a shifted or repeated range shows.
pub fn content(length: usize) -> Vec<u8> {
    let words = (0..length.div_ceil(4) as u32).map(u32::to_le_bytes);
    let mut bytes = words.collect::<Vec<_>>().into_flattened();
    bytes.truncate(length);
    bytes
}

pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

impl Store {
    pub fn start() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[(&'static str, &str)]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let key_file = folder.path().join("s3.key");
        fs::write(&key_file, "k".repeat(32)).expect("a file");
        let s3 = [
            ("s3.listen", "127.0.0.1:0"),
            ("s3.key_file", key_file.to_str().expect("UTF-8")),
        ];
        let broker = Broker::with(&[&s3, settings].concat());
        let bound = broker.node.as_ref().expect("a running broker").bound();
        let address = bound.s3.as_ref().expect("an S3 port").address.to_string();
        let store = Self {
            broker,
            folder,
            address,
        };
        let create = ["bucket", "create", "data", "--if-not-exists"];
        until("the bucket exists", || store.run(&create).code == Some(0));
        store
    }

    fn command(&self, line: &[&str]) -> Command {
        let mut command = self.broker.command(line);
        without_aws_variables(&mut command).current_dir(self.folder.path());
        command
    }

    pub fn run(&self, line: &[&str]) -> CommandOutput {
        self.run_in(&[], line)
    }

    fn run_in(&self, environment: &[(&str, &str)], line: &[&str]) -> CommandOutput {
        let child = self.command(line).envs(environment.to_vec()).spawn();
        CommandOutput::wait(child.expect("logctl runs"), line)
    }

    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.folder.path().join(name), bytes).expect("a file");
    }

    pub fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.folder.path().join(name)).expect("a file")
    }

    /// Stores an object without `logctl`. The path is percent-encoded, and is also the content.
    fn put_raw(&self, path: &str) {
        let mut socket = TcpStream::connect(&self.address).expect("the S3 port");
        let head = format!(
            "Host: s3\r\nConnection: close\r\nContent-Length: {}",
            path.len()
        );
        write!(socket, "PUT /data/{path} HTTP/1.1\r\n{head}\r\n\r\n{path}").expect("it is sent");
        let answer = std::io::read_to_string(socket).expect("an answer");
        assert!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
    }

    pub fn keys(&self, arguments: &[&str]) -> Vec<Value> {
        let listing = self.run(&[&["object", "ls", "-o", "json"], arguments].concat());
        let rows = listing.code(0).json();
        let rows = rows.as_array().expect("rows").iter();
        rows.map(|row| row["key"].clone()).collect()
    }

    fn bucket(&self) -> Value {
        let described = self.run(&["bucket", "describe", "data", "-o", "json"]);
        described.code(0).json()
    }
}

#[test]
fn a_cluster_without_the_listener_says_what_to_set() {
    let (broker, line) = (Broker::start(), ["object", "ls", "data"]);
    let child = without_aws_variables(&mut broker.command(&line)).spawn();
    let listed = CommandOutput::wait(child.expect("logctl runs"), &line);
    listed.code(1).says("set s3.listen");
}

#[test]
fn buckets_are_created_limited_and_deleted() {
    let store = Store::start();
    let bucket = |line: &[&str]| store.run(&[&["bucket"], line].concat());
    bucket(&["create", "data"]).code(1).says("--if-not-exists");
    bucket(&["create", "Data"]).code(2).says("lowercase");
    bucket(&["describe", "none"]).code(3).says("bucket list");
    bucket(&["create", "small", "--max-size", "1MiB"]).code(0);

    store.write("file", content(2 * MIB));
    let put = ["object", "put", "file", "s3://small"];
    store.run(&put).code(1).says("bucket alter small");
    let altered = bucket(&["alter", "small", "--max-size", "4MiB", "-o", "json"]);
    assert_eq!(altered.code(0).json()["max_size_bytes"], 4 * MIB);
    store.run(&put).code(0).says("s3://small/file");
    let listed = bucket(&["list"]);
    let row = listed.code(0).out.lines().nth(2).expect("a second bucket");
    let cells: Vec<_> = row.split_whitespace().take(9).collect();
    assert_eq!(cells.join(" "), "small 1 2.00 MiB 0 B 4.00 MiB 50%");
    let altered = bucket(&["alter", "small", "--max-size", "none", "-o", "json"]);
    assert_eq!(altered.code(0).json()["max_size_bytes"], Value::Null);

    let refused = bucket(&["delete", "small"]);
    refused.code(1).says("1 object (2.00 MiB)").says("--force");
    bucket(&["delete", "small", "--force"])
        .code(2)
        .says("--yes");
    let deleted = bucket(&["delete", "small", "--force", "--yes", "-o", "json"]);
    let expected = json!([{"name": "small", "deleted_objects": 1}]);
    assert_eq!(deleted.code(0).json(), expected);
    bucket(&["delete", "none", "data"]).code(1);
    assert_eq!(bucket(&["list", "-o", "json"]).code(0).json(), json!([]));
}

#[test]
fn objects_come_back_as_they_were_stored() {
    let store = Store::start();
    for (size, suffix) in [(0, ""), (1000, ""), (5 * MIB, "-1"), (5 * MIB + 1, "-2")] {
        store.write("in", content(size));
        let line = ["object", "put", "in", "data/k", "--part-size", "5MiB"];
        let put = store.run(&[&line[..], &["-o", "json"]].concat());
        let put = put.code(0).json();
        assert_eq!(put["size_bytes"], size);
        assert_eq!(&put["etag"].as_str().expect("an ETag")[32..], suffix);
        let got = store.run(&["object", "get", "s3://data/k", "out", "-o", "json"]);
        assert_eq!(got.code(0).json(), put);
        assert!(!got.err.contains("warning"), "the ETag is checked: {got:?}");
        assert!(store.read("out") == content(size), "{size} bytes");
    }
    let line = ["object", "put", "-", "data/a b+ü%2e?#"];
    let mut child = store.command(&line).spawn().expect("logctl runs");
    let stdin = child.stdin.as_mut().expect("a pipe");
    stdin.write_all(b"\x1b[2J").expect("it is read");
    CommandOutput::wait(child, &line).code(0);
    let got = store.run(&["object", "get", line[3]]);
    got.code(0).out("\x1b[2J").err("");
    assert_eq!(store.keys(&["data"]), ["a b+ü%2e?#", "k"]);

    let object = |line: &[&str]| store.run(&[&["object"], line].concat());
    object(&["get", "data/none"]).code(3).says("NoSuchKey");
    object(&["get", "none/k"]).code(3).says("bucket create");
    object(&["put", "none", "data/k"]).code(3).says("none");
    object(&["put", ".", "data/k"]).code(2).says("directory");
    object(&["put", "-", "data/"]).code(2).says("add a key");
}

#[test]
fn prefixes_are_listed_and_deleted() {
    let store = Store::start();
    let object = |line: &[&str]| store.run(&[&["object"], line].concat());
    for path in ["logs", "logs-old/1", "logs/1", "logs/a/2", "z"] {
        store.put_raw(path);
    }
    assert_eq!(store.keys(&["data"]), ["logs", "logs-old/", "logs/", "z"]);
    assert_eq!(store.keys(&["data/logs/"]), ["logs/1", "logs/a/"]);
    assert_eq!(store.keys(&["data/logs/", "-r"]), ["logs/1", "logs/a/2"]);
    object(&["rm", "data/logs/a"]).code(3).says("-r");
    object(&["rm", "data"]).code(2);
    object(&["rm", "-r", "data/logs"]).code(2).says("--yes");
    let removed = object(&["rm", "-ry", "data/logs"]);
    removed.code(0).says("2 objects");
    object(&["rm", "-ry", "data/logs"]).code(3);
    object(&["rm", "data/none", "data/z"]).code(1);
    assert_eq!(store.keys(&["data", "-r"]), ["logs", "logs-old/1"]);
}

#[test]
fn listings_and_deletes_continue_after_a_page() {
    let store = Store::start();
    std::thread::scope(|scope| {
        for thread in 0..13 {
            let store = &store;
            scope.spawn(move || (0..77).for_each(|n| store.put_raw(&format!("{thread}/{n}"))));
        }
    });
    assert_eq!(store.keys(&["data", "-r"]).len(), 1001);
    let removed = store.run(&["object", "rm", "-ry", "data", "-o", "json"]);
    assert_eq!(removed.code(0).json()[0]["deleted_objects"], 1001);
    assert_eq!(store.bucket()["objects"], 0);
}

#[test]
fn a_key_addresses_no_other_object_and_no_other_file() {
    let store = Store::start();
    let object = |line: &[&str]| store.run(&[&["object"], line].concat());
    for path in ["b", "a/../b", "a/%1B%5B2J%0D", "a/%3C%26%3E%20", "link"] {
        store.put_raw(path);
    }
    let listed = object(&["ls", "-r", "data"]);
    assert!(listed.code(0).out.contains(r"a/\u{1b}[2J\r"), "{listed:?}");
    store.write("outside", "precious");
    object(&["get", "data/a/../b"]).code(2).out("");
    object(&["put", "outside", "data/a/../b"]).code(2);

    let directory = store.folder.path().join("downloads");
    fs::create_dir(&directory).expect("a directory");
    symlink("../outside", directory.join("link")).expect("a link");
    object(&["get", "data/link", "downloads"]).code(0);
    assert_eq!(store.read("downloads/link"), b"link");
    assert_eq!(store.read("outside"), b"precious");
    object(&["get", "data/a/\x1b[2J\r", "downloads"]).code(2);

    object(&["rm", "data/a/../b"]).code(0);
    object(&["rm", "-ry", "data/a"]).code(0).says("2 objects");
    assert_eq!(store.keys(&["data", "-r"]), ["b", "link"]);
}

#[test]
fn an_interrupted_upload_is_aborted() {
    let store = Store::start();
    let line = ["object", "put", "-", "data/k", "--part-size", "5MiB"];
    let mut child = store.command(&line).spawn().expect("logctl runs");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(&content(5 * MIB)).expect("it is read");
    until("a part arrives", || store.bucket()["upload_bytes"] != 0);
    kill_process(Pid::from_child(&child), Signal::INT).expect("a process");
    CommandOutput::wait(child, &line)
        .code(130)
        .says("interrupted");
    until("it is aborted", || store.bucket()["upload_bytes"] == 0);
    assert_eq!(store.bucket()["objects"], 0);
}

#[test]
fn an_access_key_comes_from_flags_variables_or_the_profile_until_it_is_deleted() {
    let store = Store::start();
    let created = store.run(&["user", "key", "create", "ann", "-o", "json"]);
    let created = created.code(0).json();
    let text = |name: &str| created[name].as_str().expect("a string");
    let (id, secret) = (text("access_key_id"), text("secret_access_key"));
    let listed = store.run(&["user", "key", "list", "ann"]);
    assert!(listed.code(0).out.contains(id) && !listed.out.contains(secret));

    let ls = ["object", "ls", "data"];
    let right = [("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", secret)];
    let wrong = [right[0], ("AWS_SECRET_ACCESS_KEY", "wrong")];
    store.run_in(&right, &ls).code(0);
    store.run_in(&right[..1], &ls).code(2).says("together");
    let refused = store.run_in(&wrong, &ls);
    refused.code(1).says("SignatureDoesNotMatch");
    store.write("secret", secret);
    let flags = ["--access-key-id", id, "--secret-key-file", "secret"];
    store.run_in(&wrong, &[&ls[..], &flags].concat()).code(0);

    fs::create_dir(store.folder.path().join("logctl")).expect("a directory");
    let endpoints = format!("s3.endpoints = ['http://{}']", store.address);
    let key = format!("s3.access_key_id = '{id}'\ns3.secret_key_file = '../secret'");
    store.write("logctl/profiles", format!("[p]\n{endpoints}\n{key}"));
    let profile = [("XDG_CONFIG_HOME", "."), ("LOGCTL_PROFILE", "p")];
    store.run_in(&profile, &ls).code(0);

    store.run(&["user", "key", "delete", id]).code(0);
    store.run(&["user", "key", "delete", id]).code(3);
    let refused = store.run_in(&profile, &ls);
    refused.code(1).says("InvalidAccessKeyId");
}

#[test]
fn bucket_acls_are_added_and_found_by_name() {
    let store = Store::with(&[("auth.acls", "log")]);
    let acl = |line: &str| {
        let line = format!("acl {line} -o json");
        let rules = store.run(&Vec::from_iter(line.split(' '))).code(0).json();
        let rules = rules.as_array().expect("rules").iter();
        let text = |rule: &Value| format!("{} {}", rule["operation"], rule["name"]);
        let mut rules = Vec::from_iter(rules.map(|rule| text(rule).replace('"', "")));
        rules.sort();
        rules
    };
    let usual = ["read bucket:data", "write bucket:data"];
    assert_eq!(acl("allow User:a --bucket data"), usual);
    assert_eq!(acl("deny User:b --bucket da*"), ["all bucket:da*"]);
    acl("allow User:c --bucket other --operation create --consume *");
    assert_eq!(acl("list --bucket data --exact"), usual);
    assert_eq!(
        acl("list --bucket data")[..],
        ["all bucket:da*", usual[0], usual[1]]
    );
}
