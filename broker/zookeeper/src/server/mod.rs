//! ZooKeeper's client port: sockets, logins, four-letter commands, and the relay to the leader of the tree.
//!
//! Every broker accepts clients, terminates TLS and checks their logins. If it does not lead the tree, it relays their frames
//! to the leader, together with their credentials and addresses.
//!
//! Invariant: a connection belongs to one leadership. When that ends, the connection closes and the client resumes its
//! session; no request is ever repeated.
//! Not here: what requests mean (`tree`).

mod access;
mod commands;
mod connection;
mod credentials;
mod in_process;
mod local;
mod login;
mod port;
mod relay;
mod router;
mod traffic;

pub use access::Access;
pub use credentials::Credentials;
pub use local::LocalTree;
pub use login::{AuthOutcome, Authenticator, ClientLogin};
pub use port::{Port, PortParts, tree_limits};
pub use relay::serve_relayed;
pub use router::Router;
