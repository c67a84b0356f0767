//! Decides what a broker does with a security setting that it cannot apply as it is, for example without a certificate. Pure.
//!
//! Invariant: on each port, a security setting takes effect or the port closes. Only a listener's own settings and `--rpc-tls` take
//! precedence, and a rejected value that would admit more clients is left out. Each such case is reported.

use super::resolve::{Config, IneffectiveSetting};
use super::security::NO_AUTH_METHOD;
use super::tls_files::FileNames;
use crate::config::raw::RawConfig;
use crate::config::sections::auth::{Acls, SaslMechanism};
use crate::config::sections::listener::{ListenerSecurity, RawListener};
use crate::config::sections::tls::{ClientCertificates, TlsMode};
use crate::config::setting::{AUTO, Setting};
use logd_proto::rpc::admin;
use std::fmt;

/// Why a broker cannot enforce mTLS on its inter-broker port.
pub const NO_RPC_CERTIFICATES: &str = "the inter-broker port needs mTLS, because the cluster has logd.rpc.tls=on or its dynamic \
     settings require a login or an ACL, but this broker lacks tls.cert_file or tls.ca_file: set them, or open the port to \
     everybody with --rpc-tls off (beyond loopback, with --insecure)";

/// A dynamic security setting as it is stored for this broker, or a static `auth.required = true`.
#[derive(Debug)]
pub(crate) struct StoredSetting<'a> {
    pub setting: &'static Setting,
    pub value: &'a str,
    /// Why it does not fit this broker's other settings.
    pub rejection: Option<String>,
}

impl fmt::Display for StoredSetting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.setting.name, self.value.escape_debug())
    }
}

/// A port that refuses every client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedPort {
    /// A listener's name, or `rpc`.
    pub port: String,
    pub reason: String,
}

impl ClosedPort {
    pub fn report(self, node_id: i32) -> admin::ClosedPort {
        admin::ClosedPort {
            node_id,
            port: self.port,
            reason: self.reason,
        }
    }
}

impl fmt::Display for ClosedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the port {} is closed: {}", self.port, self.reason)
    }
}

impl Config {
    /// `applied` is the static configuration with those of `stored` that were not rejected.
    pub(crate) fn enforce(&mut self, applied: &RawConfig, stored: &[StoredSetting<'_>]) {
        let requires_login = stored
            .iter()
            .any(|s| s.setting.key == "auth.required" && s.value == "true");
        let enforcer = Enforcer {
            applied,
            stored,
            requires_login,
        };
        let mut forced = Vec::new();
        for (index, listener) in self.kafka.listeners.iter_mut().enumerate() {
            let own = applied.kafka.listeners.get(index);
            forced.extend(enforcer.enforce(&mut listener.terms, own, false));
        }
        for (listener, has_access_keys) in [
            (&mut self.zookeeper.listener, false),
            (&mut self.s3.listener, true),
            (&mut self.schema_registry.listener, false),
        ] {
            if let Some(listener) = listener {
                forced.extend(enforcer.enforce(&mut listener.terms, None, has_access_keys));
            }
        }
        let asks_for_login = self.authenticates() || self.listeners().any(|l| l.terms.required);
        if applied.auth.acls == AUTO && asks_for_login {
            self.auth.acls = Acls::On;
        }
        let requires_rpc_tls = |s: &StoredSetting<'_>| {
            s.setting.key == "rpc.tls" && !matches!(s.value, "optional" | "off" | AUTO)
        };
        if !self.rpc.by_flag && stored.iter().any(requires_rpc_tls) {
            self.rpc.tls = TlsMode::On;
        }
        let ineffective = stored
            .iter()
            .filter_map(|s| self.ineffective(applied, s, forced.contains(&s.to_string())));
        self.ineffective_settings = ineffective.collect();
        self.close_unguarded_ports(applied);
    }

    pub fn closed_ports(&self) -> Vec<ClosedPort> {
        let listeners = self
            .listeners()
            .map(|l| (l.name.as_str(), l.terms.closed.as_deref()));
        let rpc = self.rpc.tls == TlsMode::On && !self.has_rpc_certificates();
        let unguarded = self.unguarded_ports.iter().find(|open| open.port == "rpc");
        let reason = unguarded.map_or(NO_RPC_CERTIFICATES, |open| open.reason.as_str());
        let ports = listeners.chain([("rpc", rpc.then_some(reason))]);
        let closed = ports.filter_map(|(port, reason)| {
            Some(ClosedPort {
                port: port.to_owned(),
                reason: reason?.to_owned(),
            })
        });
        closed.collect()
    }

    pub(crate) fn ports_closed_since(&self, earlier: &Config) -> Vec<ClosedPort> {
        let (mut closed, before) = (self.closed_ports(), earlier.closed_ports());
        closed.retain(|now| before.iter().all(|then| then.port != now.port));
        closed
    }

    /// Whether the inter-broker port can use mTLS.
    pub fn has_rpc_certificates(&self) -> bool {
        self.tls.as_ref().is_some_and(|files| files.ca.is_some())
    }

    fn ineffective(
        &self,
        applied: &RawConfig,
        stored: &StoredSetting<'_>,
        is_forced: bool,
    ) -> Option<IneffectiveSetting> {
        let key = stored.setting.key;
        let (mut overriding, mut is_overridden_everywhere) = (Vec::new(), true);
        for (index, listener) in self.listeners().enumerate() {
            // The listeners of the services come last, and have no settings of their own.
            let own = applied.kafka.listeners.get(index);
            let is_overridden = own.is_some_and(|own| overrides(own, key));
            is_overridden_everywhere &= is_overridden;
            if is_overridden && !is_in_force(key, stored.value, &listener.terms) {
                overriding.push(listener.name.as_str());
            }
        }
        let flag = &self.written.rpc.tls;
        let message = match &stored.rejection {
            Some(why) if is_forced => format!(
                "{stored} does not fit this broker's other settings, and still refuses the clients that do not meet it: {why}"
            ),
            _ if !overriding.is_empty() => format!(
                "{stored} has no effect on the listener {}, whose own settings (kafka.listeners or server.properties) take precedence",
                overriding.join(" and ")
            ),
            _ if key == "rpc.tls" && self.rpc.by_flag && stored.value != flag => {
                format!("{stored} has no effect, because --rpc-tls {flag} takes precedence")
            }
            Some(why) => format!("{stored} does not fit this broker's other settings: {why}"),
            None => return None,
        };
        Some(IneffectiveSetting {
            name: stored.setting.name,
            message,
            is_forced,
            is_overridden_everywhere: is_overridden_everywhere && !overriding.is_empty(),
        })
    }
}

struct Enforcer<'a> {
    applied: &'a RawConfig,
    stored: &'a [StoredSetting<'a>],
    /// An administrator has set `auth.required` to true. Its default only concerns listeners that have a login method.
    requires_login: bool,
}

impl Enforcer<'_> {
    /// `has_access_keys`: the port's protocol has a login method of its own. Returns the settings that have changed `policy`.
    fn enforce(
        &self,
        policy: &mut ListenerSecurity,
        own: Option<&RawListener>,
        has_access_keys: bool,
    ) -> Vec<String> {
        let before = policy.clone();
        let applies = |key| own.is_none_or(|own| !overrides(own, key));
        let mut causes = Vec::new();
        for stored in self.stored.iter().filter(|s| s.rejection.is_some()) {
            let earlier = policy.clone();
            let is_unknown = applies(stored.setting.key) && self.restrict(policy, stored).is_none();
            // A listener that itself admits everybody stays open, as the way to remove such a value.
            if is_unknown && own.is_none_or(|own| own.required != Some(false)) {
                policy.closed = Some(format!("{stored} cannot be applied by this build"));
                return causes;
            }
            causes.extend((*policy != earlier).then(|| stored.to_string()));
        }
        let required = own.and_then(|own| own.required);
        policy.required |= policy.authenticates() && required.unwrap_or(self.applied.auth.required);
        if self.requires_login && applies("auth.required") && !policy.required {
            policy.required = true;
            causes.push("auth.required=true".to_owned());
        }
        if *policy != before {
            let obstacle = self.obstacle(policy, own, has_access_keys);
            policy.closed = obstacle.map(|why| {
                format!(
                    "{} cannot be enforced, because {why}",
                    causes.join(" with ")
                )
            });
        }
        causes
    }

    /// Makes `policy` refuse the clients that a rejected setting would. `None` if the setting or its value is unknown here.
    fn restrict(&self, policy: &mut ListenerSecurity, stored: &StoredSetting<'_>) -> Option<()> {
        match (stored.setting.key, stored.value) {
            ("tls.mode", "on") => policy.tls = TlsMode::On,
            ("tls.mode", "optional" | "off" | AUTO) | ("tls.client_certificates", AUTO) => {}
            // Earlier releases accepted a mode that contradicts the stored value, and let the mode win on every broker.
            ("tls.client_certificates", "requested" | "required")
                if self.has_relaxed_tls_mode(stored.value) => {}
            ("tls.client_certificates", value) => {
                policy.client_certificates = ClientCertificates::from_name(value)?;
            }
            ("auth.mechanisms", names) => {
                let mechanisms = list(names).map(SaslMechanism::from_name);
                policy.mechanisms = mechanisms.collect::<Option<_>>()?;
            }
            ("auth.required", "true" | "false") | ("rpc.tls", _) => {}
            _ => return None,
        }
        Some(())
    }

    fn has_relaxed_tls_mode(&self, client_certificates: &str) -> bool {
        self.stored.iter().any(|s| {
            s.setting.key == "tls.mode"
                && s.rejection.is_none()
                && matches!(
                    (s.value, client_certificates),
                    ("off", _) | ("optional", "required")
                )
        })
    }

    /// Why no client can satisfy `policy` on this broker.
    fn obstacle(
        &self,
        policy: &ListenerSecurity,
        own: Option<&RawListener>,
        has_access_keys: bool,
    ) -> Option<&'static str> {
        let (raw, has_tls) = (self.applied, policy.tls != TlsMode::Off);
        let files = FileNames::of(raw, own);
        let certificates = match (files.ca.is_empty(), has_tls) {
            (true, _) => Err("tls.ca_file is not set"),
            (false, false) => Err("TLS is off"),
            (false, true) => Ok(()),
        };
        let mechanism = |mechanism: &SaslMechanism| match mechanism {
            SaslMechanism::OAuthBearer if raw.oauth.jwks.is_empty() => Err("oauth.jwks is not set"),
            SaslMechanism::Gssapi if raw.kerberos.keytab_file.is_empty() => {
                Err("kerberos.keytab_file is not set")
            }
            other if !policy.offers(*other, has_tls) => Err("TLS is off"),
            _ => Ok(()),
        };
        if policy.tls == TlsMode::On && files.cert.is_empty() {
            return Some("tls.cert_file is not set");
        }
        if policy.client_certificates == ClientCertificates::Required {
            return certificates.err();
        }
        let asks = policy.client_certificates != ClientCertificates::None;
        let methods = policy.mechanisms.iter().map(mechanism);
        let methods: Vec<_> = methods.chain(asks.then_some(certificates)).collect();
        if !policy.required || has_access_keys || methods.iter().any(Result::is_ok) {
            return None;
        }
        Some(
            methods
                .into_iter()
                .find_map(Result::err)
                .unwrap_or(NO_AUTH_METHOD),
        )
    }
}

/// Whether a listener's own settings take precedence over the setting with this key.
fn overrides(own: &RawListener, key: &str) -> bool {
    match key {
        "tls.mode" => own.tls.is_some(),
        "tls.client_certificates" => {
            own.client_certificates.is_some() || own.tls.as_deref() == Some("off")
        }
        "auth.mechanisms" => own.mechanisms.is_some(),
        "auth.session_ms" => own.session_ms.is_some(),
        "auth.required" => own.required.is_some() || opts_out_of_logins(own),
        _ => false,
    }
}

/// Whether a listener's own settings exclude both login methods. If it inherits one, its broker may have lost that.
fn opts_out_of_logins(own: &RawListener) -> bool {
    let excludes_certificates = own.tls.as_deref() == Some("off")
        || own.client_certificates.as_deref() == Some("none")
        || own.ca_file.as_deref() == Some("");
    excludes_certificates && own.mechanisms.as_ref().is_some_and(Vec::is_empty)
}

fn is_in_force(key: &str, value: &str, policy: &ListenerSecurity) -> bool {
    match key {
        _ if value == AUTO => true,
        "tls.mode" => TlsMode::from_name(value) == Some(policy.tls),
        "tls.client_certificates" => {
            ClientCertificates::from_name(value) == Some(policy.client_certificates)
        }
        "auth.mechanisms" => {
            let is_offered = |name| policy.mechanisms.iter().any(|m| m.name() == name);
            let is_listed = |m: &SaslMechanism| list(value).any(|name| name == m.name());
            list(value).all(is_offered) && policy.mechanisms.iter().all(is_listed)
        }
        "auth.session_ms" => value.parse() == Ok(policy.session.map_or(0, |s| s.as_millis())),
        "auth.required" => value.parse() == Ok(policy.required),
        _ => true,
    }
}

/// Whether a dynamic value would make some port less strict than it is under `config`.
pub(crate) fn weakens(config: &Config, key: &str, value: &str) -> bool {
    let mut policies = config.listeners().map(|listener| &listener.terms);
    let (auth, number) = (&config.auth, value.parse::<u128>().ok());
    let is_below = |mode| TlsMode::from_name(value).is_some_and(|new| new < mode);
    match key {
        "tls.mode" => policies.any(|policy| is_below(policy.tls)),
        "rpc.tls" => is_below(config.rpc.tls),
        // Another login method admits more clients, and so does the loss of the last one.
        "tls.client_certificates" => policies.any(|policy| match policy.client_certificates {
            ClientCertificates::Required => value != "required",
            ClientCertificates::Requested => value == "none" && policy.mechanisms.is_empty(),
            ClientCertificates::None => value != "none" && policy.required,
        }),
        "auth.mechanisms" => policies.any(|policy| {
            let is_new = |name| policy.mechanisms.iter().all(|known| known.name() != name);
            let has_only_sasl =
                policy.authenticates() && policy.client_certificates == ClientCertificates::None;
            policy.required && list(value).any(is_new)
                || has_only_sasl && list(value).next().is_none()
        }),
        "auth.required" => value != "true" && policies.any(|policy| policy.required),
        "auth.acls" => match value {
            "on" => false,
            "log" => auth.acls == Acls::On,
            AUTO if config.authenticates() => false,
            _ => auth.acls != Acls::Off,
        },
        "auth.allow_if_no_acl" => {
            value != "false" && !auth.policy.allow_if_no_acl && auth.acls != Acls::Off
        }
        "auth.session_ms" => {
            let mut limits = policies.filter_map(|policy| policy.session);
            limits.any(|limit| number.is_none_or(|ms| ms == 0 || ms > limit.as_millis()))
        }
        "auth.failure_delay_ms" => number.is_none_or(|ms| ms < auth.failure_delay.as_millis()),
        "auth.frame_bytes_max" => number.is_none_or(|bytes| bytes > auth.frame_bytes_max as u128),
        _ => true,
    }
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}
