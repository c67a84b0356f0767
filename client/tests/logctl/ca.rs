//! `logctl ca`, and mutual TLS with the certificates that it issues.

#![allow(
    deprecated,
    reason = "rustls would rather have a provider that brings a large C library"
)]

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use logd_proto::pem;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::command_output::CommandOutput;
use crate::fake_broker;

/// Runs a command in `folder`, which is also its home directory.
pub fn run(folder: &Path, line: &[&str]) -> CommandOutput {
    CommandOutput::wait(spawn(folder, line), line)
}

fn spawn(folder: &Path, line: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_logctl"));
    command.current_dir(folder).args(line);
    command.env("HOME", folder).env_remove("XDG_CONFIG_HOME");
    command.stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect("logctl runs")
}

/// A fake broker that uses the certificates in `folder`, and requires a client certificate from the
/// same CA.
fn broker(folder: &Path) -> String {
    let file = |name| fs::read(folder.join(name)).expect("a file");
    let certificates = |name| pem::certificates(&file(name)).expect("certificates");
    let provider = Arc::new(ring::default_provider());
    let mut trusted = RootCertStore::empty();
    trusted.add_parsable_certificates(certificates("ca.crt"));
    let verifier =
        WebPkiClientVerifier::builder_with_provider(trusted.into(), Arc::clone(&provider));
    let config = ServerConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions();
    let config = config.expect("versions");
    let config = config.with_client_cert_verifier(verifier.build().expect("a verifier"));
    let key = pem::private_key(&file("tls.key")).expect("a key");
    let config = config.with_single_cert(certificates("tls.crt"), key);
    fake_broker::secure(Arc::new(config.expect("a pair")))
}

#[test]
fn a_broker_and_a_user_authenticate_each_other_by_certificate() {
    let folder = tempfile::tempdir().expect("a folder");
    let run = |line: &[&str]| run(folder.path(), line);
    run(&["ca", "init", "pki"]).code(0);
    run(&["ca", "issue", "pki", "--broker", "127.0.0.1", "kafka-2"]).code(0);
    run(&["ca", "issue", "pki", "--user", "admin"]).code(0);
    let address = broker(&folder.path().join("pki/127.0.0.1"));
    let list = ["topic", "list", "--brokers", &address];

    let by_certificate = run(&[&list[..], &["--tls", "pki/admin"]].concat());
    assert!(by_certificate.code(0).out.contains("topic-000000"));

    let settings = folder.path().join(".config/logctl");
    fs::create_dir_all(&settings).expect("a folder");
    let profile = format!("[here]\nbrokers = ['{address}']\ntls = '~/pki/admin'\n");
    fs::write(settings.join("profiles"), profile).expect("a file");
    run(&["topic", "list", "--profile", "here"]).code(0);
    run(&["topic", "list", "--profile", "there"])
        .code(2)
        .says("available profiles: here");

    run(&list).code(1).says("expects TLS").says("--tls");
    let without = run(&[&list[..], &["--tls", "pki/ca.crt"]].concat());
    without.code(1).says("requires a client certificate");
    let other = broker(&folder.path().join("pki/kafka-2"));
    let other = ["topic", "list", "--brokers", &other, "--tls", "pki/admin"];
    run(&other).code(1).says("names kafka-2, not 127.0.0.1");
}

#[test]
fn keys_stay_and_certificates_are_renewed() {
    let folder = tempfile::tempdir().expect("a folder");
    let run = |line: &[&str]| run(folder.path(), line);
    let file = |name: &str| fs::read_to_string(folder.path().join(name)).expect("a file");
    run(&["ca", "show", "pki"]).code(3).says("logctl ca init");
    run(&["ca", "init", "pki"]).code(0);
    run(&["ca", "init", "pki"]).code(1).says("--force");
    let name = ["--name", "*.kafka.internal", "--days", "10"];
    run(&[&["ca", "issue", "pki", "--broker", "kafka-1"][..], &name].concat()).code(0);
    run(&["ca", "issue", "pki", "--user", "ann"]).code(0);
    run(&["ca", "issue", "pki", "--user", "ann"])
        .code(1)
        .says("ann/tls.key");
    run(&["ca", "issue", "pki", "--user", "a/b"])
        .code(2)
        .says("'/'");
    run(&["ca", "issue", "pki"]).code(2);
    // The global `--user` option does not issue a certificate for that user.
    run(&["--user", "eve", "ca", "issue", "pki", "--broker", "kafka-2"]).code(0);
    assert!(!folder.path().join("pki/eve").exists());

    let (key, certificate) = (file("pki/kafka-1/tls.key"), file("pki/kafka-1/tls.crt"));
    let shown = run(&["ca", "show", "pki", "-o", "json"]);
    let shown = shown.code(0).json();
    let of = |at: usize| (shown[at]["name"].as_str(), shown[at]["kind"].as_str());
    assert_eq!(of(0).1, Some("authority"));
    assert_eq!(of(1), (Some("ann"), Some("user")));
    assert_eq!(of(2), (Some("kafka-1"), Some("broker")));
    assert_eq!(shown[2]["names"][1], "*.kafka.internal");
    assert_eq!(shown[2]["days_left"], 10);

    run(&["ca", "renew", "pki", "kafka-1"]).code(0);
    assert_eq!(file("pki/kafka-1/tls.key"), key);
    assert_ne!(file("pki/kafka-1/tls.crt"), certificate);
    let shown = run(&["ca", "show", "pki", "-o", "json"]).code(0).json();
    assert_eq!(shown[2]["names"][1], "*.kafka.internal");
    assert_eq!(shown[2]["days_left"], 365);
}

#[test]
fn an_authority_is_renewed_and_what_it_issued_before_stays_good() {
    let folder = tempfile::tempdir().expect("a folder");
    let run = |line: &[&str]| run(folder.path(), line);
    run(&["ca", "init", "pki", "--days", "20"]).code(0);
    run(&["ca", "issue", "pki", "--broker", "127.0.0.1"]).code(0);
    run(&["ca", "issue", "pki", "--user", "admin"]).code(0);
    // The broker still has the old certificates, and the user the new ones.
    let address = broker(&folder.path().join("pki/127.0.0.1"));
    run(&["ca", "renew", "pki", "--authority"]).code(0);
    let shown = run(&["ca", "show", "pki", "-o", "json"]).code(0).json();
    assert_eq!(shown[0]["days_left"], 3650);
    let list = ["topic", "list", "--brokers", &address, "--tls", "pki/admin"];
    run(&list).code(0);
}

#[test]
fn a_certificate_expires_with_its_own_authority() {
    let folder = tempfile::tempdir().expect("a folder");
    let run = |line: &str| run(folder.path(), &Vec::from_iter(line.split(' ')));
    let read = |name: &str| fs::read(folder.path().join(name)).expect("a file");
    for (pki, days) in [("short", 5), ("long", 900)] {
        run(&format!("ca init {pki} --days {days}")).code(0);
        run(&format!("ca issue {pki} --broker 127.0.0.1 --days 90")).code(0);
    }
    let both =
        logd_client::Tls::new(&[read("short/ca.crt"), read("long/ca.crt")].concat()).expect("CAs");
    let [short, long] = ["short", "long"].map(|pki| {
        let chain = pem::certificates(&read(&format!("{pki}/127.0.0.1/tls.crt"))).expect("a chain");
        both.chain_expiration(&chain).expect("a time")
    });
    assert_eq!((long - short + 43_200) / 86_400, 85);
}

#[test]
fn an_authority_finds_its_certificate_in_a_bundle_and_keeps_the_others() {
    let folder = tempfile::tempdir().expect("a folder");
    let run = |line: &str| run(folder.path(), &Vec::from_iter(line.split(' ')));
    let read = |name: &str| fs::read(folder.path().join(name)).expect("a file");
    run("ca init old --days 5").code(0);
    run("ca init new").code(0);
    let (old, new) = (read("old/ca.crt"), read("new/ca.crt"));
    fs::write(folder.path().join("new/ca.crt"), &old).expect("a file");
    run("ca issue new --user ann")
        .code(1)
        .says("belongs to ca.key");

    let bundle = [&old[..], &new].concat();
    fs::write(folder.path().join("new/ca.crt"), &bundle).expect("a file");
    let issued = run("ca issue new --user ann -o json").code(0).json();
    let chain = pem::certificates(&read("new/ann/tls.crt")).expect("a chain");
    // It would expire with the old CA, if it named that one's key.
    let expiration = logd_client::Tls::new(&bundle)
        .expect("CAs")
        .chain_expiration(&chain);
    assert_eq!(
        expiration.map(|at| at * 1_000),
        issued[0]["valid_until_ms"].as_i64()
    );

    run("ca renew new --authority").code(0);
    assert_eq!(run("ca show new -o json").json()[0]["days_left"], 3650);
    let renewed = read("new/ca.crt");
    assert!(renewed.starts_with(&old) && renewed != bundle);
    assert_eq!(pem::certificates(&renewed).expect("CAs").len(), 2);
}

#[test]
fn written_certificates_are_reported_as_json() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = |line: &[&str]| run(folder.path(), &[&["ca", "-o", "json"], line].concat());
    assert_eq!(ca(&["init", "pki"]).code(0).json()[0]["kind"], "authority");
    let issued = ca(&["issue", "pki", "--user", "ann"]).code(0).json();
    assert_eq!(issued[0]["file"], "pki/ann/tls.crt");
    let partly = ca(&["issue", "pki", "--user", "ann", "bob"]).code(1).json();
    assert_eq!(partly[0]["name"], "bob");
    let renewed = ca(&["renew", "pki", "--authority"]).code(0).json();
    assert_eq!(renewed, ca(&["show", "pki"]).json());
}

#[test]
fn concurrent_commands_keep_each_others_certificates_and_revocations() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = |line: &[&str]| run(folder.path(), &[&["ca"], line].concat());
    let users: Vec<String> = (0..12).map(|number| format!("user-{number}")).collect();
    let for_all_at_once = |command: &[&str]| {
        std::thread::scope(|scope| {
            for user in &users {
                scope.spawn(move || {
                    ca(&[command, &[user.as_str()]].concat()).code(0);
                });
            }
        });
    };
    ca(&["init", "pki"]).code(0);

    for_all_at_once(&["issue", "pki", "--user"]);
    let issued = fs::read(folder.path().join("pki/issued.crt")).expect("a file");
    assert_eq!(pem::certificates(&issued).expect("PEM").len(), users.len());

    for_all_at_once(&["revoke", "pki"]);
    for user in &users {
        ca(&["renew", "pki", user])
            .code(1)
            .says("its key is revoked");
    }
}

#[test]
fn a_change_waits_for_the_lock_and_a_listing_does_not() {
    let folder = tempfile::tempdir().expect("a folder");
    run(folder.path(), &["ca", "init", "pki"]).code(0);
    let lock = fs::File::open(folder.path().join("pki")).expect("the directory");
    lock.lock().expect("the lock");

    let mut issue = spawn(folder.path(), &["ca", "issue", "pki", "--user", "ann"]);
    let mut notes = BufReader::new(issue.stderr.take().expect("a pipe")).lines();
    let first = notes.next().expect("a note").expect("text");
    assert!(first.contains("waiting for another"), "{first}");
    run(folder.path(), &["ca", "show", "pki"]).code(0);
    assert!(!folder.path().join("pki/ann").exists());

    lock.unlock().expect("the lock is released");
    assert!(issue.wait().expect("logctl ends").success());
    assert!(folder.path().join("pki/ann/tls.crt").exists());
}
