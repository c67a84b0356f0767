//! `logd recover-metadata`: opens the disk of a stopped broker, and recovers the metadata from it.
//!
//! Not here: whether it may be done, and what is done (`cluster`).

use super::disk::disk_options;
use super::stored_config::initial_rpc_tls;
use crate::cluster::DataDir;
use crate::cluster::{Lineage, MembershipFile, MetadataRecovery, MetadataRecoveryError};
use crate::config::start::{Config, TlsMode};
use crate::peers::{Connector, PeerTls};
use crate::tls::CertificateReloader;
use futures_util::future::LocalBoxFuture;
use logd_storage::vfs::RealFs;
use logd_storage::{CheckpointError, Disk, OpenError};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("{0} is in use: its broker is still running. Stop it first")]
    Running(PathBuf),
    #[error("the data directory {path} cannot be used: {source}")]
    Disk {
        path: PathBuf,
        source: Box<OpenError>,
    },
    #[error("the disk was not closed cleanly: {0}")]
    Unclosed(#[from] CheckpointError),
    #[error("TLS cannot be used: {0}")]
    Tls(#[from] crate::tls::TlsError),
    #[error("the task that opens the data directory failed: {0}")]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Rescue(#[from] MetadataRecoveryError),
}

/// Describes what would be done, and does it if that is accepted. Then it returns the new lineage
/// of the metadata.
///
/// # Errors
/// If the broker is running, there is no metadata here to recover from, or the recovery is refused.
pub fn recover_metadata<'a>(
    config: &'a Config,
    accepted: bool,
    tell: &'a dyn Fn(&str),
) -> LocalBoxFuture<'a, Result<Option<Lineage>, RecoverError>> {
    Box::pin(recover(config, accepted, tell))
}

/// As the broker itself reaches others.
fn connector(config: &Config, mode: TlsMode) -> Result<Connector, RecoverError> {
    let Some(files) = &config.tls else {
        return Ok(Connector::default());
    };
    let mut reloader = CertificateReloader::default();
    let certificates = reloader.open(files)?;
    if let Some(path) = &config.crl_file {
        reloader.open_revocation_lists(path, &config.node.data_dir)?;
    }
    Ok(Connector::new(Some(PeerTls {
        certificates,
        mode: watch::channel(mode).1,
        peers: config.rpc.peers.clone().into(),
    })))
}

async fn recover(
    config: &Config,
    accepted: bool,
    tell: &dyn Fn(&str),
) -> Result<Option<Lineage>, RecoverError> {
    let data_dir = config.node.data_dir.clone();
    // The membership file is read before the disk is opened: a directory that belongs to no broker stays as it is.
    let membership =
        MembershipFile::read(&DataDir::local(&data_dir)).map_err(MetadataRecoveryError::from)?;
    if membership.is_none() {
        return Err(MetadataRecoveryError::NoMembershipFile(data_dir.display().to_string()).into());
    }
    let (path, options) = (data_dir.clone(), disk_options(&config.storage));
    let opening =
        tokio::task::spawn_blocking(move || Disk::open(Arc::new(RealFs), &path, options, &|_| {}));
    let disk = opening.await?.map_err(|source| {
        let path = data_dir.clone();
        match source {
            OpenError::Locked { .. } => RecoverError::Running(path),
            other => RecoverError::Disk {
                path,
                source: Box::new(other),
            },
        }
    })?;
    let connector = connector(config, initial_rpc_tls(config, &disk).await?)?;
    let recovery = MetadataRecovery::plan(&data_dir, &disk, &config.node.seeds, &connector).await?;
    tell(&recovery.summary().to_string());
    let done = match (accepted, recovery.summary().refusal()) {
        (false, Some(refusal)) => Err(MetadataRecoveryError::Refused(refusal.clone())),
        (false, None) => Ok(None),
        (true, _) => recovery.execute(&data_dir).await.map(Some),
    };
    let closed = tokio::task::spawn_blocking(move || disk.close()).await?;
    let done = done?;
    closed?;
    Ok(done)
}
