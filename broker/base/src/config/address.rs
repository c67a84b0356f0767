//! `HOST:PORT` as text. An IPv6 host is bracketed next to a port, and bare on its own, which is how
//! Kafka's responses and certificates carry it. Also ranges of IP addresses.

use std::net::{IpAddr, Ipv6Addr};

/// Joins a bare host and a port.
pub fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Splits an address into a bare host and a port. The brackets around an IPv6 host are optional,
/// because older builds registered addresses without them.
pub fn split_host_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    // An IPv6 address without a port would otherwise lose its last group to the port.
    let truncated = host.ends_with(':') && host.parse::<Ipv6Addr>().is_err();
    (!host.is_empty() && !truncated).then_some((host, port.parse().ok()?))
}

/// An IP address, or a range of them in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpRange {
    network: IpAddr,
    prefix_bits: u32,
}

impl IpRange {
    /// Reads `10.0.0.7`, `10.0.0.0/24` or `fd00::/8`.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix.parse().ok()?)),
            None => (text, None),
        };
        let network = address.parse::<IpAddr>().ok()?.to_canonical();
        let bits = if network.is_ipv4() { 32 } else { 128 };
        let prefix_bits = prefix.unwrap_or(bits);
        (prefix_bits <= bits).then_some(Self {
            network,
            prefix_bits,
        })
    }

    /// An IPv4 address that a dual-stack socket reports in IPv6 form counts as IPv4.
    pub fn contains(&self, ip: IpAddr) -> bool {
        let common_bits = match (self.network, ip.to_canonical()) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }

    /// Whether the range holds all addresses of its family.
    pub fn is_everything(&self) -> bool {
        self.prefix_bits == 0
    }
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
    fn a_range_contains_the_addresses_with_its_prefix() {
        for (range, inside, outside) in [
            ("10.0.0.7", "10.0.0.7", "10.0.0.6"),
            ("10.0.0.0/23", "::ffff:10.0.1.255", "10.0.2.0"),
            ("0.0.0.0/0", "255.0.0.1", "::1"),
            ("fd00::/8", "fdff::1", "fc00::1"),
        ] {
            let range = IpRange::parse(range).unwrap();
            let found = [inside, outside].map(|ip| range.contains(ip.parse().unwrap()));
            assert_eq!(found, [true, false], "{range:?}");
        }
        for wrong in ["", "proxy", "10.0.0.0/", "10.0.0.0/33", "10.0.0.1:80"] {
            assert_eq!(IpRange::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn an_address_needs_a_host_and_a_port() {
        for wrong in ["kafka-1", ":9092", "[]:9092", "[::1]", "::1", "fd00::12"] {
            assert_eq!(split_host_port(wrong), None, "{wrong}");
        }
    }
}
