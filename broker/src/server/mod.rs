//! Sockets: frames in, requests to a [`crate::api::Handler`], responses out in the order of the requests.
//!
//! Promise: a length from a peer costs nothing before its bytes arrive; one connection's requests
//! are handed over in order and answered in order; a peer that neither sends nor reads is let go,
//! and sooner if its unread answers take room that others need.
//! Not here: topics, and what a request means.

mod accept_rate;
mod arrival;
mod close_log;
mod connection;
mod deadlines;
mod entrance;
mod inbox;
mod internal;
mod limits;
mod listener;
mod outbox;
mod pipeline;
mod proxy;
#[cfg(test)]
mod tests;
mod unread;
mod visitors;

pub use accept_rate::AcceptRate;
pub use close_log::tls_client;
pub use connection::ConnectionLimits;
pub use deadlines::Patience;
pub use entrance::Entrance;
pub use internal::InternalListener;
pub use limits::{Limits, Place};
pub use listener::{BindError, Listener, Server};
pub use visitors::{Visit, Visitor, Visitors};

// For listeners of other protocols.
pub(crate) use close_log::{log_closed, turned_away};
pub(crate) use deadlines::{Deadlines, Late, Situation};
pub(crate) use entrance::Turned;
pub(crate) use inbox::Inbox;
pub(crate) use limits::{Full, Held};
pub(crate) use listener::Protocol;
pub(crate) use unread::Reading;
