//! The acknowledgement mode: records finish in any order, and only the finished prefix of a partition is committed.
//!
//! A background `task` owns the group member. It fills one `queue` per partition, which the application's `streams`
//! drain, and commits what each queue's `window` reports as finished.

mod builder;
mod inbox;
mod queue;
mod streams;
mod task;
mod window;

pub use builder::AckConsumerBuilder;
pub use queue::{Message, PartitionStream};
pub use streams::{AckConsumer, PartitionStreams};
