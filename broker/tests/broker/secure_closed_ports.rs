//! A broker that has lost part of its security configuration, seen from its sockets. The pure decision has the whole table.

use crate::common::pki::{ADMIN, Pki, connect};
use crate::common::requests::{DELETE, SET, alter_or_try};
use crate::common::{Broker, free_addresses, free_port, grpc, until, until_seen};
use crate::secure_cluster::{seeds, set};
use crate::secure_files::is_served;
use logd_proto::rpc::admin::admin_client::AdminClient;
use logd_proto::rpc::admin::{HealthRequest, HealthResponse};

const WITHOUT_TLS: [(&str, &str); 5] = [
    ("LOGD_TLS__CERT_FILE", ""),
    ("LOGD_TLS__KEY_FILE", ""),
    ("LOGD_TLS__CA_FILE", ""),
    ("LOGD_TLS__MODE", "auto"),
    ("LOGD_RPC__TLS", "auto"),
];

/// A running broker that was secured with these dynamic settings, and will have no `[tls]` at its next start.
async fn secured_dynamically(
    pki: &Pki,
    more: &[(&'static str, String)],
    dynamic: &[(&str, &str)],
) -> Broker {
    let mut settings = pki.closed(&pki.broker("kafka-1"));
    let lenient = [
        ("LOGD_TLS__MODE", "optional"),
        ("LOGD_RPC__TLS", "optional"),
        ("LOGD_AUTH__REQUIRED", "false"),
        ("LOGD_NODE__INSECURE", "true"),
    ];
    settings.extend(lenient.map(|(name, value)| (name, value.to_owned())));
    settings.extend_from_slice(more);
    let mut broker = Broker::start_with(&settings);
    for (name, value) in dynamic {
        set(&pki.user(ADMIN), broker.kafka, name, value)
            .await
            .expect(name);
    }
    assert_eq!(config_check(&broker), Ok(()));
    broker.set_all(&WITHOUT_TLS);
    broker
}

fn config_check(broker: &Broker) -> Result<(), String> {
    let output = broker.config_check();
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

async fn health(broker: &Broker) -> HealthResponse {
    let mut client = AdminClient::connect(grpc::endpoint(broker.rpc))
        .await
        .expect("a connection");
    client
        .health(HealthRequest {})
        .await
        .expect("the health")
        .into_inner()
}

#[cfg(all(feature = "console", feature = "registry", feature = "s3"))]
#[tokio::test]
async fn every_port_of_a_broker_that_lost_its_certificates_closes_and_says_why() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    for dynamic in [("logd.auth.required", "true"), ("logd.tls.mode", "on")] {
        let (pki, [zookeeper, registry, s3]) =
            (Pki::new(), [free_port(), free_port(), free_port()]);
        std::fs::write(pki.path("s3.key"), "a secret of at least thirty-two bytes")
            .expect("written");
        let services = [
            ("LOGD_ZOOKEEPER__LISTEN", zookeeper.to_string()),
            ("LOGD_SCHEMA_REGISTRY__LISTEN", registry.to_string()),
            ("LOGD_CONSOLE__ALLOWED_HOSTS", "logd".to_owned()),
            ("LOGD_S3__LISTEN", s3.to_string()),
            (
                "LOGD_S3__KEY_FILE",
                pki.path("s3.key").display().to_string(),
            ),
        ];
        let mut broker = secured_dynamically(&pki, &services, &[dynamic]).await;
        let while_running = config_check(&broker);
        broker.kill_and_restart();

        assert!(!is_served(&mut broker.connect().await).await, "{dynamic:?}");
        for (port, path, status) in [
            (registry, "/subjects", 401),
            (s3, "/", 403),
            (broker.admin, "/console/topics", 303),
        ] {
            let response = crate::common::page(port, path);
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status}")),
                "{dynamic:?}, {path}: {response}"
            );
        }
        let (mut socket, mut response) = (
            tokio::net::TcpStream::connect(zookeeper)
                .await
                .expect("accepted"),
            Vec::new(),
        );
        _ = socket.write_all(b"ruok").await;
        _ = socket.read_to_end(&mut response).await;
        assert_eq!(response, b"", "{dynamic:?}");

        assert!(
            while_running
                .expect_err("a failed check")
                .contains("the port default is closed")
        );
        pki.until_said("the port default is closed");
        let health = health(&broker).await;
        assert!(
            !health.healthy && health.closed_ports[0].reason.contains("tls.c"),
            "{health:?}"
        );
        // Access keys still identify S3 clients.
        let expected = if dynamic.0 == "logd.tls.mode" { 4 } else { 3 };
        assert_eq!(
            (
                health.closed_ports.len(),
                broker.metric("logd_ports_closed")
            ),
            (expected, expected as f64)
        );
    }
}

/// The steps of docs/runbooks.md, "Reopen a closed port".
#[tokio::test]
async fn a_broker_without_its_rpc_certificates_does_not_start_and_its_files_are_the_way_back() {
    let pki = Pki::new();
    let dynamic = [
        ("logd.rpc.tls", "on"),
        ("logd.auth.acls", "on"),
        ("logd.auth.required", "true"),
        ("logd.tls.mode", "on"),
    ];
    let mut broker = secured_dynamically(&pki, &[], &dynamic).await;
    // After SIGTERM the settings are in a checkpoint, and no longer in the WAL.
    broker.terminate();
    broker.respawn();
    until("the broker exits", || !broker.is_running());
    pki.until_said("--rpc-tls off");
    assert!(
        config_check(&broker)
            .expect_err("a failed check")
            .contains("the port rpc is closed")
    );

    let (rescue, file) = (free_port(), pki.path("rescue.toml"));
    let listener = format!(
        "[[kafka.listeners]]\nname = \"rescue\"\naddr = \"{rescue}\"\ntls = \"off\"\nclient_certificates = \"none\"\nmechanisms = []\nrequired = false\n"
    );
    std::fs::write(&file, listener).expect("written");
    broker.set_all(&[
        ("--config", file.to_str().expect("UTF-8")),
        ("--rpc-tls", "off"),
        ("LOGD_AUTH__SUPER_USERS", "User:ANONYMOUS"),
    ]);
    broker.respawn();
    until("the listener accepts", || {
        std::net::TcpStream::connect(rescue).is_ok()
    });
    let mut socket = tokio::net::TcpStream::connect(rescue)
        .await
        .expect("accepted");
    let removals = dynamic.map(|(name, _)| (name, DELETE, None));
    assert_eq!(
        alter_or_try(&mut socket, (4, ""), &removals, false).await,
        (0, String::new())
    );

    std::fs::write(&file, "").expect("written");
    broker.kill_and_restart();
    assert!(is_served(&mut broker.connect().await).await);
    assert!(health(&broker).await.closed_ports.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_one_broker_without_a_login_method_closes_until_the_setting_is_removed() {
    let (pki, places) = (Pki::new(), [free_addresses(), free_addresses()]);
    let mut settings = pki.closed(&pki.broker("kafka-1"));
    settings.extend([
        ("LOGD_RPC__TLS", "off".into()),
        ("LOGD_AUTH__REQUIRED", "false".into()),
    ]);
    let complete = Broker::spawn_with(places[0], &seeds(&places), &settings);
    let lacking = Broker::spawn(places[1], &seeds(&places));
    complete.wait();
    lacking.wait();
    let (mut admin, mut open) = (
        connect(&pki.user(ADMIN), complete.kafka).await,
        lacking.connect().await,
    );
    let require = [("logd.auth.required", SET, Some("true"))];
    let (_, why) = alter_or_try(&mut open, (4, ""), &require, false).await;
    assert!(why.contains("auth.mechanisms"), "{why}");

    assert_eq!(
        alter_or_try(&mut admin, (4, ""), &require, false).await.0,
        0
    );
    until_seen(
        "the open connection ends",
        async || is_served(&mut open).await,
        |served| !served,
    )
    .await;
    assert!(!is_served(&mut lacking.connect().await).await);
    assert_eq!(health(&complete).await.closed_ports.len(), 1);

    let remove = [("logd.auth.required", DELETE, None)];
    assert_eq!(alter_or_try(&mut admin, (4, ""), &remove, false).await.0, 0);
    until_seen(
        "the port opens",
        async || is_served(&mut lacking.connect().await).await,
        |served| *served,
    )
    .await;
    assert_eq!(lacking.metric("logd_ports_closed"), 0.0);
}

#[test]
fn a_missing_or_unreadable_file_of_a_security_setting_stops_the_start() {
    let pki = Pki::new();
    // Unlike a file without permissions, a directory is unreadable for root too.
    for path in [pki.path("missing"), pki.broker("kafka-1")] {
        for name in [
            "LOGD_TLS__CERT_FILE",
            "LOGD_TLS__KEY_FILE",
            "LOGD_TLS__KEY_PASSWORD_FILE",
            "LOGD_TLS__CA_FILE",
            "LOGD_TLS__CA_PASSWORD_FILE",
            "LOGD_TLS__CRL_FILE",
            "LOGD_ADMIN__TOKEN_FILE",
            #[cfg(feature = "s3")]
            "LOGD_S3__KEY_FILE",
            "LOGD_KERBEROS__KEYTAB_FILE",
        ] {
            let mut settings = pki.closed(&pki.path("kafka-1"));
            settings.extend([
                (name, path.display().to_string()),
                ("LOGD_NODE__INSECURE", "true".into()),
            ]);
            let mut broker = Broker::spawn_with(free_addresses(), "", &settings);
            until(&format!("the broker exits for {name}"), || {
                !broker.is_running()
            });
        }
    }
}

#[tokio::test]
async fn a_joining_broker_and_its_seed_both_name_the_refused_certificate() {
    let (pki, other) = (Pki::new(), Pki::new());
    let seed = Broker::start_with(&pki.closed(&pki.broker("kafka-1")));
    let stranger = other.broker("kafka-2");
    std::fs::write(
        stranger.join("ca.crt"),
        pki.authority.pem() + &other.authority.pem(),
    )
    .expect("written");
    let _joining = Broker::spawn_with(
        free_addresses(),
        &seed.rpc.to_string(),
        &other.closed(&stranger),
    );
    other.until_said("it refuses the calling broker's certificate");
    pki.until_said("this broker refuses its certificate");
}
