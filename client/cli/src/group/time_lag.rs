//! Lag in seconds: the age of the first record that a group has not committed.

use std::collections::{BTreeMap, BTreeSet};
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

/// A topic, a partition and an offset.
pub(super) type Position = (String, i32, i64);

/// The lag at some positions, or the reason why it is unknown.
pub(super) struct TimeLags(BTreeMap<Position, Result<TimeLag, String>>);

impl TimeLags {
    pub async fn look_up(admin: &Admin, positions: BTreeSet<Position>) -> TimeLags {
        let positions = Vec::from_iter(positions);
        // Before the lookup, which may take long while the groups move on.
        let now_ms = Timestamp::now().as_millisecond();
        let timestamps = admin.record_timestamps(&positions).await;
        let mut lags = BTreeMap::new();
        for (found, (topic, partition, offset)) in timestamps.into_iter().zip(positions) {
            let lag = match found {
                Ok(None) => Ok(TimeLag::CaughtUp),
                Ok(Some(timestamp @ 0..)) => Ok(TimeLag::since(timestamp, now_ms)),
                Ok(Some(_)) => Err(format!(
                    "the next record of {topic}/{partition} has no timestamp"
                )),
                Err(error) if error.kafka_code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                    Err(format!(
                        "it requires the Read permission on topic {topic:?}"
                    ))
                }
                Err(error) => Err(error.to_string()),
            };
            lags.insert((topic, partition, offset), lag);
        }
        TimeLags(lags)
    }

    /// If the lag is unknown, its reason goes to `first_reason`, unless that has one.
    pub fn at(&self, position: &Position, first_reason: &mut Option<String>) -> TimeLag {
        match self.0.get(position) {
            Some(Ok(lag)) => *lag,
            Some(Err(reason)) => {
                first_reason.get_or_insert_with(|| reason.clone());
                TimeLag::Unknown
            }
            None => TimeLag::Unknown,
        }
    }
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
