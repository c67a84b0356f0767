//! The value of `rpc.tls` before the broker has reached a metadata quorum.
//!
//! The inter-broker port must answer for a quorum to form, so its dynamic configuration comes from the local replica of the
//! metadata log. Unlike a separate file, that replica is also current after an older build has run on the disk.

use crate::cluster::{BUILD, METADATA_LOG, Metadata};
use crate::config::live::ConfigSnapshot;
use crate::config::start::{Config, TlsMode};
use crate::peers::disk_id;
use crate::raft::replay_local;
use logd_storage::Disk;
use std::io;
use tokio::task::{JoinError, spawn_blocking};
use tracing::{info, warn};

/// The mode to enforce until the metadata is up to date.
pub(super) async fn initial_rpc_tls(config: &Config, disk: &Disk) -> Result<TlsMode, JoinError> {
    let configured = config.rpc.tls;
    let has_ca = config.tls.as_ref().is_some_and(|files| files.ca.is_some());
    // The local replica may be stale, so it never weakens a static `on`.
    if config.rpc.by_flag || !has_ca || configured == TlsMode::On {
        return Ok(configured);
    }
    let (config, disk) = (config.clone(), disk.clone());
    let mode = match spawn_blocking(move || stored_rpc_tls(&config, &disk)).await? {
        // The cluster may have returned to TLS meanwhile. `optional` reaches peers in either mode.
        Ok(TlsMode::Off) if configured != TlsMode::Off => TlsMode::Optional,
        Ok(stored) => stored,
        Err(error) => {
            warn!(%error, "the local metadata cannot be read, so the rpc port requires TLS; --rpc-tls overrides this");
            return Ok(TlsMode::On);
        }
    };
    if mode != configured {
        info!(
            ?mode,
            "rpc.tls follows the dynamic configuration on this disk; --rpc-tls overrides it"
        );
    }
    Ok(mode)
}

fn stored_rpc_tls(config: &Config, disk: &Disk) -> io::Result<TlsMode> {
    let (mut metadata, view) = Metadata::new(BUILD);
    if let Some(log) = disk.log(METADATA_LOG) {
        replay_local(&log, &mut metadata)?;
    }
    let state = view.borrow().clone();
    let node = state.node_of(disk_id(disk.identity().id));
    let (resolved, _) = ConfigSnapshot::resolve(config, node, state.settings.clone());
    Ok(resolved.config.rpc.tls)
}
