//! Buckets in host names.
//!
//! SDKs put the bucket before the endpoint's name unless they are told otherwise. Such a request cannot be told from one with
//! the bucket in its path, unless the endpoint knows its own name.

use crate::host_usage::{HostUsage, begins_with_bucket};
use crate::is_bucket_name;
use crate::store::{ObjectStore, StoreError};
use futures_util::future::join_all;
use parking_lot::Mutex;
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3Error, S3Result, s3_error};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// For this long, a host name that is in use is not looked up again.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The endpoint's host names, in lower case and without a port.
#[derive(Clone, Debug, Default)]
pub struct HostNames {
    /// `BUCKET.DOMAIN` addresses a bucket, and `DOMAIN` the endpoint.
    pub domains: Vec<String>,
    /// Clients are told these. They say nothing about the names below them, which may be those of brokers.
    pub advertised: Vec<String>,
    /// The names in the certificate. One without a wildcard also lists those of buckets.
    pub certified: Vec<String>,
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
        if is_address || self.domains.contains(&name) || !name.contains('.') {
            return Addressing::Path;
        }
        let bucket_in = |domain: &String| name.strip_suffix(domain.as_str())?.strip_suffix('.');
        let own_names = || self.advertised.iter().chain(&self.certified);
        let is_endpoint =
            own_names().any(|own| *own == name) && own_names().all(|own| bucket_in(own).is_none());
        let buckets = self.domains.iter().filter_map(bucket_in);
        match buckets.min_by_key(|bucket| bucket.len()).map(str::to_owned) {
            Some(bucket) if !self.advertised.contains(&name) => Addressing::Bucket(bucket),
            None if is_endpoint => Addressing::Path,
            _ => Addressing::Unknown(name),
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

/// An unknown host name that began with no bucket's name.
pub(crate) struct CheckedHost {
    name: String,
    at: Instant,
}

/// Refuses requests whose unknown host name begins with the name of a bucket.
pub(crate) struct HostGuard {
    names: HostNames,
    store: Arc<dyn ObjectStore>,
    usage: HostUsage,
    warned_at: Mutex<Option<Instant>>,
}

impl HostGuard {
    pub fn new(names: HostNames, store: Arc<dyn ObjectStore>, usage: HostUsage) -> Self {
        Self {
            names,
            store,
            usage,
            warned_at: Mutex::default(),
        }
    }

    /// `new_bucket` is the one that the request would create. It counts too: it would lock out all clients of this host.
    /// Returns the host if it was looked up.
    pub async fn check(
        &self,
        host: &str,
        new_bucket: Option<&str>,
    ) -> S3Result<Option<CheckedHost>> {
        if let Some(bucket) = new_bucket {
            let unused = self.usage.check_new_bucket(bucket).await;
            unused.map_err(|error| s3_error!(InvalidRequest, "{error}"))?;
        }
        let Addressing::Unknown(name) = self.names.addressing(host) else {
            return Ok(None);
        };
        if let Some(bucket) = new_bucket
            && begins_with_bucket(&name, bucket)
        {
            return Err(ambiguous(&name, bucket));
        }
        let (at, checked_at) = (Instant::now(), self.usage.last_recorded(&name));
        if checked_at.is_some_and(|last| at.duration_since(last) < RECHECK_AFTER) {
            return Ok(None);
        }
        // A bucket's name may have dots.
        let prefixes = name.match_indices('.').map(|(dot, _)| &name[..dot]);
        let lookups: Vec<_> = prefixes
            .filter(|prefix| is_bucket_name(prefix))
            .map(|bucket| self.store.bucket(bucket))
            .collect();
        for found in join_all(lookups).await {
            match found {
                Ok(bucket) => {
                    self.warn(&name, &bucket.name);
                    return Err(ambiguous(&name, &bucket.name));
                }
                Err(StoreError::NoSuchBucket) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(CheckedHost { name, at }))
    }

    /// Only for a request that succeeded on the bucket in its path. Any other may be meant for a bucket in the host name that
    /// does not exist yet.
    pub fn record_use(&self, host: &CheckedHost) {
        self.usage.record(&host.name, host.at);
    }

    fn warn(&self, host: &str, bucket: &str) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(
                host,
                bucket,
                "refusing S3 requests whose host name begins with a bucket's name; add the endpoint's host name to s3.domains"
            );
        }
    }
}

fn ambiguous(name: &str, bucket: &str) -> S3Error {
    let domain = name.get(bucket.len() + 1..).unwrap_or_default();
    s3_error!(
        InvalidRequest,
        "the host name {name} begins with the bucket {bucket}, so the request is ambiguous. Use path-style addressing \
         with the endpoint {domain}, or set s3.domains on the brokers: to {domain} if the bucket is meant, otherwise to {name}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_below_a_domain_has_a_bucket() {
        let names = HostNames {
            domains: vec!["example.com".into(), "s3.example.com".into()],
            advertised: vec!["one.example.com".into(), "logd.svc".into()],
            certified: Vec::new(),
        };
        for host in [
            "S3.example.com.:9000",
            "logd.svc",
            "127.0.0.1:1",
            "[::1]:1",
            "logd",
        ] {
            assert_eq!(names.addressing(host), Addressing::Path, "{host}");
        }
        let dotted = names.addressing("a.b.s3.example.com:9000");
        assert_eq!(dotted, Addressing::Bucket("a.b".into()));
        for host in ["pod.logd.svc", "a.anexample.com", "one.example.com"] {
            assert_eq!(names.addressing(host), Addressing::Unknown(host.into()));
        }
    }

    #[test]
    fn a_certificate_may_list_the_host_name_of_a_bucket() {
        let host = "uploads.s3.test";
        let mut names = HostNames {
            certified: vec!["s3.test".into(), host.into()],
            ..HostNames::default()
        };
        assert_eq!(names.addressing("s3.test"), Addressing::Path);
        assert_eq!(names.addressing(host), Addressing::Unknown(host.into()));
        names.domains.push("s3.test".into());
        assert_eq!(names.addressing(host), Addressing::Bucket("uploads".into()));
    }
}
