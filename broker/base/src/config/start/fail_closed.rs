//! What a broker does with a dynamic security setting that it cannot apply, for example without a certificate or `oauth.jwks`.
//!
//! Invariant: it refuses the clients that the setting would refuse. Leaving the setting out could admit everybody.

use super::resolve::Config;
use super::security::requires_authentication;
use super::tls_files::FileNames;
use crate::config::raw::RawConfig;
use crate::config::sections::auth::{Acls, SaslMechanism};
use crate::config::sections::listener::{ListenerSecurity, RawListener};
use crate::config::sections::tls::{ClientCertificates, TlsMode};
use crate::config::setting::AUTO;

/// The keys of the dynamic settings that refuse clients, and depend on a broker's static ones.
pub(crate) const FAIL_CLOSED_KEYS: [&str; 3] =
    ["auth.mechanisms", "tls.client_certificates", "tls.mode"];

impl Config {
    /// `wanted` has the applied overrides, and also the rejected ones among [`FAIL_CLOSED_KEYS`].
    pub(crate) fn fail_closed(&mut self, wanted: &RawConfig) {
        for (index, listener) in self.kafka.listeners.iter_mut().enumerate() {
            let own = self.written.kafka.listeners.get(index);
            restrict(&mut listener.terms, wanted, own);
        }
        let services = [
            &mut self.zookeeper.listener,
            &mut self.s3.listener,
            &mut self.schema_registry.listener,
        ];
        for listener in services.into_iter().flatten() {
            restrict(&mut listener.terms, wanted, None);
        }
        if wanted.auth.acls == AUTO && self.authenticates() {
            self.auth.acls = Acls::On;
        }
    }
}

/// A listener's `own` settings override the dynamic ones, as always.
fn restrict(security: &mut ListenerSecurity, wanted: &RawConfig, own: Option<&RawListener>) {
    let mode = own.and_then(|l| l.tls.as_ref()).unwrap_or(&wanted.tls.mode);
    if mode == "on" {
        security.tls = TlsMode::On;
    }

    // With a CA, or with TLS turned off, the setting contradicts `tls.mode` on every broker, and that mode wins.
    let lacks_ca = mode != "off" && FileNames::of(wanted, own).ca.is_empty();
    if lacks_ca && own.is_none_or(|l| l.client_certificates.is_none()) {
        match wanted.tls.client_certificates.as_str() {
            "requested" => security.client_certificates = ClientCertificates::Requested,
            "required" => security.client_certificates = ClientCertificates::Required,
            _ => {}
        }
    }

    let names = own.and_then(|l| l.mechanisms.as_ref());
    let names = names.unwrap_or(&wanted.auth.mechanisms).iter();
    let mechanisms: Vec<_> = names.filter_map(|n| SaslMechanism::from_name(n)).collect();
    if !mechanisms.is_empty() {
        security.mechanisms = mechanisms;
    }
    security.required = security.authenticates() && requires_authentication(wanted, own);
}
