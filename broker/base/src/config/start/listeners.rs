//! Resolves listeners, which combine `[kafka]`, `[tls]`, `[auth]` and `[limits]`.

use super::{security, tls_files};
use crate::config::convert::host_port;
use crate::config::error::ConfigError;
use crate::config::raw::RawConfig;
use crate::config::sections::listener::{AcceptConfig, ListenerConfig, RawListener};
use crate::config::sections::tls::TlsMode;
use logd_proto::address::IpRange;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// The key in errors about a listener's own list of proxies.
pub(super) const LISTENER_PROXIES: &str = "kafka.listeners.proxy_protocol_from";

/// The Kafka listeners.
pub(super) fn resolve(
    raw: &RawConfig,
    warnings: &mut Vec<String>,
) -> Result<Vec<ListenerConfig>, ConfigError> {
    let short = [RawListener {
        name: "default".into(),
        addr: raw.kafka.addr.clone(),
        advertise: raw.kafka.advertise.clone(),
        ..RawListener::default()
    }];
    let written = if raw.kafka.listeners.is_empty() {
        &short[..]
    } else {
        &raw.kafka.listeners
    };
    let mut names = BTreeSet::new();
    let mut resolved = Vec::with_capacity(written.len());
    for l in written {
        if !names.insert(l.name.clone()) {
            return Err(ConfigError::ListenerTwice(l.name.clone()));
        }
        let tls = tls_files::of_listener(raw, l)?;
        let terms = security::of_listener(raw, Some(l))?;
        let safe = security::may_be_exposed(raw, Some(l), &terms)?;
        let key = listener_key(raw, &l.name, "addr");
        let addr = socket_address(&key, &l.addr)?;
        check_exposure(&key, addr, safe)?;
        if !addr.ip().is_loopback() {
            warnings.extend(security::plaintext_warning(&l.name, &terms));
        }
        let advertise = Some(&l.advertise)
            .filter(|a| !a.is_empty())
            .map(|a| host_port(&listener_key(raw, &l.name, "advertise"), a))
            .transpose()?;
        // With a certificate clients are told one of its names.
        if terms.tls == TlsMode::Off || advertise.is_some() {
            warnings.extend(advertise_warning(&l.name, addr, advertise.as_ref()));
        }
        resolved.push(ListenerConfig {
            name: l.name.clone(),
            addr,
            advertise,
            accept: accept(raw, l, warnings)?,
            max_frame_bytes: frame_limit(l, raw.limits.max_frame_bytes)?,
            tls,
            terms,
        });
    }
    Ok(resolved)
}

/// Applies the dynamic settings in `raw` to the Kafka listeners of a broker that was started with `started`.
pub(super) fn reconfigure(
    listeners: &mut [ListenerConfig],
    started: &RawConfig,
    raw: &RawConfig,
) -> Result<(), ConfigError> {
    for (at, listener) in listeners.iter_mut().enumerate() {
        let own = started.kafka.listeners.get(at);
        let terms = security::of_listener(raw, own)?;
        let key = listener_key(started, &listener.name, "addr");
        let safe = security::may_be_exposed(started, own, &terms)?;
        check_exposure(&key, listener.addr, safe)?;
        let before = security::of_listener(started, own)?;
        security::check_still_authenticates(&before, &terms, raw, own)?;
        listener.terms = terms;
        listener.max_frame_bytes = match own {
            Some(own) => frame_limit(own, raw.limits.max_frame_bytes)?,
            None => raw.limits.max_frame_bytes,
        };
    }
    Ok(())
}

/// The address in `NAME.listen`, if it is set.
pub(super) fn service_address(key: &str, text: &str) -> Result<Option<SocketAddr>, ConfigError> {
    let address = (!text.is_empty()).then(|| socket_address(key, text));
    address.transpose()
}

/// The listener that `NAME.listen` opens. It has the settings that are common to all listeners.
pub(super) fn service_listener(
    raw: &RawConfig,
    name: &str,
    addr: SocketAddr,
) -> Result<ListenerConfig, ConfigError> {
    let terms = security::of_listener(raw, None)?;
    let safe = raw.node.insecure || terms.is_secured();
    check_exposure(&format!("{name}.listen"), addr, safe)?;
    Ok(ListenerConfig {
        name: name.into(),
        addr,
        advertise: None,
        accept: AcceptConfig::default(),
        max_frame_bytes: raw.limits.max_frame_bytes,
        tls: None,
        terms,
    })
}

fn accept(
    raw: &RawConfig,
    listener: &RawListener,
    warnings: &mut Vec<String>,
) -> Result<AcceptConfig, ConfigError> {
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
    Ok(AcceptConfig {
        proxies,
        connection_rate_max: listener.connection_rate_max.unwrap_or(0),
    })
}

/// The key of a listener's field, in the form in which the listener was written.
fn listener_key(raw: &RawConfig, name: &str, field: &str) -> String {
    match raw.kafka.listeners.is_empty() {
        true => format!("kafka.{field}"),
        false => format!("kafka.listeners.{name}.{field}"),
    }
}

/// A listener's largest frame may be below the limit for all listeners, not above it.
fn frame_limit(listener: &RawListener, of_all: usize) -> Result<usize, ConfigError> {
    match listener.max_frame_bytes {
        0 => Ok(of_all),
        own if (1024..=of_all).contains(&own) => Ok(own),
        own => Err(ConfigError::Range {
            key: "kafka.listeners.max_frame_bytes",
            value: own.to_string(),
            allowed: format!("from 1024 to {of_all} (limits.max_frame_bytes), or 0 for that"),
        }),
    }
}

/// Warns if clients will not be able to connect to the advertised address, as far as this broker
/// can tell.
fn advertise_warning(
    name: &str,
    addr: SocketAddr,
    advertise: Option<&(String, u16)>,
) -> Option<String> {
    let (host, beyond) = (advertise.map(|(h, _)| h.as_str()), !addr.ip().is_loopback());
    let advertised_ip = host.and_then(|h| h.parse::<IpAddr>().ok());
    let unspecified = advertised_ip.map_or(host.is_none() && addr.ip().is_unspecified(), |ip| {
        ip.is_unspecified()
    });
    if unspecified {
        return Some(format!(
            "listener {name} advertises {}, which no other machine can connect to: set --advertise HOST:PORT to a name clients can reach",
            advertised_ip.unwrap_or(addr.ip())
        ));
    }
    let local = host == Some("localhost") || advertised_ip.is_some_and(|ip| ip.is_loopback());
    (local && beyond).then(|| format!("listener {name} binds a non-loopback address but advertises {}: clients elsewhere will connect to themselves", host.unwrap_or_default()))
}

/// Resolves a bind address, which may need a DNS lookup.
pub(super) fn socket_address(key: &str, text: &str) -> Result<SocketAddr, ConfigError> {
    let first = text.to_socket_addrs().ok().and_then(|mut all| all.next());
    first.ok_or_else(|| ConfigError::Address {
        key: key.to_owned(),
        value: text.to_owned(),
    })
}

/// Refuses an address beyond loopback, unless it is `safe`: the port is secured, or `node.insecure` is set.
pub(super) fn check_exposure(
    key: &str,
    address: SocketAddr,
    safe: bool,
) -> Result<(), ConfigError> {
    if address.ip().is_loopback() || safe {
        Ok(())
    } else {
        Err(ConfigError::Exposed {
            key: key.to_owned(),
            address,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::start::{Config, mistakes};

    fn raw(common: &str, own: &[Option<&[&str]>]) -> RawConfig {
        let mut raw = RawConfig::default();
        raw.kafka.proxy_protocol_from = vec![common.into()];
        let listeners = own.iter().enumerate().map(|(nth, own)| RawListener {
            name: nth.to_string(),
            addr: "127.0.0.1:0".into(),
            proxy_protocol_from: own.map(|own| own.iter().map(|&text| text.into()).collect()),
            ..RawListener::default()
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
