//! What a link lacks before its source can be switched off. These functions are pure.
//!
//! The broker's commands and metrics, `logctl` and the console all assess a link with [`link_obstacles`].

use crate::rpc::mirror::{
    Finding, FindingCause, FindingKind, LinkStatus, PartitionStatus, TopicState, TopicStatus,
};
use std::fmt;

/// After this long without an answer from the source, its last known end says nothing.
const STALE_MS: i64 = 30_000;

/// In ascending order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObstacleKind {
    /// A transaction of the source has no outcome yet.
    Transaction,
    /// The link gets there by itself.
    Waiting,
    /// A producer wrote to a mirror topic. The copy is not affected, and delaying the promotion would refuse more.
    Refused,
    /// The link cannot tell what the source has.
    Unknown,
    /// A topic cannot be mirrored until an operator acts.
    Blocked,
    /// The source deleted records before they were copied.
    Missed,
    /// The source has records that consumers here would not get.
    Loss,
    /// Copying fails.
    Failure,
}

use ObstacleKind::{Blocked, Failure, Loss, Missed, Refused, Transaction, Unknown, Waiting};

impl ObstacleKind {
    /// Every kind.
    pub const ALL: [Self; 8] = [
        Transaction,
        Waiting,
        Refused,
        Unknown,
        Blocked,
        Missed,
        Loss,
        Failure,
    ];

    /// For JSON and metric labels.
    pub fn name(self) -> &'static str {
        match self {
            Transaction => "transaction",
            Waiting => "waiting",
            Refused => "refused",
            Unknown => "unknown",
            Blocked => "blocked",
            Missed => "missed",
            Loss => "loss",
            Failure => "failure",
        }
    }

    /// False for what every link shows while its source is in use.
    pub fn needs_attention(self) -> bool {
        self > Waiting
    }

    /// Whether the link is incomplete, so that it must not be promoted.
    pub fn blocks_promotion(self, accepts_data_loss: bool) -> bool {
        match self {
            Refused => false,
            Missed | Loss => !accepts_data_loss,
            _ => true,
        }
    }

    /// The same for `verify` and `--prepare`. Producers may still run then, and an open transaction is a future write.
    pub fn blocks_preparation(self, accepts_data_loss: bool) -> bool {
        self != Transaction && self.blocks_promotion(accepts_data_loss)
    }

    /// An obstacle for [`LinkStatus::findings`].
    pub fn finding(self, subject: impl fmt::Display, message: impl fmt::Display) -> Finding {
        let (kind, prefix) = match self {
            Transaction | Waiting => (FindingKind::Waiting, "waiting: "),
            Refused => (FindingKind::Refused, "refused writes: "),
            Unknown => (FindingKind::Unknown, "unknown: "),
            Blocked | Failure => (FindingKind::Blocked, ""),
            Missed | Loss => (FindingKind::Loss, "data loss: "),
        };
        Finding {
            is_blocker: self >= Blocked,
            subject: subject.to_string(),
            message: format!("{prefix}{message}"),
            kind: kind.into(),
            ..Finding::default()
        }
    }
}

impl Finding {
    /// Adds the cause, and where it lies.
    #[must_use]
    pub fn with_cause(self, cause: FindingCause, topic: &str, partition: Option<i32>) -> Self {
        Self {
            cause: cause.into(),
            topic: topic.to_owned(),
            partition,
            ..self
        }
    }

    /// Whether a new comparison of these topics with the source must keep the finding, because it could not find it again.
    pub fn outlasts_refresh(&self, topics: &std::collections::BTreeSet<String>) -> bool {
        let is_remembered = match FindingCause::try_from(self.cause) {
            Ok(FindingCause::OffsetConflict | FindingCause::Compaction) | Err(_) => true,
            Ok(FindingCause::Other | FindingCause::OpenTransaction) => matches!(
                FindingKind::try_from(self.kind),
                Ok(FindingKind::Refused) | Err(_)
            ),
        };
        is_remembered && (self.topic.is_empty() || topics.contains(&self.topic))
    }
}

impl LinkStatus {
    /// The link's name.
    pub fn name(&self) -> &str {
        self.spec.as_ref().map_or("", |spec| &spec.name)
    }
}

impl TopicStatus {
    /// The state as tables and JSON show it.
    pub fn state_name(&self) -> String {
        let state = TopicState::try_from(self.state);
        state
            .map_or("unknown", |state| state.as_str_name())
            .to_lowercase()
    }
}

/// One thing that a link lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// Decides which commands it stops.
    pub kind: ObstacleKind,
    /// Such as "topic orders", "group billing" or "link".
    pub subject: String,
    /// Of the topic.
    pub partition: Option<i32>,
    /// For operators.
    pub message: String,
}

impl Obstacle {
    fn new(kind: ObstacleKind, subject: &str, message: &str) -> Self {
        Self {
            kind,
            subject: subject.to_owned(),
            partition: None,
            message: message.to_owned(),
        }
    }

    /// `None` for a mere note.
    pub fn of_finding(finding: &Finding) -> Option<Self> {
        let kind = match finding.kind() {
            FindingKind::Note => return None,
            FindingKind::Waiting => Waiting,
            FindingKind::Refused => Refused,
            FindingKind::Unknown => Unknown,
            FindingKind::Loss => Loss,
            // A kind that this release does not know is read as unspecified.
            FindingKind::Blocked | FindingKind::Unspecified => Blocked,
        };
        let message = finding.message.trim_start_matches("waiting: ");
        Some(Self::new(kind, &finding.subject, message))
    }

    /// The text without its subject, for a line that already names it.
    pub fn detail(&self) -> String {
        match self.partition {
            Some(partition) => format!("partition {partition}: {}", self.message),
            None => self.message.clone(),
        }
    }

    /// The topic's name, if the subject is a topic.
    pub fn topic(&self) -> Option<&str> {
        self.subject.strip_prefix("topic ")
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.topic().zip(self.partition) {
            Some((topic, partition)) => write!(f, "{topic}-{partition}: {}", self.message),
            None => write!(f, "{}: {}", self.subject, self.message),
        }
    }
}

/// Everything that the link lacks, the most severe first.
pub fn link_obstacles(link: &LinkStatus) -> Vec<Obstacle> {
    let mut all: Vec<_> = link.topics.iter().flat_map(topic_obstacles).collect();
    all.extend(
        link.errors
            .iter()
            .map(|error| Obstacle::new(Failure, "link", error)),
    );
    all.extend(link.findings.iter().filter_map(Obstacle::of_finding));
    if link.offsets_age_ms.is_none() {
        all.push(Obstacle::new(
            Unknown,
            "link",
            "the controller has not copied the topics and offsets yet",
        ));
    }
    for group in link.groups.iter().filter(|group| !group.error.is_empty()) {
        all.push(Obstacle::new(
            Failure,
            &format!("group {}", group.name),
            &group.error,
        ));
    }
    all.sort_by_key(|obstacle| std::cmp::Reverse(obstacle.kind));
    all
}

/// The part of [`link_obstacles`] that a topic's own status shows.
pub fn topic_obstacles(topic: &TopicStatus) -> Vec<Obstacle> {
    let subject = format!("topic {}", topic.name);
    let whole = match TopicState::try_from(topic.state) {
        Ok(TopicState::Mirroring | TopicState::Prepared) => None,
        Ok(TopicState::Promoted) => (topic.stranded_records > 0).then(|| {
            (
                Loss,
                records(topic.stranded_records) + " stranded on the source",
            )
        }),
        Ok(TopicState::Failed) => Some((Failure, topic.error.clone())),
        Ok(TopicState::Paused) => Some((Unknown, "is paused".to_owned())),
        Ok(TopicState::Resyncing) => Some((Unknown, "is being resynced".to_owned())),
        Err(_) => Some((
            Unknown,
            "has a state that this release does not know".to_owned(),
        )),
    };
    let fetches = whole.is_none() && topic.state() != TopicState::Promoted;
    let mut all =
        Vec::from_iter(whole.map(|(kind, message)| Obstacle::new(kind, &subject, &message)));
    for partition in &topic.partitions {
        let missed = (partition.missed_records > 0)
            .then(|| (Missed, describe_missed(partition.missed_records)));
        let found = copy_obstacle(partition)
            .filter(|_| fetches)
            .into_iter()
            .chain(missed);
        all.extend(found.map(|(kind, message)| Obstacle {
            kind,
            subject: subject.clone(),
            partition: Some(partition.partition),
            message,
        }));
    }
    all
}

fn copy_obstacle(partition: &PartitionStatus) -> Option<(ObstacleKind, String)> {
    Some(match (partition.end_offset, partition.source_end_offset) {
        (None, _) => (Unknown, "has no leader".into()),
        _ if !partition.error.is_empty() => (Failure, partition.error.clone()),
        (_, None) => (Unknown, "has not reached the source yet".into()),
        (Some(end), Some(source_end)) if end < source_end => (
            Waiting,
            format!("lags by {}", records(source_end.saturating_sub(end))),
        ),
        _ if partition.lag_ms > STALE_MS => {
            (Unknown, "has no recent answer from the source".into())
        }
        _ if partition.has_open_transaction => (Transaction, "has an open transaction".into()),
        _ => return None,
    })
}

/// The message of a [`Missed`] obstacle.
pub fn describe_missed(count: i64) -> String {
    format!("missed {} that the source deleted first", records(count))
}

fn records(count: i64) -> String {
    format!("{count} record{}", if count == 1 { "" } else { "s" })
}

/// The worst obstacle of each subject, for the rows of a table. Routine ones of a partition have their own columns.
pub fn worst_obstacles(link: &LinkStatus) -> std::collections::BTreeMap<String, Obstacle> {
    let shown = link_obstacles(link)
        .into_iter()
        .filter(|o| o.kind.needs_attention() || o.partition.is_none());
    let mut worst = std::collections::BTreeMap::new();
    for obstacle in shown {
        worst.entry(obstacle.subject.clone()).or_insert(obstacle);
    }
    worst
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(
        change: impl FnOnce(&mut LinkStatus, &mut TopicStatus, &mut PartitionStatus),
    ) -> Vec<ObstacleKind> {
        let mut link = LinkStatus {
            offsets_age_ms: Some(0),
            ..LinkStatus::default()
        };
        let mut topic = TopicStatus::default();
        let mut partition = PartitionStatus {
            end_offset: Some(5),
            source_end_offset: Some(5),
            ..PartitionStatus::default()
        };
        change(&mut link, &mut topic, &mut partition);
        topic.partitions.push(partition);
        link.topics.push(topic);
        link_obstacles(&link)
            .iter()
            .map(|obstacle| obstacle.kind)
            .collect()
    }

    #[test]
    fn unknown_counts_as_incomplete() {
        assert_eq!(kinds(|_, _, _| {}), []);
        assert_eq!(kinds(|link, _, _| link.offsets_age_ms = None), [Unknown]);
        assert_eq!(
            kinds(|_, topic, _| topic.set_state(TopicState::Paused)),
            [Unknown]
        );
        assert_eq!(kinds(|_, topic, _| topic.state = 99), [Unknown]);
        assert_eq!(kinds(|_, _, p| p.end_offset = None), [Unknown]);
        assert_eq!(kinds(|_, _, p| p.source_end_offset = None), [Unknown]);
        assert_eq!(kinds(|_, _, p| p.lag_ms = 60_000), [Unknown]);
        assert!(Unknown.blocks_preparation(true));
    }

    #[test]
    fn a_loss_is_hidden_neither_by_an_error_nor_by_promotion() {
        assert_eq!(
            kinds(|_, _, p| (p.missed_records, p.error) = (3, "refused".into())),
            [Failure, Missed]
        );
        let promoted = kinds(|_, topic, p| {
            topic.set_state(TopicState::Promoted);
            (
                topic.stranded_records,
                p.missed_records,
                p.source_end_offset,
            ) = (1, 3, None);
        });
        assert_eq!(promoted, [Loss, Missed]);
    }

    /// The finding as it is, and with a message that suggests another kind.
    fn variants(finding: Finding) -> [Finding; 2] {
        let misleading = Finding {
            message: "unknown: compacted in orders-0".into(),
            ..finding.clone()
        };
        [finding, misleading]
    }

    #[test]
    fn a_remembered_finding_blocks_only_its_own_topic() {
        for (finding, cause, is_kept) in [
            (
                Loss.finding("group g", "its offset changed"),
                FindingCause::OffsetConflict,
                true,
            ),
            (
                Waiting.finding("topic orders-eu", "compacted"),
                FindingCause::Compaction,
                true,
            ),
            (
                Refused.finding("topic orders-eu", "a client"),
                FindingCause::Other,
                true,
            ),
            (
                Loss.finding("topic orders-eu", "starts late"),
                FindingCause::Other,
                false,
            ),
        ] {
            for finding in variants(finding.with_cause(cause, "orders-eu", None)) {
                let kept = ["orders", "orders-eu"]
                    .map(|topic| finding.outlasts_refresh(&[topic.into()].into()));
                assert_eq!(kept, [false, is_kept], "{finding:?}");
            }
        }
    }

    #[test]
    fn a_kind_of_a_newer_release_blocks() {
        let finding = Finding {
            kind: 99,
            ..Finding::default()
        };
        assert!(finding.outlasts_refresh(&["orders".into()].into()));
        assert_eq!(kinds(|link, _, _| link.findings.push(finding)), [Blocked]);
    }

    #[test]
    fn a_finding_keeps_its_kind() {
        for kind in [Waiting, Refused, Unknown, Blocked, Loss] {
            for finding in variants(kind.finding("group g", "why")) {
                assert_eq!(kinds(|link, _, _| link.findings.push(finding)), [kind]);
            }
        }
        let note = Finding {
            kind: FindingKind::Note.into(),
            ..Finding::default()
        };
        assert_eq!(kinds(|link, _, _| link.findings.push(note)), []);
    }
}
