//! The systems under comparison: from a `--system` argument to something that can be started.

use super::kafka::{Kafka, KafkaOptions};
use super::logd::Logd;
use crate::compare::endpoint::Endpoint;
use crate::compare::results::SystemInfo;
use anyhow::{Context, Result, bail, ensure};
use logd_client::RetryPolicy;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

#[derive(Clone)]
pub struct SystemSpec {
    pub name: String,
    pub kind: SystemKind,
    pub settings: BTreeMap<String, String>,
}

#[derive(Clone)]
pub enum SystemKind {
    Logd(Option<PathBuf>),
    Kafka,
    Remote(Endpoint),
}

impl FromStr for SystemSpec {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (head, location) = text
            .split_once(':')
            .map_or((text, None), |(head, rest)| (head, Some(rest)));
        let (name, kind) = head.split_once('=').unwrap_or((head, head));
        ensure!(
            !name.is_empty() && !name.contains('/'),
            "expected [NAME=]KIND, such as old=logd:/opt/logd, with no slash in NAME"
        );
        let mut settings = BTreeMap::new();
        let kind = match (kind, location) {
            ("logd", path) => SystemKind::Logd(path.map(PathBuf::from)),
            ("kafka", None) => SystemKind::Kafka,
            ("kafka-sync", None) => {
                settings.insert("log.flush.interval.messages".into(), "1".into());
                SystemKind::Kafka
            }
            ("remote", Some(address)) if address.contains(':') => {
                SystemKind::Remote(Endpoint::plaintext(address))
            }
            _ => bail!("KIND must be logd, logd:PATH, kafka, kafka-sync or remote:HOST:PORT"),
        };
        Ok(Self {
            name: name.into(),
            kind,
            settings,
        })
    }
}

pub struct System {
    pub info: SystemInfo,
    pub(super) backend: Backend,
}

pub(super) enum Backend {
    Local(Installation),
    Remote(Endpoint),
}

pub(super) enum Installation {
    Logd(Logd),
    Kafka(Kafka),
}

impl System {
    /// Finds, fetches or contacts the system, so that a missing one is reported before any measurement.
    pub async fn prepare(spec: &SystemSpec, kafka: &KafkaOptions) -> Result<Self> {
        let (version, backend) = match &spec.kind {
            SystemKind::Logd(path) => {
                let logd = Logd::locate(path.clone())?;
                (
                    logd.version.clone(),
                    Backend::Local(Installation::Logd(logd)),
                )
            }
            SystemKind::Kafka => {
                let kafka = Kafka::locate(kafka).await?;
                (
                    kafka.version.clone(),
                    Backend::Local(Installation::Kafka(kafka)),
                )
            }
            SystemKind::Remote(endpoint) => {
                let address = &endpoint.bootstrap;
                let retry = RetryPolicy::until(Duration::from_secs(5));
                let client = endpoint
                    .client()
                    .request_timeout(Duration::from_secs(30))
                    .retry(retry)
                    .build();
                let cluster = client.admin().describe_cluster().await.with_context(|| {
                    format!("cannot use {address}; TLS and a login come from --client-config")
                })?;
                (
                    format!("remote cluster of {} at {address}", cluster.brokers.len()),
                    Backend::Remote(endpoint.clone()),
                )
            }
        };
        let info = SystemInfo {
            name: spec.name.clone(),
            version,
            settings: spec.settings.clone(),
        };
        Ok(Self { info, backend })
    }

    /// Prepares the system's clusters for being suspended.
    pub fn suspendable(mut self) -> Self {
        if let Backend::Local(Installation::Kafka(kafka)) = &mut self.backend {
            kafka.is_suspendable = true;
        }
        self
    }

    pub fn is_local(&self) -> bool {
        matches!(self.backend, Backend::Local(_))
    }

    /// The program of a local logd.
    pub fn logd_binary(&self) -> Option<&Path> {
        match &self.backend {
            Backend::Local(Installation::Logd(logd)) => Some(&logd.binary),
            _ => None,
        }
    }

    /// A local logd has no JIT compiler. A remote cluster may have one.
    pub fn needs_warmup(&self) -> bool {
        !matches!(self.backend, Backend::Local(Installation::Logd(_)))
    }
}
