//! Classifies the findings of brokers up to release 0.1.2, which send only text. No other code decides by a message.
//!
//! Those releases classify this build's messages in the same way, so the texts below must stay.

use super::internal::admin::FailedReplica;
use super::internal::backup::{ErrorKind, StatusError, StatusResponse, TopicRestore};
use super::internal::mirror::{Finding, FindingCause, FindingKind};

/// Begins an entry of [`StatusResponse::errors`] that names lost offsets.
pub const DATA_LOSS: &str = "data loss: ";

/// Begins an error that leaves garbage in the bucket, and does not affect the backup.
pub const DELETION_FAILED: &str = "deleting unused objects: ";

/// Begins the error of a restored topic that has a majority of its replicas, and waits for stopped brokers.
pub const UNDER_REPLICATED: &str = "under-replicated: ";

/// Ends the message of [`FindingCause::OffsetConflict`].
pub const OFFSET_CONFLICT: &str = "changed on the source after the group committed here: set it with `logctl group seek`, or delete the group here to copy it again";

/// Part of the message of [`FindingCause::Compaction`].
pub const COMPACTED: &str = "the source compacted records before they were copied";

pub(super) const FINDING_PREFIXES: [(FindingKind, &str); 4] = [
    (FindingKind::Waiting, "waiting: "),
    (FindingKind::Refused, "refused writes: "),
    (FindingKind::Unknown, "unknown: "),
    (FindingKind::Loss, DATA_LOSS),
];

impl FailedReplica {
    /// The reason given for a leader that has writes waiting and commits none.
    pub const STALLED: &str = "stalled: writes are waiting and none is committed";

    /// Whether this is a stalled leader, which may recover, and not a replica that stopped.
    pub fn is_stalled(&self) -> bool {
        self.stalled
            .unwrap_or_else(|| self.why.starts_with("stalled:"))
    }
}

pub(super) fn error_kind(error: &str) -> ErrorKind {
    if error.starts_with(DATA_LOSS) {
        ErrorKind::Loss
    } else if error.starts_with(DELETION_FAILED) {
        ErrorKind::Deletion
    } else {
        ErrorKind::Failure
    }
}

impl StatusResponse {
    /// Adds an error for both new and old readers.
    pub fn add_error(&mut self, error: StatusError) {
        self.errors.push(error.message.clone());
        self.error_details.push(error);
    }

    /// The errors with their kinds, whichever release sent them.
    pub fn classified_errors(&self) -> Vec<StatusError> {
        let untyped = self.errors.iter().skip(self.error_details.len());
        let classified = untyped.map(|message| {
            let loss = message
                .strip_prefix(DATA_LOSS)
                .and_then(|loss| loss.split_once('/'));
            StatusError {
                kind: error_kind(message).into(),
                topic: loss.unwrap_or_default().0.to_owned(),
                message: message.clone(),
            }
        });
        self.error_details
            .iter()
            .cloned()
            .chain(classified)
            .collect()
    }
}

impl TopicRestore {
    /// Whether the restore has done all that it can until stopped brokers return.
    pub fn is_under_replicated(&self) -> bool {
        self.under_replicated.unwrap_or_else(|| {
            self.errors
                .iter()
                .any(|error| error.starts_with(UNDER_REPLICATED))
        })
    }
}

impl Finding {
    /// The finding with its kind, cause and topic, whichever release sent it.
    #[must_use]
    pub fn classified(&self) -> Self {
        let (mut finding, message) = (self.clone(), &self.message);
        if self.kind != FindingKind::Unspecified as i32 {
            return finding;
        }
        let prefixed = FINDING_PREFIXES
            .iter()
            .find(|(_, prefix)| message.starts_with(prefix));
        finding.set_kind(match prefixed {
            Some((kind, _)) => *kind,
            None if self.is_blocker => FindingKind::Blocked,
            None => FindingKind::Note,
        });
        let mut topic = self.subject.strip_prefix("topic ");
        if let Some(start) = message.strip_suffix(OFFSET_CONFLICT) {
            finding.set_cause(FindingCause::OffsetConflict);
            let partition = start.split_whitespace().next_back();
            topic = partition.and_then(|name| Some(name.rsplit_once('-')?.0));
        } else if message.contains(COMPACTED) {
            finding.set_cause(FindingCause::Compaction);
        }
        finding.topic = topic.unwrap_or_default().to_owned();
        finding
    }
}
