//! The additional files and settings of a secured local cluster: certificates, the broker settings
//! that require them, and a configuration file for Java clients.
//!
//! Anyone who can read the cluster's directory can act as its administrator, and no one else can
//! connect. The certificates are created by the `ca` module.

use std::path::Path;

use logctl_common::failure::{Exit, Failure};
use logd_client_core::Tls;

use super::layout::{ADMIN, ClusterDir, LOOPBACK};
use super::state::LocalCluster;
use crate::ca;

/// A certificate and its key in one file, as Java wants them.
const KEYSTORE: &str = "keystore.pem";

fn broker(node: u16) -> String {
    format!("node-{node}")
}

fn hosts() -> [String; 2] {
    [LOOPBACK, "localhost"].map(str::to_owned)
}

/// Issues the certificate of a broker that joins later.
pub fn add_broker(home: &ClusterDir, node: u16) -> Result<(), Failure> {
    ca::issue_for_broker(&home.pki(), &broker(node), &hosts())
}

/// Creates certificates for all brokers and for the administrator, and the configuration file for
/// Java clients.
pub fn create_files(home: &ClusterDir, cluster: &LocalCluster) -> Result<(), Failure> {
    let pki = home.pki();
    let brokers: Vec<String> = cluster.nodes.iter().map(|n| broker(n.node)).collect();
    ca::init_for_cluster(&pki, &brokers, &hosts(), ADMIN)?;
    let admin = home.admin();
    let key = ca::read(&admin.join(ca::KEY))?;
    let both = key + &ca::read(&admin.join(ca::CERTIFICATE))?;
    ca::write_key(&admin.join(KEYSTORE), &both, true)?;
    let pki = absolute(&pki)?;
    let text = properties(&cluster.bootstrap(), Path::new(&pki));
    ca::write(&home.client_properties(), &text)
}

fn properties(bootstrap: &str, pki: &Path) -> String {
    let (keystore, authority) = (pki.join(ADMIN).join(KEYSTORE), pki.join(ca::CA_CERTIFICATE));
    format!(
        "bootstrap.servers={bootstrap}\nsecurity.protocol=SSL\n\
         ssl.keystore.type=PEM\nssl.keystore.location={}\n\
         ssl.truststore.type=PEM\nssl.truststore.location={}\n",
        keystore.display(),
        authority.display()
    )
}

/// The administrator's TLS configuration. `None` if the cluster is unsecured.
pub fn tls(home: &ClusterDir, cluster: &LocalCluster) -> Result<Option<Tls>, Failure> {
    if !cluster.secure {
        return Ok(None);
    }
    let tls = Tls::read(home.admin());
    let tls = tls.map_err(|error| {
        Failure::new(Exit::Failed, format!("invalid TLS configuration: {error}"))
    })?;
    Ok(Some(tls))
}

/// The environment variables that secure a broker.
pub fn settings(home: &ClusterDir, node: u16) -> Result<Vec<(&'static str, String)>, Failure> {
    let folder = absolute(&home.pki().join(broker(node)))?;
    let file = |name| format!("{folder}/{name}");
    Ok(vec![
        ("LOGD_TLS__CERT_FILE", file(ca::CERTIFICATE)),
        ("LOGD_TLS__KEY_FILE", file(ca::KEY)),
        ("LOGD_TLS__CA_FILE", file(ca::CA_CERTIFICATE)),
        ("LOGD_ADMIN__TLS", "true".to_owned()),
        (
            "LOGD_AUTH__MECHANISMS",
            "SCRAM-SHA-512,SCRAM-SHA-256".to_owned(),
        ),
        ("LOGD_AUTH__SUPER_USERS", format!("User:CN={ADMIN}")),
    ])
}

/// Returns the absolute path, because brokers and clients may run in another working directory.
pub fn absolute(path: &Path) -> Result<String, Failure> {
    let found = std::fs::canonicalize(path);
    let found = found.map_err(|error| Failure::io(&path.display().to_string(), &error))?;
    Ok(found.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secured_cluster_has_files_for_brokers_logctl_and_java() {
        let folder = tempfile::tempdir().unwrap();
        let home = ClusterDir::new(folder.path().to_owned());
        let mut cluster = LocalCluster::new(2, 9092);
        assert!(tls(&home, &cluster).unwrap().is_none());
        cluster.secure = true;
        assert!(tls(&home, &cluster).is_err());
        create_files(&home, &cluster).unwrap();
        assert!(tls(&home, &cluster).unwrap().is_some());
        for (name, value) in settings(&home, 2).unwrap() {
            let is_there = !name.ends_with("_FILE") || Path::new(&value).is_file();
            assert!(is_there, "{name}={value}");
        }
        let java = std::fs::read_to_string(home.client_properties()).unwrap();
        let files = java
            .lines()
            .filter_map(|line| line.split_once(".location="));
        let files: Vec<&str> = files.map(|(_, file)| file).collect();
        assert_eq!(files.len(), 2, "{java}");
        assert!(files.iter().all(|file| Path::new(file).is_file()), "{java}");
    }
}
