//! Consumer group membership.
//!
//! A background task speaks the classic protocol (`classic`) or the consumer protocol (`heartbeat`), and publishes
//! assignments through `membership`. `member` applies them while the application polls. A partition passes to another
//! member only after that, unless the membership is lost.

pub(crate) mod assignment;
mod builder;
mod classic;
mod config;
mod coordinator;
mod heartbeat;
mod member;
mod membership;
mod offsets;
mod session;
mod start;

pub use builder::GroupConsumerBuilder;
pub use config::GroupProtocol;
pub(super) use member::{Change, result_of};
pub use member::{GroupConsumer, GroupEvent};
pub(crate) use offsets::is_membership_error;
