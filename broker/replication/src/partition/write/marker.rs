//! Writes transaction markers.

use super::activity::WriteStage;
use super::{LogWriter, WRITE_TIMEOUT};
use crate::partition::LeaderWait;
use crate::partition::append_error::AppendError;
use crate::partition::producer::{MarkerCheck, MarkerRequest};
use crate::raft::{PendingProposal, Proposal};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// Defers a producer's batches and further markers until it is dropped.
struct MarkerGuard<'a> {
    writer: &'a LogWriter,
    producer_id: i64,
}

impl<'a> MarkerGuard<'a> {
    async fn acquire(writer: &'a LogWriter, producer_id: i64) -> Self {
        loop {
            let changed = writer.replica.progress.recheck.notified();
            if writer.sequencer().begin_marker(producer_id) {
                return Self {
                    writer,
                    producer_id,
                };
            }
            changed.await;
        }
    }
}

impl Drop for MarkerGuard<'_> {
    fn drop(&mut self) {
        self.writer.sequencer().finish_marker(self.producer_id);
        self.writer.wake_deferred();
    }
}

impl LogWriter {
    /// Ends a producer's transaction in this partition, if it is open. Returns when the marker is committed.
    ///
    /// # Errors
    /// If this replica does not lead (in `term`, if given), the producer or the coordinator is fenced, or the outcome is unknown.
    pub async fn end_transaction(
        self: &Arc<Self>,
        request: MarkerRequest,
        term: Option<u64>,
        wait: Arc<LeaderWait>,
    ) -> Result<(), AppendError> {
        let (writer, deadline) = (self.clone(), Instant::now() + WRITE_TIMEOUT);
        let task = tokio::spawn(async move {
            let timed_out = |_| AppendError::Unknown;
            let guard = MarkerGuard::acquire(&writer, request.producer_id);
            let _guard = timeout_at(deadline, guard).await.map_err(timed_out)?;
            let proposed = timeout_at(deadline, writer.propose_marker(&request, term, &wait)).await;
            if let Some(pending) = proposed.map_err(timed_out)?? {
                // The guard outlives the deadline, or a batch of this transaction could follow its marker. The outcome is
                // known at the latest when the next leader's log arrives, or the group stops.
                let _waiting = writer.activity.waiting_write(WriteStage::Proposed);
                pending.await.map_err(|error| writer.append_error(error))?;
            }
            Ok(())
        });
        match timeout_at(deadline, task).await {
            Ok(Ok(written)) => written,
            // The task fails only when the broker stops.
            Ok(Err(_)) | Err(_) => Err(AppendError::Unknown),
        }
    }

    /// `None` if no marker is needed.
    async fn propose_marker(
        &self,
        request: &MarkerRequest,
        required_term: Option<u64>,
        wait: &LeaderWait,
    ) -> Result<Option<PendingProposal>, AppendError> {
        loop {
            let changed = self.replica.progress.recheck.notified();
            let lock = self.lock_appends().await;
            let term = self.write_term(wait).await?;
            if required_term.is_some_and(|required| required != term) {
                return Err(self.not_leader());
            }
            let now = Instant::now();
            let check = match self.replica.is_mirroring() {
                // The open transactions are the source's, and a marker would take the offset of its next record.
                true if request.transaction_number == 0 => {
                    MarkerCheck::Reject(AppendError::ReadOnlyMirror)
                }
                true => MarkerCheck::NotNeeded,
                false => self
                    .with_sequencer(|s, committed| s.check_marker(request, term, committed, now)),
            };
            match check {
                MarkerCheck::Append(marker) => {
                    self.check_replicas(false)?;
                    let batch =
                        marker.batch((request.producer_id, request.epoch), request.timestamp);
                    let batch = batch.map_err(|e| AppendError::Stopped(e.to_string()))?;
                    let proposal = Proposal::data(batch, 1, request.timestamp);
                    return self.propose(proposal, term).await.map(Some);
                }
                MarkerCheck::NotNeeded => {
                    drop(lock);
                    // A deposed leader does not know of the transactions that have begun since.
                    return match self.lease.confirm(wait).await {
                        true => Ok(None),
                        false => Err(self.not_leader()),
                    };
                }
                MarkerCheck::Defer => {
                    drop(lock);
                    changed.await;
                }
                MarkerCheck::Reject(error) => return Err(error),
            }
        }
    }
}
