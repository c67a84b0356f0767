//! Keeps one port of a broker from being a way around the login on another. Pure.
//!
//! Invariant: while a listener requires a login, no port beyond loopback serves clients without one, unless a setting opens
//! that very port. `node.insecure` opens none of them. Static settings that break this rule stop the start, and dynamic ones
//! close the port.

use super::enforcement::StoredSetting;
use super::resolve::{Config, UnguardedPort};
use crate::config::raw::{RawConfig, SETTINGS};
use crate::config::sections::auth::Acls;
use crate::config::sections::listener::{ListenerConfig, RawListener};
use crate::config::sections::tls::TlsMode;
use crate::config::setting::AUTO;

const OPEN_RPC_PORT: &str = "clients need a login or an ACL, but anyone who reaches the inter-broker port (rpc.addr) could \
     replace any password and read all records. Set tls.cert_file and tls.ca_file for mTLS, bind rpc.addr to 127.0.0.1 on a \
     single broker, or leave the port open to its network with rpc.tls=off (LOGD_RPC__TLS, or the dynamic logd.rpc.tls)";

const ADMIN_PORT_NOTE: &str = "the admin port serves only the health probes, because clients need a login or an ACL: set \
     admin.token_file for metrics and the console, or add admin to auth.open_ports";

const TREE_NOTE: &str = "the ACLs on the tree apply to this broker's ZooKeeper clients, also while a broker without logins \
     leads the tree, unless that one sets auth.acls";

impl Config {
    /// Applies the rule to the static configuration, before any port is bound. Returns the ports that stop the start.
    pub fn check_open_ports(&mut self) -> Vec<UnguardedPort> {
        // An explicit `auth.required = true` gives the S3 port a login, and closes the listeners that can have none.
        let required = SETTINGS
            .iter()
            .filter(|setting| self.requires_login && setting.key == "auth.required");
        let required = required.map(|setting| StoredSetting {
            setting,
            value: "true",
            rejection: None,
        });
        let mut enforced = self.clone();
        enforced.enforce(&self.written, &required.collect::<Vec<_>>());
        let (admin, was_open) = (&enforced.admin, !self.admin.probes_only);
        if was_open && admin.probes_only && admin.token_file.is_none() {
            self.notes.push(ADMIN_PORT_NOTE.to_owned());
        }
        self.admin.probes_only = admin.probes_only;
        let authenticates = |listener: &ListenerConfig| listener.terms.authenticates();
        if self.auth.acls_is_auto
            && self.zookeeper.listener.iter().any(authenticates)
            && !self.kafka.listeners.iter().any(authenticates)
        {
            self.notes.push(TREE_NOTE.to_owned());
        }
        enforced.unguarded_ports
    }

    /// `applied` is the static configuration with the dynamic settings. Call it after all other settings are enforced.
    pub(super) fn close_unguarded_ports(&mut self, applied: &RawConfig) {
        self.unguarded_ports.clear();
        let requires_login = self.listeners().any(|listener| listener.terms.required);
        if requires_login {
            self.close_unguarded_listeners(applied);
        }
        // The other two ports know no ACLs without a certificate, so they would also be a way around those.
        if !requires_login && self.auth.acls != Acls::On {
            return;
        }
        if !self.admin.addr.ip().is_loopback() {
            self.admin.probes_only = !applied.auth.opens("admin");
        }
        let mode = match self.rpc.by_flag {
            true => &self.written.rpc.tls,
            false => &applied.rpc.tls,
        };
        if mode == AUTO && self.rpc.tls == TlsMode::Off && !self.rpc.addr.ip().is_loopback() {
            // `auto` meant off, so there are no certificates, and this admits nobody.
            self.rpc.tls = TlsMode::On;
            self.unguarded_ports.push(UnguardedPort {
                port: "rpc".to_owned(),
                reason: OPEN_RPC_PORT.to_owned(),
            });
        }
    }

    fn close_unguarded_listeners(&mut self, applied: &RawConfig) {
        for (index, listener) in self.kafka.listeners.iter_mut().enumerate() {
            let own = applied.kafka.listeners.get(index);
            let required = own.and_then(|own| own.required);
            if required.unwrap_or(applied.auth.required) && !own.is_some_and(has_no_mechanisms) {
                let remedy = "give it a login method, or set required = false in its entry of kafka.listeners";
                self.unguarded_ports.extend(close_if_open(listener, remedy));
            }
        }
        let services = [
            &mut self.zookeeper.listener,
            &mut self.s3.listener,
            &mut self.schema_registry.listener,
        ];
        for listener in services.into_iter().flatten() {
            if applied.auth.required && !applied.auth.opens(&listener.name) {
                let remedy = format!(
                    "set auth.mechanisms or tls.ca_file, which apply to it, or add {} to auth.open_ports",
                    listener.name
                );
                self.unguarded_ports
                    .extend(close_if_open(listener, &remedy));
            }
        }
    }
}

/// `mechanisms = []`, which is also what Kafka's `PLAINTEXT` and `SSL` listeners are translated to.
fn has_no_mechanisms(own: &RawListener) -> bool {
    own.mechanisms.as_ref().is_some_and(Vec::is_empty)
}

fn close_if_open(listener: &mut ListenerConfig, remedy: &str) -> Option<UnguardedPort> {
    let (port, address, terms) = (&listener.name, listener.addr, &mut listener.terms);
    if terms.required || terms.closed.is_some() || address.ip().is_loopback() {
        return None;
    }
    let reason = format!(
        "another listener requires a login, but the listener {port} would serve everybody on {address}: {remedy}"
    );
    terms.closed = Some(reason.clone());
    Some(UnguardedPort {
        port: port.clone(),
        reason,
    })
}
