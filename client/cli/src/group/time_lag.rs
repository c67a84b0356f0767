//! Lag in seconds: the age of the first record that a group has not committed.

use std::fmt;

use jiff::Timestamp;
use logd_client_core::{Admin, ErrorCode};
use serde::{Serialize, Serializer};

/// Serializes as whole seconds, or as null if unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum TimeLag {
    #[default]
    Unknown,
    CaughtUp,
    Behind {
        timestamp: i64,
        seconds: u64,
    },
}

/// Ignores the passing of time, so that `--watch` prints only when the group changes.
impl PartialEq for TimeLag {
    fn eq(&self, other: &TimeLag) -> bool {
        use TimeLag::{Behind, CaughtUp, Unknown};
        match (self, other) {
            (Unknown, Unknown) | (CaughtUp, CaughtUp) => true,
            (Behind { timestamp: a, .. }, Behind { timestamp: b, .. }) => a == b,
            _ => false,
        }
    }
}

impl Eq for TimeLag {}

impl Serialize for TimeLag {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.seconds().serialize(serializer)
    }
}

impl fmt::Display for TimeLag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.seconds() {
            Some(seconds) => write!(f, "{seconds}"),
            None => f.write_str("-"),
        }
    }
}

impl TimeLag {
    /// A timestamp in the future has the age 0.
    pub fn since(timestamp: i64, now_ms: i64) -> TimeLag {
        let seconds = u64::try_from(now_ms.saturating_sub(timestamp) / 1000).unwrap_or(0);
        TimeLag::Behind { timestamp, seconds }
    }

    fn seconds(self) -> Option<u64> {
        match self {
            TimeLag::Unknown => None,
            TimeLag::CaughtUp => Some(0),
            TimeLag::Behind { seconds, .. } => Some(seconds),
        }
    }

    /// The largest lag, which is unknown if any is.
    pub fn largest(lags: impl IntoIterator<Item = TimeLag>) -> TimeLag {
        let rank = |lag: &TimeLag| match lag {
            TimeLag::CaughtUp => (0, 0),
            TimeLag::Behind { timestamp, .. } => (1, -timestamp),
            TimeLag::Unknown => (2, 0),
        };
        let largest = lags.into_iter().max_by_key(rank);
        largest.unwrap_or(TimeLag::CaughtUp)
    }
}

/// Returns the lag at each topic, partition and offset, and the first reason for an unknown one.
pub(super) async fn look_up(
    admin: &Admin,
    positions: &[(String, i32, i64)],
) -> (Vec<TimeLag>, Option<String>) {
    let timestamps = admin.record_timestamps(positions).await;
    let now_ms = Timestamp::now().as_millisecond();
    let mut first_reason = None;
    let lags = timestamps.into_iter().zip(positions);
    let lags = lags.map(|(found, (topic, partition, _))| {
        let reason = match found {
            Ok(None) => return TimeLag::CaughtUp,
            Ok(Some(timestamp @ 0..)) => return TimeLag::since(timestamp, now_ms),
            Ok(Some(_)) => format!("the next record of {topic}/{partition} has no timestamp"),
            Err(error) if error.kafka_code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                format!("it requires the Read permission on topic {topic:?}")
            }
            Err(error) => error.to_string(),
        };
        first_reason.get_or_insert(reason);
        TimeLag::Unknown
    });
    let lags = lags.collect();
    (lags, first_reason)
}

pub(super) fn warning(group: &str, reason: &str) -> String {
    format!("the lag of group {group:?} in seconds is unknown: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_record_counts_unless_an_age_is_unknown() {
        let [old, new, future] = [1_000, 8_000, 99_000].map(|ms| TimeLag::since(ms, 10_500));
        assert_eq!(future.seconds(), Some(0));
        let largest = |lags: &[TimeLag]| TimeLag::largest(lags.to_vec()).to_string();
        assert_eq!(largest(&[]), "0");
        assert_eq!(largest(&[new, old, TimeLag::CaughtUp, future]), "9");
        assert_eq!(largest(&[TimeLag::Unknown, old]), "-");
    }

    #[test]
    fn the_passing_of_time_is_not_a_change() {
        assert_eq!(TimeLag::since(1, 5_000), TimeLag::since(1, 9_000));
        assert_ne!(TimeLag::since(1, 5_000), TimeLag::since(2, 5_000));
    }
}
