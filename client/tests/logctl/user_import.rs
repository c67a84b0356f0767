//! `logctl user import` against a broker. `.ci/migration` has the tests with Kafka's own files.

use std::fs;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use logd_proto::scram::{Keys, Mechanism, SaltedPassword};

use crate::broker::Broker;

fn listed(user: &str, password: &str, iterations: u32) -> String {
    let rounds = NonZeroU32::new(iterations).expect("not zero");
    let salted = SaltedPassword::of(Mechanism::Sha256, password.as_bytes(), b"salt", rounds);
    let keys = Keys::new(Mechanism::Sha256, &salted, b"salt".to_vec(), iterations);
    let [salt, stored, server] =
        [keys.salt, keys.stored, keys.server].map(|bytes| BASE64.encode(bytes));
    format!(
        "Configs for user-principal '{user}' are SCRAM-SHA-256=salt={salt},stored_key={stored},server_key={server},iterations={iterations}\n"
    )
}

#[test]
fn an_import_is_planned_first_and_replaces_users_only_on_request() {
    let broker = Broker::with(&[
        ("auth.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512"),
        ("auth.required", "false"),
        ("auth.acls", "off"),
    ]);
    let home = tempfile::tempdir().expect("a folder");
    let file = |password: &str| {
        let path = home.path().join(password);
        fs::write(&path, password).expect("a file");
        path.display().to_string()
    };
    let logs_in = |user, password, mechanism| {
        let line = [
            "topic",
            "list",
            "--user",
            user,
            "--password-file",
            &file(password),
            "--mechanism",
            mechanism,
        ];
        broker.run(&line).code == Some(0)
    };
    let import = |input: &str, flags: &[&str], code| {
        let ended = broker.run_with(
            &[&["user", "import", "-", "-o", "json"], flags].concat(),
            input,
        );
        let plan: serde_json::Value = serde_json::from_str(&ended.code(code).out).expect("JSON");
        Vec::from_iter(
            plan["users"]
                .as_array()
                .expect("users")
                .iter()
                .map(|user| user["action"].clone()),
        )
    };
    broker
        .run(&["user", "set", "old", "--new-password-file", &file("local")])
        .code(0);
    let input = listed("new", "imported", 4_096) + &listed("old", "imported", 4_096);

    let garbled = listed("ren?", "imported", 4_096);
    let refused = broker.run_with(&["user", "import", "-", "--execute"], &garbled);
    refused.code(1).says("LC_ALL");
    assert_eq!(import(&garbled, &["--verbatim-names"], 0), ["create"]);
    assert_eq!(import(&input, &["--overwrite"], 0), ["create", "overwrite"]);
    assert_eq!(import(&input, &["--execute"], 0), ["create", "skip"]);
    assert!(
        logs_in("new", "imported", "SCRAM-SHA-256") && logs_in("old", "local", "SCRAM-SHA-512")
    );
    assert_eq!(
        import(&input, &["--execute", "--overwrite"], 0),
        ["none", "overwrite"]
    );
    assert!(
        logs_in("old", "imported", "SCRAM-SHA-256") && !logs_in("old", "local", "SCRAM-SHA-512")
    );

    broker
        .run_with(&["user", "import", "-"], &listed("new", "p", 4_096))
        .says("lacks 1 user of this cluster, including [\"old\"]");

    let invalid = listed("few", "p", 1)
        + &listed("good", "p", 4_096)
        + &listed("short", "p", 4_096).replace("SHA-256", "SHA-512");
    assert_eq!(
        import(&invalid, &["--execute"], 1),
        ["refuse", "create", "refuse"]
    );
    assert_eq!(
        broker
            .run(&["user", "list", "-o", "json"])
            .json()
            .as_array()
            .map(Vec::len),
        Some(3)
    );
}

#[test]
fn an_import_needs_alter_and_only_a_super_user_imports_one() {
    let home = tempfile::tempdir().expect("a folder");
    let run = |line: &str| crate::ca::run(home.path(), &Vec::from_iter(line.split(' ')));
    run("ca init pki").code(0);
    for owner in ["--broker 127.0.0.1", "--user admin", "--user operator"] {
        run(&format!("ca issue pki {owner}")).code(0);
    }
    let file = |name| format!("{}/pki/127.0.0.1/{name}", home.path().display());
    let broker = Broker::with(&[
        ("tls.cert_file", &file("tls.crt")),
        ("tls.key_file", &file("tls.key")),
        ("tls.ca_file", &file("ca.crt")),
        ("auth.super_users", "User:CN=admin;User:root"),
    ]);
    let run_as = |user, line: &str| {
        run(&format!(
            "{line} --brokers {} --tls pki/{user}",
            broker.addr
        ))
    };
    let allow = |operation| {
        run_as(
            "admin",
            &format!("acl allow User:CN=operator --operation {operation} --on-cluster"),
        )
    };
    let import = |user| run_as(user, "user import users --execute");
    fs::write(
        home.path().join("users"),
        listed("app", "p", 4_096) + &listed("root", "p", 4_096),
    )
    .expect("a file");

    allow("describe").code(0);
    import("operator").code(1).says("Alter on the cluster");
    allow("alter").code(0);
    let partial = import("operator");
    assert!(
        partial
            .code(1)
            .says("imported 1 user")
            .out
            .contains("only super users")
    );
    import("admin").code(0).says("imported 1 user");
}
