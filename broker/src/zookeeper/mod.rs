//! ZooKeeper's client port.

mod access;
mod credentials;
mod login;

pub use access::Access;
pub use credentials::Credentials;
pub use login::{AuthOutcome, Authenticator, ClientLogin};
