//! Ranges of IP addresses.

use std::net::IpAddr;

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
}
