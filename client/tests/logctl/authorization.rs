//! ACLs, users and quotas on a secured broker, and what each kind of principal can do with logctl.

use logd_client::{Client, Record, Tls};
use serde_json::{Value, json};

use crate::broker::Broker;
use crate::ca;
use crate::command_output::CommandOutput;

/// A broker with TLS, SCRAM and ACLs, and client certificates for `admin` (a super user) and `ann`.
pub struct SecuredBroker {
    pub broker: Broker,
    pub home: tempfile::TempDir,
}

impl SecuredBroker {
    pub fn start() -> SecuredBroker {
        SecuredBroker::with(&[])
    }

    pub fn with(more: &[(&'static str, &str)]) -> SecuredBroker {
        let home = tempfile::tempdir().expect("a directory");
        for line in [
            "ca init pki",
            "ca issue pki --broker 127.0.0.1",
            "ca issue pki --user admin ann",
        ] {
            ca::run(home.path(), &Vec::from_iter(line.split(' '))).code(0);
        }
        std::fs::write(home.path().join("password"), "secret\n").expect("a file");
        let file = |name| format!("{}/pki/127.0.0.1/{name}", home.path().display());
        let [certificate, key, authority] = ["tls.crt", "tls.key", "ca.crt"].map(file);
        let secured = [
            ("tls.cert_file", certificate.as_str()),
            ("tls.key_file", &key),
            ("tls.ca_file", &authority),
            ("auth.mechanisms", "SCRAM-SHA-512"),
            ("auth.super_users", "User:CN=admin"),
        ];
        let broker = Broker::with(&[&secured, more].concat());
        SecuredBroker { broker, home }
    }

    pub fn run(&self, credentials: &str, line: &str) -> CommandOutput {
        let line = format!(
            "{line} {credentials} -o json --brokers {}",
            self.broker.addr
        );
        ca::run(self.home.path(), &Vec::from_iter(line.split(' ')))
    }

    pub fn admin(&self, line: &str) -> Value {
        self.run(ADMIN, line).code(0).json()
    }
}

pub const ADMIN: &str = "--tls pki/admin";
const CERTIFICATE: &str = "--tls pki/ann";
pub const PASSWORD: &str = "--tls pki/ca.crt --user ann --password-file password";

#[test]
fn describe_and_alter_on_the_cluster_are_enough_for_an_operator() {
    let broker = SecuredBroker::start();
    let denied = broker.run(CERTIFICATE, "cluster health");
    denied.code(5).says("was denied").says("--on-cluster");
    broker.run(CERTIFICATE, "doctor").code(0).says("skipped");
    broker
        .run(CERTIFICATE, "top --once")
        .code(5)
        .says("was denied");
    broker.admin("acl allow User:CN=ann --operation describe,alter --on-cluster");
    for line in [
        "cluster info",
        "node resume 1",
        "partition list",
        "top --once",
    ] {
        broker.run(CERTIFICATE, line).code(0);
    }
    let configs = broker.run(CERTIFICATE, "cluster config describe --node 1");
    configs.code(1).says("CLUSTER_AUTHORIZATION_FAILED");
}

#[test]
fn the_admin_api_rejects_a_password_user_and_names_the_missing_certificate() {
    let broker = SecuredBroker::start();
    let created = broker.admin("user set ann --new-password-file password");
    assert_eq!(created, json!({"user": "ann", "status": "set"}));
    broker.run(PASSWORD, "doctor").code(0);
    let without_acl = broker.run(PASSWORD, "cluster health");
    without_acl.code(5).says("a client certificate is required");
    broker.admin("acl allow User:ann --operation describe,alter --on-cluster");
    for line in ["cluster health", "cluster health --wait healthy"] {
        broker.run(PASSWORD, line).code(5).says("mTLS");
    }
    broker.run(PASSWORD, "doctor").code(0).says("mTLS");
    let deleted = broker.run(ADMIN, "user delete ann nobody").code(1).json();
    assert_eq!(deleted, json!([{"user": "ann", "status": "deleted"}]));
}

#[test]
fn a_transactional_producer_can_be_authorized() {
    let broker = SecuredBroker::start();
    broker.admin("topic create bills");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let tls = Tls::read(broker.home.path().join("pki/ann")).expect("certificates");
        let client = Client::builder([&broker.broker.addr]).tls(tls).build();
        let build = || client.producer().transactional("billing-1").build();
        assert!(build().await.is_err());
        let denied = broker.admin("security denied");
        let command = denied[0]["allow"].as_str().expect("a command");
        assert!(command.ends_with("transactional-id=billing-1"), "{command}");
        broker.admin(command.trim_start_matches("logctl "));
        broker.admin("acl allow User:CN=ann --produce bills --transactional-id billing-*");
        let mut producer = build().await.expect("a producer");
        let transaction = producer.begin().await.expect("a transaction");
        let delivery = transaction.send("bills", Record::value("1")).await;
        delivery.expect("queued").await.expect("acknowledged");
        transaction.commit().await.expect("committed");
    });
    let listed = broker.admin("acl list --transactional-id billing-2");
    assert_eq!(listed[0]["name"], "billing-*");
}

#[test]
fn acls_that_only_cover_a_name_are_deleted_only_on_request() {
    let broker = SecuredBroker::start();
    let allow = broker.admin("acl allow User:ann --consume orders*");
    let delete = "acl delete --topic orders.secret -y";
    for narrower in [
        "--principal User:ann",
        "--exact",
        "--covering --permission deny",
        "--covering --operation all",
        "--covering --host 127.0.0.1",
    ] {
        let deny = broker
            .admin("acl deny User:ann --operation all --topic orders.secret --host 127.0.0.1");
        assert_eq!(broker.admin(&format!("{delete} {narrower}")), deny);
        assert_eq!(broker.admin("acl list"), allow);
    }
    broker.run(ADMIN, delete).code(3).says("--covering");
    assert_eq!(broker.admin(&format!("{delete} --covering")), allow);
    assert_eq!(broker.admin("acl list"), json!([]));
}

#[test]
fn an_acl_that_does_something_else_than_it_seems_is_refused() {
    let broker = SecuredBroker::start();
    for (line, remedy) in [
        ("allow User:\u{a0}ann --consume t", "--verbatim-principal"),
        ("allow User:ann --consume t --subject s", "--read-subject"),
        (
            "deny User:ann --consume t --operation all",
            "without --topic",
        ),
    ] {
        broker
            .run(ADMIN, &format!("acl {line}"))
            .code(2)
            .says(remedy);
    }
    assert_eq!(broker.admin("acl list"), json!([]));
    broker.admin("acl allow User:\u{a0}ann --consume t --verbatim-principal");
}

#[test]
fn tree_acls_and_security_reports_cover_the_zookeeper_port() {
    let broker = SecuredBroker::with(&[("zookeeper.listen", "127.0.0.1:0")]);
    broker.admin("user set ann --new-password-file password");
    broker.admin("acl allow User:ann --operation describe --on-cluster");
    broker.admin("tree set /a 1");
    broker
        .run(PASSWORD, "tree get /a")
        .code(1)
        .says("--tree PATH");
    let denied = broker.admin("security denied");
    let denied = denied
        .as_array()
        .expect("a list")
        .iter()
        .find(|denial| denial["name"] == "tree:/a");
    let command = denied.expect("the denial")["allow"]
        .as_str()
        .expect("a command");
    let allowed = broker.admin(command.trim_start_matches("logctl "));
    broker.run(PASSWORD, "tree get /a").code(0);
    assert_eq!(broker.admin("acl delete --tree /a -y"), allowed);

    let subtree = broker.admin("acl allow User:ann --tree /a");
    broker.run(PASSWORD, "tree set /a/b 1").code(0);
    broker
        .run(PASSWORD, "tree set /ab 1")
        .code(1)
        .says("--tree PATH");
    assert_eq!(broker.admin("acl list --tree /a"), subtree);

    let clients = broker.admin("security clients --all");
    let is_ann =
        |client: &Value| client["client_id"] == "zookeeper" && client["principal"] == "User:ann";
    assert!(
        clients.as_array().expect("a list").iter().any(is_ann),
        "{clients}"
    );
    let checked = broker.admin("security check");
    assert_eq!(checked["ports"][1]["port"], "zookeeper");
    broker.admin("cluster config set logd.auth.required=false");
    let checked = broker.run(ADMIN, "security check").code(6).json();
    assert_eq!(
        checked["ports"][1]["wrong"],
        json!(["authentication is not required"])
    );
}

#[test]
fn quota_set_removes_other_limits_only_on_request() {
    let broker = SecuredBroker::start();
    broker.admin("quota set --of-user ann --consume 2000");
    let merged = broker.admin("quota set --of-user ann --produce 1000");
    assert_eq!(merged["consume_bytes_per_second"], 2000);
    assert_eq!(broker.admin("quota list"), json!([merged]));
    let replaced = broker.run(ADMIN, "quota set --of-user ann --produce 3000 --replace");
    replaced.code(0).says("removed the --consume limit of 2000");
    assert_eq!(broker.admin("quota list"), json!([replaced.json()]));
    assert_eq!(broker.admin("quota delete --of-user ann")["user"], "ann");
}

#[test]
fn quotas_on_requests_mutations_and_connections_are_set_listed_and_enforced() {
    let broker = SecuredBroker::start();
    let address = broker.admin("quota set --of-ip ::ffff:127.0.0.9 --connection-rate 5");
    assert_eq!(address["ip"], "127.0.0.9");
    broker.admin("quota set --of-user CN=admin --request-percentage 250.5");
    let user = broker.admin("quota set --of-user CN=admin --mutation-rate 0.0001 --merge");
    assert_eq!(user["request_percentage"], 250.5);
    assert_eq!(broker.admin("quota list"), json!([address, user]));
    for misuse in [
        "--of-ip 127.0.0.9 --produce 1",
        "--of-ip proxy --connection-rate 1",
        "--of-user ann --connection-rate 1",
        "--of-user ann --mutation-rate NaN",
        "--of-user ann",
    ] {
        broker.run(ADMIN, &format!("quota set {misuse}")).code(2);
    }

    broker.admin("topic create first");
    let refused = broker.run(ADMIN, "topic create second --timeout 10s");
    refused.code(1).says("controller_mutation_rate");
    let replaced = broker.run(
        ADMIN,
        "quota set --of-user CN=admin --produce 1000 --replace",
    );
    replaced.code(0).says("removed the --mutation-rate limit");
    broker.admin("topic create second");
    broker.admin("quota delete --of-ip 127.0.0.9");
    assert_eq!(broker.admin("quota list"), json!([replaced.json()]));
}

#[test]
fn lag_in_seconds_is_unknown_without_read_permission() {
    let broker = SecuredBroker::start();
    broker.admin("topic create orders");
    broker.admin("produce orders -k key --tombstone");
    broker.admin("group seek g --topic orders --to start --execute");
    broker.admin("acl allow User:CN=ann --operation describe --topic orders");
    broker.admin("acl allow User:CN=ann --operation describe --on-group g");
    for line in ["group describe g", "group lag g"] {
        let shown = broker.run(CERTIFICATE, line);
        let group = &shown.code(0).says("Read permission").json()[0];
        assert_eq!(group["lag"], 1);
        assert_eq!(group.get("lag_seconds"), Some(&Value::Null));
        assert!(broker.admin(line)[0]["lag_seconds"].is_u64());
    }
}

#[test]
fn the_lag_of_a_hidden_topic_is_unknown() {
    let broker = SecuredBroker::start();
    broker.admin("topic create orders");
    broker.admin("produce orders -k key --tombstone");
    broker.admin("group seek g --topic orders --to start --execute");
    broker.admin("acl allow User:CN=ann --operation describe --on-group g");
    for (line, code) in [("group describe g", 0), ("group lag g --fail-above 0", 5)] {
        let shown = broker.run(CERTIFICATE, line);
        let group = &shown.code(code).says("Describe permission").json()[0];
        assert_eq!(group.get("lag"), Some(&Value::Null));
    }
    broker.admin("topic delete orders -y");
    let all_deleted = broker.run(ADMIN, "group lag g");
    assert!(
        !all_deleted.err.contains("permission"),
        "{}",
        all_deleted.err
    );
}

/// Each command fails, or shows the visible part; none names the hidden part, or prints an empty list without saying why.
#[test]
fn reports_to_a_partly_authorized_user_do_not_pass_hidden_for_empty() {
    let broker = SecuredBroker::start();
    for name in ["open", "secret"] {
        broker.admin(&format!("topic create {name}"));
        broker.admin(&format!("produce {name} -k key --tombstone"));
        broker.admin(&format!(
            "group seek {name}-readers --topic {name} --to start --execute"
        ));
    }
    for line in [
        "topic list",
        "topic list --sizes",
        "group list",
        "group lag",
    ] {
        broker.run(CERTIFICATE, line).says("may not describe");
    }
    broker.admin("acl allow User:CN=ann --operation describe --topic open --on-group open-readers");
    for line in [
        "topic list",
        "topic describe open",
        "topic offsets open",
        "group list",
        "group lag",
        "group describe open-readers",
    ] {
        let shown = broker.run(CERTIFICATE, line);
        assert!(
            shown.code(0).out.contains("open") && !shown.out.contains("secret"),
            "{line}: {}",
            shown.out
        );
    }
    let sizes = broker.run(CERTIFICATE, "topic list --sizes");
    assert!(
        sizes.out.is_empty() || sizes.json()[0]["size"].is_null(),
        "{}",
        sizes.out
    );
    for line in [
        "topic describe secret",
        "topic offsets secret",
        "consume open -e",
        "group describe secret-readers",
        "group lag secret-readers",
        "acl list",
        "user list",
        "quota list",
        "export",
        "cluster info",
        "cluster health",
        "cluster config describe",
        "cluster rebalance status",
        "node list",
        "partition list",
        "top --once",
        "backup status",
        "mirror status",
        "bucket list",
        "security check",
        "security clients",
        "security denied",
        "security certificates",
        "ca check pki",
    ] {
        let refused = broker.run(CERTIFICATE, line);
        let names_the_cause = ["denied", "AUTHORIZATION_FAILED", "permission"]
            .iter()
            .any(|word| refused.err.contains(word));
        assert!(
            refused.code != Some(0) && names_the_cause,
            "{line}: {}{}",
            refused.out,
            refused.err
        );
    }
}

#[test]
fn an_operation_that_contradicts_a_shorthand_is_refused() {
    let broker = SecuredBroker::start();
    for (line, remedy) in [
        (
            "allow User:ann --operation describe --topic * --group *",
            "--on-group",
        ),
        (
            "allow User:ann --operation read --topic * --transactional-id *",
            "--on-transactional-id",
        ),
        (
            "deny User:ann --operation all --topic t --group g",
            "--on-group",
        ),
    ] {
        broker
            .run(ADMIN, &format!("acl {line}"))
            .code(2)
            .says(remedy);
    }
    assert_eq!(broker.admin("acl list"), json!([]));
    for line in [
        "allow User:ann --operation read,describe",
        "allow User:bob --operation all",
        "deny User:eve --operation read",
    ] {
        let added = broker.admin(&format!("acl {line} --topic t --group g"));
        assert_eq!(
            [&added[0]["resource"], &added[0]["operation"]],
            ["group", "read"]
        );
    }
}

#[test]
fn declared_acls_may_use_kafkas_spellings() {
    let broker = SecuredBroker::start();
    let apply = |permission: &str| {
        let file = format!(
            "[[acls]]\nprincipal = 'User:eve'\npermission = '{permission}'\nresource = 'TRANSACTIONAL_ID'\n\
             operations = ['TwoPhaseCommit']\nnames = ['pay']\npattern_type = 'Prefixed'"
        );
        std::fs::write(broker.home.path().join("acls"), file).expect("a file");
        broker.run(ADMIN, "apply acls --diff")
    };
    let expected = "deny two-phase-commit on transactional-id pay*";
    assert_eq!(
        apply("DENY").code(6).json()["changes"][0]["detail"],
        expected
    );
    apply("denied").code(2).says("expected allow, deny");
}

#[test]
#[ignore = "needs setsid(1); run by `.ci/run shells`"]
fn without_a_terminal_user_set_names_its_own_password_flag() {
    let mut command = std::process::Command::new("setsid");
    command.args(["-w", env!("CARGO_BIN_EXE_logctl"), "user", "set", "ann"]);
    let output = command.arg("-b127.0.0.1:0").output().expect("setsid runs");
    assert!(
        output.stderr.ends_with(b" --new-password-file\n"),
        "{output:?}"
    );
}
