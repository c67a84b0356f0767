//! Why a broker does not start.

use super::resources::ResourcesError;
use crate::cluster;
use logd_service::ServiceError;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error("the data directory {path} cannot be used: {source}")]
    Disk {
        path: PathBuf,
        source: Box<logd_storage::OpenError>,
    },
    #[error(transparent)]
    Resources(#[from] ResourcesError),
    #[error("TLS cannot be used: {0}")]
    Tls(#[from] crate::tls::TlsError),
    #[error(transparent)]
    OAuth(#[from] crate::login::OAuthSetupError),
    #[error(transparent)]
    FirstUsers(#[from] crate::login::FirstUsersError),
    #[error("the first users cannot be created: {0}")]
    FirstUsersRefused(cluster::AlterAccessError),
    #[error("this broker cannot join its cluster: {0}")]
    Cluster(#[from] cluster::ClusterStartError),
    #[error("a coordinator service cannot start: {0}")]
    Coordinator(#[from] crate::coordinators::RegistrationError),
    #[error("a start-up task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl StartError {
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
