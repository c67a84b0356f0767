//! ZooKeeper's tree as a service on the coordinator runtime: nodes, sessions, watches and node ACLs.
//!
//! The leader of the single partition of `__tree` serves every client. [`TreeService::connect`] opens
//! a stream of ZooKeeper frames to it. `docs/internals/tree.md` describes the design.
//!
//! Invariant: no frame leaves before every write that it reveals is committed, or without the
//! leader lease.
//! Not here: sockets, TLS, logins and the relay between brokers (`server`).

mod acl;
mod channel;
mod client;
mod commit_queue;
mod inspect;
mod message;
mod node;
mod outbox;
mod overload;
mod pipeline;
mod reads;
mod records;
mod report;
mod service;
mod sessions;
mod settings;
mod shard;
mod state;
mod store;
mod transaction;
mod watches;

#[cfg(test)]
mod tests;

pub use acl::digest_id;
pub use channel::{ConnectionClosed, RequestSender, ResponseReceiver};
pub use client::{Client, Identity, Login, PathAuthorizer, PathOperation, Unrestricted};
pub use report::{
    ConnectionActivity, ConnectionReport, Report, ReportKind, SessionReport, TreeStats, WatchReport,
};
pub use service::{Leader, SPEC, TOPIC, TreeService};
pub use settings::{Limits, TreeSettings};
