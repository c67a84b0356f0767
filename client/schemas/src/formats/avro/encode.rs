//! Encodes JSON as Avro. The library's serializer chooses a union's branch by static names, which a schema that is
//! loaded at run time does not have.
//!
//! The standard form is read only on request, because nearly every mistyped decimal is valid in it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::super::decimal::{Decimal, whole_float};
use super::super::json::{self, Json};
use super::schema::{AvroSchema, DecimalType, Field, Kind, Type};
use super::time::TimeType;
use crate::conversion::{AvroJson, Framing, Rejection};
use crate::limits::{DEPTH_MAX, ENCODED_VALUES_MAX, JSON_BYTES_MAX};

/// Trying the branches of nested unions can take exponential time.
const STEPS_MAX: usize = 4 * ENCODED_VALUES_MAX;

const AMBIGUOUS: &str = "it is ambiguous, because it is another value in Avro's standard JSON encoding. Write bytes as \
                         {\"base64\": \"...\"}, and a decimal as a number";

pub(in crate::formats) fn encode(
    schema: &AvroSchema,
    json: &[u8],
    form: Option<AvroJson>,
    framing: Framing,
    out: &mut Vec<u8>,
) -> Result<(), Rejection> {
    let json = Json::parse(json, ENCODED_VALUES_MAX)?;
    let write = |form, out: &mut Vec<u8>| write_root(schema, &json, form, framing, out);
    let start = out.len();
    let written = write(form.unwrap_or(AvroJson::Logctl), out);
    if form.is_some()
        || written
            .as_ref()
            .is_ok_and(|signals| !signals.is_ambiguous())
    {
        return Ok(written.map(drop)?);
    }
    let mut standard = Vec::new();
    if write(AvroJson::Standard, &mut standard).is_err() {
        return Ok(written.map(drop)?);
    }
    let reason = match written {
        Ok(_) if out[start..] == standard[..] => return Ok(()),
        Ok(_) => AMBIGUOUS.to_owned(),
        Err(why) => why,
    };
    Err(Rejection {
        reason,
        may_be_standard_avro: true,
    })
}

fn write_root(
    schema: &AvroSchema,
    json: &Json,
    form: AvroJson,
    framing: Framing,
    out: &mut Vec<u8>,
) -> Result<AmbiguitySignals, String> {
    let mut writer = AvroWriter {
        types: &schema.types,
        is_standard: form == AvroJson::Standard,
        out,
        steps: 0,
        refused_floats: 0,
        exceeded: None,
        signals: AmbiguitySignals::default(),
    };
    if let (
        Kind::Bytes {
            size: None,
            decimal,
        },
        Framing::Prefixed,
    ) = (&schema.types[0].kind, framing)
    {
        let bytes = writer.binary(json, None, *decimal, WriteContext::default())?;
        writer.out.extend(bytes);
        return Ok(writer.signals);
    }
    let written = writer.write(0, json, WriteContext::default());
    match (writer.exceeded, written) {
        (Some(limit), _) => Err(limit),
        (None, Ok(())) => Ok(writer.signals),
        (None, Err(Mismatch { path, why })) if path.is_empty() => Err(why),
        (None, Err(Mismatch { path, why })) => Err(format!("at {path}: {why}")),
    }
}

/// Evidence, collected while reading JSON in logctl's form, that it may be in the standard form
/// instead.
#[derive(Clone, Copy, Default)]
struct AmbiguitySignals {
    /// A string or a union that the standard form may read as another value.
    has_ambiguous_value: bool,
    /// A decimal with a point and all digits of its scale, as decoding writes it. The bytes of
    /// fewer than one in 100,000 numbers spell such a text, so it counts as ambiguous only together
    /// with `has_optional_tag`.
    has_printed_decimal: bool,
    /// `{"TYPE": value}` for an optional value, which only the standard form requires.
    has_optional_tag: bool,
}

impl AmbiguitySignals {
    fn is_ambiguous(self) -> bool {
        self.has_ambiguous_value || (self.has_printed_decimal && self.has_optional_tag)
    }
}

struct Mismatch {
    /// Such as `.items[2].price`.
    path: String,
    why: String,
}

impl Mismatch {
    fn inside(mut self, step: String) -> Mismatch {
        self.path.insert_str(0, &step);
        self
    }
}

impl From<String> for Mismatch {
    fn from(why: String) -> Mismatch {
        let path = String::new();
        Mismatch { path, why }
    }
}

#[derive(Clone, Copy, Default)]
struct WriteContext {
    /// The nesting depth, which also counts unions.
    depth: usize,
    /// A schema's default has bytes as Latin-1, also those of a decimal.
    is_default: bool,
    /// A float such as `7.0` is not an integer.
    is_strict: bool,
}

struct AvroWriter<'a> {
    types: &'a [Type],
    /// Whether the JSON is [`AvroJson::Standard`].
    is_standard: bool,
    out: &'a mut Vec<u8>,
    steps: usize,
    /// How often an integer was refused only because of [`WriteContext::is_strict`].
    refused_floats: usize,
    /// Once a limit is exceeded, no other branch of a union is tried.
    exceeded: Option<String>,
    signals: AmbiguitySignals,
}

impl AvroWriter<'_> {
    fn write(
        &mut self,
        index: usize,
        json: &Json,
        mut context: WriteContext,
    ) -> Result<(), Mismatch> {
        context.depth += 1;
        self.check_limits(context.depth)?;
        let expected = &self.types[index];
        match (&expected.kind, json) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.out.push(u8::from(*value)),
            (Kind::Int(time), _) => {
                let number = self
                    .integer(json, *time, context)
                    .filter(|number| i32::try_from(*number).is_ok());
                self.long(number.ok_or_else(|| not_an_integer(32, *time, json))?);
            }
            (Kind::Long(time), _) => {
                let number = self.integer(json, *time, context);
                self.long(number.ok_or_else(|| not_an_integer(64, *time, json))?);
            }
            (Kind::Float, _) => self.out.extend(float(json, f32::is_finite)?.to_le_bytes()),
            (Kind::Double, _) => self.out.extend(float(json, f64::is_finite)?.to_le_bytes()),
            (Kind::String, Json::String(text)) => self.bytes(text.as_bytes()),
            (Kind::Bytes { size, decimal }, _) => {
                let bytes = self.binary(json, *size, *decimal, context)?;
                match size {
                    Some(_) => self.out.extend(bytes),
                    None => self.bytes(&bytes),
                }
            }
            (Kind::Enum(symbols), _) => {
                let is_named = |symbol| matches!(json, Json::String(text) if text == symbol);
                let position = symbols.iter().position(is_named);
                let wrong = || unexpected(&format!("one of {}", symbols.join(", ")), json);
                self.length(position.ok_or_else(wrong)?);
            }
            (Kind::Array(item_type), Json::Array(items)) => {
                self.start_block(items.len());
                for (position, item) in items.iter().enumerate() {
                    let written = self.write(*item_type, item, context);
                    written.map_err(|mismatch| mismatch.inside(format!("[{position}]")))?;
                }
                self.length(0);
            }
            (Kind::Map(value_type), Json::Object(entries)) => {
                self.start_block(entries.len());
                for (key, value) in entries {
                    self.bytes(key.as_bytes());
                    let written = self.write(*value_type, value, context);
                    written.map_err(|mismatch| mismatch.inside(format!("[{key:?}]")))?;
                }
                self.length(0);
            }
            (Kind::Record(fields) | Kind::VariableScaleDecimal(fields), Json::Object(entries)) => {
                self.record(fields, entries, context)?;
            }
            (Kind::VariableScaleDecimal(_), _) if !self.is_standard => {
                let decimal = json.text().and_then(Decimal::parse);
                let decimal = decimal.ok_or_else(|| unexpected("a decimal", json))?;
                self.long(decimal.scale.into());
                self.bytes(&decimal.to_bytes());
            }
            (
                Kind::Union {
                    branches,
                    is_tagged,
                },
                _,
            ) => {
                // A branch that takes `7.0` as a float or a decimal precedes one that takes it as an integer.
                let (is_strict, refused) = (context.is_strict || *is_tagged, self.refused_floats);
                let written = self.union(
                    branches,
                    *is_tagged,
                    json,
                    WriteContext {
                        is_strict,
                        ..context
                    },
                );
                if written.is_ok()
                    || is_strict == context.is_strict
                    || self.refused_floats == refused
                {
                    return written;
                }
                self.union(branches, *is_tagged, json, context)?;
            }
            _ => return Err(unexpected(&expected.name, json).into()),
        }
        Ok(())
    }

    fn integer(
        &mut self,
        json: &Json,
        time: Option<TimeType>,
        context: WriteContext,
    ) -> Option<i64> {
        match json {
            Json::Number(digits) => digits.parse().ok().or_else(|| {
                let number = whole_float(digits)?;
                self.refused_floats += usize::from(context.is_strict);
                (!context.is_strict).then_some(number)
            }),
            Json::String(text) if !self.is_standard => time?.parse(text),
            _ => None,
        }
    }

    fn check_limits(&mut self, depth: usize) -> Result<(), String> {
        self.steps += 1;
        if self.exceeded.is_none() {
            self.exceeded = match () {
                () if depth > 2 * DEPTH_MAX + 2 => Some(json::too_deep()),
                () if self.out.len() > JSON_BYTES_MAX => Some(json::too_large()),
                () if self.steps > STEPS_MAX => Some(
                    "finding the branches of its unions takes too long; name them: {\"TYPE\": value}".to_owned(),
                ),
                () => None,
            };
        }
        self.exceeded.clone().map_or(Ok(()), Err)
    }

    fn record(
        &mut self,
        fields: &[Field],
        entries: &[(String, Json)],
        context: WriteContext,
    ) -> Result<(), Mismatch> {
        let mut values = vec![None; fields.len()];
        for (name, value) in entries {
            let position = fields.iter().position(|field| field.name == *name);
            let position = position.ok_or_else(|| format!("the schema has no field {name:?}"))?;
            if values[position].replace(value).is_some() {
                return Err(format!("the field {name:?} appears twice").into());
            }
        }
        for (field, value) in fields.iter().zip(values) {
            let name = &field.name;
            let is_default = context.is_default || value.is_none();
            let value = value.or(field.default.as_ref());
            let value = value.ok_or_else(|| format!("the field {name:?} is missing"))?;
            let context = WriteContext {
                is_default,
                ..context
            };
            let written = self.write(field.type_index, value, context);
            written.map_err(|mismatch| mismatch.inside(format!(".{name}")))?;
        }
        Ok(())
    }

    /// Takes the branch that `{"TYPE": value}` names, or the first that the value fits.
    fn union(
        &mut self,
        branches: &[usize],
        is_tagged: bool,
        json: &Json,
        context: WriteContext,
    ) -> Result<(), Mismatch> {
        let types = self.types;
        let named = match json {
            Json::Object(entries) if entries.len() == 1 && !context.is_default => {
                let (name, value) = &entries[0];
                let position = branches.iter().position(|i| types[*i].name == *name);
                position.map(|position| (position, value))
            }
            _ => None,
        };
        if self.is_standard && !context.is_default && *json != Json::Null {
            let wrong = || unexpected("null or {\"TYPE\": value} with a type of the union", json);
            let (position, value) = named.ok_or_else(wrong)?;
            let start = self.out.len();
            self.length(position);
            let written = self.write(branches[position], value, context);
            return written.inspect_err(|_| self.out.truncate(start));
        }
        let has_double = branches
            .iter()
            .any(|i| matches!(types[*i].kind, Kind::Double));
        let may_fit = |position: &usize| match &types[branches[*position]].kind {
            Kind::Float if has_double && loses_digits_as_float(json) => false,
            // Among several types, `{"base64": ..}` is a map or a record.
            Kind::Bytes { .. } if is_tagged && matches!(json, Json::Object(_)) => false,
            kind => matches!(kind, Kind::Null) == matches!(json, Json::Null),
        };
        let plain = (0..branches.len()).filter(may_fit).map(|at| (at, json));
        // The form that decoding writes comes first, so that it always returns to the same branch.
        let (first, last) = if is_tagged {
            (named, None)
        } else {
            (None, named)
        };
        let (start, mut first_mismatch) = (self.out.len(), None);
        for (position, value) in first.into_iter().chain(plain).chain(last) {
            self.length(position);
            let is_named = !std::ptr::eq(value, json);
            match self.write(branches[position], value, context) {
                Ok(()) => {
                    self.signals.has_optional_tag |= is_named && !is_tagged;
                    self.signals.has_ambiguous_value |= !is_named && named.is_some();
                    return Ok(());
                }
                Err(mismatch) if is_named => first_mismatch = Some(mismatch),
                Err(mismatch) => first_mismatch = first_mismatch.or(Some(mismatch)),
            }
            self.out.truncate(start);
        }
        match first_mismatch {
            Some(mismatch) if !is_tagged || named.is_some() => Err(mismatch),
            _ => {
                let names = Vec::from_iter(branches.iter().map(|i| types[*i].name.as_str()));
                Err(unexpected(&names.join(" or "), json).into())
            }
        }
    }

    /// The content of a bytes or fixed type.
    fn binary(
        &mut self,
        json: &Json,
        size: Option<usize>,
        decimal: Option<DecimalType>,
        context: WriteContext,
    ) -> Result<Vec<u8>, String> {
        match (json, decimal) {
            (Json::String(_), _) if context.is_default => latin1(json, size),
            (_, Some(decimal)) if self.is_standard && !context.is_default => {
                check_precision(latin1(json, size)?, decimal)
            }
            (_, None) if self.is_standard => latin1(json, size),
            (_, Some(decimal)) => {
                match json.as_str() {
                    Some(text) if is_printed(text, decimal) => {
                        self.signals.has_printed_decimal = true
                    }
                    Some(_) => self.signals.has_ambiguous_value = true,
                    None => {}
                }
                unscaled(json, size, decimal)
            }
            (_, None) => {
                self.signals.has_ambiguous_value |= size.is_none() && json.as_str().is_some();
                from_base64(json, size)
            }
        }
    }

    fn start_block(&mut self, items: usize) {
        if items > 0 {
            self.length(items);
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.length(bytes.len());
        self.out.extend_from_slice(bytes);
    }

    fn length(&mut self, length: usize) {
        self.long(length as i64);
    }

    /// The same zigzag encoding as Protobuf's `sint64`.
    fn long(&mut self, value: i64) {
        prost::encoding::encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), self.out);
    }
}

fn unexpected(expected: &str, json: &Json) -> String {
    let found = match json {
        Json::Null => "null".to_owned(),
        Json::Bool(value) => value.to_string(),
        Json::Number(digits) => format!("{digits:.60}"),
        Json::String(text) => format!("\"{text:.60}\""),
        Json::Array(_) => "an array".to_owned(),
        Json::Object(_) => "an object".to_owned(),
    };
    format!("expected {expected:.200}, found {found}")
}

fn not_an_integer(bits: u8, time: Option<TimeType>, json: &Json) -> String {
    let text = time.map(|time| format!(" or text like \"{}\"", time.example()));
    let expected = format!("a {bits}-bit integer{}", text.unwrap_or_default());
    unexpected(&expected, json)
}

fn float<T: Copy + std::str::FromStr>(json: &Json, is_finite: fn(T) -> bool) -> Result<T, String> {
    let number = match json {
        Json::Number(digits) => digits.parse().ok().filter(|number| is_finite(*number)),
        Json::String(text) if ["NaN", "Infinity", "-Infinity"].contains(&text.as_str()) => {
            text.parse().ok()
        }
        _ => None,
    };
    number.ok_or_else(|| unexpected(&format!("a {}-bit float", 8 * size_of::<T>()), json))
}

/// Whether a float would be decoded as another number than a double.
fn loses_digits_as_float(json: &Json) -> bool {
    let Json::Number(digits) = json else {
        return false;
    };
    let shown = digits.parse::<f32>().map(|float| float.to_string());
    shown.and_then(|shown| shown.parse::<f64>()) != digits.parse::<f64>()
}

/// A string, or `{"base64": string}`, which the standard form cannot be mistaken for.
fn from_base64(json: &Json, size: Option<usize>) -> Result<Vec<u8>, String> {
    let text = match json {
        Json::Object(entries) if entries.len() == 1 => json.get("base64").unwrap_or(json),
        _ => json,
    };
    let bytes = text.as_str().and_then(|text| BASE64.decode(text).ok());
    sized(bytes, size, "in base64", text)
}

fn latin1(json: &Json, size: Option<usize>) -> Result<Vec<u8>, String> {
    let bytes = json
        .as_str()
        .and_then(|text| text.chars().map(|c| u8::try_from(c).ok()).collect());
    sized(bytes, size, "as characters up to U+00FF", json)
}

fn sized(
    bytes: Option<Vec<u8>>,
    size: Option<usize>,
    notation: &str,
    json: &Json,
) -> Result<Vec<u8>, String> {
    let bytes = bytes.filter(|bytes| size.is_none_or(|size| size == bytes.len()));
    bytes.ok_or_else(|| match size {
        Some(size) => unexpected(&format!("{size} bytes {notation}"), json),
        None => unexpected(&format!("bytes {notation}"), json),
    })
}

fn check_precision(bytes: Vec<u8>, decimal_type: DecimalType) -> Result<Vec<u8>, String> {
    let decimal = Decimal::from_bytes(&bytes, decimal_type.scale)?;
    match !bytes.is_empty() && decimal.precision() <= decimal_type.precision {
        true => Ok(bytes),
        false => Err(format!(
            "expected the bytes of a decimal with up to {} digits, found {} bytes that mean {:.60}",
            decimal_type.precision,
            bytes.len(),
            decimal.to_string()
        )),
    }
}

fn is_printed(text: &str, decimal_type: DecimalType) -> bool {
    text.split_once('.').is_some_and(|(whole, fraction)| {
        whole.ends_with(|c: char| c.is_ascii_digit())
            && decimal_type.scale > 0
            && fraction.len() == decimal_type.scale.unsigned_abs() as usize
            && fraction.bytes().all(|byte| byte.is_ascii_digit())
    })
}

fn unscaled(
    json: &Json,
    size: Option<usize>,
    decimal_type: DecimalType,
) -> Result<Vec<u8>, String> {
    let DecimalType { precision, scale } = decimal_type;
    let decimal = json.text().and_then(Decimal::parse);
    let decimal = decimal.and_then(|decimal| decimal.with_scale(scale));
    let decimal = decimal.filter(|decimal| decimal.precision() <= precision);
    let expected = match scale {
        0.. => format!("a decimal with up to {precision} digits, {scale} of them after the point"),
        _ => format!("up to {precision} digits times 1E+{}", scale.unsigned_abs()),
    };
    let bytes = decimal
        .ok_or_else(|| unexpected(&expected, json))?
        .to_bytes();
    let size = size.unwrap_or(bytes.len());
    if !(bytes.len()..=JSON_BYTES_MAX).contains(&size) {
        return Err(unexpected(&format!("a decimal of {size} bytes"), json));
    }
    let is_negative = bytes.first().is_some_and(|first| *first >= 0x80);
    let mut extended = vec![if is_negative { 0xff } else { 0 }; size - bytes.len()];
    extended.extend(bytes);
    Ok(extended)
}
