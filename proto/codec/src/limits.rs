//! Limits that a broker enforces, and that a tool checks before it starts a series of changes.

/// Limits on ACLs, users and quotas, which every metadata snapshot contains. They are part of the format:
/// brokers with different limits would reach different states.
pub const ACLS_MAX: usize = 50_000;
pub const USERS_MAX: usize = 50_000;
pub const QUOTAS_MAX: usize = 50_000;

/// The longest resource name or principal of an ACL. Subjects of certificates are the longest that is common.
pub const ACL_NAME_BYTES_MAX: usize = 1_024;

/// The longest name or salt of a user: each snapshot of the metadata has all of them.
pub const USER_BYTES_MAX: usize = 1_024;

/// The largest value of a quota. Beyond this a double does not hold every whole number.
pub const QUOTA_VALUE_MAX: f64 = 9e15;

/// Partitions of one topic: a typing error must not create a million groups.
pub const PARTITIONS_PER_TOPIC_MAX: i32 = 10_000;

/// The characters of a topic's name, as in Kafka.
pub const TOPIC_NAME_MAX: usize = 249;
