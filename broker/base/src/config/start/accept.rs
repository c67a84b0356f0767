//! How a Kafka listener accepts connections: which proxies it trusts, and how fast.

use super::error::ConfigError;
use super::raw::{Listener, Raw};
use crate::access::IpRange;
use std::net::IpAddr;

/// The key in errors about a listener's own list of proxies.
pub(super) const LISTENER_PROXIES: &str = "kafka.listeners.proxy_protocol_from";

/// What a listener applies to a connection before TLS and authentication.
#[derive(Debug, Clone, Default)]
pub struct AcceptConfig {
    /// Connections from these addresses begin with a PROXY protocol header.
    pub proxies: Vec<IpRange>,
    /// Connections per second; 0: no limit.
    pub connection_rate_max: u32,
}

impl AcceptConfig {
    pub fn is_proxy(&self, ip: IpAddr) -> bool {
        self.proxies.iter().any(|range| range.contains(ip))
    }

    pub(super) fn resolve(
        raw: &Raw,
        listener: &Listener,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let (key, written) = match &listener.proxy_protocol_from {
            Some(own) => (LISTENER_PROXIES, own),
            None => ("kafka.proxy_protocol_from", &raw.kafka.proxy_protocol_from),
        };
        let proxies = written.iter().map(|text| {
            IpRange::parse(text).ok_or_else(|| ConfigError::Range {
                key,
                value: format!("{text:?}"),
                allowed: "an IP address or a CIDR range, such as 10.0.0.7 or 10.0.0.0/24".into(),
            })
        });
        let proxies: Vec<IpRange> = proxies.collect::<Result<_, _>>()?;
        if proxies.iter().any(IpRange::is_everything) {
            warnings.push(format!(
                "listener {} accepts PROXY headers from every address, so any client that reaches it can \
                 choose its own address: list only the proxies in `{key}`",
                listener.name
            ));
        }
        Ok(Self {
            proxies,
            connection_rate_max: listener.connection_rate_max.unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::{Config, mistakes};

    fn raw(common: &str, own: &[Option<&[&str]>]) -> Raw {
        let mut raw = Raw::default();
        raw.kafka.proxy_protocol_from = vec![common.into()];
        let listeners = own.iter().enumerate().map(|(nth, own)| Listener {
            name: nth.to_string(),
            addr: "127.0.0.1:0".into(),
            proxy_protocol_from: own.map(|own| own.iter().map(|&text| text.into()).collect()),
            ..Listener::default()
        });
        raw.kafka.listeners = listeners.collect();
        raw
    }

    #[test]
    fn a_listeners_own_proxies_replace_the_common_ones() {
        let raw = raw("10.0.0.0/8", &[None, Some(&[]), Some(&["::/0"])]);
        let config = Config::try_from(raw).unwrap();
        let listeners = config.kafka.listeners.iter();
        let trusted = listeners.map(|l| l.accept.is_proxy([10, 1, 2, 3].into()));
        assert_eq!(trusted.collect::<Vec<_>>(), [true, false, false]);
        assert!(
            config
                .warnings
                .concat()
                .contains("listener 2 accepts PROXY")
        );
    }

    #[test]
    fn every_bad_list_is_reported() {
        let found = mistakes(&raw("10.0.0.0/33", &[Some(&["proxy"]), None]));
        let keys: Vec<&str> = found.iter().map(ConfigError::key).collect();
        assert_eq!(keys, [LISTENER_PROXIES, "kafka.proxy_protocol_from"]);
    }
}
