//! Certificates that other brokers would refuse: in `config check`, at the start, and on reload.

use crate::common::pki::{ADMIN, Pki, about, connect};
use crate::common::{Broker, free_addresses, until};
use crate::secure_cluster::{closed, seeds};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, IsCa, SanType, date_time_ymd};
use std::fs;
use std::process::Command;

type Change = fn(&mut CertificateParams);

fn dns(name: &str) -> SanType {
    SanType::DnsName(name.try_into().expect("a name"))
}

/// Settings for a broker whose certificate is valid except for `change`.
fn settings(pki: &Pki, change: Change) -> Vec<(&'static str, String)> {
    let mut params = about(
        "b",
        &[
            SanType::IpAddress([127, 0, 0, 1].into()),
            dns("b.kafka.test"),
        ],
    );
    change(&mut params);
    let mut settings = pki.closed(&pki.sign("b", &params));
    settings.push(("LOGD_RPC__PEERS", "dns:*.kafka.test".into()));
    settings.push(("LOGD_RPC__ADVERTISE", "127.0.0.1:0".into()));
    settings.push((
        "LOGD_NODE__DATA_DIR",
        pki.path("data").display().to_string(),
    ));
    settings
}

/// Whether `config check` passes, and its output.
fn config_check(settings: &[(&str, String)], flags: &[&str]) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_logd"));
    command
        .args(["config", "check"])
        .args(flags)
        .envs(settings.iter().cloned());
    let output = command.output().expect("logd runs");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

#[test]
fn a_defect_stops_a_broker_with_peers_and_is_a_warning_for_a_lone_one() {
    let defects: [(Change, &str); 7] = [
        (
            |p| p.extended_key_usages = vec![ServerAuth],
            "lacks clientAuth",
        ),
        (
            |p| p.extended_key_usages = vec![ClientAuth],
            "lacks serverAuth",
        ),
        (
            |p| p.not_after = date_time_ymd(2001, 1, 1),
            "it has expired",
        ),
        (
            |p| p.is_ca = IsCa::Ca(BasicConstraints::Unconstrained),
            "end-entity",
        ),
        (
            |p| p.subject_alt_names[0] = dns("localhost"),
            "not valid for 127.0.0.1",
        ),
        (
            |p| p.subject_alt_names[1] = dns("b.eu.kafka.test"),
            "dns:*.eu.kafka.test",
        ),
        (
            |p| p.subject_alt_names[1] = dns("b.other.test"),
            "dns:b.other.test",
        ),
    ];
    for (change, message) in defects {
        let (pki, places) = (
            Pki::new(),
            [free_addresses(), free_addresses(), free_addresses()],
        );
        let (settings, seeds) = (settings(&pki, change), seeds(&places));
        for (flags, passes) in [
            (&[][..], true),
            (&["--seed", &seeds], false),
            (&["--seed", &seeds, "--rpc-tls", "optional"], true),
        ] {
            let (passed, output) = config_check(&settings, flags);
            assert!(
                passed == passes && output.contains(message),
                "{flags:?}, {message}: {output}"
            );
        }
        let mut member = Broker::spawn_with(places[0], &seeds, &settings);
        until("the broker exits", || !member.is_running());
        pki.until_said(message);

        fs::write(pki.log(), "").expect("an empty log");
        let lone = Broker::spawn_with(places[0], "", &settings);
        lone.wait();
        pki.until_said(message);
    }
}

#[test]
fn config_check_passes_settings_that_may_work() {
    let (pki, seeds) = (
        Pki::new(),
        seeds(&[free_addresses(), free_addresses(), free_addresses()]),
    );
    let output = |settings: &[_]| {
        let (passed, output) = config_check(settings, &["--seed", &seeds]);
        assert!(passed, "{output}");
        output
    };
    let mut settings = settings(&pki, |_| {});
    assert!(!output(&settings).contains("certificate"));
    settings.push((
        "LOGD_RPC__PEERS",
        "dns:c.kafka.test,dns:d.kafka.test".into(),
    ));
    assert!(output(&settings).contains("none of its names"));
    fs::write(pki.path("b/ca.crt"), Pki::new().authority.pem()).expect("written");
    assert!(output(&settings).contains("no CA in tls.ca_file"));
    fs::remove_file(pki.path("b/tls.key")).expect("removed");
    assert!(output(&settings).contains("was not checked"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_keeps_the_certificate_that_peers_accept() {
    let (pki, places) = (
        Pki::new(),
        [free_addresses(), free_addresses(), free_addresses()],
    );
    let members = closed(&pki, &places).await;
    let peer = format!(":{}", members[1].rpc.port());
    until("the membership file lists a peer", || {
        members[0].membership_file().contains(&peer)
    });
    let presented = async || {
        let socket = connect(&pki.user(ADMIN), members[0].kafka).await;
        socket
            .get_ref()
            .1
            .peer_certificates()
            .expect("a certificate")
            .to_vec()
    };
    let before = presented().await;
    let identity = SanType::URI("logd://broker/kafka-1".try_into().expect("a name"));
    let mut params = about(
        "kafka-1",
        &[SanType::IpAddress([127, 0, 0, 1].into()), identity],
    );
    params.extended_key_usages = vec![ServerAuth];
    pki.sign("kafka-1", &params);
    pki.until_said("lacks clientAuth");
    let two_cas = pki.authority.pem() + &Pki::new().authority.pem();
    fs::write(pki.path("kafka-1/ca.crt"), two_cas).expect("written");
    pki.until_said("a new tls.ca_file is in use");
    assert_eq!(presented().await, before);

    pki.broker("kafka-1");
    pki.until_said("a new certificate is in use");
    fs::write(pki.path("kafka-1/ca.crt"), Pki::new().authority.pem()).expect("written");
    // The warning, not the refusal: the removed CA is no longer trusted.
    pki.until_said("in tls.cert_file: no CA in tls.ca_file");
}

#[test]
fn broker_and_client_report_pem_sections_that_they_cannot_use() {
    let pki = Pki::new();
    let (settings, ca) = (settings(&pki, |_| {}), pki.authority.pem());
    let file = pki.path("b/ca.crt");
    fs::write(&file, format!("{}{ca}", ca.trim_end())).expect("written");
    let (passed, output) = config_check(&settings, &[]);
    assert!(!passed && output.contains("ca.crt: line "), "{output}");
    let error = logd_client::Tls::read(&file)
        .expect_err("joined lines")
        .to_string();
    assert!(error.contains("ca.crt: line "), "{error}");

    fs::write(
        &file,
        format!("{ca}-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n"),
    )
    .expect("written");
    let (passed, output) = config_check(&settings, &[]);
    assert!(!passed && output.contains("revocation list"), "{output}");
}

#[test]
fn an_unusable_key_is_reported_with_the_supported_types() {
    let pki = Pki::new();
    let settings = settings(&pki, |_| {});
    let key = "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n";
    fs::write(pki.path("b/tls.key"), key).expect("written");
    let (passed, output) = config_check(&settings, &[]);
    assert!(
        !passed && output.contains("tls.key: ") && output.contains("P-384"),
        "{output}"
    );
}
