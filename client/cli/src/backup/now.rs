//! `logctl backup now`. It waits only for what was acknowledged at its start, so it also ends while producers write.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{count, escaped};
use logd_proto::completeness::backup::{ProblemKind, UploadState};

use super::partition::RemotePartition;
use super::status::BackupStatus;
use super::{COPY_TIMEOUT, fetch_status, not_uploaded, retry_unavailable, status_request};
use crate::operator::{OperatorClient, RpcError};
use crate::retry::STALL_TIMEOUT;
use crate::watch::{PollStatus, poll_until_done};

/// A new leader does not know of the request, so it is repeated.
const REQUEST_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
struct UploadTarget {
    log_start: i64,
    high_watermark: i64,
}

/// What must reach the bucket. Each target is `None` until its leader has responded.
#[derive(Default)]
struct PendingUploads {
    partitions: HashMap<String, Option<UploadTarget>>,
    metadata_index: Option<u64>,
    is_metadata_uploaded: bool,
    /// The bucket error in the response to the last upload request.
    bucket_error: String,
    /// When the errors began, and the number of offsets that were missing then.
    failing: Option<(Instant, i64)>,
}

impl PendingUploads {
    fn new(status: &BackupStatus) -> Self {
        let uploading = status.partitions.iter().filter(|p| p.is_uploading());
        Self {
            partitions: uploading.map(|p| (p.name(), None)).collect(),
            bucket_error: status.response.bucket_error.clone(),
            ..Self::default()
        }
    }

    /// Forgets the partitions that are complete, deleted or no longer uploaded. Returns the number of missing offsets.
    fn update_partitions(&mut self, partitions: &[RemotePartition]) -> i64 {
        let (before, mut missing) = (std::mem::take(&mut self.partitions), 0i64);
        for partition in partitions.iter().filter(|p| p.is_uploading()) {
            let (name, p) = (partition.name(), &partition.0);
            let Some(mut target) = before.get(&name).copied() else {
                continue;
            };
            if p.leader.is_some() {
                let target = target.get_or_insert(UploadTarget {
                    log_start: p.log_start,
                    high_watermark: p.high_watermark,
                });
                if p.has_uploaded(target.log_start, target.high_watermark)
                    && p.state() != UploadState::Failing
                {
                    continue;
                }
                missing = missing
                    .saturating_add(target.high_watermark.saturating_sub(p.remote_end).max(0));
            }
            self.partitions.insert(name, target);
        }
        missing
    }

    /// The first error that concerns something pending.
    fn error(&self, status: &BackupStatus) -> Option<String> {
        let failing = status
            .partitions
            .iter()
            .filter(|p| p.0.state() >= UploadState::Unknown);
        let mut pending = failing.filter(|p| self.partitions.contains_key(&p.name()));
        match pending.next() {
            Some(partition) => Some(partition.0.summary()),
            None if self.is_metadata_uploaded => None,
            None if status.response.metadata.is_none() => {
                Some("the controller did not respond".to_owned())
            }
            None => {
                let errors = status.response.error_details.iter();
                let mut failures = errors.filter(|e| e.problem_kind() == ProblemKind::Failing);
                let of_bucket = Some(self.bucket_error.clone()).filter(|error| !error.is_empty());
                failures
                    .next()
                    .map(|error| error.message.clone())
                    .or(of_bucket)
            }
        }
    }

    fn open_transaction(&self, partition: &RemotePartition) -> Option<String> {
        let (name, offset) = (partition.name(), partition.0.last_stable);
        let target = (*self.partitions.get(&name)?)?;
        (offset < target.high_watermark).then(|| {
            format!(
                "an open transaction holds back {name} from offset {offset}; see `logctl txn list`"
            )
        })
    }

    fn update(&mut self, status: &BackupStatus, now: Instant) -> Result<PollStatus<()>, Failure> {
        let missing = self.update_partitions(&status.partitions);
        if let Some(metadata) = &status.response.metadata {
            let target = *self.metadata_index.get_or_insert(metadata.index);
            self.is_metadata_uploaded |= self.bucket_error.is_empty()
                && metadata.uploaded_ms != 0
                && metadata.uploaded_index >= target;
        }
        let partitions = count(self.partitions.len() as u64, "partition");
        let pending = match (self.partitions.is_empty(), self.is_metadata_uploaded) {
            (true, true) => return Ok(PollStatus::Done(())),
            (true, false) => "the metadata".to_owned(),
            (false, true) => partitions,
            (false, false) => format!("{partitions} and the metadata"),
        };
        let Some(error) = self.error(status).as_deref().map(escaped) else {
            self.failing = None;
            // An open transaction is no error: its coordinator aborts it at its own timeout.
            let open = status
                .partitions
                .iter()
                .find_map(|p| self.open_transaction(p));
            let reason = open
                .map(|open| format!("; {}", escaped(&open)))
                .unwrap_or_default();
            return Ok(PollStatus::Pending(format!("uploading {pending}{reason}")));
        };
        self.failing.take_if(|(_, before)| missing != *before);
        let (since, _) = *self.failing.get_or_insert((now, missing));
        if now.duration_since(since) < STALL_TIMEOUT {
            return Ok(PollStatus::Pending(format!("uploading {pending}; {error}")));
        }
        Err(
            Failure::new(Exit::Failed, format!("cannot upload {pending}: {error}"))
                .hint("the brokers keep trying; `logctl backup status` shows all errors"),
        )
    }
}

async fn request_upload(
    operator: &mut OperatorClient,
    topic: Option<&str>,
) -> Result<BackupStatus, RpcError> {
    let response = operator.call_backup("backup", None, |mut client| async move {
        client.upload(status_request(topic)).await
    });
    Ok(BackupStatus::new(response.await?, topic))
}

pub(super) async fn run(
    context: &Context,
    operator: &mut OperatorClient,
    topic: Option<&str>,
) -> Result<Exit, Failure> {
    let status = upload(context, operator, topic).await?;
    let shown = context.out.show(&status);
    // This error is checked first, because a closed pipe in `shown` would count as success.
    let mut errors = status.response.error_details.iter();
    if let Some(omission) = errors.find(|e| e.problem_kind() == ProblemKind::NotBackedUp) {
        let message = format!("the backup is incomplete: {}", escaped(&omission.message));
        return Err(Failure::new(Exit::Failed, message).hint("all other topics were uploaded"));
    }
    shown.map(|()| Exit::Done)
}

pub(super) async fn upload(
    context: &Context,
    operator: &mut OperatorClient,
    topic: Option<&str>,
) -> Result<BackupStatus, Failure> {
    operator.use_poll_timeout();
    let mut status = request_upload(operator, topic).await?;
    let mut requested = Instant::now();
    let mut pending = PendingUploads::new(&status);
    pending.update(&status, requested)?;
    let poll = async || {
        if let Some(topic) = topic
            && !status.partitions.iter().any(RemotePartition::is_uploading)
        {
            return Err(not_uploaded(topic));
        }
        let response = if requested.elapsed() < REQUEST_INTERVAL {
            let response = fetch_status(operator, topic).await;
            response.map(|response| BackupStatus::new(response, topic))
        } else {
            requested = Instant::now();
            let response = request_upload(operator, topic).await;
            response.inspect(|status| {
                pending
                    .bucket_error
                    .clone_from(&status.response.bucket_error)
            })
        };
        status = response.map_err(retry_unavailable)?;
        pending.update(&status, Instant::now())
    };
    poll_until_done(
        context.out,
        "backup",
        context.timeout_or(COPY_TIMEOUT),
        poll,
    )
    .await?;
    Ok(status)
}

#[cfg(test)]
mod tests {
    use logd_proto::rpc::backup as api;

    use super::*;

    fn status(leader: Option<i32>, remote_end: i64, last_stable: i64, error: &str) -> BackupStatus {
        let partition = api::PartitionStatus {
            topic: "orders".to_owned(),
            mode: api::UploadMode::Backup.into(),
            leader,
            remote_end,
            last_stable,
            high_watermark: last_stable,
            error: error.to_owned(),
            error_kind: match error.starts_with("deleting") {
                true => api::ErrorKind::Deletion.into(),
                false => api::ErrorKind::Failure.into(),
            },
            ..Default::default()
        };
        let response = api::StatusResponse {
            partitions: vec![partition],
            metadata: Some(api::MetadataStatus {
                index: 1,
                uploaded_index: 1,
                uploaded_ms: 1,
            }),
            ..Default::default()
        };
        BackupStatus::new(response, None)
    }

    #[test]
    fn the_target_is_the_first_offset_that_a_leader_reports() {
        let mut pending = PendingUploads::new(&status(None, 0, 0, ""));
        let mut is_over = |status| {
            matches!(
                pending.update(&status, Instant::now()),
                Ok(PollStatus::Done(()))
            )
        };
        assert!(!is_over(status(None, 0, 0, "")));
        assert!(!is_over(status(Some(1), 0, 10, "")));
        assert!(!is_over(status(Some(2), 9, 9, "")));
        assert!(is_over(status(Some(2), 10, 50, "")));
    }

    #[test]
    fn a_lost_bucket_a_failing_partition_or_an_open_transaction_is_no_success() {
        let [mut lost, failing, mut open] =
            ["", "missing", ""].map(|error| status(Some(1), 10, 10, error));
        lost.response.bucket_error = "gone".to_owned();
        open.partitions[0].0.high_watermark = 11;
        for (status, cause) in [
            (lost, "gone"),
            (failing, "missing"),
            (open, "open transaction"),
        ] {
            let step = PendingUploads::new(&status).update(&status, Instant::now());
            assert!(
                matches!(step, Ok(PollStatus::Pending(why)) if why.contains(cause)),
                "{cause}"
            );
        }
    }

    #[test]
    fn a_long_transaction_does_not_end_the_wait() {
        let (mut open, start) = (status(Some(1), 10, 10, ""), Instant::now());
        open.partitions[0].0.high_watermark = 11;
        let mut pending = PendingUploads::new(&open);
        for now in [start, start + STALL_TIMEOUT * 10] {
            assert!(matches!(
                pending.update(&open, now),
                Ok(PollStatus::Pending(_))
            ));
        }
    }

    #[test]
    fn a_denied_deletion_does_not_fail_the_backup() {
        let status = status(Some(1), 10, 10, "deleting unused objects: denied");
        let step = PendingUploads::new(&status).update(&status, Instant::now());
        assert!(matches!(step, Ok(PollStatus::Done(()))));
    }

    #[test]
    fn errors_end_the_wait_only_without_progress() {
        let failing = |remote_end| status(Some(1), remote_end, 10, "denied\n");
        let (mut pending, start) = (PendingUploads::new(&failing(0)), Instant::now());
        pending.update(&failing(0), start).unwrap();
        pending.update(&failing(5), start + STALL_TIMEOUT).unwrap();
        let ended = pending.update(&failing(5), start + STALL_TIMEOUT * 2);
        assert!(
            matches!(ended, Err(Failure::Reported { message, .. }) if message.ends_with(r"denied\n"))
        );
    }
}
