//! Network addresses as text: `HOST:PORT`, and ranges of IP addresses.

use ipnet::IpNet;
use std::fmt::Display;
use std::net::IpAddr;

/// Joins a host and a port. An IPv6 host gets brackets, which it lacks in Kafka's responses and in certificates.
pub fn join_host_port(host: &str, port: impl Display) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// An IP address, or a range of them in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpRange(IpNet);

impl IpRange {
    /// Reads `10.0.0.7`, `10.0.0.0/24` or `fd00::/8`. An IPv4-mapped address counts as IPv4.
    pub fn parse(text: &str) -> Option<Self> {
        let (network, prefix) = split_prefix(text)?;
        Self::new(network.to_canonical(), prefix)
    }

    /// Reads an ID of ZooKeeper's ACL scheme `ip`, in which an IPv4-mapped address stays IPv6.
    pub fn parse_zookeeper_id(text: &str) -> Option<Self> {
        let (network, prefix) = split_prefix(text)?;
        Self::new(network, prefix)
    }

    /// Reads a range as the host of a Kafka ACL. It needs a prefix length of up to three digits, and must not be IPv4-mapped.
    pub fn parse_acl_range(text: &str) -> Option<Self> {
        let (network, prefix) = split_prefix(text)?;
        let prefix = prefix.filter(|digits| digits.len() <= 3 && !digits.starts_with('+'))?;
        Self::new(network, Some(prefix)).filter(|_| network == network.to_canonical())
    }

    /// The parser of `IpNet` is not used, because it refuses prefix lengths that stored ACLs may have, such as `/008`.
    fn new(network: IpAddr, prefix: Option<&str>) -> Option<Self> {
        match prefix {
            Some(bits) => IpNet::new(network, bits.parse().ok()?).ok().map(Self),
            None => Some(Self(network.into())),
        }
    }

    /// An IPv4 address that a dual-stack socket reports in IPv6 form counts as IPv4.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0.contains(&ip.to_canonical())
    }

    /// Whether the range holds all addresses of its family.
    pub fn is_everything(&self) -> bool {
        self.0.prefix_len() == 0
    }
}

fn split_prefix(text: &str) -> Option<(IpAddr, Option<&str>)> {
    let (network, prefix) = text.split_once('/').unzip();
    Some((network.unwrap_or(text).parse().ok()?, prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_contains_the_addresses_with_its_prefix() {
        for (range, inside, outside) in [
            ("10.0.0.7", "10.0.0.7", "10.0.0.6"),
            ("10.0.0.0/23", "::ffff:10.0.1.255", "10.0.2.0"),
            ("10.0.0.7/008", "10.255.0.1", "11.0.0.7"),
            ("::ffff:10.0.0.7", "10.0.0.7", "10.0.0.6"),
            ("::/0", "::1", "::ffff:10.0.0.7"),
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
    fn each_kind_of_acl_reads_ranges_as_it_stored_them() {
        let client = "10.0.0.7".parse().unwrap();
        for (text, zookeeper, kafka) in [
            ("10.0.0.7", Some(true), None),
            ("10.0.0.9/024", Some(true), Some(true)),
            ("10.0.0.0/0024", Some(true), None),
            ("10.0.0.0/+24", Some(true), None),
            ("10.0.0.0/288", None, None),
            ("010.0.0.0/8", None, None),
            ("::ffff:10.0.0.7", Some(false), None),
            ("::ffff:10.0.0.0/120", Some(false), None),
            ("::/0", Some(false), Some(false)),
        ] {
            let found = [IpRange::parse_zookeeper_id, IpRange::parse_acl_range]
                .map(|parse| parse(text).map(|range| range.contains(client)));
            assert_eq!(found, [zookeeper, kafka], "{text}");
        }
    }

    #[test]
    fn an_ipv6_host_has_one_pair_of_brackets() {
        assert_eq!(join_host_port("kafka-1", 9092), "kafka-1:9092");
        for host in ["::1", "[::1]"] {
            assert_eq!(join_host_port(host, 9092), "[::1]:9092");
        }
    }
}
