//! Lost offsets. The metadata keeps them until an operator acknowledges them.

use crate::context::TieredContext;
use crate::error::Result;
use logd_cluster::{ClusterState, LossCause, RemoteCommand, RemoteLoss, TopicId};
use logd_proto::Uuid;
use logd_proto::completeness::backup::DATA_LOSS;
use logd_proto::rpc::backup::{ErrorKind, StatusError};
use logd_storage::LogKey;
use std::ops::Range;

pub fn loss(key: LogKey, cause: LossCause, offsets: &Range<i64>) -> RemoteLoss {
    RemoteLoss {
        topic: TopicId(Uuid::from_bytes(key.topic)),
        partition: key.partition as i32,
        cause,
        start: offsets.start,
        end: offsets.end,
    }
}

pub async fn record(
    context: &TieredContext,
    key: LogKey,
    cause: LossCause,
    ranges: &[Range<i64>],
) -> Result<()> {
    let view = context.cluster.view();
    let mut new: Vec<_> = ranges
        .iter()
        .map(|offsets| loss(key, cause, offsets))
        .collect();
    new.retain(|new| {
        let mut known = view.remote.losses.range(new.of_same_partition());
        !known.any(|known| known.start <= new.start && new.end <= known.end)
    });
    if new.is_empty() {
        return Ok(());
    }
    context.propose(RemoteCommand::RecordLosses(new)).await
}

/// For offsets whose object was found intact: the operator may have put it back.
pub async fn clear_damage(context: &TieredContext, key: LogKey, offsets: Range<i64>) -> Result<()> {
    let (view, intact) = (
        context.cluster.view(),
        loss(key, LossCause::Damaged, &offsets),
    );
    match view.remote.losses.iter().any(|loss| loss.overlaps(&intact)) {
        true => {
            context
                .propose(RemoteCommand::ForgetLosses(vec![intact]))
                .await
        }
        false => Ok(()),
    }
}

/// Of all topics for an empty name.
pub fn of_topic(state: &ClusterState, name: &str) -> Vec<RemoteLoss> {
    let is_selected = |loss: &RemoteLoss| {
        state
            .topic_by_id(&loss.topic.0)
            .is_some_and(|topic| name.is_empty() || topic.name == name)
    };
    state
        .remote
        .losses
        .iter()
        .copied()
        .filter(is_selected)
        .collect()
}

pub fn describe(state: &ClusterState, name: &str) -> Vec<String> {
    let errors = status_errors(state, name).into_iter();
    errors.map(|error| error.message).collect()
}

fn status_error(topic: &str, what: &str) -> StatusError {
    StatusError {
        kind: ErrorKind::Loss.into(),
        topic: topic.to_owned(),
        message: format!("{DATA_LOSS}{what}"),
    }
}

/// One for each partition and cause, and without a name for each topic that a restore left behind.
pub fn status_errors(state: &ClusterState, name: &str) -> Vec<StatusError> {
    let offsets = |loss: &RemoteLoss| match loss.end {
        i64::MAX => format!("from {} on", loss.start),
        end => format!("{} to {}", loss.start, end - 1),
    };
    let line = |ranges: &[RemoteLoss]| {
        let RemoteLoss {
            topic,
            partition,
            cause,
            ..
        } = ranges.first()?;
        let topic = &state.topic_by_id(&topic.0)?.name;
        let offsets = ranges.iter().map(offsets).collect::<Vec<_>>().join(", ");
        let cause = match cause {
            LossCause::Damaged => "are damaged in the bucket, and no longer on the brokers",
            LossCause::NotRestored => "were not restored",
        };
        Some(status_error(
            topic,
            &format!("{topic}/{partition}: offsets {offsets} {cause}"),
        ))
    };
    let left_behind = state.remote.left_behind.iter().filter(|_| name.is_empty()).map(|(id, url)| {
status_error("", &format!("topic {id} was not restored; add it with `logctl topic restore {id} --from {url} --as NAME`"))
});
    let losses = of_topic(state, name);
    losses
        .chunk_by(|a, b| a.of_same_partition().contains(b))
        .filter_map(line)
        .chain(left_behind)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote_partition::log_key;
    use logd_cluster::{Command, TopicRecord};

    #[test]
    fn losses_are_merged_bounded_and_stored_until_they_are_forgotten() {
        let mut state = ClusterState::default();
        state.apply(Command::CreateTopic(TopicRecord::new(
            Uuid::ZERO,
            "t".into(),
            vec![vec![1]],
        )));
        let before = state.encode().unwrap();
        let lost = |offsets| loss(log_key(Uuid::ZERO, 0), LossCause::NotRestored, &offsets);
        let mut apply = |command| {
            state.apply(Command::Remote(command));
            ClusterState::decode(&state.encode().unwrap()).unwrap()
        };
        apply(RemoteCommand::RecordLosses(
            [0..5, 20..i64::MAX, 5..9, 1..2].map(lost).into(),
        ));
        let split = apply(RemoteCommand::ForgetLosses(vec![lost(2..4)]));
        assert_eq!(
            describe(&split, "t"),
            ["data loss: t/0: offsets 0 to 1, 4 to 8, from 20 on were not restored"]
        );
        assert_eq!(
            apply(RemoteCommand::ForgetLosses(of_topic(&split, "")))
                .encode()
                .unwrap(),
            before
        );

        let many: Vec<_> = (0..100).map(|n| lost(n * 2..n * 2 + 1)).collect();
        let kept = of_topic(&apply(RemoteCommand::RecordLosses(many.clone())), "");
        assert_eq!(kept.len(), 32);
        assert!(
            many.iter()
                .all(|loss| kept.iter().any(|kept| kept.overlaps(loss)))
        );
    }
}
