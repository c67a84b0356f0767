//! The registry's HTTP port.

mod login;
mod old_clients;
mod site;

pub use site::RegistrySite;
