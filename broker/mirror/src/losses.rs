//! Remembers a link's losses in the metadata.

use crate::context::MirrorContext;
use crate::link::Link;
use logd_cluster::{MirrorCommand, MirrorLoss, MirrorState, TopicId};
use logd_proto::Uuid;
use logd_proto::completeness::mirror::{ObstacleKind, describe_missed};
use logd_proto::rpc::mirror::{Finding, FindingCause};
use tonic::Status;

const COMPACTED: &str = "the source compacted records before they were copied";

/// The losses of one mirror topic, as this broker knows them.
#[derive(Clone, Copy)]
pub struct TopicLosses<'a> {
    context: &'a MirrorContext,
    link: &'a Link,
    topic: Uuid,
}

impl<'a> TopicLosses<'a> {
    pub fn new(context: &'a MirrorContext, link: &'a Link, topic: Uuid) -> Self {
        Self {
            context,
            link,
            topic,
        }
    }

    pub fn all(self) -> Vec<MirrorLoss> {
        // In this order, a loss that is being saved is in at least one of the two.
        let (unsaved, mut all) = (self.unsaved(), self.saved());
        unsaved.into_iter().for_each(|loss| loss.add_to(&mut all));
        all
    }

    pub fn saved(self) -> Vec<MirrorLoss> {
        let view = self.context.cluster.view();
        let mirror = view
            .topic_by_id(&self.topic)
            .and_then(|topic| topic.mirror.as_ref());
        mirror
            .map(|mirror| mirror.losses.clone())
            .unwrap_or_default()
    }

    pub fn unsaved(self) -> Vec<MirrorLoss> {
        self.link
            .unsaved_losses
            .lock()
            .get(&self.topic)
            .cloned()
            .unwrap_or_default()
    }

    /// Returns whether the loss is new. The supervisor saves it soon.
    pub fn note(self, loss: MirrorLoss) -> bool {
        let known = self.all();
        let mut with_it = known.clone();
        loss.clone().add_to(&mut with_it);
        if with_it != known {
            loss.add_to(
                self.link
                    .unsaved_losses
                    .lock()
                    .entry(self.topic)
                    .or_default(),
            );
        }
        with_it != known
    }

    /// Must succeed before the write that removes the evidence.
    pub async fn record(self, loss: MirrorLoss) -> Result<(), Status> {
        self.update(vec![loss], Vec::new()).await
    }

    pub async fn save(self) -> Result<(), Status> {
        let unsaved = self.unsaved();
        self.update(unsaved.clone(), Vec::new()).await?;
        self.forget_unsaved(&unsaved);
        Ok(())
    }

    pub async fn forget(self, losses: &[MirrorLoss]) -> Result<(), Status> {
        self.forget_unsaved(losses);
        match self.saved().iter().any(|saved| losses.contains(saved)) {
            true => self.update(Vec::new(), losses.to_vec()).await,
            false => Ok(()),
        }
    }

    fn forget_unsaved(self, losses: &[MirrorLoss]) {
        if let Some(unsaved) = self.link.unsaved_losses.lock().get_mut(&self.topic) {
            unsaved.retain(|loss| !losses.contains(loss));
        }
    }

    async fn update(self, add: Vec<MirrorLoss>, remove: Vec<MirrorLoss>) -> Result<(), Status> {
        let topic = TopicId(self.topic);
        self.context
            .propose(MirrorCommand::UpdateLosses { topic, add, remove })
            .await?;
        self.context.cluster.metadata.catch_up().await;
        Ok(())
    }
}

pub fn describe_loss(topic: &str, state: &MirrorState, loss: &MirrorLoss) -> Finding {
    let (kind, message) = match loss {
        MirrorLoss::Missed {
            partition, count, ..
        } => (
            ObstacleKind::Loss,
            format!("partition {partition} {}", describe_missed(*count)),
        ),
        MirrorLoss::Refused { client } => (ObstacleKind::Refused, client.clone()),
        MirrorLoss::Compacted { .. } if *state == MirrorState::Promoted => (
            ObstacleKind::Loss,
            format!("{COMPACTED}, so deleted keys may remain"),
        ),
        MirrorLoss::Compacted { .. } => (
            ObstacleKind::Waiting,
            format!("{COMPACTED}, so the keys must be compared"),
        ),
    };
    let cause = match loss {
        MirrorLoss::Compacted { .. } => FindingCause::Compaction,
        MirrorLoss::Missed { .. } | MirrorLoss::Refused { .. } => FindingCause::Other,
    };
    kind.finding(format!("topic {topic}"), message)
        .with_cause(cause, topic, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_replication::partition::REFUSED_CLIENTS_MAX;

    #[test]
    fn losses_are_counted_once_and_bounded() {
        let missed = |partition, count, end| MirrorLoss::Missed {
            partition,
            count,
            end,
        };
        let mut losses = Vec::new();
        for loss in [
            missed(0, 5, 10),
            missed(0, 5, 10),
            missed(0, 7, 12),
            missed(1, 1, 1),
            missed(0, 3, 50),
        ] {
            loss.add_to(&mut losses);
        }
        assert_eq!(losses, [missed(0, 10, 50), missed(1, 1, 1)]);
        for number in 0..100 {
            MirrorLoss::Refused {
                client: (number / 2).to_string(),
            }
            .add_to(&mut losses);
        }
        assert_eq!(losses.len(), 2 + REFUSED_CLIENTS_MAX);
    }
}
