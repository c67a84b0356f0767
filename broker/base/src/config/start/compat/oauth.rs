//! How OAUTHBEARER tokens are validated. logd has one identity provider for all listeners.

use super::listeners::Listener;
use super::properties::Property;
use super::sasl::{OAUTH, jaas_modules, lookup, set_shared};
use super::sources::jvm_option;
use super::translator::Translator;
use crate::config::raw::SETTINGS;
use std::collections::BTreeMap;

const FAMILY: &str = "sasl.oauthbearer.";
const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";

/// Kafka's own validators, none of which checks more than logd does.
const VALIDATORS: [&str; 3] = [
    "BrokerJwtValidator",
    "ClientJwtValidator",
    "DefaultJwtValidator",
];

const FOR_LOGINS: &str = "it only affects how Kafka's brokers obtain their own tokens";

/// How the names in [`FAMILY`] continue that do not decide which tokens are accepted.
const HARMLESS: &[(&str, &str)] = &[
    (
        "allow.unverified.",
        "logd always checks a token's issuer and audience",
    ),
    ("assertion.", FOR_LOGINS),
    ("client.credentials.", FOR_LOGINS),
    ("header.urlencode", FOR_LOGINS),
    ("jwt.retriever.class", FOR_LOGINS),
    ("token.endpoint.url", FOR_LOGINS),
    ("scope", "ACLs do not depend on a token's scope"),
    (
        "jwks.endpoint.retry.",
        "logd has its own schedule for retries",
    ),
];

const EXPORT_CA: &str =
    "save the identity provider's CA certificates in a PEM file, and set LOGD_OAUTH__CA_FILE";

/// `listeners`: those with OAUTHBEARER.
pub(super) fn translate(t: &mut Translator<'_>, listeners: &[&Listener]) {
    if listeners.is_empty() {
        return;
    }
    for setting in SETTINGS
        .iter()
        .filter(|setting| setting.name.starts_with(FAMILY))
    {
        let values = listeners.iter().map(|l| lookup(t, l, OAUTH, setting.name));
        let values = values.collect();
        set_shared(t, OAUTH, setting.key, values);
    }
    let truststores = listeners.iter().map(|l| jwks_truststore(t, l)).collect();
    set_shared(t, OAUTH, "oauth.ca_file", truststores);
    for property in t.properties.unused() {
        check_remaining(t, &property);
    }
}

/// Refuses a property of [`FAMILY`] that could make Kafka reject a token that logd accepts.
fn check_remaining(t: &mut Translator<'_>, property: &Property) {
    let names = property.names();
    let Some(name) = names.filter(|name| name.starts_with(FAMILY)).last() else {
        return;
    };
    let rest = &name[FAMILY.len()..];
    let class = property.value.strip_prefix(PACKAGE);
    let harmless = HARMLESS.iter().find(|(start, _)| rest.starts_with(start));
    let why = match harmless {
        Some((_, why)) => why,
        None if SETTINGS.iter().any(|setting| setting.name == name) => return,
        None if rest != "jwt.validator.class" => {
            let why = "logd has no such setting for tokens: remove it if that is acceptable";
            return t.refuse(property, why);
        }
        None if class.is_some_and(|class| VALIDATORS.contains(&class)) => {
            "logd validates tokens as Kafka's own classes do"
        }
        None => {
            let why = "logd cannot run Java classes, and checks only a token's signature, times, issuer and audience: \
                       remove it if that is acceptable";
            return t.refuse(property, why);
        }
    };
    t.properties.get(&property.name);
    t.ignore(property, why);
}

/// The file of the CAs that Kafka trusts for an https JWKS URL: an option of the listener's JAAS entry.
fn jwks_truststore(t: &mut Translator<'_>, listener: &Listener) -> Option<Property> {
    let url = match t.native.get("oauth.jwks") {
        Some(url) => url.to_owned(),
        None => lookup(t, listener, OAUTH, JWKS_URL)?.value,
    };
    if !url.to_lowercase().starts_with("https:") || t.native.has("oauth.ca_file") {
        return None;
    }
    let mut truststore = None;
    if let Some((source, modules)) = jaas_modules(t, listener, OAUTH) {
        let location = modules.and_then(|modules| {
            let mut modules = modules.into_iter();
            let module = modules.find(|m| m.class.ends_with(".OAuthBearerLoginModule"));
            truststore_option(&module.map(|m| m.options).unwrap_or_default())
        });
        match location {
            Ok(Some(value)) => truststore = Some(Property { value, ..source }),
            Ok(None) => t.ignore(&source, "it names no truststore for the JWKS URL"),
            Err(why) => t.refuse(&source, why),
        }
    }
    let of_jvm = jvm_option(t, "javax.net.ssl.trustStore");
    if let Some(option) = of_jvm.filter(|_| truststore.is_none()) {
        t.refuse(&option, EXPORT_CA);
    }
    truststore
}

/// `ssl.truststore.location`, if logd can use it as the JAAS options say.
fn truststore_option(options: &BTreeMap<String, String>) -> Result<Option<String>, String> {
    let mut names = options.keys().filter(|name| name.starts_with("ssl."));
    let is_understood = |name: &str| {
        let understood = [
            "ssl.truststore.location",
            "ssl.truststore.type",
            "ssl.protocol",
            "ssl.endpoint.identification.algorithm",
        ];
        understood.contains(&name)
    };
    match names.find(|name| !is_understood(name)) {
        Some(name) => Err(format!(
            "logd cannot apply the option {} to the JWKS URL: {EXPORT_CA}",
            name.escape_debug()
        )),
        None => Ok(options.get("ssl.truststore.location").cloned()),
    }
}
