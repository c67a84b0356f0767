//! The tables of the security rule: every port with every policy and client, and every security setting from every source on
//! brokers that lack something.

use super::{
    Access, CertificateOwner, ConnectionFacts, PortKind, Refusal, console_policy, rpc_policy,
};
use crate::access::Principal;
use crate::config::live::{
    Applies, ConfigOverrides, ConfigPublisher, ConfigSnapshot, SETTINGS, check, name_of,
};
use crate::config::start::{
    Acls, ClientCertificates, Config, ListenerSecurity, SaslMechanism, TlsMode, load,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const PORTS: [PortKind; 6] = [
    PortKind::Kafka,
    PortKind::ZooKeeper,
    PortKind::SchemaRegistry,
    PortKind::S3,
    PortKind::Console,
    PortKind::Rpc,
];

fn plaintext() -> ConnectionFacts {
    ConnectionFacts::default()
}

fn encrypted(certificate: Option<CertificateOwner>) -> ConnectionFacts {
    ConnectionFacts {
        encrypted: true,
        certificate,
        ..plaintext()
    }
}

#[test]
fn every_port_decides_alike_on_every_policy_and_client() {
    use ClientCertificates::{None as Unasked, Requested, Required};
    let ann = Principal::user("CN=ann");
    let clients = [
        plaintext(),
        encrypted(None),
        encrypted(Some(CertificateOwner::Mapped(ann.clone()))),
        encrypted(Some(CertificateOwner::Unmapped("O=other".into()))),
    ];
    // A letter for each client. a: anonymous, or asked for credentials if a login is required; c: certified. Refused for want of
    // T: TLS; C: a certificate; R: a mapping rule. An S3 client's certificate is never its identity.
    for (tls, client_certificates, usual, of_s3) in [
        (TlsMode::Off, Unasked, "aaaa", "aaaa"),
        (TlsMode::Optional, Unasked, "aaaa", "aaaa"),
        (TlsMode::Optional, Requested, "aacR", "aaaa"),
        (TlsMode::Optional, Required, "CCcR", "CCaa"),
        (TlsMode::On, Unasked, "Taaa", "Taaa"),
        (TlsMode::On, Requested, "TacR", "Taaa"),
        (TlsMode::On, Required, "TCcR", "TCaa"),
    ] {
        for (port, required) in PORTS
            .into_iter()
            .flat_map(|port| [(port, false), (port, true)])
        {
            let mut policy = ListenerSecurity {
                tls,
                client_certificates,
                required,
                ..ListenerSecurity::OPEN
            };
            let letters = if port == PortKind::S3 { of_s3 } else { usual };
            for (client, letter) in clients.iter().zip(letters.chars()) {
                let expected = match letter {
                    'a' if required => Ok(Access::CredentialsRequired),
                    'a' => Ok(Access::Anonymous),
                    'c' => Ok(Access::Certified(ann.clone())),
                    'T' => Err(Refusal::TlsRequired),
                    'C' => Err(Refusal::CertificateRequired),
                    _ => Err(Refusal::UnmappedCertificate("O=other".into())),
                };
                assert_eq!(
                    port.decide(&policy, client),
                    expected,
                    "{port:?}, {policy:?}, {client:?}"
                );
            }
            policy.closed = Some(String::new());
            assert!(
                clients
                    .iter()
                    .all(|client| port.decide(&policy, client) == Err(Refusal::PortClosed))
            );
        }
    }
}

#[test]
fn ports_differ_in_where_they_accept_a_password() {
    let local = ConnectionFacts {
        is_loopback: true,
        ..plaintext()
    };
    let opted_in = ListenerSecurity {
        cleartext_without_tls: true,
        ..ListenerSecurity::OPEN
    };
    // Over TLS; without it from elsewhere, from loopback, and with `auth.cleartext_without_tls`.
    for (port, expected, reason) in [
        (
            PortKind::Kafka,
            [true, false, false, true],
            "Kafka has SASL_PLAINTEXT",
        ),
        (
            PortKind::ZooKeeper,
            [true, false, false, false],
            "its digests also serve node ACLs",
        ),
        (
            PortKind::SchemaRegistry,
            [true, false, true, true],
            "a local proxy may end TLS",
        ),
        (PortKind::S3, [false; 4], "its clients sign their requests"),
        (PortKind::Rpc, [false; 4], "it takes only certificates"),
    ] {
        let open = ListenerSecurity::OPEN;
        let cases = [
            (&open, &encrypted(None)),
            (&open, &plaintext()),
            (&open, &local),
            (&opted_in, &plaintext()),
        ];
        assert_eq!(
            cases.map(|(policy, facts)| port.accepts_secrets(policy, facts)),
            expected,
            "{reason}"
        );
    }
}

type Settings = &'static [(&'static str, &'static str)];

const SERVICES: Settings = &[
    ("zookeeper.listen", "127.0.0.1:2181"),
    ("schema_registry.listen", "127.0.0.1:8081"),
    ("s3.listen", "127.0.0.1:9000"),
    ("s3.key_file", "s3.key"),
];
/// As in the container image.
const INSECURE: Settings = &[
    ("node.insecure", "true"),
    ("kafka.addr", "0.0.0.0:9092"),
    ("rpc.addr", "0.0.0.0:9645"),
    ("admin.addr", "0.0.0.0:9644"),
];
const CERTIFICATE: Settings = &[("tls.cert_file", "tls.pem")];
const CA: Settings = &[("tls.ca_file", "ca.crt")];
const SCRAM: Settings = &[("auth.mechanisms", "SCRAM-SHA-512")];
const PROVIDERS: Settings = &[
    ("oauth.jwks", "https://idp/keys"),
    ("oauth.issuer", "idp"),
    ("oauth.audience", "kafka"),
    ("kerberos.keytab_file", "logd.keytab"),
];
const LENIENT: Settings = &[
    ("tls.mode", "optional"),
    ("rpc.tls", "optional"),
    ("auth.required", "false"),
    ("auth.acls", "log"),
    ("auth.allow_if_no_acl", "true"),
];

/// A complete file, and what remains of it after each mistake.
const FILES: [(&str, &[Settings]); 9] = [
    ("complete", &[CERTIFICATE, CA, SCRAM, PROVIDERS]),
    ("half secured", &[CERTIFICATE, CA, SCRAM, LENIENT]),
    ("with TLS off", &[CERTIFICATE, CA, &[("tls.mode", "off")]]),
    ("without [tls]", &[SCRAM]),
    ("without a CA", &[CERTIFICATE, SCRAM]),
    ("without [auth]", &[CERTIFICATE, CA]),
    ("with only a certificate", &[CERTIFICATE]),
    ("without a method", &[&[("auth.required", "false")]]),
    ("empty", &[]),
];

fn listeners(config: &Config) -> Vec<(PortKind, ListenerSecurity)> {
    let kind = |name: &str| match name {
        "zookeeper" => PortKind::ZooKeeper,
        "schema_registry" => PortKind::SchemaRegistry,
        "s3" => PortKind::S3,
        _ => PortKind::Kafka,
    };
    let all = config.listeners().map(|l| (kind(&l.name), l.terms.clone()));
    all.collect()
}

fn all_refuse(config: &Config, client: &ConnectionFacts) -> bool {
    listeners(config)
        .iter()
        .all(|(port, policy)| port.decide(policy, client).is_err())
}

/// Also in the console.
fn nobody_is_anonymous(config: &Config) -> bool {
    let mut ports = listeners(config)
        .into_iter()
        .chain([(PortKind::Console, console_policy(config))]);
    ports.all(|(port, policy)| {
        [plaintext(), encrypted(None)]
            .iter()
            .all(|client| port.decide(&policy, client) != Ok(Access::Anonymous))
    })
}

fn offers_only(config: &Config, mechanism: SaslMechanism) -> bool {
    config
        .listeners()
        .all(|l| l.terms.mechanisms == [mechanism])
        && (!config.written.auth.required || nobody_is_anonymous(config))
}

fn warns(config: &Config, key: &str) -> bool {
    config.warnings.iter().any(|warning| warning.contains(key))
}

/// Without its settings, a provider admits nobody.
fn has<T: std::fmt::Debug>(provider: &Option<T>, text: &str) -> bool {
    provider
        .as_ref()
        .is_none_or(|provider| format!("{provider:?}").contains(text))
}

/// A security setting, a strict value, and whether that value is in force on the ports that it concerns.
type Row = (&'static str, &'static str, fn(&Config) -> bool);

#[rustfmt::skip]
const ROWS: &[Row] = &[
    ("tls.mode", "on", |c| all_refuse(c, &plaintext())),
    ("tls.client_certificates", "required", |c| all_refuse(c, &plaintext()) && all_refuse(c, &encrypted(None)) && nobody_is_anonymous(c)),
    ("tls.client_certificates", "requested", |c| !c.written.auth.required || nobody_is_anonymous(c)),
    ("tls.client_certificates", "none", |c| c.listeners().all(|l| l.terms.client_certificates == ClientCertificates::None)),
    ("rpc.tls", "on", |c| PortKind::Rpc.decide(&rpc_policy(c.rpc.tls), &plaintext()).is_err()),
    ("auth.required", "true", nobody_is_anonymous),
    ("auth.mechanisms", "PLAIN", |c| offers_only(c, SaslMechanism::Plain)),
    ("auth.mechanisms", "OAUTHBEARER", |c| offers_only(c, SaslMechanism::OAuthBearer)),
    ("auth.mechanisms", "GSSAPI", |c| offers_only(c, SaslMechanism::Gssapi)),
    ("auth.open_ports", "s3", |c| c.auth.open_ports == ["s3"]),
    ("auth.acls", "on", |c| c.auth.acls == Acls::On && console_policy(c).required),
    ("auth.allow_if_no_acl", "false", |c| !c.auth.policy.allow_if_no_acl),
    ("auth.session_ms", "60000", |c| c.listeners().all(|l| l.terms.session == Some(Duration::from_secs(60)))),
    ("auth.failure_delay_ms", "2000", |c| c.auth.failure_delay == Duration::from_secs(2)),
    ("auth.frame_bytes_max", "2048", |c| c.auth.frame_bytes_max == 2048),
    ("auth.cleartext_without_tls", "false", |c| c.listeners().all(|l| !l.terms.cleartext_without_tls)),
    ("auth.super_users", "User:root", |c| !c.auth.policy.is_super_user(&Principal::anonymous())),
    ("auth.first_user_file", "users", |c| c.first_users.file.is_some()),
    ("auth.certificate_rules", "RULE:^CN=ann$/ann/", |c| match c.has_rpc_certificates() {
        true => c.auth.certificate_rules.principal("CN=eve").is_none(),
        false => warns(c, "auth.certificate_rules"),
    }),
    ("tls.cert_file", "other.pem", |c| c.tls.is_some()),
    ("tls.key_file", "tls.key", |c| c.tls.as_ref().is_some_and(|files| files.key.ends_with("tls.key"))),
    ("tls.key_password_file", "password", |c| c.tls.as_ref().is_some_and(|files| files.key_password.is_some())),
    ("tls.ca_file", "other.crt", Config::has_rpc_certificates),
    ("tls.ca_password_file", "password", |c| c.tls.as_ref().is_some_and(|files| files.ca_password.is_some())),
    ("tls.crl_file", "ca.crl", |c| c.crl_file.is_some() && c.has_rpc_certificates()),
    ("rpc.peers", "dns:one", |c| c.rpc.peers == ["dns:one"] && (c.has_rpc_certificates() || warns(c, "rpc.peers"))),
    ("admin.tls", "true", |c| c.admin.tls && c.tls.is_some()),
    ("admin.token_file", "token", |c| c.admin.token_file.is_some()),
    ("console.enable", "false", |c| c.console.enable == Some(false)),
    ("console.allowed_hosts", "logd.test", |c| c.console.allowed_hosts == ["logd.test"]),
    ("console.behind_tls_proxy", "false", |c| !c.console.behind_tls_proxy),
    ("kafka.proxy_protocol_from", "10.0.0.1", |c| c.kafka.listeners.iter().all(|l| l.accept.proxies.len() == 1)),
    ("s3.key_file", "other.key", |c| has(&c.s3.key_file, "other.key")),
    ("s3.cors_origins", "https://shop.test", |c| c.s3.cors_origins == ["https://shop.test"]),
    ("node.insecure", "false", |c| c.listeners().all(|l| l.addr.ip().is_loopback() || l.terms.required)
        && (c.rpc.addr.ip().is_loopback() || c.rpc.tls == TlsMode::On)
        && (c.admin.addr.ip().is_loopback() || c.admin.probes_only)),
    ("oauth.jwks", "https://other/keys", |c| has(&c.oauth, "other")),
    ("oauth.issuer", "other", |c| has(&c.oauth, "other")),
    ("oauth.audience", "other", |c| has(&c.oauth, "other")),
    ("oauth.subject_claim", "other", |c| has(&c.oauth, "other")),
    ("oauth.ca_file", "other", |c| has(&c.oauth, "other")),
    ("oauth.skew_seconds", "17", |c| has(&c.oauth, "17")),
    ("oauth.refresh_ms", "17000", |c| has(&c.oauth, "17")),
    ("oauth.allow_http", "false", |c| has(&c.oauth, "https")),
    ("kerberos.keytab_file", "other", |c| has(&c.kerberos, "other")),
    ("kerberos.principals", "other/host@SHOP", |c| has(&c.kerberos, "other")),
    ("kerberos.rules", "RULE:[1:$1](other)", |c| has(&c.kerberos, "other")),
    ("kerberos.default_realm", "OTHER", |c| has(&c.kerberos, "OTHER")),
    ("kerberos.skew_seconds", "17", |c| has(&c.kerberos, "17")),
];

fn start(file: &str, settings: &BTreeMap<&str, &str>) -> Result<Config, String> {
    let toml = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&toml, file).unwrap();
    let variable = |key: &str| format!("LOGD_{}", key.to_uppercase().replace('.', "__"));
    let environment = settings
        .iter()
        .map(|(key, value)| (variable(key), (*value).to_owned()));
    let loaded = load(Some(toml.path()), environment, Vec::new()).map_err(|e| e.to_string())?;
    loaded.resolve().map_err(|error| error.to_string())
}

fn for_all(settings: &[(&str, &str)]) -> Arc<ConfigOverrides> {
    let all = settings
        .iter()
        .map(|(key, value)| (name_of(key).to_owned(), (*value).to_owned()));
    Arc::new(ConfigOverrides {
        all: all.collect(),
        ..ConfigOverrides::default()
    })
}

fn running(config: &Config, overrides: &Arc<ConfigOverrides>) -> ConfigSnapshot {
    ConfigSnapshot::resolve(config, Some(1), overrides.clone()).0
}

fn change(config: &Config, stored: &[(&str, &str)], key: &str, value: &str) -> Result<(), String> {
    let (named, after) = (
        BTreeSet::from([name_of(key).to_owned()]),
        [stored, &[(key, value)]].concat(),
    );
    let checked = check(
        &running(config, &for_all(stored)),
        None,
        &named,
        &for_all(&after),
    );
    checked.map(drop).map_err(|error| error.to_string())
}

/// Each file with and without `node.insecure`.
fn brokers() -> Vec<(String, BTreeMap<&'static str, &'static str>)> {
    let mut all = Vec::new();
    for (name, sections) in FILES {
        for (mode, more) in [("on loopback", &[][..]), ("insecure", INSECURE)] {
            let settings = sections.iter().copied().chain([SERVICES, more]).flatten();
            let mut settings: BTreeMap<_, _> = settings.copied().collect();
            if !more.is_empty() && !settings.contains_key("tls.ca_file") {
                // Otherwise a login would close that port.
                settings.insert("rpc.tls", "off");
            }
            all.push((format!("{name}, {mode}"), settings));
        }
    }
    all
}

#[test]
fn every_security_setting_has_a_row() {
    // Those of a listener have tests of their own, below.
    let rows = ROWS.iter().map(|row| row.0).chain(["kafka.listeners"]);
    let declared = SETTINGS.iter().filter(|setting| setting.restricts_access());
    assert_eq!(
        BTreeSet::from_iter(rows),
        declared.map(|setting| setting.key).collect()
    );
}

#[test]
fn a_static_security_setting_takes_effect_or_is_refused() {
    for &(key, value, is_in_force) in ROWS {
        let mut started = 0;
        for (broker, mut settings) in brokers() {
            settings.remove(key);
            let written = match value.parse::<u64>().is_ok() || value.parse::<bool>().is_ok() {
                true => value.to_owned(),
                false => format!("{value:?}"),
            };
            let from_file = start(&format!("{key} = {written}"), &settings);
            settings.insert(key, value);
            for config in [from_file, start("", &settings)].into_iter().flatten() {
                assert!(
                    is_in_force(&running(&config, &for_all(&[])).config),
                    "{key}={value} on a broker {broker}"
                );
                started += 1;
            }
        }
        assert!(started > 0, "no broker starts with {key}={value}");
    }
}

#[test]
fn a_dynamic_security_setting_takes_effect_or_closes_ports_and_then_is_refused_here() {
    for (broker, settings) in brokers() {
        let config = start("", &settings).unwrap();
        let (_publisher, live) = ConfigPublisher::new(config.clone());
        for &(key, value, is_in_force) in ROWS {
            let case = format!("{key}={value} on a broker {broker}");
            let result = change(&config, &[], key, value);
            if SETTINGS
                .iter()
                .any(|s| s.key == key && s.applies == Applies::AtRestart)
            {
                assert!(result.unwrap_err().contains("restart"), "{case}");
                continue;
            }
            // Another broker has accepted it, for all brokers or for this one, or this one has lost something since.
            let (all, mut own) = (for_all(&[(key, value)]), ConfigOverrides::default());
            own.set(Some(1), all.all.clone());
            for overrides in [all.clone(), Arc::new(own)] {
                let enforced = running(&config, &overrides).config;
                let closed = enforced.closed_ports();
                assert!(is_in_force(&enforced), "{case}");
                assert!(closed.iter().all(|port| port.reason.contains(key) || port.reason.contains(name_of(key))), "{case}: {closed:?}");
                assert!(closed.is_empty() || result.is_err(), "{case}");
                assert!(
                    closed.iter().all(|port| port.port == "rpc")
                        || console_policy(&enforced).required,
                    "{case}"
                );
                assert!(
                    result.is_ok()
                        || !closed.is_empty()
                        || !enforced.ineffective_settings.is_empty(),
                    "{case}"
                );
                assert_eq!(
                    live.review(1, &Arc::default(), &all.all).closing,
                    closed,
                    "a restore of {case}"
                );
            }
        }
    }
}

#[test]
fn a_restore_names_every_setting_that_would_weaken_a_broker() {
    let strict = [
        CERTIFICATE,
        CA,
        SERVICES,
        &[
            ("tls.client_certificates", "required"),
            ("auth.session_ms", "60000"),
        ],
    ];
    let [secured, with_passwords, unsecured] = [&strict[..], &[SCRAM], &[]].map(|sections| {
        let config = start("", &sections.iter().copied().flatten().copied().collect());
        ConfigPublisher::new(config.unwrap()).1
    });
    let mut tested = BTreeSet::new();
    for (broker, key, weak, harmless) in [
        (&secured, "tls.mode", "optional", "on"),
        (&secured, "tls.client_certificates", "requested", "required"),
        (&secured, "rpc.tls", "optional", "auto"),
        (&secured, "auth.required", "false", "true"),
        (&secured, "auth.acls", "log", "auto"),
        (&secured, "auth.allow_if_no_acl", "true", "false"),
        (&secured, "auth.session_ms", "0", "30000"),
        (&secured, "auth.failure_delay_ms", "0", "100"),
        (&secured, "auth.frame_bytes_max", "1000000", "2048"),
        (&with_passwords, "auth.mechanisms", "", "SCRAM-SHA-512"),
    ] {
        let weakening = |current: &[_], value| {
            broker
                .review(1, &for_all(current), &for_all(&[(key, value)]).all)
                .weakening
        };
        assert_eq!(weakening(&[], weak), [name_of(key)]);
        assert!(weakening(&[], harmless).is_empty(), "{key}");
        assert!(
            weakening(&[(key, harmless)], weak).is_empty(),
            "the cluster's own {key} stays"
        );
        tested.insert(key);
    }
    let dynamic = SETTINGS
        .iter()
        .filter(|s| s.restricts_access() && s.applies == Applies::AtOnce);
    assert_eq!(tested, dynamic.map(|setting| setting.key).collect());
    let passwords = for_all(SCRAM);
    assert_eq!(
        secured
            .review(1, &Arc::default(), &passwords.all)
            .weakening
            .len(),
        1,
        "another login method"
    );
    let half_secured = for_all(&[("auth.required", "false"), ("auth.acls", "log")]);
    assert!(
        unsecured
            .review(1, &Arc::default(), &half_secured.all)
            .weakening
            .is_empty()
    );
}

#[test]
fn a_listeners_own_settings_take_precedence_and_the_overridden_setting_is_reported() {
    let properties = tempfile::NamedTempFile::new().unwrap();
    let text = "listeners=SSL://127.0.0.1:9093,PLAINTEXT://127.0.0.1:9092\nssl.client.auth=requested\nssl.keystore.type=PEM\n\
                ssl.keystore.location=tls.pem\nssl.truststore.type=PEM\nssl.truststore.location=ca.crt\n";
    std::fs::write(&properties, text).unwrap();
    let from_kafka = format!("compat.server_properties = {:?}", properties.path());
    let own = "tls = { cert_file = 'tls.pem', ca_file = 'ca.crt' }
        [[kafka.listeners]]
        name = 'inside'
        addr = '127.0.0.1:9092'
        tls = 'off'
        client_certificates = 'none'
        mechanisms = []";
    for file in [&from_kafka, own] {
        let config = start(file, &BTreeMap::new()).unwrap();
        for (key, value) in [
            ("tls.mode", "on"),
            ("tls.client_certificates", "required"),
            ("auth.required", "true"),
            ("auth.mechanisms", "SCRAM-SHA-512"),
        ] {
            let why = change(&config, &[], key, value).unwrap_err();
            assert!(why.contains("listener"), "{key}: {why}");
            // An earlier release has stored it.
            let stored = running(&config, &for_all(&[(key, value)])).config;
            assert_eq!(listeners(&stored), listeners(&config), "{key}");
            assert!(
                stored.ineffective_settings[0]
                    .message
                    .contains("has no effect on the listener"),
                "{key}"
            );
        }
        change(&config, &[], "auth.acls", "on").unwrap();
    }
}

#[test]
fn a_listener_that_inherits_a_method_closes_when_that_is_lost() {
    let required = for_all(&[("auth.required", "true")]);
    for own in [
        "",
        "tls = 'off'",
        "client_certificates = 'none'",
        "mechanisms = []",
    ] {
        let file = format!("[[kafka.listeners]]\nname = 'one'\naddr = '127.0.0.1:9092'\n{own}");
        for (broker, mut settings) in brokers() {
            settings.remove("kafka.addr");
            let enforced = running(&start(&file, &settings).unwrap(), &required).config;
            assert!(nobody_is_anonymous(&enforced), "{own} on a broker {broker}");
        }
    }
}

#[test]
fn a_static_requirement_is_met_by_a_dynamic_mechanism_and_a_printed_default_is_none() {
    let config = start("auth.required = true", &BTreeMap::new()).unwrap();
    assert_eq!(
        running(&config, &for_all(&[])).config.closed_ports().len(),
        1
    );
    assert!(
        running(&config, &for_all(SCRAM))
            .config
            .closed_ports()
            .is_empty()
    );

    let printed = toml::to_string(&crate::config::start::RawConfig::default()).unwrap();
    let config = start(&printed, &BTreeMap::new()).unwrap();
    assert!(
        running(&config, &for_all(&[]))
            .config
            .closed_ports()
            .is_empty()
    );
    assert!(warns(&config, "all clients are accepted"));
}

#[test]
fn a_change_cannot_disable_a_stored_security_setting() {
    let config = start("", &[CERTIFICATE, CA].concat().into_iter().collect()).unwrap();
    let why = change(
        &config,
        &[("tls.client_certificates", "required")],
        "tls.mode",
        "optional",
    )
    .unwrap_err();
    assert!(
        why.contains("plaintext clients cannot present a certificate"),
        "{why}"
    );
}

#[test]
fn a_change_for_all_brokers_cannot_disable_the_setting_of_one() {
    let config = start("", &[CERTIFICATE, CA].concat().into_iter().collect()).unwrap();
    let mut before = ConfigOverrides::default();
    before.set(
        Some(2),
        for_all(&[("tls.client_certificates", "required")])
            .all
            .clone(),
    );
    let mut after = before.clone();
    after.set(None, for_all(&[("tls.mode", "optional")]).all.clone());
    let named = after.all.keys().cloned().collect();
    let why = check(&running(&config, &Arc::new(before)), None, &named, &after).unwrap_err();
    assert!(why.to_string().contains("ssl.client.auth"), "{why}");
}

#[test]
fn a_stored_setting_that_contradicts_only_this_brokers_file_is_enforced_and_fails_the_check() {
    let config = start(
        "",
        &[CERTIFICATE, CA, LENIENT].concat().into_iter().collect(),
    )
    .unwrap();
    let enforced = running(
        &config,
        &for_all(&[("tls.client_certificates", "required")]),
    )
    .config;
    assert!(enforced.closed_ports().is_empty() && enforced.ineffective_settings[0].is_forced);
}

#[test]
fn a_value_of_a_later_release_closes_the_listeners() {
    let config = start("", &SCRAM.iter().copied().collect()).unwrap();
    let enforced = running(&config, &for_all(&[("auth.acls", "stricter")])).config;
    assert!(all_refuse(&enforced, &encrypted(None)));
}
