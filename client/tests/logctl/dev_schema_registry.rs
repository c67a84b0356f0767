//! `logctl dev up --schema-registry`, and the registry of a secured cluster.

use std::fs;

use crate::cluster::Cluster;
use crate::command_output::CommandOutput;
use crate::dev_s3::{exported, run};
use crate::objects::until;

#[test]
fn a_secured_registry_takes_the_kafka_login_checks_acls_and_survives_a_broker() {
    let cluster = Cluster::new();
    for (name, text) in [("a.avsc", "\"string\""), ("password", "correct: horse")] {
        fs::write(cluster.folder.path().join(name), text).expect("a file");
    }
    let certificate = exported(&cluster.up(&["--schema-registry", "--secure"]));
    let admin = |line: &str| run(&cluster, &certificate, &format!("{line} --timeout 2m"));
    admin("schema register orders-value a.avsc").code(0);
    let checked = admin("security check -o json").code(0).json();
    let ports = checked["ports"].as_array().expect("ports").iter();
    let ports = Vec::from_iter(ports.filter(|port| port["port"] == "schema_registry"));
    assert_eq!(ports.len(), 3, "{checked}");

    admin("user set ann --new-password-file password").code(0);
    let ca = format!("{}/ca.crt", certificate["LOGCTL_TLS"]);
    let ann = |line: &str| {
        admin(&format!(
            "{line} --tls {ca} --user ann --password-file password"
        ))
    };
    CommandOutput::poll_for("[]", || ann("schema list -o json"));
    until("a broker that knows the user denies the subject", || {
        ann("schema show orders-value")
            .err
            .contains("an ACL is missing")
    });
    let allow = "acl allow User:ann --operation read --subject=orders-value";
    CommandOutput::poll_for(allow, || admin("security denied"));
    admin(allow).code(0);
    CommandOutput::poll_for("string", || ann("schema show orders-value"));
    ann("schema register payments-value a.avsc").code(1);
    admin("acl allow User:ann --subject pay* --operation read,write --consume *").code(0);
    CommandOutput::poll_for("payments-value", || {
        ann("schema register payments-value a.avsc")
    });
    let acls = admin("acl list --subject payments-value -o json")
        .code(0)
        .json();
    let names = acls
        .as_array()
        .expect("ACLs")
        .iter()
        .map(|acl| acl["name"].clone());
    assert_eq!(Vec::from_iter(names), ["subject:pay*", "subject:pay*"]);

    // A URL from the command line gets neither the password nor the certificate.
    let address = ports[0]["address"].as_str().expect("an address");
    let by_url =
        format!("schema list --schema-registry https://{address} --schema-registry-tls {ca}");
    ann(&by_url).code(1).says("401");
    admin(&by_url).code(1).says("401");

    cluster.dev(&["kill", "1"]).code(0);
    admin("schema register returns-value a.avsc").code(0);
    admin("schema show orders-value")
        .code(0)
        .out("\"string\"\n");
}

#[test]
fn another_registrys_topic_is_adopted_only_on_request() {
    let cluster = Cluster::new();
    let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
    let value = r#"{"subject":"a","version":1,"id":41,"schema":"\"int\"","deleted":false}"#;
    fs::write(
        cluster.folder.path().join("records"),
        format!("{key}|{value}\n"),
    )
    .expect("a file");
    let environment = exported(&cluster.up(&["-n", "1"]));
    let logctl = |line: &str| run(&cluster, &environment, &format!("{line} --timeout 2m"));
    logctl("topic create _schemas -p 1 -c cleanup.policy=compact").code(0);
    logctl("produce _schemas -K | --file records").code(0);
    cluster
        .up(&["--schema-registry"])
        .code(1)
        .says("without schema registry ports");
    cluster.dev(&["down"]).code(0);
    cluster.up(&["--schema-registry"]).code(0);

    assert!(
        logctl("schema adopt")
            .code(6)
            .says("--force")
            .out
            .contains("writable")
    );
    logctl("schema adopt --execute").code(1).says("--force");
    logctl("schema adopt --force")
        .code(0)
        .says("nothing was changed");
    logctl("schema list").code(1).says("logctl schema adopt");
    let report = logctl("schema adopt --force --execute -o json")
        .code(0)
        .json();
    assert!(
        report["adopted"] == true && report["highest_id"] == 41,
        "{report}"
    );
    logctl("schema adopt --execute").code(0).says("already");

    cluster.dev(&["down"]).code(0);
    let up = cluster.up(&["-o", "json"]).code(0).json();
    let url = up["schema_registry"]
        .as_str()
        .expect("the cluster keeps its port");
    logctl(&format!("schema show --id 41 --schema-registry {url}"))
        .code(0)
        .out("\"int\"\n");
}
