//! The keytab, principals and name rules of the listeners with GSSAPI. logd has one set of them for all listeners.

use super::listeners::Listener;
use super::properties::Property;
use super::sasl::{GSSAPI, jaas_modules, set_shared};
use super::sources::jvm_option;
use super::translator::Translator;
use crate::config::start::origin::Origin;
use logd_properties::jaas::LoginModule;
use std::io::ErrorKind;
use std::path::Path;

const KEYTAB: &str = "kerberos.keytab_file";
const DEFAULT_REALM: &str = "kerberos.default_realm";

/// `listeners`: those with GSSAPI.
pub(super) fn translate(t: &mut Translator<'_>, listeners: &[&Listener]) {
    let Some(first) = listeners.first() else {
        return;
    };
    let rules = listeners.iter().map(|l| {
        t.properties
            .for_listener(&l.name, "sasl.kerberos.principal.to.local.rules")
    });
    let rules = rules
        .map(|rules| rules.filter(|rules| rules.value != "DEFAULT"))
        .collect();
    set_shared(t, GSSAPI, "kerberos.rules", rules);
    service_keys(t, listeners);
    library_defaults(t, &first.source);
}

fn service_keys(t: &mut Translator<'_>, listeners: &[&Listener]) {
    let (mut keytabs, mut principals) = (Vec::new(), Vec::new());
    for listener in listeners {
        let Some((source, modules)) = jaas_modules(t, listener, GSSAPI) else {
            if !t.native.has(KEYTAB) {
                let why = format!(
                    "{} uses GSSAPI, Kafka's default mechanism, and has no keytab: add a JAAS configuration with \
                     Krb5LoginModule (a file in KAFKA_OPTS needs LOGD_COMPAT__KAFKA_ENVIRONMENT=true), set \
                     LOGD_KERBEROS__KEYTAB_FILE, or name other mechanisms in sasl.enabled.mechanisms",
                    listener.name
                );
                t.refuse(&listener.source, why);
            }
            continue;
        };
        for (name, key, values) in [
            ("keyTab", KEYTAB, &mut keytabs),
            ("principal", "kerberos.principals", &mut principals),
        ] {
            match modules
                .as_ref()
                .map_err(String::clone)
                .and_then(|modules| option(modules, name))
            {
                _ if t.native.has(key) => {}
                Ok(value) => values.push(Property {
                    value,
                    ..source.clone()
                }),
                Err(why) => t.refuse(&source, format!("{why}, or set logd's own `{key}`")),
            }
        }
    }
    if let Some(keytab) = keytabs.first() {
        if keytabs.iter().any(|other| other.value != keytab.value) {
            let why = "the listeners have different keytabs: merge them with ktutil, and set LOGD_KERBEROS__KEYTAB_FILE";
            t.refuse(keytab, why);
        }
        let path = keytab
            .value
            .strip_prefix("file:")
            .or(keytab.value.strip_prefix("FILE:"));
        t.imply(KEYTAB, path.unwrap_or(&keytab.value), &keytab.origin);
    }
    let mut names: Vec<&str> = principals.iter().map(|p| p.value.as_str()).collect();
    names.dedup();
    if let Some(first) = principals.first().filter(|_| !names.contains(&"*")) {
        t.imply("kerberos.principals", names, &first.origin);
    }
}

fn option(modules: &[LoginModule], name: &str) -> Result<String, String> {
    let module = modules
        .iter()
        .find(|module| module.class.ends_with(".Krb5LoginModule"));
    let module = module.ok_or("GSSAPI is enabled, or is Kafka's default: change sasl.enabled.mechanisms, add a Krb5LoginModule")?;
    match module.options.get(name).filter(|value| !value.is_empty()) {
        Some(value) if value.contains("${") => {
            Err(format!("replace the ${{...}} in {name} by its value"))
        }
        Some(value) => Ok(value.clone()),
        None => Err(format!("add the option {name} to Krb5LoginModule")),
    }
}

/// The JVM takes the default realm, which decides who may log in, and the clock skew from `krb5.conf`.
fn library_defaults(t: &mut Translator<'_>, listener: &Property) {
    let (named, realm) = (
        jvm_option(t, "java.security.krb5.conf"),
        jvm_option(t, "java.security.krb5.realm"),
    );
    if named.is_some() || realm.is_some() {
        // The variable must not be reported as ignored.
        t.properties.get("opts");
    }
    let path = named
        .as_ref()
        .map_or("/etc/krb5.conf", |option| &option.value);
    let file = t.host.read(Path::new(path));
    let text = file.as_deref().unwrap_or_default();
    // The JVM ignores a value that is no number.
    if let Some(skew) =
        library_default(path, text, "clockskew").filter(|skew| skew.value.parse::<u32>().is_ok())
    {
        t.imply("kerberos.skew_seconds", skew.value, &skew.origin);
    }
    if let Some(realm) = realm.or_else(|| library_default(path, text, "default_realm")) {
        return t.imply(DEFAULT_REALM, realm.value, &realm.origin);
    }
    let doubt = match &file {
        _ if t.native.has(DEFAULT_REALM) => return,
        Err(error) if named.is_some() || error.kind() != ErrorKind::NotFound => error.to_string(),
        Ok(text) if text.lines().any(|line| line.trim().starts_with("include")) => {
            "logd does not read the files that it includes".to_owned()
        }
        _ => return,
    };
    let why = format!(
        "the default Kerberos realm is unknown ({path}: {doubt}): set LOGD_KERBEROS__DEFAULT_REALM"
    );
    t.refuse(named.as_ref().unwrap_or(listener), why);
}

fn library_default(path: &str, text: &str, name: &str) -> Option<Property> {
    let mut section = "";
    (1..)
        .zip(text.lines().map(str::trim))
        .find_map(|(number, line)| {
            if line.starts_with('[') {
                section = line;
            }
            let (key, value) = line.split_once('=')?;
            (section.eq_ignore_ascii_case("[libdefaults]") && key.trim() == name).then(|| {
                Property {
                    name: name.to_owned(),
                    value: value.trim().trim_matches(['"', '\'']).to_owned(),
                    origin: Origin::File(path.into(), number),
                }
            })
        })
}
