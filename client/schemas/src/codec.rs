//! Converts the keys or values of one schema, with or without a registry's prefix.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::conversion::{AvroJson, Conversion, Encoding, Framing, Rejection, too_slow};
use crate::error::{Error, one_line};
#[cfg(feature = "formats")]
use crate::formats::{check_encoding_cost, decoding, encoding, has_avro_bytes};
use crate::prefix;
use crate::schema::{Format, Schema};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// One line of UTF-8.
    pub json: Vec<u8>,
    pub format: Format,
    /// From the prefix.
    pub schema_id: Option<u32>,
}

pub struct Decoder {
    decode: Conversion,
    format: Format,
    name: String,
    is_registered: bool,
}

impl Decoder {
    /// `message` names a Protobuf message. The default is the one that a record's prefix names, or else the first.
    pub fn new(schema: &Schema, message: Option<&str>) -> Result<Decoder, Error> {
        Ok(Decoder {
            decode: decoding(schema, message).map_err(|why| unusable(schema, &why))?,
            format: schema.format,
            name: schema.describe(),
            is_registered: schema.id.is_some(),
        })
    }

    /// Decodes a key or value. With a schema from a file, the prefix is optional. Avro data can look like a prefix,
    /// so it is then read both ways, first with the prefix.
    pub fn decode(&self, bytes: &[u8]) -> Result<Decoded, String> {
        let decoded = match prefix::split(bytes) {
            Some((id, data)) => match self.attempt(data, Some(id)) {
                Err(why) if !self.is_registered => self.attempt(bytes, None).map_err(|_| why),
                decoded => decoded,
            },
            None => self.attempt(bytes, None),
        };
        decoded.map_err(|why| one_line(format!("cannot decode it with {}: {why}", self.name)))
    }

    fn attempt(&self, data: &[u8], schema_id: Option<u32>) -> Result<Decoded, String> {
        let framing = schema_id.map_or(Framing::Bare, |_| Framing::Prefixed);
        let mut json = Vec::with_capacity((2 * data.len()).min(64 << 10));
        (self.decode)(data, framing, &mut json)?;
        Ok(Decoded {
            json,
            format: self.format,
            schema_id,
        })
    }
}

pub struct Encoder {
    encode: Encoding,
    name: String,
    schema_id: Option<u32>,
    validates: bool,
    has_avro_bytes: bool,
    has_timed_out: AtomicBool,
}

impl Encoder {
    /// `message` names a Protobuf message. The default is the first.
    pub fn new(schema: &Schema, message: Option<&str>) -> Result<Encoder, Error> {
        Encoder::with_validation(schema, message, true)
    }

    /// Without `validate`, a JSON Schema accepts any JSON. The other formats ignore it.
    pub fn with_validation(
        schema: &Schema,
        message: Option<&str>,
        validate: bool,
    ) -> Result<Encoder, Error> {
        let is_json = schema.format == Format::JsonSchema;
        let encode = match is_json && !validate {
            // Decoding JSON only removes its white space.
            true => decoding(schema, message).map(|compact| -> Encoding {
                Box::new(move |json, _, framing, out| Ok(compact(json, framing, out)?))
            }),
            false => encoding(schema, message),
        };
        Ok(Encoder {
            encode: encode.map_err(|why| unusable(schema, &why))?,
            name: schema.describe(),
            schema_id: schema.id,
            validates: is_json && validate,
            has_avro_bytes: has_avro_bytes(schema),
            has_timed_out: AtomicBool::new(false),
        })
    }

    /// Whether it validates with a JSON Schema.
    pub fn validates(&self) -> bool {
        self.validates
    }

    /// Whether a validation has exceeded its time. It still uses a thread and memory, so the process should end.
    pub fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Ordering::Relaxed)
    }

    pub fn writes_prefix(&self) -> bool {
        self.schema_id.is_some()
    }

    /// Whether the schema has Avro's bytes, fixed types or decimals, whose strings depend on the [`AvroJson`].
    pub fn has_avro_bytes(&self) -> bool {
        self.has_avro_bytes
    }

    /// Like [`Encoder::encode_as`], for JSON of unknown origin.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, String> {
        self.encode_as(json, None)
            .map_err(|rejection| rejection.reason)
    }

    /// Encodes JSON as a key or value, which has a prefix if the schema is from a registry. Without a `form`, Avro is read
    /// as [`AvroJson::Logctl`], and refused if it may be another value in the standard form.
    pub fn encode_as(&self, json: &[u8], form: Option<AvroJson>) -> Result<Vec<u8>, Rejection> {
        let (mut bytes, mut framing) = (Vec::new(), Framing::Bare);
        if let Some(id) = self.schema_id {
            prefix::write(id, &mut bytes);
            framing = Framing::Prefixed;
        }
        let Err(rejection) = (self.encode)(json, form, framing, &mut bytes) else {
            return Ok(bytes);
        };
        let verb = match rejection.reason == too_slow() {
            true => {
                self.has_timed_out.store(true, Ordering::Relaxed);
                "cannot be checked with"
            }
            false => "does not fit",
        };
        Err(Rejection {
            reason: one_line(format!("{verb} {}: {}", self.name, rejection.reason)),
            ..rejection
        })
    }
}

/// Encodes one key or value in a process that must go on, such as a broker. Refuses a validation that could take long.
pub fn encode_bounded(
    schema: &Schema,
    message: Option<&str>,
    json: &[u8],
) -> Result<Vec<u8>, String> {
    let cost = check_encoding_cost(schema, json);
    cost.map_err(|why| {
        one_line(format!(
            "cannot be checked with {}: {why}",
            schema.describe()
        ))
    })?;
    let encoder =
        Encoder::new(schema, message).map_err(|error| format!("cannot be encoded: {error}"))?;
    encoder.encode(json)
}

fn unusable(schema: &Schema, why: &str) -> Error {
    Error::invalid(format!("cannot use {}: {why}", schema.describe()))
}

pub(crate) const NO_FORMATS: &str =
    "this program was built without the cargo feature `schemas`; use a default build";

#[cfg(not(feature = "formats"))]
fn decoding(_: &Schema, _: Option<&str>) -> Result<Conversion, String> {
    Err(NO_FORMATS.to_owned())
}

#[cfg(not(feature = "formats"))]
fn encoding(_: &Schema, _: Option<&str>) -> Result<Encoding, String> {
    Err(NO_FORMATS.to_owned())
}

#[cfg(not(feature = "formats"))]
fn has_avro_bytes(_: &Schema) -> bool {
    false
}

#[cfg(not(feature = "formats"))]
fn check_encoding_cost(_: &Schema, _: &[u8]) -> Result<(), String> {
    Ok(())
}
