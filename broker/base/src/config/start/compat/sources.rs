//! Collects Kafka's properties from `server.properties` and from the environment, as Kafka's images do.

use super::properties::{Property, normalize};
use super::translator::Translator;
use crate::config::start::origin::{LoadError, Origin};
use crate::config::start::raw::Compat;
use crate::config::start::services::is_about_a_service;
use std::path::{Path, PathBuf};

const PREFIX: &str = "KAFKA_";
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// Variables of the images without the prefix.
const UNPREFIXED: [&str; 2] = ["CLUSTER_ID", "ALLOW_PLAINTEXT_LISTENER"];

/// Where the apache/kafka and Bitnami images look for a mounted file.
const MOUNTED_PROPERTIES: [&str; 2] = [
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
];

/// The apache/kafka and Confluent images resolve `*_FILENAME` and `*_CREDENTIALS` in this directory.
const SECRETS: &str = "/etc/kafka/secrets";
const BITNAMI_CONFIG: [&str; 2] = ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"];

/// The JVM option that names the JAAS file, and the property under which its value is kept here.
pub(super) const JAAS_FILE: &str = "java.security.auth.login.config";

/// Whether one of Kafka's images reads this variable.
pub fn is_kafka_variable(name: &str) -> bool {
    name.starts_with(PREFIX) || UNPREFIXED.contains(&name)
}

pub(super) fn read(t: &mut Translator<'_>, compat: &Compat, variables: &[(String, String)]) {
    let variables = variables.iter();
    let variables = variables.filter(|(name, value)| !is_about_a_service(name, value));
    let mut variables: Vec<_> = variables.collect();
    // Bitnami's variables come last, and so replace others for the same property.
    variables.sort_by_key(|(name, _)| (name.starts_with(BITNAMI_PREFIX), name));

    let named = Some(&compat.server_properties).filter(|path| !path.is_empty());
    let mounted = MOUNTED_PROPERTIES.iter().map(PathBuf::from);
    let mut mounted = mounted.filter(|path| compat.kafka_environment && t.host.exists(path));
    if let Some(path) = named.map(PathBuf::from).or_else(|| mounted.next()) {
        read_file(t, path);
    }
    if !compat.kafka_environment {
        return warn_of_ignored(t, &variables);
    }
    for (name, value) in &variables {
        read_variable(t, name, value);
    }
    resolve_secrets(t);
    if let Some((name, _)) = variables.last().filter(|v| v.0.starts_with(BITNAMI_PREFIX)) {
        bitnami_defaults(t, &Origin::Env(name.clone()));
    }
    jaas_file_option(t);
}

fn warn_of_ignored(t: &mut Translator<'_>, variables: &[&(String, String)]) {
    let names = variables.iter().filter(|v| v.0.starts_with(PREFIX));
    let names: Vec<String> = names.map(|v| v.0.escape_debug().to_string()).collect();
    if !names.is_empty() {
        t.result.warnings.push(format!(
            "ignoring {}: set LOGD_COMPAT__KAFKA_ENVIRONMENT=true to apply Kafka's environment variables",
            names.join(", ")
        ));
    }
}

fn read_file(t: &mut Translator<'_>, path: PathBuf) {
    let parse = |text: String| logd_properties::parse(&text).map_err(std::io::Error::other);
    match t.host.read(&path).and_then(parse) {
        Ok(entries) => {
            for entry in entries {
                // What is no property name keeps its form, so that it is never shown.
                let name = match logd_properties::is_property_name(&entry.name) {
                    true => normalize(&entry.name),
                    false => entry.name,
                };
                let origin = Origin::File(path.clone(), entry.line);
                t.properties.insert(name, entry.value, origin);
            }
        }
        Err(source) => t.result.errors.push(LoadError::Read { path, source }),
    }
}

fn read_variable(t: &mut Translator<'_>, variable: &str, text: &str) {
    let name = variable.strip_prefix(BITNAMI_PREFIX);
    let name = normalize(name.or(variable.strip_prefix(PREFIX)).unwrap_or(variable));
    // The images copy a property's value into a properties file. Their own variables are taken as they are.
    let is_verbatim = ["opts", "client.", "certificate.", "tls."];
    let value = match is_verbatim.iter().any(|start| name.starts_with(start)) {
        _ if text.contains(char::REPLACEMENT_CHARACTER) => Err("its value is not UTF-8 text"),
        true => Ok(text.trim().to_owned()),
        false => logd_properties::parse_value(text).map_err(|error| error.problem),
    };
    let origin = Origin::Env(variable.to_owned());
    match value {
        Ok(value) => t.properties.insert(name, value, origin),
        Err(why) => t.result.errors.push(LoadError::Kafkas {
            origin,
            name,
            why: why.to_owned(),
        }),
    }
}

fn resolve_secrets(t: &mut Translator<'_>) {
    for (name, meaning) in [
        ("ssl.keystore.filename", "ssl.keystore.location"),
        ("ssl.truststore.filename", "ssl.truststore.location"),
        ("ssl.keystore.credentials", "ssl.keystore.password.file"),
        ("ssl.key.credentials", "ssl.key.password.file"),
        ("ssl.truststore.credentials", "ssl.truststore.password.file"),
    ] {
        if let Some(Property { value, origin, .. }) = t.properties.get(name) {
            let path = format!("{SECRETS}/{value}");
            t.properties.insert(meaning.to_owned(), path, origin);
        }
    }
}

fn jaas_file_option(t: &mut Translator<'_>) {
    let Some(options) = t.properties.peek("opts") else {
        return;
    };
    let option = format!("-D{JAAS_FILE}=");
    let words = options.value.split_whitespace();
    let mut paths = words.filter_map(|word| word.trim_matches(['"', '\'']).strip_prefix(&option));
    if let Some(path) = paths.next_back() {
        let path = path.trim_start_matches('=').trim_start_matches("file:");
        t.properties.get("opts");
        t.properties
            .insert(JAAS_FILE.to_owned(), path.to_owned(), options.origin);
    }
}

/// The properties that Bitnami's image derives from its own variables and from mounted files.
fn bitnami_defaults(t: &mut Translator<'_>, origin: &Origin) {
    let host = t.host;
    let mounted = |file: &str| {
        let mut paths = BITNAMI_CONFIG.iter().map(|dir| format!("{dir}/{file}"));
        let value = paths.find(|path| host.exists(Path::new(path)))?;
        let origin = Origin::File(value.clone().into(), 1);
        Some((value, origin))
    };
    let mut defaults = vec![(JAAS_FILE, mounted("kafka_jaas.conf"))];
    let map = t.properties.peek("listener.security.protocol.map");
    let protocols = map.iter().cloned().chain(t.properties.peek("listeners"));
    let protocols: String = protocols.map(|p| p.value.to_uppercase()).collect();
    let implied = |value: &str| Some((value.to_owned(), origin.clone()));
    if protocols.contains("SASL_") {
        let mechanisms = implied("PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
        defaults.push(("sasl.enabled.mechanisms", mechanisms));
    }
    if protocols.contains("SSL") {
        let mut variable = |name| t.properties.get(name).map(|p| (p.value, p.origin));
        let is_pem = variable("tls.type").is_some_and(|v| v.0.eq_ignore_ascii_case("PEM"));
        let store = |kind| format!("certs/kafka.{kind}.{}", if is_pem { "pem" } else { "jks" });
        let truststore = variable("tls.truststore.file").or_else(|| mounted(&store("truststore")));
        let key = mounted("certs/kafka.keystore.key").filter(|_| is_pem);
        let password = variable("certificate.password");
        let password_file = variable("certificate.password.file");
        let client_auth = variable("tls.client.auth").or_else(|| implied("required"));
        defaults.extend([
            ("ssl.keystore.location", mounted(&store("keystore"))),
            ("ssl.key.location", key),
            ("ssl.truststore.location", truststore),
            ("ssl.keystore.password", password.clone()),
            ("ssl.truststore.password", password),
            ("ssl.keystore.password.file", password_file.clone()),
            ("ssl.truststore.password.file", password_file),
            ("ssl.client.auth", client_auth),
        ]);
    }
    for (name, default) in defaults {
        if let (None, Some((value, origin))) = (t.properties.peek(name), default) {
            t.properties.insert(name.to_owned(), value, origin);
        }
    }
}
