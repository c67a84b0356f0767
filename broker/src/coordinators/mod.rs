//! The common base of coordinators: state that is kept in the partitions of a compacted topic, and
//! has one owner.
//!
//! Promise: an answer is given only when what it says is in the log, so it survives the loss of
//! this broker.
//! Invariant: the state of a partition belongs to one task, on the broker that leads the partition. One append is on its
//! way at a time. When leadership ends, or an append's outcome is unknown, the state is dropped and read again.
//! Not here: what is decided ([`State`]: `consumer_groups`, `transactions`).

mod load;
mod log;
mod mailboxes;
mod replicated;
mod timers;
mod worker;

pub use log::{AppendError, LogChunk, ReadError, StateLog, StateTopic};
pub use mailboxes::{Full, Mailboxes};
pub use replicated::{FindTopic, ReplicatedTopic};
pub use timers::Timers;

use bytes::Bytes;
use logd_proto::record_batch::Marker;

/// Since the Unix epoch, or a span.
pub type Millis = i64;

/// A record's key and value; no value marks the end of what the key names.
pub type Encoded = (Bytes, Option<Bytes>);

/// Why this broker cannot answer for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Away {
    /// Another broker leads the partition, or nobody.
    Elsewhere,
    /// Its log is still being read.
    Loading,
}

/// Why records were not written. All of these mean that they never will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// No room, no quorum, overload.
    #[error("the partition did not accept the append")]
    Unavailable,
    /// Larger than a batch may be.
    #[error("it is larger than max.message.bytes of its topic allows")]
    TooLarge,
}

/// A producer id, with its epoch.
pub type Producer = (i64, i16);

/// What is to appear together.
#[derive(Debug)]
pub enum Content {
    /// These count at once. They may share a batch with others.
    Plain(Vec<Encoded>),
    /// These count when the producer's transaction is committed.
    Staged(Producer, Vec<Encoded>),
    /// The end of that transaction.
    End(Producer, Marker),
}

#[derive(Debug)]
pub struct Write<T> {
    /// Handed back with the outcome.
    pub token: T,
    pub content: Content,
}

/// The state of one partition, while this broker coordinates it. It decides; the worker carries
/// that out.
pub trait State: Send + 'static {
    type Message: Send + 'static;
    type Token: Send + 'static;

    /// Takes a record from the log; they come in order, from the first to the last. One of a transaction comes with its
    /// producer's id.
    ///
    /// # Errors
    /// If it cannot be read. That is reported, and the record skipped: one must not take all others out of service.
    fn restore(&mut self, record: Encoded, staged_by: Option<Producer>) -> Result<(), String>;

    /// A producer's transaction ends here in the log.
    fn restore_end(&mut self, _producer_id: i64, _commits: bool) {}

    /// Takes a request or a notice.
    fn take(&mut self, message: Self::Message);

    /// What became of a write.
    fn written(&mut self, token: Self::Token, outcome: Result<(), WriteError>);

    /// When [`State::on_time`] is due next.
    fn next_deadline(&self) -> Millis;

    /// A deadline has come.
    fn on_time(&mut self);

    /// The writes that were added since the last call, in order.
    fn writes(&mut self) -> Vec<Write<Self::Token>>;
}

/// Makes the states of one partition: each leadership begins with a new one.
pub trait Keeper: Send + 'static {
    type State: State;

    fn now(&self) -> Millis;

    /// A state that has read nothing yet.
    fn empty(&self) -> Self::State;

    /// `state` has read the whole log in this epoch, and is served from now on.
    fn opened(&mut self, state: &mut Self::State, epoch: i32);

    /// Refuses a message, as there is no state here to take it.
    fn refuse(&mut self, message: <Self::State as State>::Message, why: Away);
}
