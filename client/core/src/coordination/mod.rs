//! Locks, leader election and small shared state, over ZooKeeper's protocol.
//!
//! The server is a logd cluster with `zookeeper.listen` set, or Apache ZooKeeper 3.9.
//!
//! ```no_run
//! use logd_client::coordination::Session;
//!
//! # async fn export(token: i64) {}
//! # async fn run() -> Result<(), logd_client::coordination::Error> {
//! let session = Session::builder(["logd-1:2181", "logd-2:2181"]).connect().await?;
//! let lock = session.lock("/locks/nightly", "worker-7").await?;
//! tokio::select! {
//!     () = export(lock.token()) => {}
//!     reason = lock.lost() => eprintln!("stopped: {reason}"),
//! }
//! lock.release().await
//! # }
//! ```
//!
//! | Type | Use it for |
//! |---|---|
//! | [`Session`] | Nodes, atomic [`multi`](Session::multi) writes and watches |
//! | [`Lock`] | Mutual exclusion with a fencing token |
//! | [`Election`] | A leader that other clients can find |
//! | [`Cache`] | A local copy of a subtree |

mod cache;
mod driver;
mod election;
mod error;
mod handshake;
mod lease;
mod lock;
mod node;
mod operations;
mod session;
mod watch;

pub use cache::Cache;
pub use election::Election;
pub use error::{Error, ErrorKind};
pub use lock::{Contender, Lock, LockLoss};
pub use node::{CreateMode, Created, NewNode, Node, NodeAcl, Operation, OperationResult, Stat};
pub use session::{Session, SessionBuilder};
pub use watch::{Event, EventKind, TreeWatch, Watch};

/// How many reads the cache and the lock queries keep in flight.
const PIPELINE_DEPTH: usize = 64;
