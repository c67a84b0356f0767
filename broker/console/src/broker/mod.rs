//! The broker's side of the web console: logins, the answers of the operator service, and the threads that render pages.
//!
//! Not here: HTTP sessions and pages, and the admin port's own guards (`admin`).

mod account;
mod backend;
mod login;
#[cfg(feature = "registry")]
mod registry;
mod site;

pub use account::ConsoleParts;
pub use site::ConsoleSite;
