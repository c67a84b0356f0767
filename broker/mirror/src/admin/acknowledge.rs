//! Forgets the losses that an operator has seen.

use super::change::wait_for_leaders;
use crate::context::MirrorContext;
use crate::losses::{TopicLosses, describe_loss};
use logd_cluster::{MirrorLoss, MirrorState, QueryError};
use logd_proto::rpc::mirror::{AcknowledgeLossesRequest, Finding, TopicSelection};
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::Status;
use tracing::warn;

const PEER_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn acknowledge(
    context: &MirrorContext,
    selection: &TopicSelection,
    topics: &BTreeSet<String>,
    is_local: bool,
) -> Result<Vec<Finding>, Status> {
    let (view, link, mut forgotten) = (
        context.cluster.view(),
        context.link(&selection.link),
        Vec::new(),
    );
    let mut mirrors: Vec<_> = view.mirrors_of(&link.name).collect();
    mirrors.retain(|(topic, _)| topics.contains(&topic.name));
    for (topic, mirror) in mirrors {
        let known = TopicLosses::new(context, &link, topic.id);
        let mut losses = known.unsaved();
        if !is_local {
            losses.extend(known.saved());
        }
        // Until the promotion, only the comparison of the keys settles it.
        losses.retain(|loss| {
            !matches!(loss, MirrorLoss::Compacted { .. }) || mirror.state == MirrorState::Promoted
        });
        known.forget(&losses).await?;
        for loss in &losses {
            warn!(
                link = link.name,
                topic = topic.name,
                ?loss,
                "a mirror's loss was acknowledged"
            );
            forgotten.push(describe_loss(&topic.name, &mirror.state, loss));
        }
    }
    if !is_local {
        let request = AcknowledgeLossesRequest {
            selection: Some(selection.clone()),
            local: true,
        };
        let responses = context.cluster.query_others(request, PEER_TIMEOUT);
        for (node, response) in responses.await {
            match response {
                Ok(response) => forgotten.extend(response.losses),
                Err(QueryError::Dead) => {}
                Err(error) => return Err(Status::unavailable(error.of_broker(node).to_string())),
            }
        }
        wait_for_leaders(context, &link.name).await;
    }
    Ok(forgotten)
}
