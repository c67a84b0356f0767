//! Mirroring from other clusters, with their offsets. `docs/internals/mirroring.md` has the rules.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `source` | Read-only requests to the source, whose cluster ID is checked |
//! | `fetch` | On a partition's leader: copies batches |
//! | `sync` | On the controller: copies topics, settings and group offsets |
//! | `keys` | Finds keys whose tombstones the source removed before they were copied |
//! | `losses` | Remembers what a link lost, until an operator acknowledges it |
//! | `link`, `supervisor` | What this broker knows of a link, and the tasks that it runs for it |
//! | `status`, `admin` | Reports, and operators' commands |

mod admin;
mod context;
mod error;
mod fetch;
mod filter;
mod health;
mod keys;
mod link;
mod losses;
mod reader;
mod service;
mod source;
mod status;
mod supervisor;
mod sync;

pub use service::MirrorService;
