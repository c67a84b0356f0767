//! Decides which requests of a browser to trust, and tells the browser what a response may do. Pure.

use http::header::{self, HeaderMap, HeaderValue};
use http::uri::Authority;
use http::{Method, Uri};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, a form's Origin would be `null`.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// The section `console` of the broker's settings.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Empty, or with a leading and no trailing slash.
    pub path_prefix: String,
    pub allowed_hosts: Vec<String>,
    pub behind_tls_proxy: bool,
}

/// The other end of a request's connection.
#[derive(Clone, Debug)]
pub struct Peer {
    pub address: SocketAddr,
    pub encrypted: bool,
    /// In DER, verified by the TLS handshake.
    pub certificate: Option<Arc<[u8]>>,
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn host(headers: &HeaderMap) -> Option<Authority> {
    header(headers, "host")?.parse().ok()
}

fn ip_address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

impl Settings {
    fn lists(&self, host: &str) -> bool {
        let mut allowed = self.allowed_hosts.iter();
        allowed.any(|allowed| allowed.eq_ignore_ascii_case(host))
    }

    /// Against DNS rebinding, which needs a host name that the attacker controls. Over TLS the browser checks the name.
    pub(crate) fn allows_host(&self, headers: &HeaderMap, peer: &Peer) -> bool {
        host(headers).is_some_and(|authority| {
            let host = authority.host();
            peer.encrypted
                || host.eq_ignore_ascii_case("localhost")
                || ip_address(host).is_some()
                || self.lists(host)
        })
    }

    /// Another site may link to a page, but not embed it or submit to it.
    pub(crate) fn allows_origin(&self, method: &Method, headers: &HeaderMap) -> bool {
        match (
            header(headers, "sec-fetch-site"),
            headers.get(header::ORIGIN),
        ) {
            (Some("same-origin" | "none"), _) | (None, None) => true,
            (Some(_), _) => {
                method.is_safe() && header(headers, "sec-fetch-dest") == Some("document")
            }
            // Browsers send no Sec-Fetch-Site over plain HTTP beyond loopback.
            (None, Some(origin)) => {
                let origin = Uri::try_from(origin.as_bytes()).ok();
                let origin = origin.as_ref().filter(|uri| uri.scheme().is_some());
                let Some((origin, host)) = origin.and_then(Uri::authority).zip(host(headers))
                else {
                    return false;
                };
                // A proxy may have replaced the Host header.
                *origin == host || (origin.host() != host.host() && self.lists(origin.host()))
            }
        }
    }

    /// Whether the browser speaks HTTPS.
    pub(crate) fn is_https(&self, peer: &Peer) -> bool {
        peer.encrypted || self.behind_tls_proxy
    }

    /// A loopback connection for another host name comes from a proxy, whose own clients may be anywhere.
    pub(crate) fn allows_password(&self, headers: &HeaderMap, peer: &Peer) -> bool {
        let is_local = |host: &str| {
            host.eq_ignore_ascii_case("localhost")
                || ip_address(host).is_some_and(|ip| ip.is_loopback())
        };
        self.is_https(peer)
            || (peer.address.ip().to_canonical().is_loopback()
                && host(headers).is_some_and(|authority| is_local(authority.host())))
    }
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(header::COOKIE).into_iter();
    let lines = lines.filter_map(|line| std::str::from_utf8(line.as_bytes()).ok());
    let mut pairs = lines.flat_map(|line| line.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let no_store = HeaderValue::from_static("no-store");
    headers.entry(header::CACHE_CONTROL).or_insert(no_store);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = pairs.iter();
        pairs
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    fn peer(address: &str, encrypted: bool) -> Peer {
        Peer {
            address: address.parse().unwrap(),
            encrypted,
            certificate: None,
        }
    }

    #[test]
    fn a_password_needs_tls_unless_browser_and_broker_share_a_machine() {
        for (address, host, encrypted, behind_tls_proxy, allowed) in [
            ("127.0.0.1:1", "localhost:9644", false, false, true),
            ("[::ffff:127.0.0.1]:1", "[::1]:9644", false, false, true),
            ("127.0.0.1:1", "logd.example", false, false, false),
            ("192.0.2.1:1", "localhost", false, false, false),
            ("192.0.2.1:1", "logd.example", true, false, true),
            ("192.0.2.1:1", "logd.example", false, true, true),
        ] {
            let settings = Settings {
                behind_tls_proxy,
                ..Settings::default()
            };
            let decided =
                settings.allows_password(&headers(&[("host", host)]), &peer(address, encrypted));
            assert_eq!(decided, allowed, "{address} {host}");
        }
    }

    #[test]
    fn an_origin_is_the_host_or_the_listed_name_of_a_proxy() {
        let settings = Settings {
            allowed_hosts: vec!["logd.example".into()],
            ..Settings::default()
        };
        for (host, origin, allowed) in [
            ("logd.example:9644", "http://logd.example:9644", true),
            ("logd.example:9644", "http://logd.example:8080", false),
            ("192.0.2.1:9644", "https://logd.example", true),
            ("192.0.2.1:9644", "https://other.example", false),
            ("null", "null", false),
        ] {
            let headers = headers(&[("host", host), ("origin", origin)]);
            let decided = settings.allows_origin(&Method::POST, &headers);
            assert_eq!(decided, allowed, "{origin} at {host}");
        }
    }
}
