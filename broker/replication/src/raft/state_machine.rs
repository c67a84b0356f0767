//! Applies committed entries to a group's [`StateMachine`] in order, and returns the results to the
//! proposers.
//!
//! The applied index, the membership and the state machine change together under one lock, so a
//! checkpoint captures one point of the log. The lock is never held across an await.
//!
//! A snapshot is not taken at the last applied entry, but at the point that the state machine
//! chooses, such as the end of what retention has deleted. Its payload is the state at that point.

use super::codec::{GroupCheckpoint, decode_checkpoint, decode_membership, encode_checkpoint};
use super::log_store::{MEMBERSHIP, REPLICATION_READS, durable};
use super::role::RoleTracker;
use super::snapshot_files::{SnapshotEnvelope, SnapshotReceiver};
use super::types::{
    ApplyResult, EntryKind, LogId, Payload, Proposal, StoredMembership, TypeConfig, log_id,
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use logd_storage::{CapturedState, EntryId, Log, StateSource, WriteError};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::entry::RaftEntry as _;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

/// A committed entry, as the state machine receives it.
#[derive(Debug)]
pub struct CommittedEntry<'a> {
    pub term: u64,
    pub index: u64,
    pub kind: EntryKind,
    pub base_offset: i64,
    pub records: u32,
    pub max_timestamp: i64,
    /// The payload in two contiguous parts; the first may be empty.
    pub head: &'a Bytes,
    pub body: &'a Bytes,
}

/// A deterministic state machine over a group's committed entries.
pub trait StateMachine: Send + 'static {
    /// Applies one committed entry.
    ///
    /// # Errors
    /// Only if the entry cannot be decoded. The group then stops permanently.
    fn apply(&mut self, entry: CommittedEntry<'_>) -> io::Result<Bytes>;

    /// Called when the blank entry of a new leader of `term` is applied. `end_offset` is the log's
    /// end at that entry.
    fn term_began(&mut self, term: u64, end_offset: i64);

    /// Called before [`StateMachine::term_began`] if this replica leads the new term. Entries that
    /// it lacks will never be committed.
    fn on_elected(&mut self) {}

    /// The state after the last applied entry, which [`StateMachine::restore`] receives after a
    /// restart.
    fn capture(&self) -> Bytes;

    /// Replaces the state with one from a checkpoint or a snapshot.
    ///
    /// # Errors
    /// If the bytes do not decode.
    fn restore(&mut self, state: Bytes, applied: Option<EntryId>) -> io::Result<()>;

    /// The last entry that a snapshot may cover, if entries up to it are not needed any more.
    fn snapshot_point(&self) -> Option<EntryId>;

    /// The state as of the entry `point`. It must not include later entries, because they will be
    /// applied again.
    fn snapshot_at(&self, point: EntryId) -> Bytes;
}

struct AppliedState<A: ?Sized> {
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The membership as of the last snapshot's point. Its entry may have been purged from the log.
    snapshot_membership: StoredMembership,
    /// The last snapshot that this process has built or installed. After a restart it is rebuilt on
    /// demand.
    current: Option<(SnapshotMetaOf<TypeConfig>, Bytes)>,
    /// The log has switched to a snapshot that is not durable yet.
    installing: bool,
    /// Up to 0.1.2, a crash could leave the saved state behind this entry. The group then resumes from it.
    purged_at_open: Option<EntryId>,
    /// The applied index of the last state that [`StateMachineAdapter::save_state`] queued.
    saved_index: Option<u64>,
    /// The log ID of `snapshot_membership` in that state.
    saved_membership_id: Option<LogId>,
    state_machine: A,
}

/// Implements openraft's state machine over a [`StateMachine`]. The latter's type is erased, so
/// that openraft is compiled once for all kinds of group.
#[derive(Clone)]
pub(super) struct StateMachineAdapter {
    inner: Arc<Mutex<AppliedState<dyn StateMachine>>>,
    log: Log,
    role: Arc<RoleTracker>,
    snapshot_receiver: SnapshotReceiver,
}

/// Read access to the [`StateMachine`] inside a [`StateMachineAdapter`].
pub(super) struct StateMachineHandle<A>(Arc<Mutex<AppliedState<A>>>);

impl<A> StateMachineHandle<A> {
    pub fn with<T>(&self, f: impl FnOnce(&A) -> T) -> T {
        f(&self.0.lock().state_machine)
    }
}

impl StateMachineAdapter {
    /// Restores the checkpoint's state, and registers for the next checkpoints.
    pub fn open<A: StateMachine>(
        mut state_machine: A,
        log: Log,
        role: Arc<RoleTracker>,
    ) -> io::Result<(Self, StateMachineHandle<A>)> {
        let mut applied = None;
        let mut membership = StoredMembership::default();
        let mut snapshot_membership = StoredMembership::default();
        if let Some(captured) = log.recovered_state() {
            let checkpoint = decode_checkpoint(captured.state)?;
            state_machine.restore(checkpoint.state, checkpoint.applied.as_ref().map(entry_id))?;
            (applied, membership, snapshot_membership) = (
                checkpoint.applied,
                checkpoint.membership,
                checkpoint.snapshot_membership,
            );
        }
        let inner = Arc::new(Mutex::new(AppliedState {
            applied,
            membership,
            saved_membership_id: *snapshot_membership.log_id(),
            snapshot_membership,
            current: None,
            installing: false,
            saved_index: None,
            purged_at_open: log.bounds().purged,
            state_machine,
        }));
        let machine = Self {
            inner: inner.clone(),
            log: log.clone(),
            role,
            snapshot_receiver: SnapshotReceiver::new(log.clone()),
        };
        log.set_state_source(Arc::new(CheckpointSource(machine.inner.clone())));
        Ok((machine, StateMachineHandle(inner)))
    }

    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The last durable entry. `None` while a snapshot is being installed, because the log reports
    /// that as durable too early.
    pub fn last_durable(&self) -> Option<EntryId> {
        // Read the log first, so that a thread that sees the new log also sees that it is being
        // installed.
        let last_durable = self.log.bounds().durable;
        last_durable.filter(|_| !self.inner.lock().installing)
    }

    pub fn snapshot_receiver(&self) -> &SnapshotReceiver {
        &self.snapshot_receiver
    }

    /// The state machine's snapshot point, once that entry is applied.
    pub fn point(&self) -> Option<EntryId> {
        self.inner.lock().point()
    }

    fn apply_one(&self, id: LogId, payload: &Payload) -> io::Result<ApplyResult> {
        let mut inner = self.inner.lock();
        let (term, index) = (id.committed_leader_id().term, id.index());
        let outcome = match payload {
            Payload::Blank => {
                let end = self.log.offset_at(index);
                if self.role.leads_in(term) {
                    inner.state_machine.on_elected();
                    self.role
                        .resign_if_removed(term, inner.membership.membership());
                }
                inner.state_machine.term_began(term, end);
                self.role.term_began(term);
                ApplyResult::default()
            }
            Payload::Membership(m) => {
                inner.membership = StoredMembership::new(Some(id), m.clone());
                ApplyResult::default()
            }
            Payload::Normal(p) => apply_normal(&mut inner.state_machine, term, index, p)?,
        };
        inner.applied = Some(id);
        Ok(outcome)
    }

    /// Saves the state as of now for the next start, before any later change of the log.
    pub fn save_state(&self) -> Result<(), WriteError> {
        let snapshot_membership = *self.inner.lock().snapshot_membership.log_id();
        if let Some(captured) = CheckpointSource(self.inner.clone()).capture() {
            let index = captured.applied.index;
            self.log.save_state(captured, Box::new(|_| {}))?;
            let mut inner = self.inner.lock();
            (inner.saved_index, inner.saved_membership_id) = (Some(index), snapshot_membership);
        }
        Ok(())
    }

    fn restore_snapshot(
        &self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: Bytes,
        state: Bytes,
    ) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.current = Some((meta.clone(), snapshot));
        let applied = meta.last_log_id.as_ref().map(entry_id);
        inner.state_machine.restore(state, applied)?;
        inner.applied = meta.last_log_id;
        inner.membership = meta.last_membership.clone();
        inner.snapshot_membership = meta.last_membership.clone();
        Ok(())
    }

    /// The members as of an applied entry: a snapshot must not contain what came after its point.
    fn membership_at(
        &self,
        inner: &AppliedState<dyn StateMachine>,
        point: EntryId,
    ) -> StoredMembership {
        let is_older = |m: &StoredMembership| {
            m.log_id()
                .as_ref()
                .map(entry_id)
                .is_none_or(|id| id.index <= point.index)
        };
        if is_older(&inner.membership) {
            return inner.membership.clone();
        }
        let entry = self.log.last_control(MEMBERSHIP, point.index);
        let stored = entry.and_then(|(id, body)| {
            let membership = decode_membership(&body).ok()?;
            let id = log_id(id.term, id.index);
            Some(StoredMembership::new(Some(id), membership))
        });
        match stored {
            Some(stored) => stored,
            None if inner.snapshot_membership.log_id().is_some()
                && is_older(&inner.snapshot_membership) =>
            {
                inner.snapshot_membership.clone()
            }
            // An older version's checkpoint lacks the snapshot's membership. The newest membership
            // is committed too.
            None => inner.membership.clone(),
        }
    }

    /// The state machine's snapshot point, or the last applied entry if it has none.
    fn snapshot_point(&self, inner: &AppliedState<dyn StateMachine>) -> Option<EntryId> {
        let applied = inner.applied.as_ref().map(entry_id);
        let purged = self.log.bounds().purged.filter(|purged| {
            applied.is_some_and(|id| id.index >= purged.index)
                || inner.purged_at_open == Some(*purged)
        });
        inner.point().max(purged).or(applied)
    }

    /// Loads the index entries that [`Self::snapshot`] reads under the locks. A partition's
    /// snapshot rarely reads any.
    async fn prefetch_snapshot(&self) -> io::Result<()> {
        let (point, membership_index) = {
            let inner = self.inner.lock();
            let index = inner.membership.log_id().as_ref().map(|id| id.index());
            (self.snapshot_point(&inner), index)
        };
        let Some(EntryId { index, .. }) = point else {
            return Ok(());
        };
        if self.log.offset_in_memory(index + 1).is_none() && !self.log.is_index_cached(index + 1) {
            let log = self.log.clone();
            REPLICATION_READS
                .run(move || log.prefetch_index(index + 1))
                .await?;
        }
        if membership_index > Some(index) {
            let log = self.log.clone();
            REPLICATION_READS
                .run(move || log.prefetch_last_control(MEMBERSHIP, index))
                .await?;
        }
        Ok(())
    }

    fn snapshot(&self) -> SnapshotOf<TypeConfig, Bytes> {
        let mut inner = self.inner.lock();
        let applied = inner.applied.as_ref().map(entry_id);
        let point = self.snapshot_point(&inner);
        let snapshot = point.map_or_else(Bytes::new, |point| {
            let state = if point == applied.unwrap_or(point) {
                inner.state_machine.capture()
            } else {
                inner.state_machine.snapshot_at(point)
            };
            let envelope = SnapshotEnvelope {
                with_files: false,
                next_offset: self.log.offset_at(point.index + 1),
                state,
            };
            envelope.encode()
        });
        if let Some(point) = point {
            inner.snapshot_membership = self.membership_at(&inner, point);
        }
        let meta = SnapshotMetaOf::<TypeConfig> {
            last_log_id: point.map(|p| log_id(p.term, p.index)),
            last_membership: inner.snapshot_membership.clone(),
        };
        inner.current = Some((meta.clone(), snapshot.clone()));
        Snapshot { meta, snapshot }
    }
}

impl AppliedState<dyn StateMachine> {
    fn point(&self) -> Option<EntryId> {
        let applied = self.applied.as_ref().map(entry_id);
        let point = self.state_machine.snapshot_point();
        point.filter(|p| applied.is_some_and(|a| p.index <= a.index))
    }
}

pub(super) fn entry_id(id: &LogId) -> EntryId {
    EntryId {
        term: id.committed_leader_id().term,
        index: id.index(),
    }
}

fn apply_normal(
    state_machine: &mut dyn StateMachine,
    term: u64,
    index: u64,
    p: &Proposal,
) -> io::Result<ApplyResult> {
    let entry = CommittedEntry {
        term,
        index,
        kind: p.kind,
        base_offset: p.base_offset,
        records: p.records,
        max_timestamp: p.max_timestamp,
        head: &p.head,
        body: &p.body,
    };
    let response = state_machine.apply(entry)?;
    Ok(ApplyResult {
        index,
        base_offset: p.base_offset,
        response,
    })
}

/// Lets the disk's checkpoint ask for a group's state.
struct CheckpointSource(Arc<Mutex<AppliedState<dyn StateMachine>>>);

impl StateSource for CheckpointSource {
    fn capture(&self) -> Option<CapturedState> {
        let inner = self.0.lock();
        let applied = inner.applied?;
        let checkpoint = GroupCheckpoint {
            applied: Some(applied),
            membership: inner.membership.clone(),
            snapshot_membership: inner.snapshot_membership.clone(),
            state: inner.state_machine.capture(),
        };
        match encode_checkpoint(&checkpoint) {
            Ok(state) => Some(CapturedState {
                applied: entry_id(&applied),
                state,
            }),
            Err(error) => {
                tracing::error!(%error, "a group's state does not encode; the checkpoint keeps the older one");
                None
            }
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachineAdapter {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let inner = self.inner.lock();
        Ok((inner.applied, inner.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let outcome = self.apply_one(entry.log_id(), &entry.payload)?;
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Self::SnapshotBuilder> {
        Some(self.clone())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: Bytes,
    ) -> Result<(), io::Error> {
        let upto = meta.last_log_id.as_ref().map(entry_id);
        let upto = upto.ok_or_else(|| io::Error::other("a snapshot of nothing"))?;
        let SnapshotEnvelope {
            with_files,
            next_offset,
            state,
        } = SnapshotEnvelope::decode(&snapshot)?;
        let checkpoint = GroupCheckpoint {
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
            snapshot_membership: meta.last_membership.clone(),
            state: state.clone(),
        };
        let checkpoint = encode_checkpoint(&checkpoint)?;
        let files = self.snapshot_receiver.take(upto);
        if with_files
            && files.is_none()
            && self
                .snapshot_receiver
                .needs_files(upto)
                .map_err(io::Error::other)?
        {
            return Err(io::Error::other("a snapshot without its files"));
        }
        // Install the log first, so that after a crash the new state is found with the log that
        // fits it. Readers see the new log immediately, so restore the state without waiting for
        // the disk.
        self.inner.lock().installing = true;
        let installed = durable(|done| {
            self.log
                .install_snapshot(upto, next_offset, checkpoint, files, done)
                .map_err(io::Error::other)?;
            self.restore_snapshot(meta, snapshot, state)
        })
        .await;
        self.inner.lock().installing = installed.is_err();
        installed
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, Bytes>>, io::Error> {
        if let Some((meta, snapshot)) = self.inner.lock().current.clone() {
            return Ok(Some(Snapshot { meta, snapshot }));
        }
        if self.log.bounds().purged.is_none() {
            return Ok(None);
        }
        Box::pin(self.prefetch_snapshot()).await?;
        Ok(Some(self.snapshot()))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachineAdapter {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, Bytes>, io::Error> {
        self.prefetch_snapshot().await?;
        let snapshot = self.snapshot();
        // openraft purges up to the snapshot, whose point may have moved since `Group::compact` saved the state.
        let purged = self.log.bounds().purged.map(|id| id.index);
        let (covered, saved_membership_id) = {
            let inner = self.inner.lock();
            (inner.saved_index.max(purged), inner.saved_membership_id)
        };
        // After the purge and a restart, only the saved state has the members as of the snapshot.
        if snapshot.meta.last_log_id.map(|id| id.index()) > covered
            || *snapshot.meta.last_membership.log_id() != saved_membership_id
        {
            self.save_state().map_err(io::Error::other)?;
        }
        Ok(snapshot)
    }
}
