//! Dynamic security settings that a broker's static ones do not support.

use super::{ConfigOverrides, ConfigSnapshot, check};
use crate::config::fixtures::values;
use crate::config::start::{Acls, Config, RawConfig, overlay};
use std::collections::BTreeSet;
use std::sync::Arc;

/// In place of the summary of a closed listener.
const CLOSED: &str = "closed";
const TLS: [(&str, &str); 2] = [("tls.cert_file", "tls.crt"), ("tls.key_file", "tls.key")];
const SCRAM: (&str, &str) = ("auth.mechanisms", "SCRAM-SHA-512");
const MECHANISMS: &str = "sasl.enabled.mechanisms";

fn start(base: &[(&str, &str)], more: &[(&str, &str)]) -> Config {
    let raw = overlay(&RawConfig::default(), base.iter().chain(more).copied()).unwrap();
    Config::try_from(raw).unwrap()
}

fn for_all(pairs: &[(&str, &str)]) -> Arc<ConfigOverrides> {
    let mut overrides = ConfigOverrides::default();
    overrides.set(None, values(pairs));
    Arc::new(overrides)
}

#[test]
fn a_security_setting_that_a_broker_cannot_apply_still_refuses_clients_on_every_port() {
    let services = [
        ("zookeeper.listen", "127.0.0.1:2181"),
        ("schema_registry.listen", "127.0.0.1:8081"),
    ];
    let with_ca = [TLS[0], TLS[1], ("tls.ca_file", "ca.crt")];
    for (file, cluster, summary, acls) in [
        (
            &[][..],
            &[(MECHANISMS, "OAUTHBEARER")][..],
            CLOSED,
            Acls::On,
        ),
        (&[], &[(MECHANISMS, "PLAIN")], CLOSED, Acls::On),
        (&[], &[(MECHANISMS, "GSSAPI")], CLOSED, Acls::On),
        (
            &[SCRAM],
            &[(MECHANISMS, "SCRAM-SHA-256,PLAIN")],
            ", with SCRAM-SHA-256 or PLAIN",
            Acls::On,
        ),
        (&[], &[("logd.tls.mode", "on")], CLOSED, Acls::Off),
        (&[], &[("ssl.client.auth", "requested")], CLOSED, Acls::On),
        (&TLS, &[("ssl.client.auth", "required")], CLOSED, Acls::On),
        // The other settings keep their effect.
        (
            &[],
            &[
                (MECHANISMS, "PLAIN"),
                ("logd.auth.required", "false"),
                ("logd.auth.acls", "log"),
            ],
            ", with PLAIN or nothing",
            Acls::Log,
        ),
        // The cluster has disabled this broker's last method.
        (&[SCRAM], &[(MECHANISMS, "")], CLOSED, Acls::On),
        // A rejected value that admits more clients changes nothing.
        (&[], &[("logd.tls.mode", "optional")], "", Acls::Off),
        // The operator has relaxed the mode, and left the other value behind.
        (
            &with_ca,
            &[
                ("logd.tls.mode", "optional"),
                ("ssl.client.auth", "required"),
            ],
            ", with TLS or without, with a certificate",
            Acls::On,
        ),
    ] {
        let started = start(&services, file);
        let (snapshot, rejected) = ConfigSnapshot::resolve(&started, Some(1), for_all(cluster));
        assert_eq!(rejected.len(), 1, "{cluster:?}: {rejected:?}");
        assert_eq!(snapshot.config.auth.acls, acls, "{cluster:?}");
        let listeners = snapshot.config.listeners();
        let summaries: Vec<_> = listeners
            .map(|l| match l.terms.closed {
                Some(_) => CLOSED.to_owned(),
                None => l.terms.summary(),
            })
            .collect();
        assert_eq!(summaries, [summary; 3], "{cluster:?}");
    }
}

#[test]
fn tls_cannot_be_turned_off_while_an_enabled_mechanism_needs_it() {
    let (plain, mode) = ((MECHANISMS, "PLAIN"), "logd.tls.mode");
    let before = for_all(&[plain, (mode, "on")]);
    let (snapshot, _) =
        ConfigSnapshot::resolve(&start(&TLS, &[("tls.mode", "off")]), Some(1), before);
    let named = BTreeSet::from([mode.to_owned()]);
    for after in [&[plain, (mode, "off")][..], &[plain]] {
        let why = check(&snapshot, None, &named, &for_all(after)).unwrap_err();
        assert!(why.to_string().contains("has no TLS"), "{why}");
    }
    check(
        &snapshot,
        None,
        &named,
        &for_all(&[plain, (mode, "optional")]),
    )
    .unwrap();
}
