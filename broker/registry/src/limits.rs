//! The registry's limits. `docs/schema-registry.md` states them, and `logd_schemas::limits` has those of parsing.

use std::time::Duration;

/// The stored JSON of one version.
pub const RECORD_BYTES_MAX: usize = 1 << 20;

/// The metadata and the rules of one version.
pub const CONTRACT_BYTES_MAX: usize = 64 << 10;

/// A request's body. It may have white space or base64 that the record lacks.
pub const BODY_BYTES_MAX: usize = 2 << 20;

/// A response that lists subjects or schemas.
pub const LISTING_BYTES_MAX: usize = 32 << 20;

pub const SUBJECT_BYTES_MAX: usize = 1_024;

/// All versions, including soft-deleted ones.
pub const VERSIONS_MAX: usize = 100_000;
pub const TOTAL_BYTES_MAX: usize = 256 << 20;

/// Compatibility levels and modes of subjects, which need not have a version.
pub const SETTINGS_MAX: usize = 100_000;

/// So many IDs are left out after the log may have lost its newest records.
pub const SKIPPED_IDS: i32 = 10_000;

/// Covers a failover of the coordinator.
pub const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);

/// Covers all the checks of a request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub const ADOPTION_TIMEOUT: Duration = Duration::from_secs(110);
