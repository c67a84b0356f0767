//! Changes the state of mirror topics, and decides when a promotion loses nothing.

use super::refresh::StatusRefresh;
use crate::context::{MirrorContext, find_link};
use crate::error::Result;
use crate::status::link_status;
use crate::sync::local_positions;
use logd_base::text::plural;
use logd_cluster::{MirrorCommand, MirrorState, TopicId};
use logd_proto::completeness::mirror::{Obstacle, ObstacleKind, link_obstacles};
use logd_proto::rpc::mirror::{
    Action, ChangeRequest, ChangeResponse, LinkStatus, TopicState, TopicStatus,
};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tracing::info;

/// How long a response waits until every leader acts on the change.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);

/// An error travels in a header, whose size is limited.
const REASONS_BYTES_MAX: usize = 2_000;

pub async fn change(
    context: &MirrorContext,
    request: &ChangeRequest,
) -> Result<ChangeResponse, Status> {
    let accepts_data_loss = request.accept_data_loss;
    context.cluster.metadata.catch_up().await;
    let (view, action, name) = (context.cluster.view(), request.action(), &request.link);
    let link = find_link(&view, name)?;
    let mut topics = link_status(context, name).await?.topics;
    let mut deleted = request.topics.clone();
    deleted.retain(|wanted| !topics.iter().any(|topic| topic.name == *wanted));
    let is_known = |topic: &&String| {
        matches!(action, Action::Resync | Action::Delete) && link.deleted.contains(*topic)
    };
    if let Some(unknown) = deleted.iter().find(|topic| !is_known(topic)) {
        return Err(Status::not_found(format!(
            "link {name} has no topic {unknown:?}"
        )));
    }
    let is_whole_link = request.topics.is_empty();
    // Success for the whole link also vouches for the topics that were promoted earlier.
    let judged = match is_whole_link {
        true => topics.iter().map(|topic| topic.name.clone()).collect(),
        false => request.topics.iter().cloned().collect(),
    };
    topics.retain(|topic| {
        if is_whole_link {
            is_implied(action, topic.state())
        } else {
            request.topics.contains(&topic.name)
        }
    });
    if let Some(topic) = topics
        .iter()
        .find(|topic| !is_allowed(action, topic.state()))
    {
        return Err(refusal(topic));
    }
    let ids = topics
        .iter()
        .map(|topic| view.topic(&topic.name).map(|topic| TopicId(topic.id)));
    let ids: Vec<_> = ids
        .collect::<Option<_>>()
        .ok_or_else(|| Status::unavailable("the link has just added a topic; try again"))?;
    let mut response = ChangeResponse {
        topics,
        waiting: Vec::new(),
    };
    let (state, adds_topics) = match action {
        Action::Unspecified => {
            return Err(Status::invalid_argument(
                "this broker does not know the action",
            ));
        }
        Action::Delete => return delete(context, request, &ids).await.map(|()| response),
        Action::Pause => (MirrorState::Paused, Some(false)),
        Action::Resume => (MirrorState::Mirroring, Some(true)),
        Action::Prepare => (MirrorState::Prepared, None),
        Action::Promote | Action::Failover => (MirrorState::Promoted, Some(false)),
        Action::Resync => (MirrorState::Resyncing, None),
    };
    let is_done = response
        .topics
        .iter()
        .all(|topic| topic.state() == TopicState::Promoted);
    let refresh = StatusRefresh {
        context,
        link: name,
        topics: judged,
        is_whole_link,
        prepares: action == Action::Prepare,
    };
    match action {
        // The source may be gone by now, so a repeated command goes by what is known.
        Action::Prepare | Action::Promote if is_done && !(is_whole_link && link.adds_topics) => {
            require_complete(&refresh.leaders_status().await?, accepts_data_loss)?
        }
        // Producers that move now would give up before an operator could clear the way for the promotion.
        Action::Prepare => {
            require_complete(&Box::pin(refresh.catch_up()).await?, accepts_data_loss)?
        }
        Action::Promote => {
            response.waiting = Box::pin(finish_copying(
                &refresh,
                request.quiet_ms,
                accepts_data_loss,
            ))
            .await?
        }
        Action::Resync if !is_done && !accepts_data_loss => {
            Box::pin(check_resync(context, name, &response.topics)).await?
        }
        _ => {}
    }
    if !response.waiting.is_empty() {
        return Ok(response);
    }
    if !deleted.is_empty() {
        if !link.adds_topics {
            return Err(Status::failed_precondition(format!(
                "link {name} adds no topics: run `logctl mirror resume {name}` first"
            )));
        }
        context
            .propose(MirrorCommand::Readmit {
                link: name.clone(),
                topics: deleted,
            })
            .await?;
    }
    let command = MirrorCommand::SetState {
        link: name.clone(),
        topics: ids.clone(),
        state: state.clone(),
        adds_topics: adds_topics.filter(|_| is_whole_link),
        only_if_fetching: action == Action::Promote,
    };
    context.propose(command).await?;
    info!(
        link = name,
        topics = ids.len(),
        state = state.name(),
        "mirror topics changed"
    );
    wait_for_leaders(context, name).await;
    Ok(response)
}

/// A producer that meets a leader with the old state gets a fatal error.
pub async fn wait_for_leaders(context: &MirrorContext, link: &str) {
    let index = context.cluster.view().applied;
    let applied = async {
        while crate::status::cluster_status(context, link)
            .await
            .applied_index
            < index
        {
            sleep(Duration::from_millis(50)).await;
        }
    };
    _ = timeout(PROPAGATION_TIMEOUT, applied).await;
}

fn is_allowed(action: Action, state: TopicState) -> bool {
    use TopicState::{Mirroring, Paused, Prepared, Promoted};
    match action {
        Action::Pause | Action::Resume | Action::Prepare => {
            matches!(state, Mirroring | Paused | Prepared)
        }
        Action::Promote => matches!(state, Mirroring | Prepared | Promoted),
        Action::Resync | Action::Delete => state != Promoted,
        Action::Failover | Action::Unspecified => true,
    }
}

/// Whether a command that names no topics means one in this state. A promotion leaves none behind silently.
fn is_implied(action: Action, state: TopicState) -> bool {
    match action {
        Action::Pause | Action::Resume => is_allowed(action, state),
        Action::Resync => state == TopicState::Failed,
        _ => state != TopicState::Promoted,
    }
}

fn refusal(topic: &TopicStatus) -> Status {
    let why = match topic.state() {
        TopicState::Promoted => "is promoted, and an ordinary topic now".to_owned(),
        TopicState::Paused => "is paused: resume it first".to_owned(),
        TopicState::Failed => format!("has failed ({}): resync it, or fail it over", topic.error),
        _ => "is being resynced: wait for that, or fail it over".to_owned(),
    };
    Status::failed_precondition(format!("topic {} {why}", topic.name))
}

async fn delete(
    context: &MirrorContext,
    request: &ChangeRequest,
    topics: &[TopicId],
) -> Result<(), Status> {
    let (name, deletes_link) = (request.link.clone(), request.topics.is_empty());
    if deletes_link && !topics.is_empty() && !request.delete_topics {
        return Err(Status::failed_precondition(format!(
            "link {name} still mirrors {}: promote or fail over to keep the records, or delete them with --with-topics",
            plural(topics.len(), "topic")
        )));
    }
    for &topic in topics {
        let epoch = context.cluster.topics.highest_epoch(&topic.0);
        context
            .propose(MirrorCommand::DeleteTopic { topic, epoch })
            .await?;
    }
    match deletes_link {
        true => context.propose(MirrorCommand::DeleteLink { name }).await,
        false => Ok(()),
    }
}

fn require_complete(status: &LinkStatus, accepts_data_loss: bool) -> Result<(), Status> {
    let mut found = link_obstacles(status);
    found.retain(|obstacle| obstacle.kind.blocks_preparation(accepts_data_loss));
    match found.is_empty() {
        true => Ok(()),
        false => Err(incomplete(&found)),
    }
}

/// Copies settings and group offsets a last time. Returns what is still to wait for.
async fn finish_copying(
    refresh: &StatusRefresh<'_>,
    quiet_ms: i64,
    accepts_data_loss: bool,
) -> Result<Vec<String>, Status> {
    let judge = |status: &LinkStatus| {
        let mut found = link_obstacles(status);
        found.retain(|obstacle| obstacle.kind.blocks_promotion(accepts_data_loss));
        match found
            .iter()
            .any(|obstacle| obstacle.kind == ObstacleKind::Missed)
        {
            true => Err(incomplete(&found)),
            false => Ok(found.iter().map(Obstacle::to_string).collect::<Vec<_>>()),
        }
    };
    let status = refresh.leaders_status().await?;
    let mut waiting = judge(&status)?;
    for topic in &status.topics {
        if let Some(busy) = topic.partitions.iter().find(|p| p.quiet_ms < quiet_ms)
            && topic.state() != TopicState::Promoted
        {
            waiting.push(format!(
                "{}-{}: the source has not been quiet for long enough",
                topic.name, busy.partition
            ));
        }
    }
    if !waiting.is_empty() {
        return Ok(waiting);
    }
    match refresh.finish(status).await {
        Ok(status) => judge(&status),
        Err(error) => Ok(vec![error.to_string()]),
    }
}

/// A topic's committed offsets are deleted with it, and would be outside the empty log anyway.
async fn check_resync(
    context: &MirrorContext,
    link: &str,
    topics: &[TopicStatus],
) -> Result<(), Status> {
    let names = topics.iter().map(|topic| topic.name.as_str()).collect();
    let positions = local_positions(context, link, &names).await?;
    match positions.is_empty() {
        true => Ok(()),
        false => Err(Status::failed_precondition(format!(
            "a resync would delete the offsets of groups that run here: {}. Stop them, save `logctl group describe`, repeat with \
             --accept-data-loss, and restore the offsets with `logctl group seek` after the copy",
            summarize(&positions)
        ))),
    }
}

fn incomplete(found: &[Obstacle]) -> Status {
    let advice = match found
        .iter()
        .all(|obstacle| obstacle.kind.blocks_promotion(true))
    {
        true => "see `logctl mirror status`",
        false => "--accept-data-loss proceeds despite the losses",
    };
    Status::failed_precondition(format!(
        "the mirror is incomplete: {}; {advice}",
        summarize(found)
    ))
}

fn summarize(reasons: &[impl ToString]) -> String {
    let (mut shown, mut bytes) = (Vec::new(), 0);
    for reason in reasons {
        if bytes > REASONS_BYTES_MAX || shown.len() == 10 {
            shown.push(format!("and {} more", reasons.len() - shown.len()));
            break;
        }
        let reason = format!("{:.500}", reason.to_string());
        bytes += reason.len();
        shown.push(reason);
    }
    shown.join("; ")
}
