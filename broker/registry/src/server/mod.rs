//! The registry's HTTP port.

mod login;
mod site;

pub use site::RegistrySite;
