//! The background task of a group member: one session after the other, by either protocol.

use std::sync::Arc;

use logd_proto::ErrorCode;

use super::config::GroupProtocol;
use super::membership::{Membership, SessionEnd};
use super::{classic, heartbeat};
use crate::error::ConsumeError;

const LOG_TARGET: &str = "logd_client::consumer::group::session";

/// Keeps the member in its group until that fails for good.
pub(super) async fn run(membership: Arc<Membership>) -> ConsumeError {
    loop {
        // An application that has stopped polling must not get partitions again.
        membership.until_accepted().await;
        let session = Box::pin(async {
            match membership.config.protocol {
                GroupProtocol::Consumer => heartbeat::run_session(&membership).await,
                _ => classic::run_session(&membership).await,
            }
        });
        let end = match &membership.poll_timer {
            Some(timer) => {
                timer.until_polled().await;
                tokio::select! {
                    end = session => end,
                    () = timer.until_expired() => SessionEnd::Stalled,
                }
            }
            None => session.await,
        };
        let member_id = membership.end_session();
        match end {
            SessionEnd::Lost(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "lost the group membership; rejoining")
            }
            SessionEnd::Stalled => {
                tracing::warn!(
                    target: LOG_TARGET,
                    "the application did not poll within rebalance_timeout or max_poll_interval; leaving the group until it does. Uncommitted records will be delivered again: lower max_poll_records, or raise the limit"
                );
                if let Err(error) = leave(&membership, &member_id).await {
                    tracing::debug!(target: LOG_TARGET, %error, "the session will expire instead");
                }
            }
            SessionEnd::Failed(error) => {
                // Otherwise the next attempt to join would wait for this session to expire.
                if error.kafka_code().is_some() {
                    drop(leave(&membership, &member_id).await);
                }
                return error;
            }
        }
        tokio::time::sleep(membership.cluster.retry.backoff(1)).await;
    }
}

pub(super) async fn leave(membership: &Membership, member_id: &str) -> Result<(), ConsumeError> {
    let attempt = || async {
        match membership.config.protocol {
            GroupProtocol::Consumer => heartbeat::leave(membership).await,
            _ => classic::leave(membership, member_id).await,
        }
    };
    // The first attempt may only find out that the coordinator has moved.
    let left = match attempt().await {
        Err(error) if error.is_retriable() => attempt().await,
        left => left,
    };
    match left.as_ref().err().and_then(ConsumeError::kafka_code) {
        Some(
            ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound | ErrorCode::FencedInstanceId,
        ) => Ok(()),
        _ => left,
    }
}
