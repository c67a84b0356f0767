//! Why a broker does not start.

use super::resources::ResourcesError;
use crate::cluster;
use crate::config::start::NO_RPC_CERTIFICATES;
use logd_service::ServiceError;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(
        "the data directory {path} cannot be used: {source}{}",
        ownership_hint(path, source)
    )]
    Disk {
        path: PathBuf,
        source: Box<logd_storage::OpenError>,
    },
    #[error(transparent)]
    Resources(#[from] ResourcesError),
    #[error("TLS cannot be used: {0}")]
    Tls(#[from] crate::tls::TlsError),
    #[error("{NO_RPC_CERTIFICATES}")]
    NoRpcCertificates,
    #[error(transparent)]
    OAuth(#[from] crate::login::OAuthSetupError),
    #[error("{0}")]
    Kerberos(String),
    #[error(transparent)]
    FirstUsers(#[from] crate::login::FirstUsersError),
    #[error(transparent)]
    JaasUsers(#[from] super::JaasUsersError),
    #[error(transparent)]
    Principals(#[from] super::principals::UnconfirmedPrincipals),
    #[error("{setting} {path}: {source}")]
    Encoding {
        setting: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("the first users cannot be created: {0}")]
    FirstUsersRefused(cluster::AlterAccessError),
    #[error("this broker cannot join its cluster: {0}")]
    Cluster(#[from] cluster::ClusterStartError),
    #[error("a coordinator service cannot start: {0}")]
    Coordinator(#[from] crate::coordinators::RegistrationError),
    #[error("a start-up task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

/// A broker that was once started with `sudo` leaves files that its service user cannot open.
fn ownership_hint(data_dir: &Path, error: &logd_storage::OpenError) -> String {
    let logd_storage::OpenError::Io { source, .. } = error else {
        return String::new();
    };
    let user = rustix::process::geteuid().as_raw();
    let foreign = [data_dir.join("LOCK"), data_dir.to_owned()]
        .into_iter()
        .find_map(|path| {
            let owner = std::fs::metadata(&path).ok()?.uid();
            (owner != user && source.kind() == io::ErrorKind::PermissionDenied)
                .then_some((path, owner))
        });
    foreign.map_or_else(String::new, |(path, owner)| {
        format!("; {} belongs to user ID {owner}, and logd runs as {user}: run `sudo chown -R {user} {}`", path.display(), data_dir.display())
    })
}

impl StartError {
    /// Whether this data directory's own cluster has confirmed that its broker's decommissioning is complete.
    pub fn is_decommissioned(&self) -> bool {
        use cluster::{ClusterStartError, Refusal};
        matches!(
            self,
            Self::Cluster(ClusterStartError::Refused(Refusal::Removed))
        )
    }

    /// True if another process holds what this one needs: most likely its predecessor, which is ending.
    pub fn is_busy(&self) -> bool {
        let in_use = |source: &io::Error| source.kind() == io::ErrorKind::AddrInUse;
        match self {
            StartError::Service(ServiceError::Listener(error)) => in_use(&error.source),
            StartError::Service(ServiceError::Port { source, .. }) => in_use(source),
            StartError::Disk { source, .. } => {
                matches!(**source, logd_storage::OpenError::Locked { .. })
            }
            _ => false,
        }
    }
}
