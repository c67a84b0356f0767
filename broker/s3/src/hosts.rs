//! Buckets in host names.
//!
//! SDKs put the bucket before the endpoint's name unless they are told otherwise. Such a request cannot be told from one with
//! the bucket in its path, unless the endpoint knows its own name.

use crate::is_bucket_name;
use crate::store::{ObjectStore, StoreError};
use futures_util::future::join_all;
use parking_lot::Mutex;
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3Result, s3_error};
use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// For this long, an unknown host that began with no bucket's name is not looked up again.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

const CHECKED_HOSTS_MAX: usize = 256;

/// The endpoint's host names, in lower case and without a port.
#[derive(Clone, Debug, Default)]
pub struct HostNames {
    /// `BUCKET.DOMAIN` addresses a bucket, and `DOMAIN` the endpoint.
    pub domains: Vec<String>,
    /// These address the endpoint, and say nothing about the names below them, which may be those of brokers.
    pub aliases: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Addressing {
    Path,
    Bucket(String),
    /// Has the host's name.
    Unknown(String),
}

impl HostNames {
    /// `host` is the header's value.
    fn addressing(&self, host: &str) -> Addressing {
        let name = host.split(':').next().unwrap_or_default();
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let is_address = name.starts_with('[') || name.parse::<Ipv4Addr>().is_ok();
        let is_known = self.domains.contains(&name) || self.aliases.contains(&name);
        if is_address || is_known || !name.contains('.') {
            return Addressing::Path;
        }
        let bucket_in = |domain: &String| name.strip_suffix(domain.as_str())?.strip_suffix('.');
        match self
            .domains
            .iter()
            .filter_map(bucket_in)
            .min_by_key(|bucket| bucket.len())
        {
            Some(bucket) => Addressing::Bucket(bucket.to_owned()),
            None => Addressing::Unknown(name),
        }
    }
}

impl S3Host for HostNames {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(match self.addressing(host) {
            Addressing::Bucket(bucket) => VirtualHost::new(host).with_bucket(bucket),
            Addressing::Path | Addressing::Unknown(_) => VirtualHost::new(host),
        })
    }
}

/// Refuses requests whose unknown host name begins with the name of a bucket.
pub(crate) struct HostGuard {
    names: HostNames,
    store: Arc<dyn ObjectStore>,
    checked: Mutex<HashMap<String, Instant>>,
}

impl HostGuard {
    pub fn new(names: HostNames, store: Arc<dyn ObjectStore>) -> Self {
        Self {
            names,
            store,
            checked: Mutex::default(),
        }
    }

    pub async fn check(&self, host: &str) -> S3Result {
        let Addressing::Unknown(name) = self.names.addressing(host) else {
            return Ok(());
        };
        let checked_at = self.checked.lock().get(&name).copied();
        if checked_at.is_some_and(|at| at.elapsed() < RECHECK_AFTER) {
            return Ok(());
        }
        // A bucket's name may have dots.
        let prefixes = name.match_indices('.').map(|(dot, _)| &name[..dot]);
        let lookups: Vec<_> = prefixes
            .filter(|prefix| is_bucket_name(prefix))
            .map(|bucket| self.store.bucket(bucket))
            .collect();
        for found in join_all(lookups).await {
            let bucket = match found {
                Ok(bucket) => bucket.name,
                Err(StoreError::NoSuchBucket) => continue,
                Err(error) => return Err(error.into()),
            };
            let domain = name.get(bucket.len() + 1..).unwrap_or_default();
            return Err(s3_error!(
                InvalidRequest,
                "the host name {name} begins with the bucket {bucket}, so the request is ambiguous. Use path-style addressing \
                 with the endpoint {domain}, or set s3.domains on the brokers: to {domain} if the bucket is meant, otherwise to {name}"
            ));
        }
        let mut checked = self.checked.lock();
        if checked.len() >= CHECKED_HOSTS_MAX {
            checked.clear();
        }
        checked.insert(name, Instant::now());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_below_a_domain_has_a_bucket() {
        let names = HostNames {
            domains: vec!["example.com".into(), "s3.example.com".into()],
            aliases: vec!["one.example.com".into(), "logd.svc".into()],
        };
        for host in [
            "S3.example.com.:9000",
            "one.example.com",
            "127.0.0.1:1",
            "[::1]:1",
            "logd",
        ] {
            assert_eq!(names.addressing(host), Addressing::Path, "{host}");
        }
        let dotted = names.addressing("a.b.s3.example.com:9000");
        assert_eq!(dotted, Addressing::Bucket("a.b".into()));
        for host in ["pod.logd.svc", "a.anexample.com"] {
            assert_eq!(names.addressing(host), Addressing::Unknown(host.into()));
        }
    }
}
