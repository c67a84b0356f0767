//! What a format provides for each direction.

use crate::limits::VALIDATION_TIME_MAX;

/// The reason of a validation that was abandoned.
pub(crate) fn too_slow() -> String {
    format!(
        "validating it takes more than {} seconds",
        VALIDATION_TIME_MAX.as_secs()
    )
}

/// Appends the converted bytes, or returns the reason why it cannot.
pub(crate) type Conversion =
    Box<dyn Fn(&[u8], Framing, &mut Vec<u8>) -> Result<(), String> + Send + Sync>;

/// Whether the data follows a registry's prefix. If so, a Protobuf message starts with its message indexes, and Avro's
/// `bytes` have no length at the top level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    Prefixed,
    Bare,
}
