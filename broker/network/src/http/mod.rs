//! The HTTP/1.1 server of the admin port and the S3 endpoint: TLS, limits, deadlines and shutdown.
//!
//! Idle connections never keep a client out, nor cause a request in progress to be cut off. Every
//! wait for a client has a deadline. Each [`Site`] interprets and authorizes its own requests.

mod connection;
mod listener;
mod mount;
mod site;
mod stall;
#[cfg(test)]
mod tests;

pub use listener::{HttpListener, HttpServer};
pub use mount::{MountPoint, MountedSite};
pub use site::{Client, RequestHandler, Site, SiteLimits, TlsPolicy};
pub use stall::{RequestBody, StallLimit};
