//! The built-in schema registry, through its REST API.

mod adoption;
mod api;
mod client;
mod failures;
mod secured;
