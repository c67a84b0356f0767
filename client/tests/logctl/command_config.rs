//! `--command-config` with Java's and librdkafka's properties, against a secured broker.

use std::fs;

use crate::broker::Broker;
use crate::ca;
use crate::command_output::CommandOutput;

/// A broker with TLS, PLAIN and SCRAM, a certificate for `admin`, and a password for `ann`.
struct Setup {
    broker: Broker,
    home: tempfile::TempDir,
}

const PASSWORD: &str = r"hunter2\u é";

impl Setup {
    fn start() -> Setup {
        let home = tempfile::tempdir().expect("a directory");
        for line in [
            "ca init pki",
            "ca issue pki --broker 127.0.0.1",
            "ca issue pki --user admin",
        ] {
            ca::run(home.path(), &Vec::from_iter(line.split(' '))).code(0);
        }
        fs::write(home.path().join("users"), format!("ann:{PASSWORD}\n")).expect("a file");
        let file = |name| format!("{}/{name}", home.path().display());
        let broker = Broker::with(&[
            ("tls.cert_file", &file("pki/127.0.0.1/tls.crt")),
            ("tls.key_file", &file("pki/127.0.0.1/tls.key")),
            ("tls.ca_file", &file("pki/ca.crt")),
            ("auth.mechanisms", "PLAIN,SCRAM-SHA-512"),
            ("auth.first_user_file", &file("users")),
            ("auth.super_users", "User:CN=admin;User:ann"),
        ]);
        Setup { broker, home }
    }

    fn list(&self, properties: &str, flags: &[&str]) -> CommandOutput {
        let text = format!(
            "\u{feff}bootstrap.servers = {}\n{properties}",
            self.broker.addr
        );
        fs::write(
            self.home.path().join("client.properties"),
            text.replace('\n', "\r\n"),
        )
        .expect("a file");
        let line = ["topic", "list", "--command-config", "client.properties"];
        let ended = ca::run(self.home.path(), &[&line[..], flags].concat());
        assert!(!ended.err.contains("hunter2"), "{}", ended.err);
        ended
    }

    /// A PEM file as a value with continuation lines.
    fn inline(&self, file: &str) -> String {
        let pem = fs::read_to_string(self.home.path().join(file)).expect("a file");
        pem.trim().replace('\n', " \\\n  ")
    }
}

#[test]
fn javas_and_librdkafkas_properties_log_in() {
    let setup = Setup::start();
    let java = "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=pki/ca.crt\n\
                sasl.jaas.config=org.example.Module required \\\n  username=\"ann\" password=\"hunter2\\\\\\\\u \\u00e9\";\n";
    for mechanism in ["PLAIN", "SCRAM-SHA-512"] {
        let properties = format!("{java}sasl.mechanism={mechanism}\nlinger.ms=5");
        setup
            .list(&properties, &[])
            .code(0)
            .says("ignoring linger.ms");
    }
    let librdkafka = "security.protocol=sasl_ssl\nssl.ca.location=pki/ca.crt\nsasl.mechanisms=PLAIN\nsasl.username=ann\n";
    setup
        .list(&format!("{librdkafka}sasl.password={PASSWORD}"), &[])
        .code(0);
    let wrong = setup.list(&format!("{librdkafka}sasl.password=hunter2"), &[]);
    wrong.code(1).says("wrong user name or password");

    let files = "security.protocol=ssl\nssl.ca.location=pki/ca.crt\nssl.certificate.location=pki/admin/tls.crt\n\
                 ssl.key.location=pki/admin/tls.key";
    setup.list(files, &[]).code(0);
    let [ca, chain, key] =
        ["pki/ca.crt", "pki/admin/tls.crt", "pki/admin/tls.key"].map(|file| setup.inline(file));
    let inline = format!(
        "security.protocol=SSL\nssl.truststore.certificates={ca}\nssl.keystore.certificate.chain={chain}\n\
         ssl.keystore.key={key}\nssl.endpoint.identification.algorithm="
    );
    setup.list(&inline, &[]).code(0).says("always verifies");
    let replaced = "security.protocol=SSL\nssl.truststore.location=missing";
    setup.list(replaced, &["--tls", "pki/admin"]).code(0);
}

#[test]
fn a_security_property_that_cannot_be_applied_is_a_usage_error() {
    let setup = Setup::start();
    let base = "security.protocol=SASL_SSL\nssl.truststore.location=pki/ca.crt\nsasl.mechanism=PLAIN\n\
                sasl.jaas.config=a required username=\"ann\" password=\"hunter2\";";
    for (line, expected) in [
        (
            "security.protocol=TLS",
            "client.properties:6: security.protocol",
        ),
        ("sasl.mechanism=", "GSSAPI"),
        ("sasl.mechanism=OAUTHBEARER", "token.endpoint.url"),
        (
            "sasl.jaas.config=a required password=\"hunter2\"",
            "semicolon",
        ),
        (
            "sasl.jaas.config=a required username=a password=hunter2 tokenauth=true;",
            "tokenauth",
        ),
        (
            r#"sasl.jaas.config=a required username=a password="a"hunter2="b";"#,
            "unescaped quotes",
        ),
        ("ssl.truststore.location=missing", "cannot read"),
        (
            "ssl.key.location=pki/admin/tls.key",
            "certificate is missing",
        ),
        ("ssl.crl.location=revoked.pem", "does not support"),
    ] {
        setup
            .list(&format!("{base}\n{line}"), &[])
            .code(2)
            .says(expected);
    }
}
