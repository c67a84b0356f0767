//! Variables that Kubernetes gives every container about the services around it.
//!
//! A service called `logd`, or `logd-0`, brings variables that begin like settings. Promise: a variable counts as one
//! of them only if its name and its value both have the form that the kubelet writes; any other is a setting, or a
//! mistake that somebody should hear of.

use std::net::IpAddr;

const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];

/// True for `LOGD_SERVICE_HOST=10.0.0.1`, `LOGD_0_PORT_9092_TCP=tcp://10.0.0.1:9092` and the like.
pub(super) fn is_about_a_service(name: &str, value: &str) -> bool {
    let written = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    // The service's name may end at any of them: it may have a `-port-` of its own.
    let mut ends = name.match_indices('_').map(|(at, _)| &name[at..]);
    name.chars().all(written) && ends.any(|rest| has_form(rest, value))
}

/// `rest`: what follows the service's name.
fn has_form(rest: &str, value: &str) -> bool {
    match rest {
        "_SERVICE_HOST" => return is_ip(value),
        "_SERVICE_PORT" => return is_port(value),
        "_PORT" => return PROTOCOLS.iter().any(|p| is_address(value, p, None)),
        _ => {}
    }
    if let Some(port_name) = rest.strip_prefix("_SERVICE_PORT_") {
        return !port_name.is_empty() && is_port(value);
    }
    let mut words = rest.strip_prefix("_PORT_").unwrap_or("").splitn(3, '_');
    let (port, protocol) = (words.next().unwrap_or(""), words.next().unwrap_or(""));
    let Some(protocol) = PROTOCOLS.iter().find(|p| p.to_uppercase() == protocol) else {
        return false;
    };
    is_port(port)
        && match words.next() {
            None => is_address(value, protocol, Some(port)),
            Some("PROTO") => value == *protocol,
            Some("PORT") => value == port,
            Some("ADDR") => is_ip(value),
            Some(_) => false,
        }
}

fn is_ip(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok()
}

fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok_and(|port| port > 0)
}

/// Such as `tcp://10.0.0.1:9092`. An IPv6 address stands in brackets, or, as older kubelets write it, does not.
fn is_address(text: &str, protocol: &str, wanted: Option<&str>) -> bool {
    let rest = text
        .strip_prefix(protocol)
        .and_then(|t| t.strip_prefix("://"));
    let Some((host, port)) = rest.and_then(|r| r.rsplit_once(':')) else {
        return false;
    };
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    is_ip(bare.unwrap_or(host)) && is_port(port) && wanted.is_none_or(|w| w == port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_kubelet_writes_is_known() {
        for (name, value) in [
            ("LOGD_SERVICE_HOST", "10.96.0.12"),
            ("LOGD_SERVICE_HOST", "fd00::12"),
            ("LOGD_SERVICE_PORT", "9092"),
            ("LOGD_SERVICE_PORT_KAFKA", "9092"),
            ("LOGD_SERVICE_PORT_HTTP_ADMIN", "9644"),
            ("LOGD_PORT", "tcp://10.96.0.12:9092"),
            ("LOGD_PORT", "udp://[fd00::12]:9092"),
            ("LOGD_PORT_9092_TCP", "tcp://10.96.0.12:9092"),
            ("LOGD_PORT_9092_TCP", "tcp://fd00::12:9092"),
            ("LOGD_PORT_9092_SCTP", "sctp://[fd00::12]:9092"),
            ("LOGD_PORT_9092_TCP_PROTO", "tcp"),
            ("LOGD_PORT_9644_UDP_PORT", "9644"),
            ("LOGD_PORT_9644_TCP_ADDR", "10.96.0.12"),
            ("LOGD_0_SERVICE_HOST", "10.96.0.13"),
            ("LOGD_0_PORT_9092_TCP_PORT", "9092"),
            ("LOGD_PORT_9_PORT_9092_TCP", "tcp://10.96.0.12:9092"),
        ] {
            assert!(is_about_a_service(name, value), "{name}={value}");
        }
    }

    #[test]
    fn what_only_looks_like_it_is_not() {
        for (name, value) in [
            ("LOGD_DATA_DIR", "/data"),
            ("LOGD_PORT", "9092"),
            ("LOGD_PORT", "http://10.96.0.12:9092"),
            ("LOGD_PORT", "tcp://logd:9092"),
            ("LOGD_SERVICE_HOST", "logd"),
            ("LOGD_SERVICE_PORT", "70000"),
            ("LOGD_SERVICE_PORT_", "9092"),
            ("LOGD_KAFKA_PORT", "9092"),
            ("LOGD_PORT_9092_TCP", "tcp://10.96.0.12:9093"),
            ("LOGD_PORT_9092_TCP", "udp://10.96.0.12:9092"),
            ("LOGD_PORT_9092_TCP_PORT", "9093"),
            ("LOGD_PORT_9092_TCP_NAME", "tcp"),
            ("LOGD_PORT_9092", "tcp://10.96.0.12:9092"),
            ("LOGD_service_host", "10.96.0.12"),
        ] {
            assert!(!is_about_a_service(name, value), "{name}={value}");
        }
    }
}
