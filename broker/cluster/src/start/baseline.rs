//! Keeps a registered broker from serving until the cluster's feature level is at the baseline.
//!
//! A new cluster begins at level 1, and the data of an old release has that release's level. Both rise here.

use crate::controller::Controller;
use crate::membership::context::BrokerContext;
use crate::membership::discovery::ClusterStartError;
use crate::membership::registration::connect_registered;
use crate::metadata::features::SupportedLevels;
use crate::metadata::level::FeatureLevel;
use logd_replication::raft::ProposeError;
use std::time::Duration;
use tokio::time::timeout;
use tracing::{debug, info};

const BASELINE: FeatureLevel = FeatureLevel::BASELINE;

const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// Returns once the baseline is applied here, and raises the level meanwhile if this broker may.
pub(super) async fn await_baseline(
    controller: &Controller,
    context: &BrokerContext,
    is_new_cluster: bool,
) -> Result<(), ClusterStartError> {
    let metadata = &controller.metadata;
    let mut view = metadata.watch();
    loop {
        let state = view.borrow_and_update().clone();
        if metadata.is_controller() {
            controller.raise_feature_level(is_new_cluster).await;
        } else if metadata.local_feature_level_max() >= BASELINE.number()
            && let Some(raise) = state.next_level(BASELINE, &SupportedLevels::new())
        {
            // The operator has allowed the rise at this broker, and cannot know which one is the controller.
            match metadata.propose(raise).await {
                Ok(()) => {
                    info!(level = %BASELINE, "the cluster's feature level is raised, as node.feature_level_max allows")
                }
                Err(error) => debug!(%error, "raising the feature level postponed"),
            }
        }
        let level = metadata.view().features;
        if level >= BASELINE {
            return Ok(());
        }
        connect_registered(metadata, context);
        match timeout(RETRY_INTERVAL, view.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => {
                return Err(
                    ProposeError::Stopped("the metadata Raft group has stopped".into()).into(),
                );
            }
            Err(_) => context
                .start_status
                .set_waiting(reason(level, controller.feature_level_max())),
        }
    }
}

/// What a broker at `level` waits for. `hold` is its `node.feature_level_max`.
fn reason(level: FeatureLevel, hold: u32) -> String {
    if !(1..BASELINE.number()).contains(&hold) {
        return format!(
            "the controller to raise the feature level from {level} to {BASELINE}, which this build needs to serve; \
             if this lasts, check the metadata quorum and the controller's node.feature_level_max"
        );
    }
    format!(
        "feature level {BASELINE}, which this build needs to serve: node.feature_level_max is {hold}, and the cluster \
         is at level {level}. To go on, restart this broker with node.feature_level_max = {BASELINE} in its own \
         configuration (LOGD_NODE__FEATURE_LEVEL_MAX={BASELINE}), which overrides a stored value. Releases before \
         0.1.5 cannot run on the data after that"
    )
}
