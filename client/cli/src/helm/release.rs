//! The pods of a release, and the brokers that run in them.

use std::fs;
use std::io;
use std::path::Path;

use clap::ValueEnum;
use logd_proto::rpc::admin as api;

pub const RPC_PORT: u16 = 9645;

#[derive(Debug)]
pub struct Release {
    /// The name of the StatefulSet.
    pub name: String,
    /// A broker's host is POD.DOMAIN, with any of these domains; the hook connects to the first.
    pub domains: Vec<String>,
    /// The number of pods in the new release.
    pub replicas: usize,
}

impl Release {
    pub fn pod(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// The inter-broker addresses of the first `pods` pods.
    pub fn rpc_addresses(&self, pods: usize) -> Vec<String> {
        let address = |ordinal| format!("{}.{}:{RPC_PORT}", self.pod(ordinal), self.domains[0]);
        (0..pods).map(address).collect()
    }

    /// The ordinal of the pod that runs a broker. Broker IDs do not follow ordinals, and a cluster may have brokers elsewhere.
    pub fn ordinal_of(&self, broker: &api::Broker) -> Option<usize> {
        let (host, _) = broker.rpc_address.rsplit_once(':')?;
        let (pod, domain) = host.split_once('.')?;
        let ordinal = pod
            .strip_prefix(&self.name)?
            .strip_prefix('-')?
            .parse()
            .ok();
        ordinal.filter(|_| self.domains.iter().any(|known| known == domain))
    }

    /// The pods among `ordinals` that have no live broker in `brokers`.
    pub fn absent(&self, ordinals: std::ops::Range<usize>, brokers: &[api::Broker]) -> Vec<String> {
        let is_absent = |ordinal: &usize| {
            let mut live = brokers.iter().filter(|broker| broker.alive);
            !live.any(|broker| self.ordinal_of(broker) == Some(*ordinal))
        };
        ordinals
            .filter(is_absent)
            .map(|ordinal| self.pod(ordinal))
            .collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RpcTls {
    Off,
    Optional,
    On,
}

/// What the ConfigMap of the running release shows. It has no pods before the installation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningConfig {
    pub pods: usize,
    pub rpc_tls: RpcTls,
    /// The checksum of the pods' template, if the chart has recorded it.
    pub template: Option<String>,
}

impl RunningConfig {
    pub fn read(directory: &str) -> io::Result<Self> {
        let (mut files, mut rpc_tls) = (0, RpcTls::Off);
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "toml")
            {
                files += 1;
                rpc_tls = rpc_tls_of(&fs::read_to_string(path)?);
            }
        }
        // Helm can leave the files of a failed upgrade behind.
        let pods = match fs::read_to_string(Path::new(directory).join("replicas")) {
            Ok(replicas) => replicas.trim().parse().map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound && files == 0 => 0,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(io::Error::other(
                    "the running release's chart is older than 0.1.5; upgrade it to 0.1.5 first",
                ));
            }
            Err(error) => return Err(error),
        };
        let template = fs::read_to_string(Path::new(directory).join("template")).ok();
        Ok(Self {
            pods,
            rpc_tls,
            template,
        })
    }
}

/// The chart writes each section and each key on a line of its own.
fn rpc_tls_of(config: &str) -> RpcTls {
    let value = |section: &str, key: &str| {
        let lines = config.lines().skip_while(|line| *line != section).skip(1);
        let mut lines = lines.take_while(|line| !line.starts_with('['));
        lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "))
    };
    match value("[rpc]", "tls").map(|mode| mode.trim_matches('"')) {
        Some("off") => RpcTls::Off,
        Some("optional") => RpcTls::Optional,
        _ if value("[tls]", "ca_file").is_some() => RpcTls::On,
        _ => RpcTls::Off,
    }
}

/// `None` if no deployment has been recorded, as after a release without hooks.
pub fn deployed_pods(file: &Path) -> Option<usize> {
    let hosts = fs::read_to_string(file).ok()?;
    Some(hosts.lines().filter(|line| !line.is_empty()).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_running_release_is_read_from_its_config_map() {
        let dir = tempfile::tempdir().unwrap();
        let read = || {
            let running = RunningConfig::read(dir.path().to_str().unwrap()).unwrap();
            (running.pods, running.rpc_tls)
        };
        assert_eq!(read(), (0, RpcTls::Off));
        for (rpc, tls, expected) in [
            ("", "", RpcTls::Off),
            ("", "ca_file = \"ca\"", RpcTls::On),
            ("tls = \"optional\"", "ca_file = \"ca\"", RpcTls::Optional),
            ("tls = \"off\"", "ca_file = \"ca\"", RpcTls::Off),
        ] {
            let config = format!("[remote]\nca_file = \"ca\"\n[rpc]\n{rpc}\n[tls]\n{tls}\n");
            for pod in ["logd-0.toml", "logd-1.toml"] {
                fs::write(dir.path().join(pod), &config).unwrap();
            }
            fs::write(dir.path().join("replicas"), "1").unwrap();
            assert_eq!(read(), (1, expected), "{config}");
        }
        fs::remove_file(dir.path().join("replicas")).unwrap();
        assert!(RunningConfig::read(dir.path().to_str().unwrap()).is_err());
    }

    #[test]
    fn brokers_are_found_by_their_addresses() {
        let release = Release {
            name: "logd".into(),
            domains: vec!["logd-brokers.shop.svc".into(), "shop.svc".into()],
            replicas: 3,
        };
        for (address, expected) in [
            ("logd-12.logd-brokers.shop.svc:9645", Some(12)),
            ("logd-4.shop.svc:9645", Some(4)),
            ("logd-4.logd-brokers.other.svc:9645", None),
            ("logd-east-4.shop.svc:9645", None),
            ("10.0.0.4:9645", None),
        ] {
            let broker = api::Broker {
                rpc_address: address.into(),
                ..Default::default()
            };
            assert_eq!(release.ordinal_of(&broker), expected, "{address}");
        }
    }
}
