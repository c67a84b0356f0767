//! The rule of `start/open_ports`, at the start and under dynamic settings.

use super::{ConfigOverrides, ConfigSnapshot, check};
use crate::config::fixtures::values;
use crate::config::start::{Config, TlsMode, load};
use std::collections::BTreeSet;
use std::sync::Arc;

const IMAGE: &str = "LOGD_COMPAT__CONTAINER_IMAGE=true LOGD_NODE__INSECURE=true LOGD_KAFKA__ADDR=0.0.0.0:9092 \
    LOGD_ADMIN__ADDR=0.0.0.0:9644 LOGD_RPC__ADDR=0.0.0.0:9645";
const SEEDS: &str = "LOGD_NODE__SEEDS=a:9645,b:9645 LOGD_RPC__ADVERTISE=a:9645";
const SCRAM: &str = "LOGD_AUTH__MECHANISMS=SCRAM-SHA-512";
const CERTIFICATE: &str = "LOGD_TLS__CERT_FILE=tls.pem";
const CA: &str = "LOGD_TLS__CA_FILE=ca.crt";

/// Only this listener has a login method.
const OWN_LOGIN: &str =
    "[[kafka.listeners]]\nname = 'outside'\naddr = '0.0.0.0:1'\nmechanisms = ['SCRAM-SHA-512']\n";

/// The configuration, or the ports that stop the start.
fn start(file: &str, variables: &[&str]) -> Result<Config, Vec<String>> {
    let toml = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&toml, file).unwrap();
    let pairs = variables.iter().flat_map(|line| line.split_whitespace());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap());
    let environment = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let loaded = load(Some(toml.path()), environment, Vec::new()).unwrap();
    let mut config = loaded.resolve().unwrap();
    let unguarded = config.check_open_ports();
    match unguarded.is_empty() {
        true => Ok(config),
        false => Err(unguarded.into_iter().map(|open| open.port).collect()),
    }
}

fn for_all(pairs: &[(&str, &str)]) -> Arc<ConfigOverrides> {
    let mut overrides = ConfigOverrides::default();
    overrides.set(None, values(pairs));
    Arc::new(overrides)
}

fn running(config: &Config, stored: &[(&str, &str)]) -> ConfigSnapshot {
    ConfigSnapshot::resolve(config, Some(1), for_all(stored)).0
}

#[test]
fn the_image_without_a_login_is_open() {
    let config = start("", &[IMAGE]).unwrap();
    assert!(config.rpc.addr.ip().is_unspecified() && !config.admin.probes_only);
    assert!(config.notes.is_empty(), "{:?}", config.notes);
}

#[test]
fn a_single_broker_in_the_image_keeps_the_admin_api_on_loopback() {
    let kafka = "LOGD_COMPAT__KAFKA_ENVIRONMENT=true KAFKA_LISTENERS=PLAINTEXT://:9092";
    for more in [
        &[SCRAM][..],
        &[SCRAM, CERTIFICATE],
        &[SCRAM, "LOGD_AUTH__REQUIRED=false"],
        &[SCRAM, kafka],
        &["LOGD_AUTH__ACLS=on"],
    ] {
        let config = start("", &[&[IMAGE][..], more].concat()).unwrap();
        assert_eq!(config.rpc.addr.to_string(), "127.0.0.1:9645", "{more:?}");
        assert!(config.admin.probes_only, "{more:?}");
        let notes = config.notes.concat();
        assert!(notes.contains("stays on loopback") && notes.contains("admin.token_file"));
    }
}

#[test]
fn an_inter_broker_port_that_others_reach_needs_mtls_or_its_own_setting() {
    for reachable in [
        SEEDS,
        "LOGD_RPC__ADVERTISE=a:9645",
        "LOGD_RPC__ADDR=0.0.0.0:1",
        "LOGD_COMPAT__CONTAINER_IMAGE=false",
    ] {
        let with = |more: &str| start("", &[IMAGE, SCRAM, CERTIFICATE, reachable, more]);
        assert_eq!(with("").unwrap_err(), ["rpc"], "{reachable}");
        assert_eq!(with(CA).unwrap().rpc.tls, TlsMode::On);
        let opened = with("LOGD_RPC__TLS=off").unwrap();
        assert!(opened.rpc.addr.ip().is_unspecified() && opened.admin.probes_only);
    }
}

#[test]
fn each_listener_without_a_login_must_be_opened_by_itself() {
    let inside = |own: &str| {
        format!("{OWN_LOGIN}[[kafka.listeners]]\nname = 'inside'\naddr = '0.0.0.0:2'\n{own}")
    };
    assert_eq!(start(&inside(""), &[IMAGE]).unwrap_err(), ["inside"]);
    for own in ["required = false", "mechanisms = []"] {
        start(&inside(own), &[IMAGE]).unwrap();
    }
    start(&inside("").replace("0.0.0.0:2", "127.0.0.1:2"), &[IMAGE]).unwrap();

    let services = "LOGD_ZOOKEEPER__LISTEN=0.0.0.0:3 LOGD_S3__LISTEN=0.0.0.0:4 LOGD_S3__KEY_FILE=key \
        LOGD_SCHEMA_REGISTRY__LISTEN=0.0.0.0:5";
    let with = |more: &str| start(OWN_LOGIN, &[IMAGE, services, more]);
    assert_eq!(
        with("").unwrap_err(),
        ["zookeeper", "s3", "schema_registry"]
    );
    let two = "LOGD_AUTH__OPEN_PORTS=zookeeper,schema_registry";
    assert_eq!(with(two).unwrap_err(), ["s3"]);
    assert!(with(SCRAM).unwrap().listeners().all(|l| l.terms.required));
}

#[test]
fn an_opened_admin_port_never_has_an_anonymous_console_without_insecure() {
    let variables = [
        "LOGD_ADMIN__ADDR=0.0.0.0:9644 LOGD_AUTH__OPEN_PORTS=admin",
        SCRAM,
    ];
    let config = start("", &variables).unwrap();
    assert!(!config.admin.probes_only && config.is_secured());
    let unsecured = [
        ("logd.auth.required", "false"),
        ("logd.auth.acls", "off"),
        ("sasl.enabled.mechanisms", ""),
    ];
    let config = running(&config, &unsecured).config;
    assert!(!config.is_secured() && config.admin.probes_only);
}

#[test]
fn a_dynamic_login_is_refused_or_closes_the_inter_broker_port() {
    let config = start("", &[IMAGE, SEEDS]).unwrap();
    let (login, opened) = (
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        ("logd.rpc.tls", "off"),
    );
    let change = |before: &[_], name: &str, after: &[_]| {
        let named = BTreeSet::from([name.to_owned()]);
        check(&running(&config, before), None, &named, &for_all(after)).map_err(|e| e.to_string())
    };
    let why = change(&[], login.0, &[login]).unwrap_err();
    assert!(
        why.contains("port rpc") && why.contains("rpc.tls=off"),
        "{why}"
    );
    change(&[opened], login.0, &[opened, login]).unwrap();
    change(&[opened, login], opened.0, &[login]).unwrap_err();

    // An earlier release has accepted it.
    let enforced = running(&config, &[login]).config;
    assert_eq!(enforced.closed_ports()[0].port, "rpc");
    assert!(enforced.rpc.tls == TlsMode::On && enforced.admin.probes_only);
}

#[test]
fn an_unknown_open_port_is_an_error() {
    let flags = vec![("auth.open_ports", "--x", "rpc".to_owned())];
    let loaded = load(None, std::iter::empty(), flags).unwrap();
    let why = loaded.resolve().unwrap_err().to_string();
    assert!(why.contains("rpc.tls"), "{why}");
}
