//! Revocation and rotation with `logctl ca`, against a broker that gets its files only when the test copies them.

use std::fs;
use std::path::PathBuf;

use crate::broker::Broker;
use crate::ca;
use crate::command_output::CommandOutput;

const FILES: [(&str, &str); 4] = [
    ("tls.cert_file", "127.0.0.1/tls.crt"),
    ("tls.key_file", "127.0.0.1/tls.key"),
    ("tls.ca_file", "127.0.0.1/ca.crt"),
    ("tls.crl_file", "ca.crl"),
];

struct Site {
    home: tempfile::TempDir,
    broker: Option<Broker>,
}

impl Site {
    fn new() -> Site {
        let site = Site {
            home: tempfile::tempdir().expect("a directory"),
            broker: None,
        };
        for line in [
            "ca init pki",
            "ca issue pki --broker 127.0.0.1",
            "ca issue pki --user admin ann",
        ] {
            site.run(line).code(0);
        }
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("a file")
    }

    fn run(&self, line: &str) -> CommandOutput {
        ca::run(self.home.path(), &Vec::from_iter(line.split(' ')))
    }

    fn run_as(&self, holder: &str, line: &str) -> CommandOutput {
        self.run(&format!(
            "{line} --tls {holder} --brokers {}",
            self.broker.as_ref().expect("a broker").addr
        ))
    }

    fn admin(&self, line: &str) -> CommandOutput {
        self.run_as("pki/admin", line)
    }

    fn copy_holder(&self, from: &str, to: &str) {
        fs::create_dir_all(self.path(to)).expect("a directory");
        for file in ["ca.crt", "tls.crt", "tls.key"] {
            fs::write(
                self.path(to).join(file),
                self.read(&format!("{from}/{file}")),
            )
            .expect("a file");
        }
    }

    fn copy_to_broker(&self) {
        for (setting, file) in FILES {
            fs::write(self.path(setting), self.read(&format!("pki/{file}"))).expect("a file");
        }
    }

    fn start(&mut self) {
        self.copy_to_broker();
        let paths = FILES.map(|(setting, _)| (setting, self.path(setting).display().to_string()));
        let files = paths
            .iter()
            .map(|(setting, path)| (*setting, path.as_str()));
        self.broker = Some(Broker::with(&Vec::from_iter(
            files.chain([("auth.super_users", "User:CN=admin")]),
        )));
    }

    fn deploy(&self) {
        self.copy_to_broker();
        self.admin("ca check pki --wait --timeout 120s").code(0);
    }
}

/// A check has failed, and its table shows these findings.
fn assert_finds(ended: &CommandOutput, findings: &[&str]) {
    assert!(
        findings
            .iter()
            .all(|finding| ended.code(6).out.contains(finding)),
        "{ended:#?}"
    );
}

#[test]
fn a_revocation_covers_every_certificate_of_the_key() {
    let mut site = Site::new();
    site.copy_holder("pki/ann", "first");
    // Releases up to 0.1.3 kept no record of what they had issued.
    site.run("ca renew pki ann").code(0);
    fs::remove_file(site.path("pki/issued.crt")).expect("removed");
    site.copy_holder("pki/ann", "renewed");
    site.run("ca issue pki --user ann --force").code(0);
    site.start();
    site.run_as("first", "topic list").code(0);

    site.run("ca revoke pki nobody").code(3);
    site.run("ca revoke pki ann --superseded").code(0);
    assert_finds(&site.admin("ca check pki"), &["lacks revocations"]);
    site.deploy();
    for holder in ["first", "renewed"] {
        site.run_as(holder, "topic list").code(1).says("is revoked");
    }
    site.run_as("pki/ann", "topic list").code(0);

    site.admin("ca revoke pki 127.0.0.1")
        .code(2)
        .says("broker 1 uses the certificate")
        .says("--yes");
    site.run("ca issue pki --broker spare").code(0);
    site.admin("ca revoke pki spare ann").code(0);
    let before = site.read("pki/ann/tls.crt");
    site.run("ca renew pki ann").code(1).says("revoked");
    site.run("ca renew pki").code(0).says("skipped");
    assert_eq!(site.read("pki/ann/tls.crt"), before);
    assert_eq!(
        site.run("ca show pki -o json").json()[3]["status"],
        "revoked"
    );
    assert_finds(&site.admin("ca check pki"), &["has been renewed"]);
}

#[test]
fn a_replaced_key_keeps_its_names_and_fails_the_check_until_the_broker_has_its_successor() {
    let mut site = Site::new();
    let names = |site: &Site| site.run("ca show pki -o json").json()[1]["names"].to_string();
    site.run("ca issue pki --broker 127.0.0.1 --name localhost --force")
        .code(0);
    site.start();
    site.run("ca issue pki --broker 127.0.0.1 --force")
        .code(0)
        .says("--superseded");
    assert!(names(&site).contains("localhost"));
    assert_finds(&site.admin("ca check pki"), &["its key has been replaced"]);
    site.deploy();
    site.admin("ca check pki")
        .code(0)
        .says("a replaced key of 127.0.0.1 is still valid");
    site.run("ca issue pki --broker 127.0.0.1 --name other --force")
        .code(0)
        .says("no longer valid for localhost");
}

#[test]
fn a_revocation_by_name_warns_if_the_records_may_be_incomplete() {
    let site = Site::new();
    assert!(
        !site
            .run("ca revoke pki ann")
            .code(0)
            .err
            .contains("no record")
    );
    fs::remove_file(site.path("pki/issued.crt")).expect("removed");
    site.run("ca revoke pki admin")
        .code(0)
        .says("--certificate");
}

#[test]
fn each_step_of_a_rotation_waits_for_the_broker_and_its_clients() {
    let mut site = Site::new();
    site.start();
    site.admin("ca rotate pki finish")
        .code(1)
        .says("rotate pki start");
    site.admin("ca rotate pki start").code(0);
    site.admin("ca rotate pki start").code(0);
    assert_eq!(site.read("pki/ann/ca.crt").matches("BEGIN").count(), 2);
    assert_finds(&site.admin("ca rotate pki switch"), &["does not trust"]);
    site.deploy();

    site.copy_holder("pki/ann", "old");
    site.run_as("old", "topic list").code(0);
    site.admin("ca rotate pki switch").code(0);
    assert_ne!(site.read("pki/ann/tls.key"), site.read("old/tls.key"));
    assert_finds(
        &site.admin("ca rotate pki finish"),
        &["its certificate is not from", "CN=ann still uses"],
    );
    site.run_as("pki/ann", "topic list").code(0);
    site.deploy();

    site.admin("ca rotate pki finish").code(0);
    assert_finds(&site.admin("ca check pki"), &["still trusts"]);
    site.deploy();
    site.run_as("old", "topic list").code(1);
    site.run_as("pki/ann", "topic list").code(0);
    let loaded = site.admin("security certificates -o json").code(0).json();
    assert_eq!(
        [&loaded[0]["role"], &loaded[1]["role"], &loaded[2]["role"]],
        ["broker", "trusted", "crl"]
    );
    assert_eq!(loaded[0]["issuer_key_id"], loaded[1]["key_id"]);
}

#[test]
fn a_renewal_keeps_the_other_cas_that_a_holder_trusts() {
    let site = Site::new();
    site.run("ca init other").code(0);
    let other = site.read("other/ca.crt");
    fs::write(
        site.path("pki/ann/ca.crt"),
        other.clone() + &site.read("pki/ca.crt"),
    )
    .expect("a file");
    site.run("ca renew pki --authority").code(0);
    assert_eq!(
        site.read("pki/ann/ca.crt"),
        site.read("pki/ca.crt") + &other
    );
    let [own, other] = ["pki", "other"]
        .map(|pki| site.run(&format!("ca show {pki} -o json")).json()[0]["name"].clone());
    assert_ne!(own, other);

    site.run("ca issue other --user bob").code(0);
    site.copy_holder("other/bob", "pki/bob");
    site.run("ca revoke pki bob").code(1).says("another CA");
    fs::remove_file(site.path("pki/ca.key")).expect("removed");
    site.run("ca init pki").code(1).says("existing CA");
}
