//! `logctl apply` and `logctl export`, and `resources.file` on a secured broker.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use logd_proto::api::served::Request;
use logd_proto::messages::create_acls_response::AclCreationResult;
use logd_proto::messages::{CreateAclsResponse, DescribeAclsResponse};
use logd_proto::{ErrorCode, message};
use serde_json::{Value, json};

use crate::authorization::{ADMIN, PASSWORD, SecuredBroker};
use crate::broker::Broker;
use crate::ca;
use crate::command_output::CommandOutput;
use crate::stub::{Stub, StubAction};

const FILE: &str = r#"
[[topics]]
name = "orders"
partitions = 2
config = { retention.ms = "1d", cleanup.policy = "delete, compact", min.cleanable.dirty.ratio = 1 }

[[users]]
name = "ann"
password_file = "password"

[[acls]]
principal = "User:ann"
operations = ["all"]
resource = "cluster"

[[acls]]
principal = "User:ann"
operations = ["all"]
resource = "topic"
names = ["o*"]

[[quotas]]
user = "ann"
produce = "1MiB"
"#;

/// Each change as `ACTION KIND NAME`.
fn changes(ended: &CommandOutput) -> Vec<String> {
    let report = ended.json();
    let changes = report["changes"].as_array().expect("changes").iter();
    let words = |change: &Value| {
        let word = |key| change[key].as_str().expect("a string");
        ["action", "kind", "name"].map(word).join(" ")
    };
    changes.map(words).collect()
}

fn write(broker: &SecuredBroker, name: &str, text: &str) {
    fs::write(broker.home.path().join(name), text).expect("a file");
}

#[test]
fn a_file_is_applied_once_and_then_only_its_differences() {
    let broker = SecuredBroker::start();
    write(
        &broker,
        "r.toml",
        &format!("\u{feff}{}", FILE.replace('\n', "\r\n")),
    );
    let created = [
        "create topic orders",
        "create acl User:ann",
        "create acl User:ann",
        "create quota user=ann",
        "create user ann",
    ];
    assert_eq!(
        changes(broker.run(ADMIN, "apply r.toml --diff").code(6)),
        created
    );
    assert_eq!(changes(broker.run(ADMIN, "apply r.toml").code(0)), created);
    let unchanged = json!({"applied": true, "changes": []});
    assert_eq!(broker.admin("apply r.toml --prune --yes"), unchanged);

    let exported = broker.admin("export --overrides-only");
    let exported = exported["toml"].as_str().expect("a file");
    assert!(exported.contains("86400000") && !exported.contains("secret"));
    write(&broker, "exported.toml", exported);
    assert_eq!(broker.admin("apply exported.toml --prune --yes"), unchanged);

    write(&broker, "password", "rotated\r\n");
    write(
        &broker,
        "r.toml",
        &FILE.replace("= 2", "= 3").replace("1d", "2d"),
    );
    let updated = [
        "update topic orders",
        "update topic-config orders",
        "update user ann",
    ];
    assert_eq!(changes(broker.run(ADMIN, "apply r.toml").code(0)), updated);
    broker.run(PASSWORD, "apply r.toml --diff").code(0);
}

#[test]
fn pruning_needs_confirmation_and_spares_the_caller() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("first.toml");
    let bob = "[[users]]\nname = 'bob'\npassword_file = 'password'";
    fs::write(&file, format!("{FILE}{bob}")).expect("a file");
    fs::write(directory.path().join("password"), "secret").expect("a file");
    let broker = SecuredBroker::with(&[("resources.file", file.to_str().expect("UTF-8"))]);

    write(
        &broker,
        "r.toml",
        "topics = []\nusers = []\nacls = []\nquotas = []",
    );
    assert!(changes(broker.run(PASSWORD, "apply r.toml").code(0)).is_empty());
    broker
        .run(PASSWORD, "apply r.toml --prune")
        .code(2)
        .says("--yes");
    let pruned = broker.run(PASSWORD, "apply r.toml --prune --yes");
    let deleted = [
        "delete topic orders",
        "delete user bob",
        "delete quota user=ann",
    ];
    assert_eq!(changes(pruned.code(0).says("logged in as it")), deleted);
    broker.run(PASSWORD, "apply r.toml --prune --diff").code(0);
}

#[test]
fn an_invalid_file_changes_nothing() {
    let broker = Broker::start();
    let apply = |entry: &str| {
        let file = format!("[[topics]]\nname = 'good'\n[[topics]]\n{entry}");
        broker.run_with(&["apply", "-"], &file)
    };
    apply("name = 'a'\npartition = 1")
        .code(2)
        .says("line 5: unknown field `partition`");
    apply("name = 'a'\nreplication_factor = 3")
        .code(1)
        .says("line 3: topic \"a\"");
    apply("name = 'a'\nconfig.retention.ms = 'soon'")
        .code(1)
        .says("line 3")
        .says("soon");
    apply("name = 'a'\n[[users]]\nname = 'eve'")
        .code(1)
        .says("line 5: user \"eve\"");
    broker.run(&["export"]).code(0).out("");
    broker.run(&["apply", "missing.toml"]).code(3);
}

#[test]
fn without_scram_a_password_is_rewritten_but_is_no_difference() {
    let broker = Broker::start();
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("r.toml");
    fs::write(&file, "users = [{ name = 'ann', password_env = 'ANN' }]").expect("a file");
    let apply = |flags: &[&str]| {
        let line = [
            &["apply", file.to_str().expect("UTF-8"), "-o", "json"],
            flags,
        ]
        .concat();
        let child = broker.command(&line).env("ANN", "secret").spawn();
        CommandOutput::wait(child.expect("logctl runs"), &line)
    };
    assert_eq!(changes(apply(&[]).code(0)), ["create user ann"]);
    let diff = apply(&["--diff"]);
    assert_eq!(changes(diff.code(0).says("SCRAM")), ["rewrite user ann"]);
}

#[test]
fn an_export_keeps_every_acl_and_tells_the_default_quota_from_a_user_named_like_it() {
    let broker = SecuredBroker::start();
    let file = r"
        acls = [
            { principal = 'User:a', operations = ['create-tokens', 'describe-tokens'], resource = 'user', names = ['b'] },
            { principal = 'User:a', operations = ['two-phase-commit'], resource = 'transactional-id', names = ['t'], host = '10.0.0.0/8' },
        ]
        quotas = [{ user = '*', consume = 5000 }, { user = '\*', consume = 1024 }]";
    write(&broker, "r.toml", file);
    let created = changes(broker.run(ADMIN, "apply r.toml").code(0));
    assert_eq!(created.len(), 5, "{created:?}");
    let exported = broker.admin("export");
    assert_eq!(exported["warnings"], json!([]));
    write(
        &broker,
        "exported.toml",
        exported["toml"].as_str().expect("a file"),
    );

    write(&broker, "empty.toml", "acls = []\nquotas = []");
    broker.admin("apply empty.toml --prune --yes");
    assert_eq!(broker.admin("quota list"), json!([]));
    assert_eq!(
        changes(broker.run(ADMIN, "apply exported.toml").code(0)),
        created
    );
    broker.run(ADMIN, "apply r.toml --prune --diff").code(0);
}

/// A file that allows one user to read `count` topics.
fn many_acls(count: usize) -> String {
    let names = Vec::from_iter((0..count).map(|number| format!("'t{number}'")));
    let entry = "principal = 'User:a', operations = ['read'], resource = 'topic'";
    format!("acls = [{{ {entry}, names = [{}] }}]\n", names.join(","))
}

#[test]
fn a_failed_piece_is_reported_between_the_made_and_the_unattempted_ones() {
    let requests = AtomicUsize::new(0);
    let broker = Stub::start(move |request, _| match request {
        Request::DescribeAcls(_) => StubAction::Respond(DescribeAclsResponse::default().into()),
        Request::CreateAcls(request) => {
            let code = match requests.fetch_add(1, Ordering::SeqCst) {
                0 => ErrorCode::None,
                _ => ErrorCode::PolicyViolation,
            };
            let result = message!(AclCreationResult {
                error_code: code.code()
            });
            let results = vec![result; request.creations.len()];
            StubAction::Respond(message!(CreateAclsResponse { results }).into())
        }
        _ => StubAction::Default,
    });
    let home = tempfile::tempdir().expect("a directory");
    fs::write(home.path().join("r.toml"), many_acls(2_500)).expect("a file");
    let line = format!(
        "apply r.toml -o json --timeout 2m --brokers {}",
        broker.address
    );
    let ended = ca::run(home.path(), &Vec::from_iter(line.split(' ')));
    let counts = "1000 changes made, 1000 failed and 500 not attempted";
    let report = ended.code(1).says(counts).says("POLICY_VIOLATION").json();
    let length = |key: &str| report[key].as_array().map_or(0, Vec::len);
    assert_eq!(
        ["changes", "failed", "not_attempted"].map(length),
        [1_000, 1_000, 500]
    );
}

#[test]
fn many_acls_are_created_and_pruned_in_pieces() {
    let broker = SecuredBroker::start();
    write(&broker, "r.toml", &many_acls(2_500));
    assert_eq!(
        changes(broker.run(ADMIN, "apply r.toml").code(0)).len(),
        2_500
    );
    broker.run(ADMIN, "apply r.toml --diff").code(0);
    write(&broker, "r.toml", "acls = []");
    broker.admin("apply r.toml --prune --yes");
    assert_eq!(broker.admin("acl list"), json!([]));
}

#[test]
fn a_file_beyond_a_limit_changes_nothing() {
    let broker = SecuredBroker::start();
    let file = many_acls(logd_proto::limits::ACLS_MAX + 1) + "[[topics]]\nname = 'first'";
    write(&broker, "r.toml", &file);
    let ended = broker.run(ADMIN, "apply r.toml");
    ended.code(1).says("the limit on ACLs per cluster is 50000");
    broker.run(ADMIN, "topic describe first").code(3);
}
