//! Keystores, truststores and `ssl.client.auth`.

use super::listeners::{Listener, set_field};
use super::properties::{Property, normalize};
use super::quorum::{MutualTls, RpcPlan};
use super::sources::jvm_option;
use super::translator::Translator;
use crate::config::start::origin::Origin;
use logd_crypto::Secret;
use toml::Table;

/// A keystore or truststore as logd's settings: their keys, and the properties with their values.
type Store = Vec<(&'static str, Property)>;

const STOCK_TRUST_MANAGERS: [&str; 5] = ["PKIX", "SUNPKIX", "SUNX509", "X509", "X.509"];

/// `tables`: one for each of `listeners`.
pub(super) fn translate(
    t: &mut Translator<'_>,
    listeners: &[Listener],
    rpc: &RpcPlan,
    tables: &mut [Table],
) {
    // `[tls]` gets the keystore for other brokers, or else that of the first listener with TLS.
    let mut shared = rpc
        .mutual_tls
        .as_ref()
        .and_then(|plan| for_brokers(t, plan));
    for (listener, table) in listeners.iter().zip(tables) {
        let mode = if listener.protocol.tls { "on" } else { "off" };
        set_field(t, table, "tls.mode", mode);
        if !listener.protocol.tls {
            set_field(t, table, "tls.client_certificates", "none");
            continue;
        }
        check_protocols(t, &listener.name);
        let mut own = Store::new();
        match (keystore(t, &listener.name), &shared) {
            (Some(store), None) => shared = Some(set_shared(t, store)),
            (Some(store), Some(shared)) if is_same(&store, shared) => {}
            (Some(store), Some(_)) => own = store,
            (None, _) if t.native.has("tls.cert_file") => {}
            (None, _) => {
                let why = format!("{} uses TLS: set ssl.keystore.location", listener.name);
                t.refuse(&listener.source, why);
            }
        }
        if let Some(asking) = client_auth(t, listener, table) {
            match truststore(t, &listener.name) {
                Some(store) => own.extend(store),
                None if t.native.has("tls.ca_file") => {}
                None => t.refuse(&asking, "client certificates need ssl.truststore.location"),
            }
        }
        for (key, property) in own {
            let field = key.trim_start_matches("tls.").to_owned();
            table.insert(field, property.value.into());
        }
    }
}

fn is_same(a: &Store, b: &Store) -> bool {
    let values =
        |store: &Store| -> Vec<_> { store.iter().map(|s| (s.0, s.1.value.clone())).collect() };
    values(a) == values(b)
}

fn set_shared(t: &mut Translator<'_>, store: Store) -> Store {
    for (key, property) in &store {
        t.set(key, property.value.as_str(), property);
    }
    store
}

/// Sets the stores for mTLS between brokers, and returns the keystore.
fn for_brokers(t: &mut Translator<'_>, plan: &MutualTls) -> Option<Store> {
    let name = &plan.listener;
    check_protocols(t, name);
    let (keys, trusted) = (keystore(t, name), truststore(t, name));
    let has_keys = keys.is_some() || t.native.has("tls.cert_file");
    if !has_keys || (trusted.is_none() && !t.native.has("tls.ca_file")) {
        let why = format!(
            "{name} is secured, so brokers authenticate each other by certificate: set ssl.keystore.location and \
             ssl.truststore.location, or leave the inter-broker port open to its network with LOGD_RPC__TLS=off"
        );
        t.refuse(&plan.source, why);
    }
    set_shared(t, trusted.unwrap_or_default());
    keys.map(|store| set_shared(t, store))
}

fn keystore(t: &mut Translator<'_>, listener: &str) -> Option<Store> {
    let location = location(t, listener, "keystore", "tls.cert_file")?;
    let kind = t.properties.for_listener(listener, "ssl.keystore.type");
    // A PKCS#12 keystore has one password. A PEM key has its own.
    let names = match kind.is_some_and(|kind| kind.value.eq_ignore_ascii_case("PEM")) {
        true => ["ssl.key.password", "ssl.keystore.password"],
        false => ["ssl.keystore.password", "ssl.key.password"],
    };
    let passwords = names.map(|name| password(t, listener, name));
    let key = t.properties.for_listener(listener, "ssl.key.location");
    let mut store = Store::from_iter(key.map(|key| ("tls.key_file", key)));
    match passwords.into_iter().flatten().next() {
        Some(file) if is_file(&file) => store.push(("tls.key_password_file", file)),
        Some(inline) => {
            let keystores = &mut t.result.inline.keystores;
            keystores.insert(location.value.clone().into(), Secret::new(inline.value));
        }
        None => {}
    }
    store.push(("tls.cert_file", location));
    Some(store)
}

fn truststore(t: &mut Translator<'_>, listener: &str) -> Option<Store> {
    let location = location(t, listener, "truststore", "tls.ca_file")?;
    check_validation(t, listener);
    let mut store = Store::new();
    match password(t, listener, "ssl.truststore.password") {
        Some(file) if is_file(&file) => store.push(("tls.ca_password_file", file)),
        Some(inline) => {
            let truststores = &mut t.result.inline.truststores;
            truststores.insert(location.value.clone().into(), Secret::new(inline.value));
        }
        None => {}
    }
    store.push(("tls.ca_file", location));
    Some(store)
}

/// Refuses what makes the JVM reject certificates that the truststore alone would accept.
fn check_validation(t: &mut Translator<'_>, listener: &str) {
    let name = "ssl.trustmanager.algorithm";
    let algorithm = t.properties.for_listener(listener, name);
    let is_stock = |p: &Property| STOCK_TRUST_MANAGERS.contains(&p.value.to_uppercase().as_str());
    match algorithm {
        Some(algorithm) if is_stock(&algorithm) => {
            t.ignore(&algorithm, "logd validates certificate chains as PKIX does");
        }
        Some(algorithm) => t.refuse(&algorithm, "logd cannot run Java classes: remove it"),
        None => {}
    }
    let revocation = jvm_option(t, "com.sun.net.ssl.checkRevocation");
    if let Some(option) = revocation.filter(|p| p.value.eq_ignore_ascii_case("true")) {
        match t.native.get("tls.crl_file").is_some_and(|file| !file.is_empty()) {
            true => t.overridden(&option, "tls.crl_file"),
            false => t.refuse(
                &option,
                "logd checks revocation only with lists in a file, and fetches none: save your CAs' lists, and set LOGD_TLS__CRL_FILE",
            ),
        }
    }
}

/// The file of a store, unless logd's own setting `key` replaces it.
fn location(t: &mut Translator<'_>, listener: &str, store: &str, key: &str) -> Option<Property> {
    let mut get = |name: &str| {
        t.properties
            .for_listener(listener, &format!("ssl.{store}.{name}"))
    };
    let (location, kind) = (get("location"), get("type"));
    let inline = ["key", "certificate.chain", "certificates"].map(get);
    let mut inline = inline.into_iter().flatten();
    if t.native.has(key) {
        for property in location.into_iter().chain(inline) {
            t.overridden(&property, key);
        }
        return None;
    }
    if let Some(inline) = inline.next() {
        let why =
            format!("logd reads PEM only from files: save it in one, and set ssl.{store}.location");
        t.refuse(&inline, why);
    }
    // The format is detected from the contents: Java also accepts PKCS#12 under the type JKS.
    let is_file_type =
        |kind: &Property| ["JKS", "PKCS12", "PEM"].contains(&kind.value.to_uppercase().as_str());
    if let Some(kind) = kind.filter(|kind| !is_file_type(kind)) {
        t.refuse(&kind, "logd reads only PKCS12 and PEM");
    }
    location
}

/// The password `name`, or the file that holds it.
fn password(t: &mut Translator<'_>, listener: &str, name: &str) -> Option<Property> {
    let own = t.properties.prefixed(listener, name);
    let own = own.or_else(|| t.properties.get(&format!("{name}.file")));
    own.or_else(|| t.properties.get(name))
}

fn is_file(password: &Property) -> bool {
    password.name.ends_with(".file")
}

fn check_protocols(t: &mut Translator<'_>, listener: &str) {
    let enabled = t.properties.for_listener(listener, "ssl.enabled.protocols");
    if let Some(enabled) = enabled.filter(|p| p.items().all(|version| version != "TLSv1.2")) {
        t.refuse(
            &enabled,
            "logd always accepts TLS 1.2 and 1.3: add TLSv1.2, or remove it",
        );
    }
}

/// Refuses to drop `KAFKA_TLS_CLIENT_AUTH=required`, unless what replaces it does so in Bitnami's image too. `chosen`: the
/// property that applies to the listener.
fn check_bitnami_client_auth(t: &mut Translator<'_>, chosen: Option<&Property>) {
    let is_required = |p: &Property| p.value.eq_ignore_ascii_case("required");
    let Some(variable) = t.properties.peek("tls.client.auth").filter(is_required) else {
        return;
    };
    let replaces_it = |p: &Property| {
        p.is_bitnami_variable() || p.name.starts_with("tls.") || !matches!(p.origin, Origin::Env(_))
    };
    if !chosen.is_some_and(|p| is_required(p) || replaces_it(p)) {
        let why = "it does not take effect, so clients would need no certificate: set ssl.client.auth=required, or \
                   remove it";
        t.refuse(&variable, why);
    }
}

/// Returns the property that makes the listener ask for certificates, if it does.
fn client_auth(t: &mut Translator<'_>, listener: &Listener, table: &mut Table) -> Option<Property> {
    let name = &listener.name;
    let own = t.properties.prefixed(name, "ssl.client.auth");
    let own = own.or_else(|| {
        t.properties
            .get(&normalize(&format!("tls.{name}.client.auth")))
    });
    // Kafka applies the property without a prefix only to listeners without SASL.
    let shared = || t.properties.get("ssl.client.auth");
    let property = if listener.protocol.sasl {
        own
    } else {
        own.or_else(shared)
    };
    if let Some(native) = t.native.get("tls.client_certificates") {
        if let Some(property) = &property {
            t.overridden(property, "tls.client_certificates");
        }
        return (native != "none").then(|| listener.source.clone());
    }
    if !listener.protocol.sasl {
        check_bitnami_client_auth(t, property.as_ref());
        if property.is_none() && t.is_client_auth_ambiguous {
            let why = "with KAFKA_CFG_ variables beside a mounted file, it is unclear whether clients need certificates: \
                       set ssl.client.auth in that file";
            t.refuse(&listener.source, why);
        }
    }
    table.insert("client_certificates".to_owned(), "none".into());
    let property = property?;
    let mode = property.value.to_lowercase();
    match (mode.as_str(), listener.protocol.sasl) {
        ("none", _) => return None,
        ("requested", true) => {
            t.ignore(&property, "SASL identifies the clients of this listener");
            return None;
        }
        ("required", true) => {
            let why = "logd would accept the certificate without SASL: set it to none, or make this an SSL listener";
            t.refuse(&property, why);
            return None;
        }
        ("requested" | "required", false) => {}
        _ => t.refuse(&property, "expected none, requested or required"),
    }
    set_field(t, table, "auth.required", mode == "required");
    table.insert("client_certificates".to_owned(), mode.into());
    Some(property)
}
