//! SASL mechanisms, the users in JAAS configuration, and the authorizer.

use super::listeners::{Listener, set_field, set_number};
use super::properties::{JAAS_FILE, Property};
use super::translator::Translator;
use logd_crypto::Secret;
use logd_properties::jaas::{self, LoginModule};
use logd_text::Text;
use std::collections::BTreeMap;
use std::path::Path;
use toml::Table;

const PLAIN: &str = "PLAIN";
pub(super) const OAUTH: &str = "OAUTHBEARER";
pub(super) const GSSAPI: &str = "GSSAPI";
const MECHANISMS: [&str; 5] = [PLAIN, "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTH, GSSAPI];

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const CALLBACK_HANDLER: &str = "sasl.server.callback.handler.class";

/// Kafka's authorizers that evaluate ACLs as logd does.
const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// Passwords by user name.
type Users = BTreeMap<String, String>;

/// `tables`: one for each of `listeners`. Returns the listeners with OAUTHBEARER, and those with GSSAPI.
pub(super) fn translate<'l>(
    t: &mut Translator<'_>,
    listeners: &'l [Listener],
    tables: &mut [Table],
) -> (Vec<&'l Listener>, Vec<&'l Listener>) {
    let (mut with_passwords, mut with_tokens, mut with_kerberos) =
        (Vec::new(), Vec::new(), Vec::new());
    for (listener, table) in listeners.iter().zip(tables.iter_mut()) {
        let mechanisms = match listener.protocol.sasl {
            true => mechanisms(t, listener),
            false => Vec::new(),
        };
        if listener.protocol.sasl {
            set_field(t, table, "auth.required", true);
        }
        let mut sessions = Vec::new();
        for mechanism in &mechanisms {
            check_callback_handler(t, listener, mechanism);
            sessions.extend(lookup(t, listener, mechanism, "connections.max.reauth.ms"));
        }
        sessions.retain(|session| !session.value.parse().is_ok_and(|ms: i64| ms <= 0));
        if let Some(shortest) = sessions.iter().min_by_key(|p| p.value.parse::<u64>().ok()) {
            set_number(t, table, "auth.session_ms", shortest);
        }
        if mechanisms.iter().any(|m| m != OAUTH && m != GSSAPI) {
            with_passwords.push((listener, mechanisms.iter().any(|m| m == PLAIN)));
        }
        if mechanisms.iter().any(|m| m == OAUTH) {
            with_tokens.push(listener);
        }
        if mechanisms.iter().any(|m| m == GSSAPI) {
            with_kerberos.push(listener);
        }
        set_field(t, table, "auth.mechanisms", mechanisms);
    }
    users(t, &with_passwords);
    let is_secured = listeners.iter().find(|l| !l.protocol.is_plaintext());
    authorizer(t, is_secured);
    (with_tokens, with_kerberos)
}

/// The most specific value: for the listener and mechanism, for the listener, or for all.
pub(super) fn lookup(
    t: &mut Translator<'_>,
    listener: &Listener,
    mechanism: &str,
    name: &str,
) -> Option<Property> {
    let specific = format!("{mechanism}.{name}");
    let specific = t.properties.prefixed(&listener.name, &specific);
    specific.or_else(|| t.properties.for_listener(&listener.name, name))
}

/// `values`: one for each listener with the mechanism.
pub(super) fn set_shared(
    t: &mut Translator<'_>,
    mechanism: &str,
    key: &str,
    values: Vec<Option<Property>>,
) {
    let Some(first) = values.iter().flatten().next() else {
        return;
    };
    let is_same = |other: &Option<Property>| other.as_ref().is_some_and(|p| p.value == first.value);
    match values.iter().all(is_same) || t.native.has(key) {
        true => t.set(key, first.value.as_str(), first),
        false => t.refuse(
            first,
            format!("it must be the same on all listeners with {mechanism}"),
        ),
    }
}

fn mechanisms(t: &mut Translator<'_>, listener: &Listener) -> Vec<String> {
    let name = &listener.name;
    let enabled = t.properties.for_listener(name, "sasl.enabled.mechanisms");
    let supported = MECHANISMS.join(", ");
    if let Some(native) = t.native.get("auth.mechanisms") {
        if let Some(enabled) = &enabled {
            t.overridden(enabled, "auth.mechanisms");
        }
        if native.is_empty() {
            let why = format!("{name} needs SASL, but logd's own `auth.mechanisms` is empty");
            t.refuse(&listener.source, why);
        }
        return native.split(',').map(str::to_owned).collect();
    }
    if enabled.is_none() {
        // Kafka's default.
        return vec![GSSAPI.to_owned()];
    }
    let Some(enabled) = enabled.filter(|p| p.items().next().is_some()) else {
        let why = format!(
            "{name} names no mechanism: set sasl.enabled.mechanisms to some of {supported}"
        );
        t.refuse(&listener.source, why);
        return Vec::new();
    };
    let mechanisms: Vec<String> = enabled.items().map(str::to_uppercase).collect();
    let is_supported = |m: &&String| MECHANISMS.contains(&m.as_str());
    if let Some(other) = mechanisms.iter().find(|m| !is_supported(m)) {
        t.refuse(
            &enabled,
            format!("remove {other:?}: logd supports {supported}"),
        );
    }
    let cleartext = mechanisms.iter().find(|m| *m == PLAIN || *m == OAUTH);
    let is_allowed = listener.protocol.tls || t.native.has("auth.cleartext_without_tls");
    if let Some(mechanism) = cleartext.filter(|_| !is_allowed) {
        let why = format!(
            "{mechanism} sends credentials unencrypted on the SASL_PLAINTEXT listener {name}: enable only SCRAM, use \
             SASL_SSL, or accept that with LOGD_AUTH__CLEARTEXT_WITHOUT_TLS=true"
        );
        t.refuse(&listener.source, why);
    }
    mechanisms
}

/// Of Java's handlers, logd can stand in only for the one that validates tokens against a JWKS.
fn check_callback_handler(t: &mut Translator<'_>, listener: &Listener, mechanism: &str) {
    let Some(handler) = lookup(t, listener, mechanism, CALLBACK_HANDLER) else {
        return;
    };
    let is_stock = handler.value.starts_with("org.apache.kafka.")
        && [
            "OAuthBearerValidator",
            "PlainServer",
            "ScramServer",
            "SaslServer",
        ]
        .iter()
        .any(|kind| handler.value.ends_with(&format!(".{kind}CallbackHandler")));
    if !is_stock {
        let instead = match mechanism {
            OAUTH => {
                "set sasl.oauthbearer.jwks.endpoint.url, .expected.issuer and .expected.audience"
            }
            GSSAPI => "map principals with sasl.kerberos.principal.to.local.rules",
            _ => "create the users with auth.first_user_file or `logctl user set`",
        };
        t.refuse(
            &handler,
            format!("logd cannot run Java classes: remove it, and {instead}"),
        );
    }
}

/// Collects the users. `listeners`: those that take passwords, and whether by PLAIN.
fn users(t: &mut Translator<'_>, listeners: &[(&Listener, bool)]) {
    if listeners.is_empty() || t.native.has("auth.first_user_file") {
        return;
    }
    let everywhere = bitnami_users(t);
    t.result.inline.has_entry = !everywhere.is_empty();
    let mut first: Option<(&Listener, Users)> = None;
    for (listener, has_plain) in listeners {
        let own = has_plain.then(|| jaas_users(t, listener)).flatten();
        t.result.inline.has_entry |= own.is_some();
        let users = own.unwrap_or_else(|| everywhere.clone());
        let (other, expected) = first.get_or_insert_with(|| (*listener, users.clone()));
        let mut names = users.keys().chain(expected.keys());
        if let Some(user) = names.find(|name| users.get(*name) != expected.get(*name)) {
            let why = format!(
                "{} and {} differ in the user {user:?}, but logd's users can log in on every listener with PLAIN or \
                 SCRAM: list the same users for both, or put all into a file and set LOGD_AUTH__FIRST_USER_FILE",
                other.name, listener.name
            );
            return t.refuse(&listener.source, why);
        }
    }
    for (name, password) in first.into_iter().flat_map(|(_, users)| users) {
        t.result.inline.users.push((name, Secret::new(password)));
    }
}

/// The login modules for a mechanism, and the property that has them; `None` if the listener has no JAAS configuration.
pub(super) fn jaas_modules(
    t: &mut Translator<'_>,
    listener: &Listener,
    mechanism: &str,
) -> Option<(Property, Result<Vec<LoginModule>, String>)> {
    let name = format!("{mechanism}.sasl.jaas.config");
    let inline = t.properties.prefixed(&listener.name, &name);
    let source = inline.or_else(|| t.properties.get(JAAS_FILE))?;
    let modules = match source.name == JAAS_FILE {
        true => jaas_file_section(t, &source.value, listener, mechanism),
        false => jaas::parse_module(&source.value)
            .map(|module| vec![module])
            .map_err(|error| error.problem.to_owned()),
    };
    Some((source, modules))
}

/// The `user_NAME` options for PLAIN; `None` if the listener has no JAAS configuration.
fn jaas_users(t: &mut Translator<'_>, listener: &Listener) -> Option<Users> {
    let (source, modules) = jaas_modules(t, listener, PLAIN)?;
    let module = modules.and_then(|modules| {
        let module = modules.into_iter().find(|m| m.class == PLAIN_MODULE);
        module.ok_or_else(|| format!("PLAIN needs the login module {PLAIN_MODULE}"))
    });
    let options = module.map_err(|why| t.refuse(&source, why)).ok()?.options;
    let user =
        |(name, password): (String, _)| Some((name.strip_prefix("user_")?.to_owned(), password));
    Some(options.into_iter().filter_map(user).collect())
}

fn jaas_file_section(
    t: &Translator<'_>,
    path: &str,
    listener: &Listener,
    mechanism: &str,
) -> Result<Vec<LoginModule>, String> {
    let text = t.host.open(Path::new(path)).and_then(Text::checked);
    let text = text.map_err(|error| format!("{path}: {error}"))?;
    let mut sections = jaas::parse_file(&text).map_err(|error| format!("{path}, {error}"))?;
    let own = sections.remove(&format!("{}.KafkaServer", listener.name.to_lowercase()));
    let modules = own.or_else(|| sections.remove("KafkaServer"));
    let modules = modules.ok_or_else(|| format!("{path} has no section KafkaServer"))?;
    // The JVM would substitute a system property; taken literally, the placeholder would become the password.
    let mut values = modules.iter().flat_map(|module| module.options.values());
    match mechanism == PLAIN && values.any(|value| value.contains("${")) {
        true => Err(format!("{path}: replace each ${{...}} by its value")),
        false => Ok(modules),
    }
}

/// `KAFKA_CLIENT_USERS` and `KAFKA_CLIENT_PASSWORDS`. The image's well-known default user is not created.
fn bitnami_users(t: &mut Translator<'_>) -> Users {
    let Some(users) = t.properties.get("client.users") else {
        return Users::new();
    };
    let passwords = match t.properties.get("client.passwords.file") {
        Some(file) => t
            .host
            .open(Path::new(&file.value))
            .and_then(Text::checked)
            .unwrap_or_else(|error| {
                t.refuse(&file, format!("{}: {error}", file.value));
                String::new()
            }),
        None => t
            .properties
            .get("client.passwords")
            .map(|p| p.value)
            .unwrap_or_default(),
    };
    let words = |text: &str| -> Vec<String> {
        let words = text.split(|c: char| c == ',' || c == ';' || c.is_whitespace());
        words.filter(|w| !w.is_empty()).map(str::to_owned).collect()
    };
    let (names, passwords) = (words(&users.value), words(&passwords));
    if names.len() != passwords.len() {
        t.refuse(
            &users,
            "KAFKA_CLIENT_PASSWORDS must have one password for each user",
        );
    }
    names.into_iter().zip(passwords).collect()
}

/// `secured`: a listener with TLS or SASL, if there is one.
fn authorizer(t: &mut Translator<'_>, secured: Option<&Listener>) {
    match t.properties.get("authorizer.class.name") {
        Some(class) if AUTHORIZERS.contains(&class.value.as_str()) || t.native.has("auth.acls") => {
            t.result.restricts_access = true;
            t.set("auth.acls", "on", &class);
        }
        Some(class) => {
            let why = format!(
                "logd cannot run Java classes: for ACLs, use {}",
                AUTHORIZERS[0]
            );
            t.refuse(&class, why);
        }
        // Without an authorizer, Kafka lets every client that it admits do everything.
        None => {
            if let Some(listener) = secured.filter(|_| !t.native.has("auth.super_users")) {
                t.imply("auth.acls", "off", &listener.source.origin);
            }
        }
    }
}
