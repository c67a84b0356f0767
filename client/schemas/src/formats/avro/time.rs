//! Avro's dates and times as ISO 8601 text.

use jiff::civil::{self, DateTime};
use jiff::{SignedDuration, Timestamp};

const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);

const MICROSECOND: i64 = 1_000;
const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400 * SECOND;

#[derive(Clone, Copy)]
pub(super) struct TimeType {
    form: TimeKind,
    /// In nanoseconds.
    unit: i64,
}

#[derive(Clone, Copy)]
enum TimeKind {
    Date,
    TimeOfDay,
    Instant,
    Local,
}

impl TimeType {
    pub fn of_int(logical_type: &str) -> Option<TimeType> {
        let (form, unit) = match logical_type {
            "date" => (TimeKind::Date, DAY),
            "time-millis" => (TimeKind::TimeOfDay, MILLISECOND),
            _ => return None,
        };
        Some(TimeType { form, unit })
    }

    pub fn of_long(logical_type: &str) -> Option<TimeType> {
        let (form, unit) = match logical_type {
            "time-micros" => (TimeKind::TimeOfDay, MICROSECOND),
            "timestamp-millis" => (TimeKind::Instant, MILLISECOND),
            "timestamp-micros" => (TimeKind::Instant, MICROSECOND),
            "timestamp-nanos" => (TimeKind::Instant, 1),
            "local-timestamp-millis" => (TimeKind::Local, MILLISECOND),
            "local-timestamp-micros" => (TimeKind::Local, MICROSECOND),
            "local-timestamp-nanos" => (TimeKind::Local, 1),
            _ => return None,
        };
        Some(TimeType { form, unit })
    }

    /// `None` if the value is outside of the calendar, or a time is outside of the day.
    pub fn format(self, value: i64) -> Option<String> {
        let nanos = i128::from(value) * i128::from(self.unit);
        let seconds = i64::try_from(nanos / i128::from(SECOND)).ok()?;
        let fraction = i32::try_from(nanos % i128::from(SECOND)).ok()?;
        let since_epoch = SignedDuration::new(seconds, fraction);
        let at = EPOCH.checked_add(since_epoch).ok()?;
        match self.form {
            TimeKind::Date => Some(at.date().to_string()),
            TimeKind::TimeOfDay => (at.date() == EPOCH.date()).then(|| at.time().to_string()),
            TimeKind::Instant => Some(format!("{at}Z")),
            TimeKind::Local => Some(at.to_string()),
        }
    }

    /// `None` also if the text is more precise than the type.
    pub fn parse(self, text: &str) -> Option<i64> {
        let local = |text: &str| Some(text.parse::<DateTime>().ok()?.duration_since(EPOCH));
        let since_epoch = match self.form {
            TimeKind::Date | TimeKind::Local => local(text)?,
            TimeKind::TimeOfDay => local(&format!("{}T{text}", EPOCH.date()))?,
            // `Timestamp` lacks the calendar's last day, which databases use for "never".
            TimeKind::Instant => match text.strip_suffix('Z') {
                Some(utc) => local(utc)?,
                None => text.parse::<Timestamp>().ok()?.as_duration(),
            },
        };
        let (nanos, unit) = (since_epoch.as_nanos(), i128::from(self.unit));
        i64::try_from(nanos / unit)
            .ok()
            .filter(|_| nanos % unit == 0)
    }

    pub fn example(self) -> String {
        let example = self.format(45_296_789_012_345 / self.unit);
        example.unwrap_or_default()
    }
}
