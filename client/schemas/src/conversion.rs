//! The function types and errors that each format provides for decoding and encoding.

use crate::limits::VALIDATION_TIME_MAX;

/// The error message of a validation that timed out.
pub(crate) fn too_slow() -> String {
    format!(
        "validating it takes more than {} seconds",
        VALIDATION_TIME_MAX.as_secs()
    )
}

/// Appends the converted bytes, or returns the reason why it cannot.
pub(crate) type Conversion =
    Box<dyn Fn(&[u8], Framing, &mut Vec<u8>) -> Result<(), String> + Send + Sync>;

/// Like [`Conversion`], but encodes JSON. Only Avro has more than one JSON form.
pub(crate) type Encoding = Box<
    dyn Fn(&[u8], Option<AvroJson>, Framing, &mut Vec<u8>) -> Result<(), Rejection> + Send + Sync,
>;

/// The two ways to write Avro as JSON. The same string means other bytes in each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AvroJson {
    /// What a [`crate::Decoder`] writes: bytes in base64, and decimals in digits.
    Logctl,
    /// The JSON encoding of Avro's specification: one character for each byte, also of a decimal.
    Standard,
}

/// Why JSON was not encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub reason: String,
    /// No [`AvroJson`] was named, and the JSON is valid in the standard one. The rest of its input may then be too.
    pub may_be_standard_avro: bool,
}

impl From<String> for Rejection {
    fn from(reason: String) -> Rejection {
        Rejection {
            reason,
            may_be_standard_avro: false,
        }
    }
}

impl From<&str> for Rejection {
    fn from(reason: &str) -> Rejection {
        reason.to_owned().into()
    }
}

impl Rejection {
    /// Puts the start of a sentence before the reason.
    #[must_use]
    pub fn with_prefix(self, start: &str) -> Rejection {
        let reason = format!("{start} {}", self.reason);
        Rejection { reason, ..self }
    }
}

/// Whether the data follows a registry's prefix. If so, a Protobuf message starts with its message indexes, and Avro's
/// `bytes` have no length at the top level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    Prefixed,
    Bare,
}
