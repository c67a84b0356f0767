//! The dynamic configuration that a data directory holds: for `rpc.tls` before the broker has reached a metadata quorum, and for
//! `logd config check`.
//!
//! The inter-broker port must answer for a quorum to form, so its dynamic configuration comes from the local replica of the
//! metadata log. Unlike a separate file, that replica is also current after an older build has run on the disk.

use crate::access::Users;
use crate::cluster::{BUILD, ClusterState, DataDir, METADATA_LOG, MembershipFile, Metadata};
use crate::config::live::ConfigSnapshot;
use crate::config::start::{Config, TlsMode};
use crate::peers::disk_id;
use crate::raft::{replay_contents, replay_local};
use logd_storage::Disk;
use logd_storage::inspect::{DataDirectory, Finding, IfRunning};
use logd_storage::vfs::RealFs;
use std::io;
use std::sync::Arc;
use tokio::task::{JoinError, spawn_blocking};
use tracing::{info, warn};

/// A running broker may replace a file while it is being read.
const READ_ATTEMPTS: usize = 3;

/// The mode to enforce until the metadata is up to date.
pub(super) async fn initial_rpc_tls(config: &Config, disk: &Disk) -> Result<TlsMode, JoinError> {
    let configured = config.rpc.tls;
    let has_certificates = config.has_rpc_certificates();
    // The local replica may be stale, so it never weakens a static `on`.
    if config.rpc.by_flag || configured == TlsMode::On {
        return Ok(configured);
    }
    let (config, disk) = (config.clone(), disk.clone());
    let mode = match spawn_blocking(move || stored_rpc_tls(&config, &disk)).await? {
        // The cluster may have returned to TLS meanwhile. `optional` reaches peers in either mode.
        Ok(TlsMode::Off) if configured != TlsMode::Off => TlsMode::Optional,
        Ok(stored) => stored,
        // A damaged replica must not keep an unsecured broker from healing. The port still closes once the metadata is known.
        Err(_) if !has_certificates => configured,
        Err(error) => {
            warn!(%error, "the local metadata cannot be read, so the rpc port requires TLS; --rpc-tls overrides this");
            return Ok(TlsMode::On);
        }
    };
    if mode != configured && has_certificates {
        info!(
            ?mode,
            "rpc.tls follows the dynamic configuration on this disk; --rpc-tls overrides it"
        );
    }
    Ok(mode)
}

fn stored_rpc_tls(config: &Config, disk: &Disk) -> io::Result<TlsMode> {
    let state = replayed_state(disk)?;
    Ok(resolve(config, &state, disk.identity().id).rpc.tls)
}

/// The metadata in the local replica of an open disk. Blocks.
pub(super) fn replayed_state(disk: &Disk) -> io::Result<Arc<ClusterState>> {
    let (mut metadata, view) = Metadata::new(BUILD);
    if let Some(log) = disk.log(METADATA_LOG) {
        replay_local(&log, &mut metadata)?;
    }
    Ok(view.borrow().clone())
}

/// The configuration that this broker would have after a start. Writes nothing, and also works while a broker runs.
///
/// # Errors
/// If the data directory exists and cannot be read.
pub fn with_stored_settings(config: &Config) -> io::Result<Config> {
    let (state, disk) = stored_state(config)?;
    Ok(resolve(config, &state, disk))
}

/// The metadata that this broker's data directory replays to, as one line of JSON. Writes nothing.
///
/// # Errors
/// If the data directory cannot be read.
pub fn stored_metadata(config: &Config) -> io::Result<String> {
    let encoded = read_stored_state(config)?.0.encode()?;
    Ok(String::from_utf8(encoded).map_err(io::Error::other)? + "\n")
}

/// The cluster's users, as this broker's data directory has them.
pub(super) fn stored_users(config: &Config) -> io::Result<Arc<Users>> {
    Ok(stored_state(config)?.0.users.clone())
}

/// The metadata, and the ID of the disk.
pub(super) fn stored_state(config: &Config) -> io::Result<(Arc<ClusterState>, u128)> {
    let membership = MembershipFile::read(&DataDir::local(&config.node.data_dir));
    if membership
        .map_err(|error| io::Error::other(error.to_string()))?
        .is_none()
    {
        return Ok((Arc::default(), 0));
    }
    let mut result = read_stored_state(config);
    for _ in 1..READ_ATTEMPTS {
        result = result.or_else(|_| read_stored_state(config));
    }
    result
}

fn read_stored_state(config: &Config) -> io::Result<(Arc<ClusterState>, u128)> {
    let damaged = |finding: Finding| {
        io::Error::other(format!("{}: {}", finding.path.display(), finding.what))
    };
    let directory = DataDirectory::open(
        Arc::new(RealFs),
        &config.node.data_dir,
        IfRunning::ReadAnyway,
    );
    let directory = directory.map_err(io::Error::other)?;
    let (mut metadata, view) = Metadata::new(BUILD);
    replay_contents(
        directory.read_log(METADATA_LOG).map_err(damaged)?,
        &mut metadata,
    )?;
    let state = view.borrow().clone();
    Ok((state, directory.identity().map_err(damaged)?.id))
}

fn resolve(config: &Config, state: &ClusterState, disk: u128) -> Config {
    let node = state.node_of(disk_id(disk));
    ConfigSnapshot::resolve(config, node, state.settings.clone())
        .0
        .config
}
