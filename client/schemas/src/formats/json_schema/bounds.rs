//! The types of values, and the keywords that limit them without a subschema.

use std::cmp::Ordering;

use super::super::json::Json;

/// A set of types, with a bit for each of [`TYPE_NAMES`].
pub(super) type Types = u8;

pub(super) const TYPE_NAMES: [&str; 7] = [
    "null", "boolean", "integer", "number", "string", "array", "object",
];
pub(super) const NULL: Types = 1;
pub(super) const BOOLEAN: Types = 2;
pub(super) const INTEGER: Types = 4;
pub(super) const FRACTION: Types = 8;
pub(super) const NUMBER: Types = INTEGER | FRACTION;
pub(super) const STRING: Types = 16;
pub(super) const ARRAY: Types = 32;
pub(super) const OBJECT: Types = 64;
pub(super) const ANY: Types = 127;

/// The keywords that take a number, and the types that they limit.
pub(super) static NUMERIC_KEYWORDS: [(&str, Types); 13] = [
    ("minimum", NUMBER),
    ("maximum", NUMBER),
    ("exclusiveMinimum", NUMBER),
    ("exclusiveMaximum", NUMBER),
    ("multipleOf", NUMBER),
    ("minLength", STRING),
    ("maxLength", STRING),
    ("minItems", ARRAY),
    ("maxItems", ARRAY),
    ("minProperties", OBJECT),
    ("maxProperties", OBJECT),
    // These two are compared together with `contains`.
    ("minContains", 0),
    ("maxContains", 0),
];

pub(super) fn type_of(value: &Json) -> Types {
    match value {
        Json::Null => NULL,
        Json::Bool(_) => BOOLEAN,
        Json::Number(digits) if digits.contains(['e', 'E']) || digits == "-0.0" => NUMBER,
        Json::Number(digits) if digits.contains('.') => FRACTION,
        Json::Number(_) => INTEGER,
        Json::String(_) => STRING,
        Json::Array(_) => ARRAY,
        Json::Object(_) => OBJECT,
    }
}

#[derive(PartialEq)]
pub(super) struct Bound {
    pub keyword: &'static str,
    pub value: String,
    pub types: Types,
}

impl Bound {
    /// Whether every value of these types is within the bound.
    pub fn holds_for(&self, types: Types) -> bool {
        match self.keyword {
            _ if self.types & types == 0 => true,
            "minLength" | "minItems" | "minProperties" => self.value == "0",
            "multipleOf" => types & FRACTION == 0 && is_multiple("1", &self.value),
            _ => false,
        }
    }

    pub fn follows_from(&self, written: &Bound) -> bool {
        let is =
            |test: fn(Ordering) -> bool| compare(&written.value, &self.value).is_some_and(test);
        match (self.keyword, written.keyword) {
            ("minimum" | "exclusiveMinimum", "exclusiveMinimum") => is(Ordering::is_ge),
            ("maximum" | "exclusiveMaximum", "exclusiveMaximum") => is(Ordering::is_le),
            ("exclusiveMinimum", "minimum") => is(Ordering::is_gt),
            ("exclusiveMaximum", "maximum") => is(Ordering::is_lt),
            (own, other) if own != other => false,
            _ if self.value == written.value => true,
            ("multipleOf", _) => is_multiple(&written.value, &self.value),
            (own, _) if own.starts_with("min") => is(Ordering::is_ge),
            (own, _) => own.starts_with("max") && is(Ordering::is_le),
        }
    }
}

/// Exact up to 38 digits.
pub(super) fn compare(left: &str, right: &str) -> Option<Ordering> {
    match on_one_scale(left, right) {
        Some((left, right)) => Some(left.cmp(&right)),
        None => left.parse::<f64>().ok()?.partial_cmp(&right.parse().ok()?),
    }
}

fn is_multiple(value: &str, factor: &str) -> bool {
    on_one_scale(value, factor).is_some_and(|(value, factor)| value.checked_rem(factor) == Some(0))
}

/// Multiplies both numbers by a power of ten that makes them integers.
fn on_one_scale(left: &str, right: &str) -> Option<(i128, i128)> {
    let (left, right) = (decimal(left)?, decimal(right)?);
    let scaled = |(digits, exponent): (i128, i32)| {
        digits.checked_mul(10_i128.checked_pow(exponent.abs_diff(left.1.min(right.1)))?)
    };
    Some((scaled(left)?, scaled(right)?))
}

/// The digits, and their power of ten.
fn decimal(number: &str) -> Option<(i128, i32)> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent = exponent
        .parse::<i32>()
        .ok()?
        .checked_sub(fraction.len().try_into().ok()?)?;
    Some((format!("{whole}{fraction}").parse().ok()?, exponent))
}
