//! Writes JSON while the library decodes Avro. Nothing is allocated for a declared length.

use std::fmt;
use std::io::BufRead;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_avro_fast::de::read::SliceRead;
use serde_avro_fast::de::{DeserializerConfig, DeserializerState};

use super::super::decimal::Decimal;
use super::super::json::{self, write_scalar};
use super::schema::{AvroSchema, Kind, Type};
use crate::conversion::Framing;
use crate::limits::{DEPTH_MAX, JSON_BYTES_MAX};

pub(in crate::formats) fn decode(
    schema: &AvroSchema,
    data: &[u8],
    framing: Framing,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let root = Datum {
        types: &schema.types,
        kind: &schema.types[0].kind,
        depth: 0,
        out,
    };
    if let (Kind::Bytes { size: None, .. }, Framing::Prefixed) = (root.kind, framing) {
        let decoded = root.visit_bytes::<serde::de::value::Error>(data);
        return decoded.map_err(|error| error.to_string());
    }
    let mut config = DeserializerConfig::new(&schema.plain);
    // The library also counts unions, so our own limit comes first.
    config.allowed_depth = 2 * DEPTH_MAX + 4;
    config.max_seq_size = JSON_BYTES_MAX;
    let mut state = DeserializerState::with_config(SliceRead::new(data), config);
    let decoded = root.deserialize(state.deserializer());
    decoded.map_err(|error| error.to_string())?;
    match state.into_reader().fill_buf().map_or(0, <[u8]>::len) {
        0 => Ok(()),
        left => Err(format!("{left} of its bytes are left over")),
    }
}

/// The next value, and where its JSON goes.
struct Datum<'a> {
    types: &'a [Type],
    kind: &'a Kind,
    /// The number of enclosing objects and arrays.
    depth: usize,
    out: &'a mut Vec<u8>,
}

impl Datum<'_> {
    fn inner(&mut self, type_index: usize) -> Datum<'_> {
        Datum {
            types: self.types,
            kind: &self.types[type_index].kind,
            depth: self.depth,
            out: self.out,
        }
    }

    fn open<E: Error>(&mut self, bracket: u8) -> Result<(), E> {
        if self.depth == DEPTH_MAX {
            return Err(E::custom(json::too_deep()));
        }
        self.depth += 1;
        self.out.push(bracket);
        Ok(())
    }

    /// Fails if so many more bytes would exceed the limit.
    fn check_size<E: Error>(&self, more: usize) -> Result<(), E> {
        match self.out.len() + more > JSON_BYTES_MAX {
            true => Err(E::custom(json::too_large())),
            false => Ok(()),
        }
    }

    fn write_decimal<E: Error>(self, bytes: &[u8], scale: i32) -> Result<(), E> {
        let decimal = Decimal::from_bytes(bytes, scale).map_err(E::custom)?;
        self.visit_str(&decimal.to_string())
    }
}

impl<'de> DeserializeSeed<'de> for Datum<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let visitor = Datum {
            out: &mut *self.out,
            ..self
        };
        match self.kind {
            Kind::Union { .. } => deserializer.deserialize_enum("", &[], visitor)?,
            _ => deserializer.deserialize_any(visitor)?,
        }
        // Every value writes something, so this also ends an array of items that take no bytes.
        self.check_size(0)
    }
}

impl<'de> Visitor<'de> for Datum<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value of the schema's type")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.out.extend_from_slice(b"null");
        Ok(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        write_scalar(&value, self.out);
        Ok(())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        if let Kind::Int(Some(time)) | Kind::Long(Some(time)) = self.kind
            && let Some(text) = time.format(value)
        {
            return self.visit_str(&text);
        }
        write_scalar(&value, self.out);
        Ok(())
    }

    fn visit_f32<E: Error>(self, value: f32) -> Result<(), E> {
        if !value.is_finite() {
            return self.visit_f64(value.into());
        }
        write_scalar(&value, self.out);
        Ok(())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        match value {
            f64::INFINITY => write_scalar("Infinity", self.out),
            f64::NEG_INFINITY => write_scalar("-Infinity", self.out),
            _ if value.is_nan() => write_scalar("NaN", self.out),
            _ => write_scalar(&value, self.out),
        }
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        // An escape takes up to six bytes.
        if self.out.len() + 6 * text.len() > JSON_BYTES_MAX {
            let controls = text.bytes().filter(|byte| *byte < b' ');
            let long_escapes = controls.filter(|byte| !b"\x08\t\n\x0c\r".contains(byte));
            self.check_size(text.len() + 5 * long_escapes.count())?;
        }
        write_scalar(text, self.out);
        Ok(())
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<(), E> {
        if let Kind::Bytes {
            decimal: Some(decimal),
            ..
        } = self.kind
        {
            return self.write_decimal(bytes, decimal.scale);
        }
        self.check_size(bytes.len())?;
        self.visit_str(&BASE64.encode(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let Kind::Array(item_type) = *self.kind else {
            return Err(Error::custom("an array is not expected"));
        };
        self.open(b'[')?;
        while items.next_element_seed(self.inner(item_type))?.is_some() {
            self.out.push(b',');
        }
        json::close(b']', self.out);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        match self.kind {
            Kind::VariableScaleDecimal(_) => {
                let scale = entries.next_entry::<IgnoredAny, i32>()?.unwrap_or_default();
                let bytes = entries
                    .next_entry::<IgnoredAny, &[u8]>()?
                    .unwrap_or_default();
                return self.write_decimal(bytes.1, scale.1);
            }
            Kind::Record(fields) => {
                self.open(b'{')?;
                for field in fields {
                    entries.next_key::<IgnoredAny>()?;
                    self.out.extend_from_slice(&field.key);
                    entries.next_value_seed(self.inner(field.type_index))?;
                    self.out.push(b',');
                }
            }
            Kind::Map(value_type) => {
                self.open(b'{')?;
                while let Some(key) = entries.next_key::<&str>()? {
                    self.inner(*value_type).visit_str::<A::Error>(key)?;
                    self.out.push(b':');
                    entries.next_value_seed(self.inner(*value_type))?;
                    self.out.push(b',');
                }
            }
            _ => return Err(Error::custom("a record or map is not expected")),
        }
        json::close(b'}', self.out);
        Ok(())
    }

    fn visit_enum<A: EnumAccess<'de>>(mut self, union: A) -> Result<(), A::Error> {
        let Kind::Union {
            branches,
            is_tagged,
        } = self.kind
        else {
            return Err(Error::custom("a union is not expected"));
        };
        let types = self.types;
        let (index, value) = union.variant_seed(BranchSelector { types, branches })?;
        if !is_tagged || matches!(types[index].kind, Kind::Null) {
            return value.newtype_variant_seed(self.inner(index));
        }
        self.open(b'{')?;
        write_scalar(types[index].name.as_str(), self.out);
        self.out.push(b':');
        value.newtype_variant_seed(self.inner(index))?;
        self.out.push(b'}');
        Ok(())
    }
}

/// Finds the type of a union's value by its label.
struct BranchSelector<'a> {
    types: &'a [Type],
    branches: &'a [usize],
}

impl<'de> DeserializeSeed<'de> for BranchSelector<'_> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<usize, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for BranchSelector<'_> {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a branch of the union")
    }

    fn visit_str<E: Error>(self, label: &str) -> Result<usize, E> {
        let mut branches = self.branches.iter().copied();
        let found = branches.find(|index| self.types[*index].label == label);
        found.ok_or_else(|| E::custom("a union has no such branch"))
    }
}
