//! The web console of the logd broker.
//!
//! The console acts as an ordinary Kafka client with its viewer's principal, so the broker's authorizer, quotas and audit
//! log apply to every page and action. What only the operator service knows comes from a [`Backend`].

mod access;
mod assets;
mod backend;
mod broker;
mod browser;
mod cache;
mod format;
mod history;
mod listing;
mod login;
mod login_form;
mod pages;
mod render;
mod service;
mod session;
mod state;
mod submissions;
mod viewer;

pub use access::Console;
pub use backend::{
    Account, Backend, BackendError, ConfigHelp, Features, Gateway, ObjectEntry, ObjectPage,
    ObjectQuery, Reply,
};
pub use browser::{Peer, Settings};
pub use history::Totals;
pub use service::ConsoleService;

pub(crate) use cache::Fetched;
pub(crate) use login_form::LoginForm;
pub(crate) use viewer::Viewer;
