//! Tiered storage, backup and restore. `docs/internals/tiered-storage.md` has the formats and the rules.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `bucket` | Object stores behind one trait |
//! | `format`, `remote_partition` | The bytes and the names of a partition's objects |
//! | `cache`, `reader` | Reads for consumers |
//! | `archiver` | On a partition's leader: uploads, retention and deletion |
//! | `controller` | On the controller: the probe, the metadata's backup, deleted topics |
//! | `defaults` | The brokers' defaults for retention and backup, which are saved with the metadata |
//! | `restore` | Chooses a backup, and writes each partition's first replica |
//! | `losses` | Lost offsets, which the metadata keeps until they are acknowledged |
//! | `supervisor`, `admin`, `service` | Runs these tasks, answers operators, starts it all |

mod admin;
mod archiver;
pub mod bucket;
mod cache;
mod context;
mod controller;
mod defaults;
mod error;
mod format;
mod health;
mod losses;
mod metadata_backup;
mod ownership;
mod reader;
mod remote_partition;
mod restore;
mod service;
mod status;
mod supervisor;
#[cfg(test)]
mod tests;

pub use archiver::{ArchiveInputs, Archiver, UploadLimits};
pub use context::LocalObjectLookup;
pub use error::RemoteError;
pub use reader::RemoteReader;
pub use service::TieredService;
