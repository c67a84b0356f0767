//! `HOST:PORT` as text. An IPv6 host is bracketed next to a port, and bare on its own, which is how
//! Kafka's responses and certificates carry it.

pub use logd_proto::address::join_host_port;

use std::net::Ipv6Addr;

/// Splits an address into a bare host and a port. The brackets around an IPv6 host are optional,
/// because older builds registered addresses without them.
pub fn split_host_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    // An IPv6 address without a port would otherwise lose its last group to the port.
    let truncated = host.ends_with(':') && host.parse::<Ipv6Addr>().is_err();
    (!host.is_empty() && !truncated).then_some((host, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_round_trip() {
        for (address, host) in [
            ("kafka-1:9092", "kafka-1"),
            ("10.0.0.1:9092", "10.0.0.1"),
            ("[::1]:9092", "::1"),
            ("[::]:9092", "::"),
            ("[fe80::1%2]:9092", "fe80::1%2"),
        ] {
            assert_eq!(split_host_port(address), Some((host, 9092)));
            assert_eq!(join_host_port(host, 9092), address);
        }
        assert_eq!(split_host_port("::1:9092"), Some(("::1", 9092)));
    }

    #[test]
    fn an_address_needs_a_host_and_a_port() {
        for wrong in ["kafka-1", ":9092", "[]:9092", "[::1]", "::1", "fd00::12"] {
            assert_eq!(split_host_port(wrong), None, "{wrong}");
        }
    }
}
