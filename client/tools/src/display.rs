//! Values as people read and write them, shared by `logctl` and the web console. Not a stable interface.

use jiff::fmt::friendly::{Designator, Spacing, SpanPrinter};
use jiff::{Span, SpanRound, Unit};
use logd_properties::units::{parse_duration, parse_size};

use crate::inspect::times::lowercase_units;

/// The text as one word of a shell command.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._:=,@%+/-".contains(c);
    match !word.is_empty() && !word.starts_with('-') && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

/// A positive size with an optional unit: `GiB` counts in powers of 1024, and `GB` in powers of 1000. `G` alone is
/// refused, because Java means the first by it and Kubernetes the second.
pub fn byte_count(text: &str) -> Option<i64> {
    let bytes = parse_size(text).ok().or_else(|| decimal_size(text));
    bytes.filter(|bytes| *bytes > 0)
}

/// A whole number of bytes in `kB`, `MB`, `GB` or `TB`. Moving the decimal point rounds nothing.
fn decimal_size(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let mut units = [("kb", 3), ("mb", 6), ("gb", 9), ("tb", 12)].into_iter();
    let (number, zeros) = units.find_map(|(unit, n)| Some((text.strip_suffix(unit)?, n)))?;
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || !(1..=zeros).contains(&fraction.len()) {
        return None;
    }
    format!("{whole}{fraction:0<zeros$}").parse().ok()
}

/// The milliseconds of a span such as `7d`, which brokers do not understand.
fn milliseconds(text: &str) -> Option<i64> {
    let ms = i64::try_from(parse_duration(&lowercase_units(text))?.as_millis());
    ms.ok().filter(|ms| *ms > 0)
}

/// A topic config as brokers take it: `7d` becomes milliseconds and `5MiB` becomes bytes. Any other value is unchanged,
/// so that the broker can say what it expects.
pub fn config_value(name: &str, value: &str) -> String {
    let number = match name.rsplit('.').next() {
        _ if value.parse::<i64>().is_ok() => None,
        Some("ms") => milliseconds(value),
        Some("bytes") => byte_count(value),
        _ => None,
    };
    number.map_or_else(|| value.to_owned(), |number| number.to_string())
}

/// What a topic config's value means where that is not obvious, such as `7 days`. `bytes` formats a size.
pub fn config_meaning(name: &str, value: &str, bytes: fn(u64) -> String) -> Option<String> {
    let number: i64 = value.parse().ok()?;
    match name {
        "retention.ms" | "retention.bytes" if number < 0 => Some("no limit".to_owned()),
        _ if number < 1000 => None,
        _ if name.ends_with(".ms") => Some(span(number)),
        _ if name.ends_with(".bytes") => Some(bytes(number.unsigned_abs())),
        _ => None,
    }
}

/// Formats milliseconds in words. A span too long for the calendar is shown as "no limit".
fn span(milliseconds: i64) -> String {
    let to_days = SpanRound::new().largest(Unit::Day).days_are_24_hours();
    let span = Span::new().try_milliseconds(milliseconds);
    let Ok(span) = span.and_then(|span| span.round(to_days)) else {
        return "no limit".to_owned();
    };
    let words = SpanPrinter::new().designator(Designator::Verbose);
    let words = words.spacing(Spacing::BetweenUnitsAndDesignators);
    words.span_to_string(&span)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_that_brokers_do_not_take_are_turned_into_milliseconds() {
        assert_eq!(milliseconds("7d"), Some(604_800_000));
        assert_eq!(milliseconds("90 minutes"), Some(5_400_000));
        assert_eq!(milliseconds("1w"), Some(604_800_000));
        assert_eq!(milliseconds("7D"), Some(604_800_000));
        assert_eq!(milliseconds("90 Minutes"), Some(5_400_000));
        assert_eq!(milliseconds("500MS"), Some(500));
        for wrong in ["", "-7d", "soon", "5", "1 Month", "1M", "6 M", "6M1D", "0s"] {
            assert_eq!(milliseconds(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn a_size_has_a_binary_or_a_decimal_unit() {
        for (text, bytes) in [
            ("10GiB", 10 << 30),
            ("10GB", 10_000_000_000),
            ("1.5 gb", 1_500_000_000),
            ("0.001kB", 1),
            ("2TB", 2_000_000_000_000),
        ] {
            assert_eq!(byte_count(text), Some(bytes), "{text:?}");
        }
        for wrong in [
            "10G",
            "GB",
            ".5GB",
            "1.GB",
            "-1GB",
            "0GB",
            "0.0001kB",
            "1.2.3GB",
            "9999999TB",
        ] {
            assert_eq!(byte_count(wrong), None, "{wrong:?}");
        }
    }
}
