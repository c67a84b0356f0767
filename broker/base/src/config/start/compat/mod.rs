//! Translates a Kafka broker's configuration into logd's settings: a `server.properties`, and the `KAFKA_*` variables of
//! the apache/kafka, Confluent and Bitnami images.
//!
//! Invariants: logd's own settings win. A security or retention property takes effect or is an error; any other one that
//! is ignored is named once. No message contains the value of a property that may be a secret.
//! The translation is pure: it sees the machine only through [`Host`].

mod advertised_host;
mod general;
mod host;
mod inline;
mod kerberos;
mod limits;
mod listeners;
mod oauth;
mod properties;
mod quorum;
mod sasl;
mod sources;
mod spelling;
#[cfg(test)]
mod tests;
mod tls;
mod translator;
mod unapplied;

pub(super) use host::{Host, LocalHost};
pub(super) use inline::InlineSecrets;
pub use sources::is_kafka_variable;
pub(super) use translator::{NativeSettings, Translation};

use crate::config::sections::compat::CompatConfig;
use translator::Translator;

/// `variables`: those for which [`is_kafka_variable`] holds.
pub(super) fn translate(
    compat: &CompatConfig,
    variables: &[(String, String)],
    native: &NativeSettings,
    host: &dyn Host,
) -> Translation {
    let mut t = Translator::new(native, host);
    let doubtful = sources::read(&mut t, compat, variables);
    // Errors about a half-read configuration would mislead.
    if t.has_errors() || t.properties.is_empty() {
        return t.finish();
    }
    let Some(mut listeners) = listeners::parse(&mut t) else {
        return t.finish();
    };
    let rpc = quorum::translate(&mut t, &listeners);
    advertised_host::translate(&mut t, &mut listeners);
    let mut tables = listeners::tables(&mut t, &listeners);
    tls::translate(&mut t, &listeners.client, &rpc, &mut tables);
    let (with_tokens, with_kerberos) = sasl::translate(&mut t, &listeners.client, &mut tables);
    oauth::translate(&mut t, &with_tokens);
    kerberos::translate(&mut t, &with_kerberos);
    listeners::set(&mut t, &listeners, tables, rpc.is_exposed);
    quorum::check_if_open(&mut t, &rpc);
    general::translate(&mut t);
    limits::fit(&mut t);
    doubtful.refuse_effective(&mut t);
    t.finish()
}
