//! Times as people write and read them: `-1h`, `10 minutes ago`, `2026-12-17`, `17.12.2026 10:00`, RFC 3339,
//! `@SECONDS`.
//!
//! A time without a zone is in this machine's zone, which [`format_local`] prints too. A time that
//! does not exist, because clocks skip it in spring, is an error; one that exists twice means the
//! earlier. A time before 1970 means the start of that year, because Kafka gives negative
//! timestamps other meanings.

use jiff::civil::{DateTime, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Span, Timestamp, ZonedDateTime};

/// `@` and a number: seconds below this, as `date +%s` prints them, and milliseconds from it on. As seconds it is
/// the year 5138, as milliseconds March 1973.
const MILLISECONDS_FROM: i64 = 100_000_000_000;

/// As milliseconds this is the year 5138, so larger numbers have a finer unit.
const MICROSECONDS_FROM: i64 = 1000 * MILLISECONDS_FROM;

const YEAR_MS: i64 = 365 * 24 * 60 * 60 * 1000;

const EXPECTED: &str = "expected a time such as -1h, '10 minutes ago', 2026-12-17, '2026-12-17 10:00', \
                        2026-12-17T10:00:00Z or @SECONDS since 1970";

/// Milliseconds since 1970, by this machine's clock and zone.
pub fn milliseconds(text: &str) -> Result<i64, String> {
    read(text, &ZonedDateTime::now())
}

/// As [`milliseconds`], at a given moment in a given zone.
pub fn read(text: &str, now: &ZonedDateTime) -> Result<i64, String> {
    let text = text.trim();
    let parsed = match without_utc(text) {
        Some(text) => parse(text, &now.with_time_zone(TimeZone::UTC)),
        None => parse(text, now),
    };
    parsed.map(|at| at.max(0))
}

/// What precedes a final `UTC`, with which the console shows every time.
fn without_utc(text: &str) -> Option<&str> {
    let (time, zone) = text.split_at_checked(text.len().checked_sub(3)?)?;
    zone.eq_ignore_ascii_case("utc").then(|| time.trim_end())
}

/// A span such as `7D` in lower case. An `M` on its own stays and is then refused, because people mean months by it.
pub(crate) fn lowercase_units(text: &str) -> String {
    let mut units = text.split(|c: char| !c.is_ascii_alphabetic());
    match units.any(|unit| unit == "M") {
        true => text.to_owned(),
        false => text.to_ascii_lowercase(),
    }
}

fn parse(text: &str, now: &ZonedDateTime) -> Result<i64, String> {
    if text.eq_ignore_ascii_case("now") {
        return Ok(now.timestamp().as_millisecond());
    }
    let seconds = text.strip_prefix('@');
    if let Some(Ok(number)) = seconds.map(str::parse::<i64>) {
        return match number {
            ..0 => Err(EXPECTED.to_owned()),
            0..MILLISECONDS_FROM => Ok(number * 1000),
            MILLISECONDS_FROM..MICROSECONDS_FROM => Ok(number),
            _ => Err(format!(
                "{text} is too large: write seconds or milliseconds since 1970"
            )),
        };
    }
    let text = seconds.unwrap_or(text);
    if let Ok(at) = text.parse::<Timestamp>() {
        return Ok(at.as_millisecond());
    }
    if let Some(past) = ago(text, now)? {
        return Ok(past);
    }
    let local = local(text, now).ok_or_else(|| match text.contains('/') {
        true => format!("{text:?} may be a day or a month first: write 2026-12-17 or 17.12.2026"),
        false => EXPECTED.to_owned(),
    })?;
    if local.year() < 1000 && !text.contains(&format!("{:04}", local.year())) {
        return Err(format!(
            "{text:?} needs a year of four digits, as in 2026-12-17 or 17.12.2026"
        ));
    }
    in_zone(local, now.time_zone())
}

/// Refuses an offset that is far beyond a partition's `end` and looks like a Unix time, which other tools take without
/// an `@`.
pub fn check_offset(offset: i64, end: i64) -> Result<(), String> {
    let now = Timestamp::now().as_millisecond();
    match unix_time(offset, now).filter(|_| offset / 2 > end) {
        Some(at) => Err(format!(
            "offset {offset} is far beyond the end offset, {end}, and looks like a Unix time; for {}, write @{}",
            format_in_zone(at, &TimeZone::UTC),
            if at / 1000 == offset { offset } else { at }
        )),
        None => Ok(()),
    }
}

/// The number in milliseconds, if in any usual unit it is a time within the last ten years or the next one.
fn unix_time(number: i64, now: i64) -> Option<i64> {
    let readings = [
        number.saturating_mul(1000),
        number,
        number / 1000,
        number / 1_000_000,
    ];
    let plausible = now - 10 * YEAR_MS..now + YEAR_MS;
    readings.into_iter().find(|at| plausible.contains(at))
}

/// The time that long before `now`, if the text is a duration.
fn ago(text: &str, now: &ZonedDateTime) -> Result<Option<i64>, String> {
    let Ok(span) = lowercase_units(text).parse::<Span>() else {
        return Ok(None);
    };
    if !span.is_negative() {
        return Err(format!(
            "{text:?} is a span of time: write -{text} or '{text} ago'"
        ));
    }
    let past = now.checked_add(span);
    let past = past.map_err(|_| format!("{text:?} is before all time"))?;
    Ok(Some(past.timestamp().as_millisecond()))
}

/// A day, a time of today, or both.
fn local(text: &str, now: &ZonedDateTime) -> Option<DateTime> {
    let today = now.date();
    match text.to_ascii_lowercase().as_str() {
        "today" => return Some(today.to_datetime(Time::midnight())),
        "yesterday" => return Some(today.yesterday().ok()?.to_datetime(Time::midnight())),
        _ => {}
    }
    let written = |format| DateTime::strptime(format, text).ok();
    let time = |format| Some(today.to_datetime(Time::strptime(format, text).ok()?));
    let day = |format| {
        let day = jiff::civil::Date::strptime(format, text).ok()?;
        Some(day.to_datetime(Time::midnight()))
    };
    text.parse::<DateTime>()
        .ok()
        .or_else(|| written("%Y-%m-%d %H:%M"))
        .or_else(|| written("%d.%m.%Y %H:%M:%S"))
        .or_else(|| written("%d.%m.%Y %H:%M"))
        .or_else(|| day("%d.%m.%Y"))
        .or_else(|| time("%H:%M:%S"))
        .or_else(|| time("%H:%M"))
}

fn in_zone(local: DateTime, zone: &TimeZone) -> Result<i64, String> {
    let ambiguous = zone.to_ambiguous_timestamp(local);
    if let AmbiguousOffset::Gap { .. } = ambiguous.offset() {
        let zone = name(zone);
        return Err(format!(
            "{local} does not exist in {zone}: clocks go forward then. Add an offset, such as {local}+01:00"
        ));
    }
    let earlier = ambiguous.earlier();
    let earlier = earlier.map_err(|_| format!("{local} is too far away"))?;
    Ok(earlier.as_millisecond())
}

fn name(zone: &TimeZone) -> String {
    zone.iana_name().unwrap_or("this machine's zone").to_owned()
}

/// Milliseconds since 1970 as a time with its offset, in this machine's zone.
pub fn format_local(milliseconds: i64) -> String {
    format_in_zone(milliseconds, &TimeZone::system())
}

/// As [`format_local`], without fractions of a second.
pub fn format_local_seconds(milliseconds: i64) -> String {
    format_local(milliseconds - milliseconds.rem_euclid(1000))
}

/// Like [`format_local`], in a given zone. A value outside the calendar's range is shown as a
/// number.
pub fn format_in_zone(milliseconds: i64, zone: &TimeZone) -> String {
    let Ok(at) = Timestamp::from_millisecond(milliseconds) else {
        return format!("{milliseconds} ms");
    };
    let format = match milliseconds.rem_euclid(1000) {
        0 => "%Y-%m-%d %H:%M:%S%:z",
        _ => "%Y-%m-%d %H:%M:%S%.3f%:z",
    };
    at.to_zoned_datetime(zone.clone())
        .strftime(format)
        .to_string()
}

/// Formats milliseconds since 1970 as `2026-12-17T09:00:00.000Z`, for programs. Returns `None` for
/// a value outside the calendar's range, and for a negative one, with which Kafka marks a record
/// without a timestamp.
pub fn utc(milliseconds: i64) -> Option<String> {
    let at = (milliseconds >= 0).then(|| Timestamp::from_millisecond(milliseconds).ok());
    Some(format!("{:.3}", at??))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Thursday, 17 December 2026, 12:30 in Berlin.
    fn now() -> ZonedDateTime {
        let now = "2026-12-17T12:30:00+01:00[Europe/Berlin]";
        now.parse().unwrap()
    }

    fn round_trip(text: &str) -> String {
        let at = read(text, &now()).unwrap_or_else(|why| panic!("{text:?}: {why}"));
        format_in_zone(at, now().time_zone())
    }

    #[test]
    fn every_way_to_write_a_time() {
        for (text, expected) in [
            ("-1h", "2026-12-17 11:30:00+01:00"),
            ("-7D", "2026-12-10 12:30:00+01:00"),
            ("-PT1H", "2026-12-17 11:30:00+01:00"),
            (
                "2026-12-17 10:00:05.250 UTC",
                "2026-12-17 11:00:05.250+01:00",
            ),
            ("10:00 utc", "2026-12-17 11:00:00+01:00"),
            ("-10m", "2026-12-17 12:20:00+01:00"),
            ("-1h30m", "2026-12-17 11:00:00+01:00"),
            ("-2 days", "2026-12-15 12:30:00+01:00"),
            ("10 minutes ago", "2026-12-17 12:20:00+01:00"),
            ("1 week ago", "2026-12-10 12:30:00+01:00"),
            ("now", "2026-12-17 12:30:00+01:00"),
            ("today", "2026-12-17 00:00:00+01:00"),
            ("Yesterday", "2026-12-16 00:00:00+01:00"),
            ("2026-12-17", "2026-12-17 00:00:00+01:00"),
            ("2026-12-17 10:00", "2026-12-17 10:00:00+01:00"),
            ("2026-12-17T10:00:05", "2026-12-17 10:00:05+01:00"),
            ("17.12.2026 10:00", "2026-12-17 10:00:00+01:00"),
            ("17.12.2026", "2026-12-17 00:00:00+01:00"),
            ("10:00", "2026-12-17 10:00:00+01:00"),
            ("2026-12-17T10:00:00Z", "2026-12-17 11:00:00+01:00"),
            (
                "2026-12-17T10:00:00.5-05:00",
                "2026-12-17 16:00:00.500+01:00",
            ),
            ("@2026-12-17T10:00:00Z", "2026-12-17 11:00:00+01:00"),
            ("@1797503400", "2026-12-17 11:30:00+01:00"),
            ("@1797503400000", "2026-12-17 11:30:00+01:00"),
            ("@0", "1970-01-01 01:00:00+01:00"),
            ("1970-01-01", "1970-01-01 01:00:00+01:00"),
            ("0001-01-01T00:00:00Z", "1970-01-01 01:00:00+01:00"),
            ("100 years ago", "1970-01-01 01:00:00+01:00"),
            // In summer the zone has another offset.
            ("2026-07-01", "2026-07-01 00:00:00+02:00"),
        ] {
            assert_eq!(round_trip(text), expected, "{text:?}");
        }
    }

    #[test]
    fn an_invalid_time_is_rejected_with_an_example() {
        let refused = |text| read(text, &now()).unwrap_err();
        for text in [
            "",
            "@",
            "@-1",
            "soon",
            "2026-13-01",
            "25:00",
            "1e3",
            "UTC",
            "-1M",
            "-5",
            "42",
            "17.12.26",
            "17.12.26 10:00",
            "26-12-17 10:00",
        ] {
            assert!(
                refused(text).contains("2026-12-17"),
                "{text:?}: {}",
                refused(text)
            );
        }
        assert!(refused("@1797503400000000").contains("milliseconds"));
        assert!(refused("1h").contains("-1h"));
        assert!(refused("12/17/2026").contains("17.12.2026"));
    }

    #[test]
    fn an_hour_that_clocks_skip_is_an_error_and_one_that_they_repeat_is_the_earlier() {
        let skipped = read("2026-03-29 02:30", &now()).unwrap_err();
        assert!(
            skipped.contains("does not exist in Europe/Berlin"),
            "{skipped}"
        );
        assert_eq!(round_trip("2026-10-25 02:30"), "2026-10-25 02:30:00+02:00");
        let later: ZonedDateTime = "2026-10-25T02:30:00+01:00[Europe/Berlin]".parse().unwrap();
        assert_eq!(read("now", &later), Ok(later.timestamp().as_millisecond()));
    }

    #[test]
    fn a_unix_time_is_recognized_in_every_unit() {
        let (at, now) = (1_797_503_400_000, now().timestamp().as_millisecond());
        for number in [at / 1000, at, at * 1000, at * 1_000_000] {
            assert_eq!(unix_time(number, now), Some(at), "{number}");
        }
        for number in [0, 20_000_000, 999_999_999, 999_999_999_999, i64::MAX] {
            assert_eq!(unix_time(number, now), None, "{number}");
        }
        let seconds = Timestamp::now().as_second();
        assert!(
            check_offset(seconds, 100)
                .unwrap_err()
                .ends_with(&format!("@{seconds}"))
        );
        assert_eq!(check_offset(seconds, seconds - 5), Ok(()), "a long log");
    }

    #[test]
    fn a_time_outside_the_calendar_is_shown_as_a_number() {
        assert_eq!(
            format_in_zone(i64::MAX, &TimeZone::UTC),
            "9223372036854775807 ms"
        );
        assert_eq!(
            format_in_zone(-1, &TimeZone::UTC),
            "1969-12-31 23:59:59.999+00:00"
        );
    }

    #[test]
    fn programs_read_times_of_one_length() {
        assert_eq!(
            utc(1_797_498_000_000).as_deref(),
            Some("2026-12-17T09:00:00.000Z")
        );
        assert_eq!(utc(-1), None);
        assert_eq!(utc(i64::MAX), None);
    }
}
