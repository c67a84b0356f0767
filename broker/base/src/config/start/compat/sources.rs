//! Collects Kafka's properties from `server.properties` and from the environment, as Kafka's images do.

use super::general;
use super::host::Host;
use super::properties::{BITNAMI_PREFIX, JAAS_FILE, Property, normalize};
use super::spelling::{Line, refuse_inexact};
use super::translator::Translator;
use super::unapplied;
use crate::config::sections::compat::CompatConfig;
use crate::config::start::origin::{LoadError, Origin};
use crate::config::start::services::is_about_a_service;
use std::path::{Path, PathBuf};

const PREFIX: &str = "KAFKA_";

/// Variables of the images without the prefix.
const UNPREFIXED: [&str; 2] = ["CLUSTER_ID", "ALLOW_PLAINTEXT_LISTENER"];

#[derive(Clone, Copy)]
enum Image {
    /// It applies its variables over a mounted file.
    Apache,
    /// It ignores its variables if a file is mounted.
    Bitnami,
}

/// Where the images look for a mounted file.
const MOUNTED_PROPERTIES: [(&str, Image); 3] = [
    ("/mnt/shared/config/server.properties", Image::Apache),
    ("/bitnami/kafka/config/server.properties", Image::Bitnami),
    (
        "/opt/bitnami/kafka/config/server.properties",
        Image::Bitnami,
    ),
];

/// Files that only some versions of the images read, or only with another command.
const OTHER_PROPERTIES: [&str; 10] = [
    "/bitnami/kafka/config/kraft/server.properties",
    "/etc/kafka/docker/server.properties",
    "/etc/kafka/kafka.properties",
    "/etc/kafka/kraft/server.properties",
    "/etc/kafka/server.properties",
    "/opt/bitnami/kafka/conf/server.properties",
    "/opt/bitnami/kafka/config/kraft/server.properties",
    "/opt/kafka/config/broker.properties",
    "/opt/kafka/config/kraft/server.properties",
    "/opt/kafka/config/server.properties",
];

/// The apache/kafka and Confluent images resolve `*_FILENAME` and `*_CREDENTIALS` in this directory.
const SECRETS: &str = "/etc/kafka/secrets";
const BITNAMI_CONFIG: [&str; 2] = ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"];
const BITNAMI_JAAS: &str = "kafka_jaas.conf";

/// Bitnami's variables with the first users.
const USERS: [&str; 3] = ["client.users", "client.passwords", "client.passwords.file"];

/// Whether one of Kafka's images reads this variable.
pub fn is_kafka_variable(name: &str) -> bool {
    name.starts_with(PREFIX) || UNPREFIXED.contains(&name)
}

/// Variables that the image with the mounted file would not have applied. Applying one could weaken what Kafka did, and
/// ignoring it what the user intends, so any that has an effect is an error.
#[derive(Default)]
pub(super) struct DoubtfulVariables {
    file: PathBuf,
    variables: Vec<Property>,
    /// The lines of the file, whose names can be as doubtful.
    lines: Vec<Line>,
}

impl DoubtfulVariables {
    /// Call it after everything else is translated.
    pub fn refuse_effective(&self, t: &mut Translator<'_>) {
        refuse_inexact(t, &self.lines);
        for variable in &self.variables {
            if !t.is_ignored(variable) {
                self.refuse(t, variable);
            }
        }
    }

    fn refuse(&self, t: &mut Translator<'_>, variable: &Property) {
        let file = self.file.display();
        let why = format!(
            "Kafka's image ignores this variable beside {file}: remove it, move it into that file, or let variables \
             override the file with LOGD_COMPAT__SERVER_PROPERTIES={file}"
        );
        t.refuse(variable, why);
    }
}

pub(super) fn read(
    t: &mut Translator<'_>,
    compat: &CompatConfig,
    variables: &[(String, String)],
) -> DoubtfulVariables {
    let variables = variables.iter();
    let variables = variables.filter(|(name, value)| !is_about_a_service(name, value));
    let mut variables: Vec<_> = variables.collect();
    variables.sort();

    let mut doubtful = DoubtfulVariables::default();
    let mut image = None;
    if let Some((file, mounted_for)) = choose_file(t, compat) {
        doubtful.lines = read_file(t, file.clone());
        (doubtful.file, image) = (file, mounted_for);
    }
    if !compat.kafka_environment {
        unapplied::check_variables(t, compat, &variables);
        warn_of_ignored(t, &variables);
        return doubtful;
    }
    let properties = read_variables(t, &variables);
    let creates_users = properties.iter().any(enables_first_users);
    for property in properties {
        let is_applied = match image {
            None => true,
            Some(Image::Apache) => !property.is_bitnami_variable(),
            Some(Image::Bitnami) => creates_users && USERS.contains(&property.name.as_str()),
        };
        if !is_applied && !general::is_always_ignored(&property.name) {
            match t.properties.peek(&property.name) {
                Some(of_file) if of_file.value == property.value => continue,
                _ if property.is_unset() => continue,
                Some(_) => doubtful.refuse(t, &property),
                None => doubtful.variables.push(property.clone()),
            }
        }
        t.properties
            .insert(property.name, property.value, property.origin);
    }
    resolve_secrets(t);
    let has_bitnami_variables = variables.iter().any(|v| v.0.starts_with(BITNAMI_PREFIX));
    t.is_client_auth_ambiguous = has_bitnami_variables && image.is_some();
    match image {
        Some(Image::Bitnami) => set_default(t, JAAS_FILE, bitnami_file(t.host, BITNAMI_JAAS)),
        None if has_bitnami_variables => bitnami_defaults(t),
        _ => {}
    }
    jaas_file_option(t);
    doubtful
}

/// Whether the variable makes Bitnami's image create [`USERS`] even beside a mounted file.
fn enables_first_users(variable: &Property) -> bool {
    let names = [
        "kraft.bootstrap.scram.users",
        "zookeeper.bootstrap.scram.users",
    ];
    let value = variable.value.to_lowercase();
    names.contains(&variable.name.as_str()) && ["1", "true", "yes"].contains(&value.as_str())
}

/// The file to read and, unless the user has named it, the image that looks for it there. Warns of all other files.
fn choose_file(t: &mut Translator<'_>, compat: &CompatConfig) -> Option<(PathBuf, Option<Image>)> {
    let named = Some(compat.server_properties.as_str()).filter(|path| !path.is_empty());
    let may_be_mounted = compat.kafka_environment || compat.container_image;
    let host = t.host;
    let exists = |path: &str| may_be_mounted && host.exists(Path::new(path));
    let mut mounted = MOUNTED_PROPERTIES.iter().filter(|m| exists(m.0));
    let chosen = match (named, mounted.next()) {
        (Some(named), _) => Some((named, None)),
        (None, Some((path, image))) if compat.kafka_environment => {
            if let Some((other, _)) = mounted.next() {
                t.result.errors.push(LoadError::Kafkas {
                    origin: Origin::Env("LOGD_COMPAT__KAFKA_ENVIRONMENT".to_owned()),
                    name: "compat.kafka_environment".to_owned(),
                    why: format!(
                        "both {path} and {other} exist: remove one, or name one in LOGD_COMPAT__SERVER_PROPERTIES"
                    ),
                });
            }
            Some((*path, Some(*image)))
        }
        (None, _) => None,
    };
    let known = MOUNTED_PROPERTIES.map(|m| m.0).into_iter();
    let known = known.chain(OTHER_PROPERTIES);
    let unread = known.filter(|path| exists(path) && chosen.is_none_or(|c| c.0 != *path));
    let unread: Vec<&str> = unread.collect();
    if chosen.is_none() {
        unapplied::check_files(t, compat, &unread);
    }
    if !unread.is_empty() {
        t.result.warnings.push(format!(
            "ignoring {}: LOGD_COMPAT__SERVER_PROPERTIES names the one file to apply",
            unread.join(", ")
        ));
    }
    chosen.map(|(path, image)| (path.into(), image))
}

/// One property for each name. Which of two variables for a property counted depends on the image, so they must agree.
fn read_variables(t: &mut Translator<'_>, variables: &[&(String, String)]) -> Vec<Property> {
    let mut properties: Vec<Property> = Vec::new();
    for (variable, text) in variables {
        let Some(property) = read_variable(t, variable, text) else {
            continue;
        };
        match properties.iter().find(|p| p.name == property.name) {
            None => properties.push(property),
            Some(other) if other.value == property.value => {}
            Some(other) => {
                let why = format!("{} sets another value", other.label());
                match general::is_always_ignored(&property.name) {
                    true => t.ignore(&property, &why),
                    false => t.refuse(&property, format!("{why}: remove one of the two")),
                }
            }
        }
    }
    properties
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

fn read_file(t: &mut Translator<'_>, path: PathBuf) -> Vec<Line> {
    let mut lines = Vec::new();
    let parse = |text: String| logd_properties::parse(&text).map_err(std::io::Error::other);
    match t.host.read(&path).and_then(parse) {
        Ok(entries) => {
            for entry in entries {
                let origin = Origin::File(path.clone(), entry.line);
                // What is no property name keeps its form, so that it is never shown.
                if !logd_properties::is_property_name(&entry.name) {
                    t.properties.insert(entry.name, entry.value, origin);
                    continue;
                }
                let name = normalize(&entry.name);
                lines.push(Line {
                    written: entry.name,
                    replaces: t
                        .properties
                        .peek(&name)
                        .is_some_and(|p| p.value != entry.value),
                    property: Property {
                        name: name.clone(),
                        value: entry.value.clone(),
                        origin: origin.clone(),
                    },
                });
                t.properties.insert(name, entry.value, origin);
            }
        }
        Err(source) => t.result.errors.push(LoadError::Read { path, source }),
    }
    lines
}

fn read_variable(t: &mut Translator<'_>, variable: &str, text: &str) -> Option<Property> {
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
        Ok(value) => Some(Property {
            name,
            value,
            origin,
        }),
        Err(why) => {
            let why = why.to_owned();
            let error = LoadError::Kafkas { origin, name, why };
            t.result.errors.push(error);
            None
        }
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

/// The system property `name` in `KAFKA_OPTS`.
pub(super) fn jvm_option(t: &Translator<'_>, name: &str) -> Option<Property> {
    let options = t.properties.peek("opts")?;
    let option = format!("-D{name}=");
    let words = options.value.split_whitespace();
    let mut values = words.filter_map(|word| word.trim_matches(['"', '\'']).strip_prefix(&option));
    Some(Property {
        name: name.to_owned(),
        value: values.next_back()?.to_owned(),
        origin: options.origin.clone(),
    })
}

fn jaas_file_option(t: &mut Translator<'_>) {
    if let Some(Property { value, origin, .. }) = jvm_option(t, JAAS_FILE) {
        let path = value.trim_start_matches('=').trim_start_matches("file:");
        t.properties.get("opts");
        t.properties
            .insert(JAAS_FILE.to_owned(), path.to_owned(), origin);
    }
}

/// The path of a file that is mounted in one of Bitnami's configuration directories.
fn bitnami_file(host: &dyn Host, file: &str) -> Option<(String, Origin)> {
    let mut paths = BITNAMI_CONFIG.iter().map(|dir| format!("{dir}/{file}"));
    let path = paths.find(|path| host.exists(Path::new(path)))?;
    let origin = Origin::File(path.clone().into(), 1);
    Some((path, origin))
}

fn set_default(t: &mut Translator<'_>, name: &str, default: Option<(String, Origin)>) {
    if let (None, Some((value, origin))) = (t.properties.peek(name), default) {
        t.properties.insert(name.to_owned(), value, origin);
    }
}

/// The properties that Bitnami's image derives from its own variables and from mounted files.
fn bitnami_defaults(t: &mut Translator<'_>) {
    let host = t.host;
    let mounted = |file: &str| bitnami_file(host, file);
    let mut defaults = vec![(JAAS_FILE, mounted(BITNAMI_JAAS))];
    let map = t.properties.peek("listener.security.protocol.map");
    let protocols = map.iter().cloned().chain(t.properties.peek("listeners"));
    let protocols: String = protocols.map(|p| p.value.to_uppercase()).collect();
    let implied = |value: &str| Some((value.to_owned(), Origin::Default));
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
        set_default(t, name, default);
    }
}
