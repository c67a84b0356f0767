//! Dynamic configuration stays in force across restarts.

use crate::common::pki::{ADMIN, Pki, connect};
use crate::common::requests::{SET, alter_or_try, ask};
use crate::common::{Broker, PATIENCE, exchange, free_addresses, grpc, until, until_seen};
use crate::secure_cluster::{code, operator, seeds, set};
use logd::config::live::{Applies, SETTINGS};
use logd_proto::api::encode_request;
use logd_proto::message;
use logd_proto::messages::{DescribeConfigsRequest, MetadataRequest, describe_configs_request};
use logd_proto::rpc::admin::admin_client::AdminClient;
use logd_proto::rpc::admin::{DescribeSearchRequest, HealthRequest};
use std::collections::BTreeMap;
use std::path::Path;
use tonic::Code;

const BROKER: i8 = 4;

/// A broker that has a certificate, and whose static settings require nothing.
fn permissive(pki: &Pki, name: &str) -> Vec<(&'static str, String)> {
    let mut settings = pki.closed(&pki.broker(name));
    let more = [
        ("LOGD_TLS__MODE", "optional"),
        ("LOGD_RPC__TLS", "optional"),
        ("LOGD_AUTH__REQUIRED", "false"),
        ("LOGD_AUTH__ACLS", "log"),
        ("RUST_LOG", "info,openraft=off"),
    ];
    settings.extend(more.map(|(name, value)| (name, value.to_owned())));
    settings
}

/// Whether the first plaintext connection to the rpc port is served. The call needs no quorum.
async fn serves_plaintext_rpc(member: &Broker) -> bool {
    until("the rpc port is bound", || {
        std::net::TcpStream::connect(member.rpc).is_ok()
    });
    let call = async {
        let mut client = AdminClient::connect(grpc::endpoint(member.rpc))
            .await
            .ok()?;
        client.describe_search(DescribeSearchRequest {}).await.ok()
    };
    tokio::time::timeout(PATIENCE, call)
        .await
        .expect("a response or a refusal")
        .is_some()
}

async fn effective(admin: &Path, member: &Broker) -> BTreeMap<String, String> {
    let resource = message!(describe_configs_request::DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: "1".into(),
        configuration_keys: None,
    });
    let request = message!(DescribeConfigsRequest {
        resources: vec![resource]
    });
    let response = ask(&mut connect(admin, member.kafka).await, &request, 4).await;
    let configs = response.results[0].configs.iter();
    configs
        .map(|c| {
            (
                c.name.to_string(),
                c.value.as_deref().unwrap_or_default().to_owned(),
            )
        })
        .collect()
}

/// A valid value that differs from `current`.
fn other_value(key: &str, current: &str) -> String {
    let value = match (key, current) {
        ("rpc.tls" | "tls.mode" | "auth.acls", _) => "on",
        ("tls.client_certificates", _) => "required",
        ("auth.mechanisms", _) => "SCRAM-SHA-256",
        ("auth.session_ms", _) => "3600000",
        ("kafka.replica_selector", _) => "leader",
        ("node.feature_level_max", _) => return logd::cluster::BUILD.to_string(),
        ("group.consumer_migration_policy", _) => "upgrade",
        ("kafka.connection_rate_max", _) => "1000",
        ("limits.max_connections", _) => "100",
        ("share.dead_letter_topic_prefix", _) => "failed.",
        ("topics.retention_bytes", _) => "1000000000",
        ("log.level", _) => "info,openraft=off,logd_kafka=debug",
        (_, "true") => "false",
        (_, "false") => "true",
        _ => match current.parse::<i64>() {
            Ok(number) => return (number + 1).to_string(),
            Err(_) => panic!("add a value for {key} to this table"),
        },
    };
    value.to_owned()
}

#[tokio::test]
async fn every_dynamic_setting_survives_a_restart() {
    // After SIGKILL the settings are in the log; after SIGTERM, in a checkpoint.
    for (scope, signal) in [("", "KILL"), ("1", "TERM")] {
        let pki = Pki::new();
        let mut broker = Broker::spawn_with(free_addresses(), "", &permissive(&pki, "kafka-1"));
        broker.wait();
        let admin = pki.user(ADMIN);
        let before = effective(&admin, &broker).await;
        let dynamic = SETTINGS.iter().filter(|row| row.applies == Applies::AtOnce);
        let wanted: Vec<_> = dynamic
            .map(|row| (row.name, other_value(row.key, &before[row.name])))
            .collect();
        let changes: Vec<_> = wanted
            .iter()
            .map(|(name, value)| (*name, SET, Some(value.as_str())))
            .collect();
        let mut socket = connect(&admin, broker.kafka).await;
        assert_eq!(
            alter_or_try(&mut socket, (BROKER, scope), &changes, false).await,
            (0, String::new())
        );

        broker.signal(signal);
        until("the broker exits", || !broker.is_running());
        std::fs::write(pki.log(), "").expect("an empty log");
        broker.respawn();
        assert!(!serves_plaintext_rpc(&broker).await, "rpc.tls");
        broker.wait();
        let after = effective(&admin, &broker).await;
        for (name, value) in &wanted {
            assert_ne!(before[*name], *value, "{name}");
            assert_eq!(after[*name], *value, "{name}");
        }

        // A setting can be described without being in force.
        let request = encode_request(&MetadataRequest::default(), 1, 1, None)
            .expect("a request")
            .to_bytes();
        assert!(
            exchange(&mut broker.connect().await, &request)
                .await
                .is_err(),
            "tls.mode"
        );
        let mut anonymous = connect(&admin.join("ca.crt"), broker.kafka).await;
        assert!(
            exchange(&mut anonymous, &request).await.is_err(),
            "ssl.client.auth"
        );
        until("log.level is in force", || pki.was_said("DEBUG"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_tls_is_enforced_without_a_quorum_unless_the_flag_overrides_it() {
    let (pki, places) = (
        Pki::new(),
        [free_addresses(), free_addresses(), free_addresses()],
    );
    let mut members = [0, 1, 2].map(|n| {
        Broker::spawn_with(
            places[n],
            &seeds(&places),
            &permissive(&pki, &format!("kafka-{n}")),
        )
    });
    members.iter().for_each(Broker::wait);
    let voters = async || members[0].quorum().await.0.len();
    until_seen("all brokers vote", voters, |voters| *voters == 3).await;
    let admin = pki.user(ADMIN);
    for name in ["logd.rpc.tls", "logd.auth.acls"] {
        let change = async || set(&admin, places[0][0], name, "on").await;
        until_seen(name, change, Result::is_ok).await.expect(name);
    }
    for member in &members {
        until_seen(
            "plaintext is refused",
            async || serves_plaintext_rpc(member).await,
            |served| !served,
        )
        .await;
    }
    members[0].signal("TERM");
    until("the broker exits", || !members[0].is_running());
    members[1..].iter_mut().for_each(Broker::kill);

    for member in &mut members {
        member.respawn();
        assert!(!serves_plaintext_rpc(member).await, "alone");
        let response = operator(&admin, member.rpc)
            .await
            .describe_search(DescribeSearchRequest {})
            .await;
        assert_eq!(code(response), Code::Ok);
        member.kill();
    }

    members[0].set_all(&[("--rpc-tls", "optional")]);
    members[0].respawn();
    assert!(serves_plaintext_rpc(&members[0]).await, "the flag, alone");
    // A static `off` would lock this broker out.
    members[1].set_all(&[("LOGD_RPC__TLS", "off")]);
    members[1..].iter_mut().for_each(Broker::respawn);
    for (member, plaintext) in members.iter().zip([true, false, false]) {
        member.wait();
        assert_eq!(serves_plaintext_rpc(member).await, plaintext);
        let response = operator(&pki.user("ann"), member.rpc)
            .await
            .health(HealthRequest {})
            .await;
        assert_eq!(code(response), Code::PermissionDenied);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_override_does_not_weaken_rpc_tls_without_a_quorum() {
    let (pki, places) = (
        Pki::new(),
        [free_addresses(), free_addresses(), free_addresses()],
    );
    let mut members = [0, 1, 2].map(|n| {
        let mut settings = permissive(&pki, &format!("kafka-{n}"));
        settings.push(("LOGD_RPC__TLS", "on".into()));
        Broker::spawn_with(places[n], &seeds(&places), &settings)
    });
    members.iter().for_each(Broker::wait);
    let voters = async || members[0].quorum().await.0.len();
    until_seen("all brokers vote", voters, |voters| *voters == 3).await;
    let admin = pki.user(ADMIN);
    let weaken = async || {
        set(&admin, places[0][0], "logd.rpc.tls", "optional")
            .await
            .err()
    };
    until_seen("the override is set", weaken, Option::is_none).await;
    until_seen(
        "plaintext is served",
        async || serves_plaintext_rpc(&members[0]).await,
        |served| *served,
    )
    .await;

    members.iter_mut().for_each(Broker::kill);
    members[0].respawn();
    assert!(!serves_plaintext_rpc(&members[0]).await);
    members[1..].iter_mut().for_each(Broker::respawn);
    pki.until_said("overrides rpc.tls = on");
}

#[cfg(feature = "s3")]
#[tokio::test]
async fn the_advertised_s3_endpoint_follows_tls_mode_without_a_restart() {
    let (pki, key_file) = (Pki::new(), tempfile::NamedTempFile::new().expect("a file"));
    std::fs::write(&key_file, "a secret of at least thirty-two bytes").expect("written");
    let mut settings = permissive(&pki, "kafka-1");
    settings.extend([
        ("LOGD_TLS__MODE", "off".into()),
        ("LOGD_AUTH__ACLS", "off".into()),
        ("LOGD_S3__LISTEN", crate::common::free_port().to_string()),
        ("LOGD_S3__KEY_FILE", key_file.path().display().to_string()),
    ]);
    let broker = Broker::spawn_with(free_addresses(), "", &settings);
    broker.wait();
    let change = [("logd.tls.mode", SET, Some("optional"))];
    let altered = alter_or_try(&mut broker.connect().await, (BROKER, ""), &change, false).await;
    assert_eq!(altered, (0, String::new()));
    let endpoint = &effective(&pki.user(ADMIN), &broker).await["logd.s3.endpoint"];
    assert!(endpoint.starts_with("https://"), "{endpoint}");
}
