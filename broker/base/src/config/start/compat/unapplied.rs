//! Kafka's configuration that is present in the container image, and that nobody has told logd to apply or to ignore.
//!
//! Invariant: the broker does not start more openly, or keep records for less long, than that configuration shows.

use super::general::is_always_ignored;
use super::properties::{BITNAMI_PREFIX, normalize};
use super::translator::Translator;
use crate::config::sections::compat::CompatConfig;
use crate::config::start::origin::{LoadError, Origin};
use std::path::Path;

const SWITCH: &str = "compat.kafka_environment";

/// Words in the names of properties about security, durability or retention.
const CRITICAL_WORDS: [&str; 18] = [
    "acl",
    "authorizer",
    "certificate",
    "cleaner",
    "cleanup",
    "flush",
    "jaas",
    "password",
    "passwords",
    "policy",
    "principal",
    "remote",
    "retention",
    "sasl",
    "security",
    "ssl",
    "tls",
    "users",
];

/// Stops the start if one of `variables`, which are not applied, matters.
pub(super) fn check_variables(
    t: &mut Translator<'_>,
    compat: &CompatConfig,
    variables: &[&(String, String)],
) {
    if !compat.container_image || t.native.has(SWITCH) {
        return;
    }
    let critical = variables.iter().filter(|(variable, value)| {
        let name = variable.strip_prefix(BITNAMI_PREFIX);
        let name = name.or(variable.strip_prefix("KAFKA_"));
        name.is_some_and(|name| is_critical(name, value))
    });
    let names: Vec<String> = critical.map(|v| v.0.escape_debug().to_string()).collect();
    if let Some(first) = names.first() {
        let why = format!(
            "it is not set, so logd would ignore these settings for security, durability or retention: {}. Set \
             LOGD_COMPAT__KAFKA_ENVIRONMENT=true to apply Kafka's variables, or false to ignore them",
            names.join(", ")
        );
        refuse(t, Origin::Env(first.clone()), why);
    }
}

/// Stops the start if one of `paths` matters, while no `server.properties` is applied.
pub(super) fn check_files(t: &mut Translator<'_>, compat: &CompatConfig, paths: &[&str]) {
    if !compat.container_image || t.native.get(SWITCH) == Some("false") {
        return;
    }
    for path in paths {
        let text = t.host.read(Path::new(path)).ok();
        let line = match text.and_then(|text| logd_properties::parse(&text).ok()) {
            Some(entries) => {
                let mut entries = entries.into_iter();
                entries.find_map(|e| is_critical(&e.name, &e.value).then_some(e.line))
            }
            // What cannot be read may say anything.
            None => Some(1),
        };
        if let Some(line) = line {
            let why = format!(
                "logd would ignore this file's settings for security, durability or retention. Set \
                 LOGD_COMPAT__SERVER_PROPERTIES={path} to apply it, or remove it, or ignore all of Kafka's configuration \
                 with LOGD_COMPAT__KAFKA_ENVIRONMENT=false"
            );
            refuse(t, Origin::File(path.into(), line), why);
        }
    }
}

fn refuse(t: &mut Translator<'_>, origin: Origin, why: String) {
    let name = SWITCH.to_owned();
    t.result
        .errors
        .push(LoadError::Kafkas { origin, name, why });
}

/// Whether ignoring the property could admit more clients than Kafka did, or lose records that it kept.
fn is_critical(name: &str, value: &str) -> bool {
    let (name, value) = (normalize(name), value.trim().to_lowercase());
    let is_secured = value.contains("ssl") || value.contains("sasl");
    match name.as_str() {
        "opts" => value.contains("java.security") || value.contains("javax.net.ssl"),
        "log.cleanup.policy" => true,
        _ if value.is_empty() || is_always_ignored(&name) => false,
        "listeners"
        | "advertised.listeners"
        | "listener.security.protocol.map"
        | "security.protocol"
        | "security.inter.broker.protocol" => is_secured,
        // Each of several brokers would form a cluster of its own, with single replicas.
        "controller.quorum.voters" | "controller.quorum.bootstrap.servers" => value.contains(','),
        "delete.topic.enable" => value == "false",
        _ if name.ends_with("replication.factor")
            || name.ends_with("min.isr")
            || name == "min.insync.replicas" =>
        {
            value != "1"
        }
        _ => name.split('.').any(|word| CRITICAL_WORDS.contains(&word)),
    }
}
