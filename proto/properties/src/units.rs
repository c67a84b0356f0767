//! Durations and sizes in settings and flags: `7d`, `1h30m`, `500ms`, `64MiB`, `1.5GiB`. Callers check the range.

use jiff::{Span, SpanRelativeTo};
use std::time::Duration;

/// The first letter of each binary unit with its power of two, the largest first.
pub const SIZE_PREFIXES: [(&str, u32); 4] = [("t", 40), ("g", 30), ("m", 20), ("k", 10)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SizeError {
    /// A unit such as `GB`, which may be decimal or binary.
    Ambiguous { prefix: &'static str, shift: u32 },
    /// Malformed, negative, too large, or not a whole number of bytes.
    Invalid,
}

/// A duration with units, read exactly. Months and years have no fixed length and are refused, as is `1M`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Duration::try_from(signed).ok()
}

/// As [`parse_duration`], or any floating-point number with one unit, such as `.5m`. A plain number counts seconds.
pub fn parse_timeout(text: &str) -> Option<Duration> {
    parse_duration(text).or_else(|| {
        let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let unit = match &text[number.len()..] {
            "" => Duration::from_secs(1),
            unit => parse_duration(&format!("1{unit}"))?,
        };
        Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit.as_secs_f64()).ok()
    })
}

/// A number of bytes with an optional binary unit. Written here because libraries round fractions in floating point.
///
/// # Errors
/// See [`SizeError`].
pub fn parse_size(text: &str) -> Result<i64, SizeError> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let Some((number, unit)) = end.map(|end| text.split_at(end)) else {
        return text.parse().map_err(|_| SizeError::Invalid);
    };
    let unit = unit.trim_start().to_ascii_lowercase();
    let known = |prefix: &str| {
        let found = SIZE_PREFIXES.into_iter().find(|(p, _)| *p == prefix);
        found.ok_or(SizeError::Invalid)
    };
    let shift = match unit.strip_suffix("ib").or_else(|| unit.strip_suffix('i')) {
        Some(prefix) => known(prefix)?.1,
        None if unit == "b" => 0,
        None => {
            let (prefix, shift) = known(unit.strip_suffix('b').unwrap_or(&unit))?;
            return Err(SizeError::Ambiguous { prefix, shift });
        }
    };
    scale_exactly(number, shift).ok_or(SizeError::Invalid)
}

fn scale_exactly(decimal: &str, shift: u32) -> Option<i64> {
    let (whole, fraction) = decimal.split_once('.').unwrap_or((decimal, "0"));
    if whole.is_empty() || fraction.is_empty() {
        return None;
    }
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let scaled = digits.checked_mul(1 << shift)?;
    let divisor = 10_i128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let bytes = i64::try_from(scaled / divisor).ok()?;
    (scaled % divisor == 0).then_some(bytes)
}
