//! Declared resources: topics, users, ACLs, quotas and subjects from one TOML file.
//!
//! Shared by `logctl apply` and the broker's `resources.file`. It is not part of this crate's stable interface.
//!
//! Parsing (`file`), planning (`limits`, `diff`) and `export` are pure. `load` reads files, and `remote` talks to the cluster.
//! Subjects are only parsed here; `logctl` applies them.

mod change;
mod diff;
mod export;
mod file;
mod limits;
mod load;
mod model;
mod remote;
#[cfg(test)]
mod tests;

pub use change::{Action, Change, Summary};
pub use diff::Plan;
pub use export::Export;
pub use load::LoadError;
pub use model::{Declared, Problem, Resources, Subject, SubjectReference, Topic};
pub use remote::{Mode, PlanError, TopicSettings, execute, export, plan};
