//! The steps that have been executed but not released, in the order of execution.
//!
//! A step is released once its own transaction and every earlier one are committed.

use super::message::ConnectionId;
use super::node::{Session, SessionId, Zxid};
use super::reads::Outcome;
use super::records::encode_batch;
use super::store::Store;
use super::transaction::Transaction;
use bytes::Bytes;
use logd_coordinator::{Content, Write, WriteClass};
use logd_proto::zookeeper::ConnectResponse;
use std::collections::VecDeque;
use std::sync::Arc;

/// Transactions share a batch up to this size, so that one append stays quick.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// What a step executed, kept in order to execute it again after a rollback.
#[derive(Debug)]
pub(super) enum Command {
    None,
    Request(Bytes),
    PutSession(SessionId, Session),
    EndSession(SessionId),
    /// Deletes a container or TTL node, if it has expired.
    Expire(Arc<str>),
    SetGeneration(u64),
}

#[derive(Debug)]
pub(super) enum Response {
    Handshake(ConnectResponse),
    /// The reply to `addauth`. It precedes `setWatches`, so it must not advance the client's zxid.
    Auth {
        xid: i32,
        is_accepted: bool,
    },
    Reply {
        xid: i32,
        outcome: Outcome,
    },
}

/// What the release of a step does to a connection.
#[derive(Debug)]
pub(super) struct Delivery {
    pub connection: ConnectionId,
    pub response: Response,
    pub closes: bool,
}

#[derive(Debug)]
pub(super) struct Step {
    pub command: Command,
    pub transaction: Option<Transaction>,
    pub delivery: Option<Delivery>,
    /// What the step counts towards its connection's flow control.
    pub cost: usize,
}

/// Identifies an append by its last transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchToken {
    pub zxid: Zxid,
    pub class: WriteClass,
}

#[derive(Debug, Default)]
pub(super) struct CommitQueue {
    /// Empty, or the first step has an uncommitted transaction.
    steps: VecDeque<Step>,
    /// The last transactions that were released, executed, and executed with a change of an ACL.
    committed: Zxid,
    executed: Zxid,
    acl_changed: Zxid,
    /// The sum of the steps' costs.
    cost: usize,
}

impl CommitQueue {
    pub(super) fn committed(&self) -> Zxid {
        self.committed
    }

    /// Raises the last zxid. The queue must be empty.
    pub(super) fn advance_to(&mut self, zxid: Zxid) {
        self.committed = self.committed.max(zxid);
        self.executed = self.committed;
    }

    pub(super) fn next_zxid(&self) -> Zxid {
        self.executed + 1
    }

    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    pub(super) fn cost(&self) -> usize {
        self.cost
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Whether a read of the node at `path` shows only committed state.
    pub(super) fn is_settled(&self, path: &str, store: &Store) -> bool {
        self.is_empty()
            || self.acl_changed <= self.committed && store.is_unchanged_since(path, self.committed)
    }

    pub(super) fn push(&mut self, step: Step) {
        if let Some(transaction) = &step.transaction {
            self.executed = transaction.zxid;
            if transaction.changes_acl {
                self.acl_changed = transaction.zxid;
            }
        }
        self.cost += step.cost;
        self.steps.push_back(step);
    }

    /// The oldest transactions as one write. The runtime asks only while no append is in flight.
    pub(super) fn next_write(&self) -> Option<Write<BatchToken>> {
        let mut transactions = self
            .steps
            .iter()
            .filter_map(|step| step.transaction.as_ref());
        let mut batch = vec![transactions.next()?];
        let mut size = batch.first()?.size;
        batch.extend(transactions.take_while(|transaction| {
            size += transaction.size;
            size <= BATCH_BYTES_MAX
        }));
        let class = match batch.iter().any(|t| t.class == WriteClass::UserData) {
            true => WriteClass::UserData,
            false => WriteClass::Essential,
        };
        let zxid = batch.last()?.zxid;
        let changes = batch.iter().flat_map(|transaction| &transaction.changes);
        Some(Write {
            token: BatchToken { zxid, class },
            content: Content::Plain(encode_batch(changes, zxid)),
            class,
        })
    }

    /// The next step that can be released now that the transactions up to `zxid` are committed.
    pub(super) fn pop_committed(&mut self, zxid: Zxid) -> Option<Step> {
        let is_committed =
            |step: &mut Step| step.transaction.as_ref().is_none_or(|t| t.zxid <= zxid);
        let step = self.steps.pop_front_if(is_committed)?;
        self.cost -= step.cost;
        if let Some(transaction) = &step.transaction {
            self.committed = transaction.zxid;
        }
        Some(step)
    }

    /// Undoes every transaction, and returns the steps in their order.
    pub(super) fn roll_back(&mut self, store: &mut Store) -> VecDeque<Step> {
        for step in self.steps.iter_mut().rev() {
            if let Some(mut transaction) = step.transaction.take() {
                transaction.roll_back(store);
            }
        }
        (self.executed, self.acl_changed, self.cost) = (self.committed, 0, 0);
        std::mem::take(&mut self.steps)
    }
}
