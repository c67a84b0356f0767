//! `[s3]`: the S3 endpoint and the object store.

use super::listener::ListenerConfig;
use crate::config::convert::{millis, optional};
use crate::config::error::ConfigError;
use crate::config::setting::{YEAR_MS, settings};
use std::path::PathBuf;
use std::time::Duration;

settings! {
    [s3] RawS3 => S3Config {
        /// `None` without `listen`. The times still apply if this broker leads a part of the store.
        /// With a listener, `key_file` is always set.
        listener: Option<ListenerConfig>,
    };

    /// Bind address of the S3 endpoint; empty: disabled.
    listen: String = "" => ();

    /// File with the secret from which S3 access keys are derived; the same on all brokers.
    key_file: String = "", security => (key_file: Option<PathBuf> = optional);

    /// Host names of the S3 endpoint. Clients may put a bucket before them: BUCKET.DOMAIN.
    domains: Vec<String> = vec![] => (domains: Vec<String> = domains);

    /// Origins whose web pages may send S3 requests, such as https://app.example.org; * for any,
    /// empty for none.
    cors_origins: Vec<String> = vec![], security => (cors_origins: Vec<String> = cors_origins);

    /// The data of a deleted or replaced object is kept this long, so that downloads can finish.
    garbage_delay_ms: u64 = 900_000, range 0..=YEAR_MS => (garbage_delay: Duration = millis);

    /// A multipart upload that gets no part for this long is aborted; 0: never.
    upload_expiry_ms: u64 = 0, range 0..=YEAR_MS => (upload_expiry: Option<Duration> = expiry);
}

fn expiry(ms: &u64) -> Result<Option<Duration>, ConfigError> {
    Ok((*ms > 0).then(|| Duration::from_millis(*ms)))
}

/// The entries in lower case, if all are valid.
fn checked(
    key: &'static str,
    entries: &[String],
    is_valid: fn(&str) -> bool,
    allowed: &str,
) -> Result<Vec<String>, ConfigError> {
    let check = |entry: &String| match entry.to_ascii_lowercase() {
        entry if is_valid(&entry) => Ok(entry),
        _ => Err(ConfigError::invalid(key, entry.escape_debug(), allowed)),
    };
    entries.iter().map(check).collect()
}

fn is_host_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    text.split('.')
        .all(|label| !label.is_empty() && label.chars().all(is_allowed))
}

fn domains(entries: &[String]) -> Result<Vec<String>, ConfigError> {
    let allowed = "host names such as s3.example.org, without scheme, port or wildcard";
    checked("s3.domains", entries, is_host_name, allowed)
}

/// As browsers write it, which is without a default port.
fn is_origin(text: &str) -> bool {
    let (authority, default_port) = match text.split_once("://") {
        Some(("http", authority)) => (authority, 80),
        Some(("https", authority)) => (authority, 443),
        _ => return text == "*",
    };
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse().is_ok_and(|port: u16| port != default_port) => host,
        _ => authority,
    };
    let bracketed = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    bracketed.map_or(is_host_name(host), |address| {
        address.parse::<std::net::Ipv6Addr>().is_ok()
    })
}

fn cors_origins(entries: &[String]) -> Result<Vec<String>, ConfigError> {
    let allowed = "`*`, or origins such as https://app.example.org, without path or default port";
    checked("s3.cors_origins", entries, is_origin, allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_written_as_browsers_send_it() {
        for right in [
            "*",
            "https://a.org",
            "http://localhost:3000",
            "http://[::1]",
            "http://[::1]:81",
        ] {
            assert!(is_origin(right), "{right}");
        }
        for wrong in [
            "a.org",
            "https://a.org/",
            "https://a.org:443",
            "https://*.org",
            "null",
        ] {
            assert!(!is_origin(wrong), "{wrong}");
        }
    }

    #[test]
    fn a_domain_is_a_bare_host_name() {
        assert_eq!(
            domains(&["S3.Example.org".into()]).unwrap(),
            ["s3.example.org"]
        );
        for wrong in ["", ".org", "*.org", "s3.org:9000", "http://s3.org"] {
            assert!(domains(&[wrong.into()]).is_err(), "{wrong}");
        }
    }
}
