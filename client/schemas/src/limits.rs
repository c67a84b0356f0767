//! The limits of schemas and records. `docs/schemas.md` states them.

use std::time::Duration;

/// Levels of objects and arrays in a record's JSON.
pub const DEPTH_MAX: usize = 64;

/// The size of a record's JSON.
pub const JSON_BYTES_MAX: usize = 16 << 20;

/// Values in a decoded Protobuf record. Unlike Avro, it is built in memory, with up to 700 bytes for each value.
pub const PROTOBUF_VALUES_MAX: usize = 100_000;

/// Values in the JSON that is encoded as one record.
pub const ENCODED_VALUES_MAX: usize = 1_000_000;

/// The size of a schema with all that it refers to.
pub const SCHEMA_BYTES_MAX: usize = 2 << 20;

/// Other schemas that a schema refers to, directly or not.
pub const REFERENCES_MAX: usize = 100;

/// The time to validate a record with a JSON Schema. A recursive `oneOf` can take exponential time.
pub const VALIDATION_TIME_MAX: Duration = Duration::from_secs(10);

/// A broker's limits for one validation: steps as in a compatibility check, nested subschemas, and
/// regular expressions.
pub const VALIDATION_STEPS_MAX: usize = 500_000;
pub const VALIDATION_DEPTH_MAX: usize = 500;
pub const VALIDATION_PATTERNS_MAX: usize = 50;

/// Levels of objects and arrays in the JSON of a schema.
pub const SCHEMA_DEPTH_MAX: usize = 127;

/// JSON values or Protobuf tokens in a registered schema with all that it refers to.
pub const SCHEMA_ELEMENTS_MAX: usize = 150_000;

/// One name with its namespace or package.
pub const FULL_NAME_BYTES_MAX: usize = 1024;

/// The size of a schema's names, once each has its namespace, package or base URL.
pub const QUALIFIED_NAME_BYTES_MAX: usize = 16 << 20;

/// The work of one compatibility check. A step stands for about 16 bytes that are compared or allocated.
pub const COMPATIBILITY_STEPS_MAX: usize = 4_000_000;

/// The reasons that one compatibility check reports.
pub const INCOMPATIBILITIES_MAX: usize = 20;
