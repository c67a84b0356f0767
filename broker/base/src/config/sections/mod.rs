//! The broker's settings, one file per section. `setting` explains the syntax of the declarations.
//!
//! A section sees only its own values. Rules across sections are in `start`.

#![allow(rustdoc::bare_urls, reason = "descriptions are plain text for users")]

pub mod admin;
pub mod auth;
pub mod balance;
pub mod compat;
pub mod console;
pub mod group;
pub mod kafka;
pub mod kerberos;
pub mod limits;
pub mod listener;
pub mod log;
pub mod mirror;
pub mod node;
pub mod oauth;
pub mod remote;
pub mod resources;
pub mod rpc;
pub mod s3;
pub mod schema_registry;
pub mod share;
pub mod storage;
pub mod tls;
pub mod topics;
pub mod transactions;
pub mod zookeeper;
