//! When a backup is complete. Pure, and shared by `logctl`, the console and the metrics.
//!
//! A backup is complete if a restore would bring the current metadata, and every acknowledged record of all topics that are not
//! excluded with `logd.backup.enable=false`.
//! What is unknown counts as missing. Records that wait for their regular upload make it incomplete, but are no [`Problem`].

use crate::rpc::backup::{
    ErrorKind, PartitionStatus, StatusError, StatusResponse, TopicRestore, UploadMode,
};

/// Begins the message of an error of the kind [`ErrorKind::Loss`].
pub const DATA_LOSS: &str = "data loss: ";

/// Uploads are overdue this long after the upload interval, as in the alert `LogdRemoteUploadLag`.
const OVERDUE_MS: i64 = 900_000;

/// A partition's uploads, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum UploadState {
    /// The bucket has the whole log.
    Current,
    /// The next upload will make it current.
    Waiting,
    /// Uploads stop at the last stable offset.
    OpenTransaction,
    /// The settings disable uploads.
    Stopped,
    /// No leader responded.
    Unknown,
    /// The last attempt failed.
    Failing,
}

impl UploadState {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Waiting => "waiting",
            Self::OpenTransaction => "open_transaction",
            Self::Stopped => "stopped",
            Self::Unknown => "unknown",
            Self::Failing => "failing",
        }
    }
}

/// From most to least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ProblemKind {
    /// Records are lost, and no operator has acknowledged it.
    Loss,
    /// A restore still depends on its source.
    Restoring,
    /// A broker cannot upload.
    Failing,
    /// A leader or the controller did not respond.
    Unknown,
    /// Records have waited much longer than the upload interval.
    Overdue,
    /// Unused objects cannot be deleted.
    Deletion,
    /// Topics are neither uploaded nor excluded from the backup.
    NotBackedUp,
}

/// Something that an operator should look at.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// How urgent it is.
    pub kind: ProblemKind,
    /// Names the topic or broker, and the cause.
    pub message: String,
}

impl Problem {
    /// Whether the backup is incomplete because of it.
    pub fn affects_backup(&self) -> bool {
        self.kind != ProblemKind::Deletion
    }
}

impl ProblemKind {
    /// A kind that this release does not know is read as unspecified.
    fn of_kind(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Loss => Self::Loss,
            ErrorKind::Deletion => Self::Deletion,
            ErrorKind::NotBackedUp => Self::NotBackedUp,
            ErrorKind::Failure | ErrorKind::Unspecified => Self::Failing,
        }
    }
}

impl StatusError {
    /// A failure that concerns no single topic.
    pub fn failure(message: String) -> Self {
        Self {
            kind: ErrorKind::Failure.into(),
            topic: String::new(),
            message,
        }
    }

    /// How urgent it is.
    pub fn problem_kind(&self) -> ProblemKind {
        ProblemKind::of_kind(self.kind())
    }
}

impl PartitionStatus {
    fn problem_kind(&self) -> Option<ProblemKind> {
        (!self.error.is_empty()).then(|| ProblemKind::of_kind(self.error_kind()))
    }

    /// Whether the bucket has a catalog, and that has reached this log start and this end.
    pub fn has_uploaded(&self, log_start: i64, end: i64) -> bool {
        let lacks_catalog = self.uploaded_ms == 0 && self.lag_ms > 0 && self.lag_bytes == 0;
        self.remote_start >= log_start && self.remote_end >= end && !lacks_catalog
    }

    /// The worst state that applies.
    pub fn state(&self) -> UploadState {
        if self
            .problem_kind()
            .is_some_and(|kind| kind != ProblemKind::Deletion)
        {
            UploadState::Failing
        } else if self.leader.is_none() {
            UploadState::Unknown
        } else if self.mode == UploadMode::Stopped as i32 {
            UploadState::Stopped
        } else if self.last_stable < self.high_watermark {
            UploadState::OpenTransaction
        } else if self.has_uploaded(self.log_start, self.last_stable) {
            UploadState::Current
        } else {
            UploadState::Waiting
        }
    }

    /// The state in words, with any error.
    pub fn explanation(&self) -> String {
        let state = match self.state() {
            UploadState::Current => "current",
            UploadState::Waiting => "waiting for the next upload",
            UploadState::OpenTransaction => {
                &format!("an open transaction holds back offset {}", self.last_stable)
            }
            UploadState::Stopped => "uploads are disabled",
            UploadState::Unknown => "no leader responded",
            UploadState::Failing => return format!("failing: {}", self.error),
        };
        match self.error.as_str() {
            "" => state.to_owned(),
            error => format!("{state}; {error}"),
        }
    }

    /// The partition's name and its explanation.
    pub fn summary(&self) -> String {
        format!("{}/{}: {}", self.topic, self.partition, self.explanation())
    }
}

impl StatusResponse {
    /// Adds an error to `error_details`, and its message to `errors`.
    pub fn add_error(&mut self, error: StatusError) {
        self.errors.push(error.message.clone());
        self.error_details.push(error);
    }

    /// The bytes in the bucket of each uploaded topic; `None` if the leader of one of its partitions did not respond.
    pub fn remote_sizes(&self) -> std::collections::HashMap<String, Option<u64>> {
        let mut sizes = std::collections::HashMap::new();
        for p in &self.partitions {
            let sum = sizes.entry(p.topic.clone()).or_insert(Some(0_u64));
            *sum = p
                .leader
                .and(*sum)
                .map(|sum| sum.saturating_add(p.remote_bytes));
        }
        sizes
    }

    /// The most urgent first.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut add = |kind, message| problems.push(Problem { kind, message });
        for error in &self.error_details {
            add(error.problem_kind(), error.message.clone());
        }
        if !self.bucket_error.is_empty() {
            add(ProblemKind::Failing, self.bucket_error.clone());
        }
        for TopicRestore { topic, errors, .. } in &self.restores {
            let cause = errors.first().map_or("keep its source", String::as_str);
            add(
                ProblemKind::Restoring,
                format!("the restore of {topic} has not finished: {cause}"),
            );
        }
        if self.metadata.is_none() {
            add(
                ProblemKind::Unknown,
                "the controller did not respond".to_owned(),
            );
        }
        let overdue_ms = self.upload_interval_ms.saturating_add(OVERDUE_MS);
        for p in &self.partitions {
            match p.state() {
                UploadState::Failing => add(ProblemKind::Failing, p.summary()),
                UploadState::Unknown => add(ProblemKind::Unknown, p.summary()),
                _ if p.lag_ms > overdue_ms => {
                    add(ProblemKind::Overdue, format!("{} (overdue)", p.summary()))
                }
                _ if !p.error.is_empty() => add(ProblemKind::Deletion, p.summary()),
                _ => {}
            }
        }
        problems.sort_by_key(|problem| problem.kind);
        problems
    }

    /// Whether nothing waits for its upload, and no problem affects the backup.
    pub fn is_complete(&self) -> bool {
        let is_settled =
            |p: &PartitionStatus| matches!(p.state(), UploadState::Current | UploadState::Stopped);
        self.partitions.iter().all(is_settled)
            && self
                .metadata
                .is_some_and(|metadata| metadata.uploaded_index >= metadata.index)
            && !self.problems().iter().any(Problem::affects_backup)
    }
}

#[cfg(test)]
mod tests {
    use super::ProblemKind::*;
    use super::*;

    #[test]
    fn kinds_decide_whatever_the_messages_say() {
        for (kind, expected) in [
            (ErrorKind::Failure as i32, [Failing, Failing]),
            (ErrorKind::Loss as i32, [Loss, Failing]),
            (ErrorKind::Deletion as i32, [Deletion, Deletion]),
            (99, [Failing, Failing]),
        ] {
            for message in ["scrambled", DATA_LOSS] {
                let mut status = StatusResponse {
                    partitions: vec![PartitionStatus {
                        leader: Some(1),
                        error: message.into(),
                        error_kind: kind,
                        ..Default::default()
                    }],
                    metadata: Some(Default::default()),
                    ..Default::default()
                };
                status.add_error(StatusError {
                    kind,
                    ..StatusError::failure(message.into())
                });
                let kinds: Vec<_> = status.problems().iter().map(|p| p.kind).collect();
                assert_eq!(kinds, expected, "{status:?}");
            }
        }
    }

    #[test]
    fn only_a_failing_deletion_leaves_a_backup_complete() {
        let check =
            |change: fn(&mut StatusResponse), expected: &[ProblemKind], is_complete: bool| {
                let mut status = StatusResponse {
                    partitions: vec![PartitionStatus {
                        mode: UploadMode::Backup.into(),
                        leader: Some(1),
                        ..Default::default()
                    }],
                    metadata: Some(Default::default()),
                    ..Default::default()
                };
                change(&mut status);
                let kinds: Vec<_> = status
                    .problems()
                    .iter()
                    .map(|problem| problem.kind)
                    .collect();
                assert_eq!(
                    (&kinds[..], status.is_complete()),
                    (expected, is_complete),
                    "{status:?}"
                );
            };
        check(|_| {}, &[], true);
        check(
            |s| {
                s.partitions[0].error = "denied".into();
                s.partitions[0].set_error_kind(ErrorKind::Deletion);
            },
            &[Deletion],
            true,
        );
        check(|s| s.partitions[0].log_start = 1, &[], false);
        check(|s| s.partitions[0].last_stable = 1, &[], false);
        check(|s| s.partitions[0].high_watermark = 1, &[], false);
        check(|s| s.partitions[0].lag_ms = 1, &[], false);
        check(|s| s.metadata.as_mut().unwrap().index = 1, &[], false);
        check(
            |s| s.partitions[0].lag_ms = OVERDUE_MS + 1,
            &[Overdue],
            false,
        );
        check(|s| s.partitions[0].leader = None, &[Unknown], false);
        check(
            |s| {
                s.add_error(StatusError {
                    kind: ErrorKind::NotBackedUp.into(),
                    ..Default::default()
                })
            },
            &[NotBackedUp],
            false,
        );
        check(|s| s.metadata = None, &[Unknown], false);
        check(|s| s.bucket_error = "gone".into(), &[Failing], false);
        check(|s| s.restores.push(Default::default()), &[Restoring], false);
        check(
            |s| {
                s.add_error(StatusError::failure("denied".into()));
                s.add_error(StatusError {
                    kind: ErrorKind::Loss.into(),
                    ..Default::default()
                });
            },
            &[Loss, Failing],
            false,
        );
    }
}
