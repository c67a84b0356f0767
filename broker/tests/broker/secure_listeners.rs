//! Kafka listeners with their own certificate and CA, and PKCS#12 files on every port.

use crate::common::pki::{Pki, tls};
use crate::common::{PATIENCE, until_seen};
use crate::secure_files::is_served;
use logd::config::start::{Config, RawConfig};
use logd::node::{Node, check_certificates};
use logd_client::Tls;
use logd_proto::pem;
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PASSWORD: &str = "correct horse";

fn read(folder: &Path, name: &str) -> Vec<u8> {
    fs::read(folder.join(name)).expect("a file")
}

/// A keystore with the folder's certificate and key, which is also a truststore with its CA.
fn keystore(folder: &Path) -> Vec<u8> {
    let certificate = |name| {
        let all = pem::certificates(&read(folder, name)).expect("PEM");
        Certificate::from_der(&all[0]).expect("a certificate")
    };
    let key = pem::private_key(&read(folder, "tls.key")).expect("PEM");
    let key = PrivateKey::from_der(key.secret_der()).expect("a key");
    let entry = PrivateKeyChain::new("id", key, [certificate("tls.crt")]);
    let mut store = KeyStore::new();
    store.add_entry("own", KeyStoreEntry::PrivateKeyChain(entry));
    store.add_entry("ca", KeyStoreEntry::Certificate(certificate("ca.crt")));
    let writer = store.writer(PASSWORD);
    let written = writer.encryption_iterations(1).mac_iterations(1).write();
    written.expect("a keystore")
}

/// Three CAs, and the files of a broker in the folder of the first.
struct Deployment {
    private: Pki,
    public: Pki,
    partner: Pki,
}

impl Deployment {
    fn new() -> Self {
        let all = Self {
            private: Pki::new(),
            public: Pki::new(),
            partner: Pki::new(),
        };
        all.write("inner.p12", keystore(&all.private.broker("inner")));
        all.write("outer.p12", keystore(&all.public.broker("outer")));
        all.write("partner.p12", keystore(&all.public.broker("for-partner")));
        all.write("partner.crt", all.partner.authority.pem());
        all.write("password", format!("\u{feff}{PASSWORD}\r\n"));
        all
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.private.path(name), contents).expect("written");
    }

    /// `outside` has its own certificate, and `partner` its own CA as well.
    fn config(&self, more_for_outside: &str) -> Config {
        let home = self.private.path("");
        let home = home.display();
        let text = format!(
            r#"
            node.data_dir = "{home}data"
            rpc.addr = "127.0.0.1:0"
            admin = {{ addr = "127.0.0.1:0", tls = true }}
            zookeeper.listen = "127.0.0.1:0"
            [tls]
            cert_file = "{home}inner.p12"
            key_password_file = "{home}password"
            ca_file = "{home}inner.p12"
            ca_password_file = "{home}password"
            [[kafka.listeners]]
            name = "inside"
            addr = "127.0.0.1:0"
            [[kafka.listeners]]
            name = "partner"
            addr = "127.0.0.1:0"
            cert_file = "{home}partner.p12"
            key_password_file = "{home}password"
            ca_file = "{home}partner.crt"
            [[kafka.listeners]]
            name = "outside"
            addr = "127.0.0.1:0"
            cert_file = "{home}outer.p12"
            key_password_file = "{home}password"
            {more_for_outside}
            "#
        );
        Config::try_from(toml::from_str::<RawConfig>(&text).expect("TOML")).expect("settings")
    }

    /// A client that trusts all brokers, so that only its own certificate decides.
    fn client(&self, folder: &Path) -> Tls {
        let trusted = self.private.authority.pem() + &self.public.authority.pem();
        let tls = Tls::new(trusted.as_bytes()).expect("CAs");
        let tls = tls.keystore(&keystore(folder), Some(PASSWORD));
        tls.expect("a keystore")
    }

    /// The node, and the addresses of `inside`, `partner` and `outside`.
    async fn start(&self) -> (Node, [SocketAddr; 3]) {
        let node = Node::start(self.config("")).await.expect("it starts");
        let addresses = [0, 1, 2].map(|at| node.bound().kafka[at].address);
        (node, addresses)
    }
}

async fn is_let_in(client: &Tls, to: SocketAddr) -> bool {
    match client.connect(&to.to_string(), "kafka", PATIENCE).await {
        Ok(mut stream) => is_served(&mut stream).await,
        Err(_) => false,
    }
}

async fn speaks_http_2(client: &Tls, to: SocketAddr) -> bool {
    let Ok(mut stream) = client.connect(&to.to_string(), "h2", PATIENCE).await else {
        return false;
    };
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    stream.write_all(preface).await.is_ok()
        && stream.flush().await.is_ok()
        && stream.read_u8().await.is_ok()
}

/// Whether a port presents the certificate in this folder.
async fn presents(to: SocketAddr, protocol: &str, folder: &Path) -> bool {
    let connected = tls(folder)
        .connect(&to.to_string(), protocol, PATIENCE)
        .await;
    let expected = pem::certificates(&read(folder, "tls.crt")).expect("PEM");
    connected.is_ok_and(|stream| {
        let chain = stream.get_ref().1.peer_certificates();
        chain.is_some_and(|chain| chain[0] == expected[0])
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn each_port_presents_its_certificate_and_trusts_only_its_ca() {
    let all = Deployment::new();
    let (node, [inside, partner, outside]) = all.start().await;
    let bound = node.bound();
    let zookeeper = bound.zookeeper.as_ref().expect("a listener").address;
    for (address, protocol, folder) in [
        (inside, "kafka", all.private.path("inner")),
        (partner, "kafka", all.public.path("for-partner")),
        (outside, "kafka", all.public.path("outer")),
        (bound.rpc, "h2", all.private.path("inner")),
        (bound.admin, "http/1.1", all.private.path("inner")),
        (zookeeper, "zookeeper", all.private.path("inner")),
    ] {
        assert!(presents(address, protocol, &folder).await, "{folder:?}");
    }

    // All three certificates match rpc.peers. Each client offers the session of one port to the next.
    for (pki, expected) in [
        (&all.private, [true, false, true, false, true]),
        (&all.partner, [false, true, false, true, false]),
        (&all.public, [false; 5]),
    ] {
        let client = all.client(&pki.broker("client"));
        let admitted = [
            is_let_in(&client, inside).await,
            is_let_in(&client, partner).await,
            is_let_in(&client, outside).await,
            is_let_in(&client, partner).await,
            speaks_http_2(&client, bound.rpc).await,
        ];
        assert_eq!(admitted, expected);
    }
    node.stop(PATIENCE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listeners_files_are_reloaded_and_a_truncated_keystore_keeps_the_certificate_but_not_the_ca()
 {
    let all = Deployment::new();
    let (node, [inside, partner, outside]) = all.start().await;
    let (successor, renewed) = (Pki::new(), all.public.broker("renewed"));
    let (old, new) = (all.partner.user("ann"), successor.user("ann"));
    let (old, new) = (all.client(&old), all.client(&new));
    assert!(is_let_in(&old, partner).await);

    all.write("partner.p12", &keystore(&renewed)[..500]);
    all.write("partner.crt", successor.authority.pem());
    all.write("outer.p12", keystore(&renewed));
    let look =
        async || presents(outside, "kafka", &renewed).await && is_let_in(&new, partner).await;
    until_seen("the files are reloaded", look, |seen| *seen).await;

    assert!(!is_let_in(&old, partner).await);
    assert!(presents(partner, "kafka", &all.public.path("for-partner")).await);
    assert!(presents(inside, "kafka", &all.private.path("inner")).await);
    node.stop(PATIENCE).await;
}

#[test]
fn config_check_reads_each_listeners_files() {
    let all = Deployment::new();
    assert_eq!(check_certificates(&all.config("")), Ok(Vec::new()));

    let warnings = check_certificates(&all.config(r#"advertise = "example.org:9093""#));
    let warnings = warnings.expect("only a warning");
    let expected = r#"listener "outside" advertises example.org, but"#;
    assert!(
        matches!(&warnings[..], [only] if only.contains(expected)),
        "{warnings:?}"
    );

    let mut config = all.config("");
    let files = config.kafka.listeners[2].tls.as_mut().expect("own files");
    files.key_password = Some(logd_crypto::Password::Inline(logd_crypto::Secret::new(
        "hunter2",
    )));
    let error = check_certificates(&config).expect_err("a wrong password");
    assert_eq!(error.path, all.private.path("outer.p12"));
    assert!(error.why.contains("password is wrong"), "{error}");
    assert!(error.why.contains("outside.key_password_file"), "{error}");
    assert!(!format!("{error} {config:?}").contains("hunter2"));
}
