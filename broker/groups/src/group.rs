//! A group as a pure state machine: its membership, of either protocol, and its offsets.

use std::collections::VecDeque;

use crate::catalog::Catalog;
use crate::classic::ClassicGroup;
use crate::commit::{Deletion, OffsetManager, validate_offsets};
use crate::consumer::{AssignmentJob, Context, Journal, Replay};
use crate::event::{
    CommitRequest, Effect, Event, GroupError, GroupResult, ItemResults, Millis, Name, Producer,
    Ticket, WriteError, WriteToken,
};
use crate::limits::GroupLimits;
use crate::membership::Membership;
use crate::outbox::Outbox;
use crate::record::Record;

/// Limits the requests that wait for a write. All members of a large group may rejoin at once.
const DEFERRED_MAX: usize = 10_000;

#[derive(Debug)]
pub(super) struct Group {
    pub id: Name,
    pub limits: GroupLimits,
    pub membership: Membership,
    pub offsets: OffsetManager,
    journal: Journal,
    /// Used only while the log is loaded.
    replay: Replay,
    deferred: VecDeque<Event>,
    out: Outbox,
}

impl Group {
    pub fn new(id: Name, limits: GroupLimits) -> Self {
        Self {
            limits,
            membership: Membership::Classic(ClassicGroup::new(limits)),
            offsets: OffsetManager::new(&id),
            journal: Journal::new(id.clone()),
            replay: Replay::default(),
            deferred: VecDeque::new(),
            out: Outbox::default(),
            id,
        }
    }

    /// The limits apply from the next event on.
    pub fn set_limits(&mut self, limits: GroupLimits) {
        self.limits = limits;
        if let Membership::Classic(group) = &mut self.membership {
            group.limits = limits;
        }
    }

    /// Sets how far the system clock is ahead of the monotonic one, which every `now` is read from.
    pub fn set_clock_offset(&mut self, offset: Millis) {
        self.out.clock_offset = offset;
    }

    /// Applies a record during the load. Call [`Group::activate`] after the last one.
    pub fn replay(&mut self, now: Millis, record: Record, staged_by: Option<Producer>) {
        match record {
            Record::Offset {
                topic,
                partition,
                value,
            } => self
                .offsets
                .store
                .apply((topic, partition), value, staged_by),
            Record::Group(record) => {
                let mut group = ClassicGroup::new(self.limits);
                if let Some(record) = record {
                    group.metadata.restore_generation(now, record);
                }
                self.membership = Membership::Classic(group);
            }
            Record::Consumer(record) => self.replay.apply(record),
        }
    }

    /// Starts the timers of a loaded group.
    pub fn activate(&mut self, now: Millis) {
        if let Some(group) =
            std::mem::take(&mut self.replay).finish(now, self.out.timestamp(now), &self.limits)
        {
            self.membership = Membership::Consumer(group);
        } else if let Membership::Classic(group) = &mut self.membership {
            group.activate(now, &mut self.out);
        }
    }

    pub fn step(&mut self, now: Millis, catalog: &Catalog, event: Event) -> Vec<Effect> {
        self.handle(now, catalog, event);
        while self
            .deferred
            .front()
            .is_some_and(|event| !self.must_wait(event))
            && let Some(event) = self.deferred.pop_front()
        {
            self.handle(now, catalog, event);
        }
        self.journal.flush(now, &mut self.out);
        self.out.take()
    }

    /// An assignment to compute in the background. Its result comes back as [`Event::Assigned`].
    pub fn take_job(&mut self) -> Option<AssignmentJob> {
        match &mut self.membership {
            Membership::Classic(_) => None,
            Membership::Consumer(group) => group.take_job(),
        }
    }

    /// When [`Event::Tick`] is due.
    pub fn next_deadline(&self) -> Option<Millis> {
        let membership = self
            .membership
            .next_deadline(&self.limits)
            .filter(|_| !self.is_frozen());
        membership.into_iter().chain(self.journal.retry_at()).min()
    }

    /// Whether the group has no state, and can be dropped.
    pub fn is_vacant(&self) -> bool {
        matches!(&self.membership, Membership::Classic(group) if group.is_vacant())
            && self.offsets.store.is_empty()
            && self.replay.is_empty()
            && self.deferred.is_empty()
            && !self.is_frozen()
    }

    /// Whether the membership must not change until a write completes.
    fn is_frozen(&self) -> bool {
        self.offsets.is_deleting()
            || match &self.membership {
                // The journal may still hold the conversion from a consumer group.
                Membership::Classic(group) => group.is_writing() || !self.journal.is_idle(),
                Membership::Consumer(_) => false,
            }
    }

    fn must_wait(&self, event: &Event) -> bool {
        // A group's tombstones must follow all of its other records.
        let deletes_group = matches!(event, Event::Delete(_)) && self.membership.is_empty();
        (event.waits_for_write() && self.is_frozen()) || (deletes_group && !self.journal.is_idle())
    }

    fn handle(&mut self, now: Millis, catalog: &Catalog, event: Event) {
        if matches!(event, Event::Join(..)) && self.membership.is_empty() && !self.is_frozen() {
            let (membership, mut cx) = self.split(now, catalog);
            membership.downgrade(&mut cx);
        }
        if !self.must_wait(&event) {
            self.dispatch(now, catalog, event);
        } else if self.deferred.len() < DEFERRED_MAX {
            self.deferred.push_back(event);
        } else if let Some(reply) = event.refuse(GroupError::NotAvailable) {
            self.out.reply(reply);
        }
    }

    fn split<'a>(
        &'a mut self,
        now: Millis,
        catalog: &'a Catalog,
    ) -> (&'a mut Membership, Context<'a>) {
        let cx = Context {
            now,
            catalog,
            limits: &self.limits,
            journal: &mut self.journal,
            out: &mut self.out,
        };
        (&mut self.membership, cx)
    }

    fn dispatch(&mut self, now: Millis, catalog: &Catalog, event: Event) {
        if event.needs_existing_group() && self.is_vacant() {
            if let Some(reply) = event.refuse(GroupError::NotFound) {
                self.out.reply(reply);
            }
            return;
        }
        let (is_frozen, changes) = (self.is_frozen(), self.journal.last_sequence());
        let (membership, cx) = &mut self.split(now, catalog);
        match event {
            Event::Join(ticket, join) => membership.join(ticket, join, cx),
            Event::Sync(ticket, sync) => membership.sync(ticket, sync, cx),
            Event::Heartbeat(ticket, heartbeat) => membership.heartbeat(ticket, &heartbeat, cx),
            Event::Leave(ticket, leaving) => membership.leave(ticket, leaving, cx),
            Event::ConsumerHeartbeat(ticket, request) => {
                membership.consumer_heartbeat(ticket, *request, cx)
            }
            Event::Assigned(result) => membership.on_assigned(result, cx),
            Event::Tick if is_frozen => {}
            Event::Tick => membership.on_tick(cx),
            Event::Describe(ticket) => cx.out.reply(ticket.accept(membership.describe_classic())),
            Event::ConsumerDescribe(ticket) => {
                cx.out.reply(ticket.accept(membership.describe_consumer()))
            }
            Event::Commit(ticket, commit) => self.commit(now, catalog, ticket, commit, None),
            Event::TransactionalCommit(ticket, commit, producer) => {
                self.commit(now, catalog, ticket, commit, Some(producer))
            }
            Event::TransactionEnded(producer, commits) => {
                self.offsets.store.end_transaction(producer, commits)
            }
            Event::FetchOffsets(ticket, selection, member) => {
                let fetched = membership
                    .check_fetch(member)
                    .map(|()| self.offsets.store.fetch(selection));
                self.out.reply(ticket.accept(fetched));
            }
            Event::Delete(ticket) if membership.is_empty() => self.delete(Some(ticket)),
            Event::Delete(ticket) => cx.out.reply(ticket.accept(Err(GroupError::NonEmpty))),
            Event::DeleteOffsets(ticket, partitions) => match membership.subscribed_topics(catalog)
            {
                Some(in_use) => {
                    self.offsets
                        .delete_unused(ticket, partitions, &in_use, &mut self.out)
                }
                None => self.out.reply(ticket.accept(Err(GroupError::NonEmpty))),
            },
            Event::TopicsDeleted(topics) => self.offsets.on_topics_deleted(&topics, &mut self.out),
            Event::Expire => self.expire(now, catalog),
            Event::Persisted(token) => self.on_written(now, token, Ok(())),
            Event::PersistFailed(token, why) => self.on_written(now, token, Err(why)),
        }
        let has_changed = self.journal.last_sequence() != changes;
        if has_changed
            && self.limits.consumer.migration_policy.allows_downgrade()
            && !self.membership.is_empty()
        {
            let (membership, mut cx) = self.split(now, catalog);
            membership.downgrade(&mut cx);
        }
    }

    fn commit(
        &mut self,
        now: Millis,
        catalog: &Catalog,
        ticket: Ticket<ItemResults>,
        commit: CommitRequest,
        staged_by: Option<Producer>,
    ) {
        let admitted = match commit.generation >= 0 && self.is_vacant() {
            true if staged_by.is_some() || commit.supports_member_epoch => {
                Err(GroupError::NotFound)
            }
            true => Err(GroupError::IllegalGeneration),
            false => self
                .membership
                .admit_commit(now, &commit, staged_by.is_some()),
        };
        if let Err(refusal) = admitted {
            return self.out.reply(ticket.accept(Err(refusal)));
        }
        let deleted = self.membership.offsets_of_deleted_topics(&commit, catalog);
        let validated = validate_offsets(self.out.timestamp(now), &self.limits, commit, &deleted);
        self.offsets
            .commit(ticket, validated, staged_by, &mut self.out);
    }

    fn delete(&mut self, ticket: Option<Ticket<GroupResult>>) {
        let (partitions, tombstones) = (self.offsets.store.all(), self.membership.tombstones());
        if !partitions.is_empty() || !tombstones.is_empty() {
            return self.offsets.delete(
                Deletion::Group { ticket, tombstones },
                partitions,
                &mut self.out,
            );
        }
        // The group has only issued member ids, which are not in the log.
        self.membership = Membership::Classic(ClassicGroup::new(self.limits));
        if let Some(ticket) = ticket {
            self.out.reply(ticket.accept(Ok(())));
        }
    }

    /// An empty group is deleted with its last offsets. If they need several batches they go
    /// first, because a client may commit in between.
    fn expire(&mut self, now: Millis, catalog: &Catalog) {
        let (in_use, empty_since) = (
            self.membership.topics_in_use(catalog),
            self.membership.empty_since(),
        );
        let expired = self.offsets.expired(
            self.out.timestamp(now),
            self.limits.offsets_retention_ms,
            &in_use,
            empty_since,
        );
        let is_joining = matches!(&self.membership, Membership::Classic(group) if group.metadata.has_pending_members());
        let is_idle = self.membership.is_empty()
            && !is_joining
            && !self.is_frozen()
            && self.journal.is_idle();
        if is_idle && self.offsets.is_last_batch(&expired) && !self.is_vacant() {
            self.out.log("expired".into());
            self.delete(None);
        } else {
            self.offsets.discard(&expired, &mut self.out);
        }
    }

    fn on_written(&mut self, now: Millis, token: WriteToken, outcome: Result<(), WriteError>) {
        let out = &mut self.out;
        if self.offsets.on_written(token, outcome, out) {
            self.membership = Membership::Classic(ClassicGroup::new(self.limits));
            out.log("deleted".into());
        }
        if let Membership::Classic(group) = &mut self.membership {
            group.on_written(now, token, outcome, out);
        }
        self.journal.on_written(now, token, outcome, out);
        if self.journal.retry_at().is_some() {
            let refused = self
                .deferred
                .drain(..)
                .filter_map(|event| event.refuse(GroupError::NotAvailable));
            refused.for_each(|reply| out.reply(reply));
        }
    }
}
