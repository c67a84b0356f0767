//! `logctl` against a broker that requires authentication, on its Kafka port and its gRPC port.

use std::fs;
use std::num::NonZeroU32;
use std::path::Path;
use std::time::Duration;

use logd_client::Tls;
use logd_proto::api::{decode_response, encode_request};
use logd_proto::message;
use logd_proto::messages::AlterUserScramCredentialsRequest;
use logd_proto::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use logd_proto::scram::{Mechanism, SaltedPassword};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::broker::Broker;
use crate::ca::run;

const PASSWORD: &str = "one, two";

/// Sets a user's password, as a super user.
async fn add_user(address: &str, folder: &Path, user: &str) {
    let tls = Tls::read(folder).expect("certificates");
    let timeout = Duration::from_secs(10);
    let stream = tls.connect(address, "kafka", timeout).await;
    let mut stream = stream.expect("a connection");
    let rounds = NonZeroU32::new(4096).expect("more than none");
    let mechanism = Mechanism::Sha512;
    let salted = SaltedPassword::of(mechanism, PASSWORD.as_bytes(), b"salt", rounds);
    let keys = message!(ScramCredentialUpsertion {
        name: user.into(),
        mechanism: mechanism.code(),
        iterations: 4096,
        salt: "salt".into(),
        salted_password: salted.as_bytes().to_vec().into(),
    });
    let request = message!(AlterUserScramCredentialsRequest {
        upsertions: vec![keys]
    });
    let frame = encode_request(&request, 0, 1, None).expect("a request");
    let sent = stream.write_all(&frame.to_bytes()).await;
    sent.expect("it is sent");
    stream.flush().await.expect("all of it");
    let size = stream.read_u32().await.expect("an answer");
    let mut response = vec![0; size as usize];
    stream.read_exact(&mut response).await.expect("all of it");
    let response = decode_response::<AlterUserScramCredentialsRequest>(response.into(), 0);
    let (_, response) = response.expect("an answer");
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
}

#[test]
fn users_and_operators_come_in_by_certificate_and_by_password() {
    let home = tempfile::tempdir().expect("a folder");
    let run = |line: &[&str]| run(home.path(), line);
    run(&["ca", "init", "pki"]).code(0);
    run(&["ca", "issue", "pki", "--broker", "127.0.0.1"]).code(0);
    run(&["ca", "issue", "pki", "--user", "admin"]).code(0);
    let file = |name: &str| home.path().join("pki/127.0.0.1").join(name);
    let file = |name| file(name).to_str().expect("UTF-8").to_owned();
    let broker = Broker::with(&[
        ("tls.cert_file", &file("tls.crt")),
        ("tls.key_file", &file("tls.key")),
        ("tls.ca_file", &file("ca.crt")),
        ("auth.mechanisms", "SCRAM-SHA-512"),
        ("auth.super_users", "User:CN=admin;User:ann"),
    ]);
    let at = ["--brokers", &broker.addr];
    let admin = [&at[..], &["--tls", "pki/admin"]].concat();
    run(&[&admin[..], &["topic", "create", "orders"]].concat()).code(0);
    run(&[&admin[..], &["cluster", "health"]].concat()).code(0);
    run(&[&admin[..], &["doctor"]].concat());

    let trusted = home.path().join("pki/admin");
    let adding = add_user(&broker.addr, &trusted, "ann");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(adding);
    fs::write(home.path().join("password"), format!("{PASSWORD}\n")).expect("a file");
    fs::write(home.path().join("wrong"), "three\n").expect("a file");
    let ann = [&at[..], &["--tls", "pki/ca.crt", "--user", "ann"]].concat();
    let by = |file| [&ann[..], &["--password-file", file]].concat();
    let listed = run(&[&by("password")[..], &["topic", "list"]].concat());
    assert!(listed.code(0).out.contains("orders"));
    let refused = run(&[&by("wrong")[..], &["topic", "list"]].concat());
    refused
        .code(1)
        .says("wrong user name or password for \"ann\" with SCRAM-SHA-512");

    run(&[&at[..], &["topic", "list"]].concat())
        .code(5)
        .says("may expect TLS");
    let anonymous = [&at[..], &["--tls", "pki/ca.crt", "topic", "list"]].concat();
    run(&anonymous).code(5).says("may require SASL");

    let security = |rest: &[&str]| run(&[&admin[..], &["security"], rest].concat());
    security(&["check"]).code(0);
    let everybody = security(&["clients", "--all", "-o", "json"]).code(0).json();
    let everybody = everybody.as_array().expect("a list");
    assert!(everybody.iter().any(|seen| seen["principal"] == "User:ann"));
    assert_eq!(security(&["clients", "-o", "json"]).json(), json!([]));
    // Bob is a user with a certificate and without a permission.
    run(&["ca", "issue", "pki", "--user", "bob"]).code(0);
    let bob = [
        &at[..],
        &["--tls", "pki/bob", "topic", "describe", "orders"],
    ]
    .concat();
    run(&bob).code(1);
    let denied = security(&["denied", "-o", "json"]).code(0).json();
    let allow = denied[0]["allow"].as_str().expect("a command");
    assert_eq!(
        allow,
        "logctl acl allow User:CN=bob --operation describe --topic=orders"
    );
    let allow: Vec<&str> = allow.split(' ').skip(1).collect();
    run(&[&admin[..], &allow].concat()).code(0);
    run(&bob).code(0);
    let acls = |rest: &[&str]| run(&[&admin[..], &["acl"], rest].concat());
    let listed = acls(&["list", "--topic", "orders", "-o", "json"])
        .code(0)
        .json();
    assert_eq!(listed[0]["principal"], "User:CN=bob");
    let left = security(&["denied"]);
    assert!(
        !left
            .code(0)
            .out
            .contains("--operation describe --topic=orders")
    );
    acls(&["delete", "--principal", "User:CN=bob", "--yes"]).code(0);
    assert_eq!(acls(&["list", "-o", "json"]).code(0).json(), json!([]));
}
