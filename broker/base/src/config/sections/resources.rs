//! `[resources]`: declared topics, users, ACLs and quotas.

use crate::config::convert::optional;
use crate::config::setting::settings;
use std::path::PathBuf;

settings! {
    [resources] RawResources => ResourcesConfig {};

    /// File with topics, users, ACLs and quotas, as for `logctl apply`. It is applied once per
    /// cluster, and deletes nothing.
    file: String = "" => (file: Option<PathBuf> = optional);
}
