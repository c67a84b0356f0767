//! A position in a partition: `start`, `end`, `N`, `-N` or a time.

use std::str::FromStr;

use logd_client_core::{OffsetAt, StartAt};
use logd_client_tools::inspect::times;

/// A start or stop position, as the user specifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    Start,
    End,
    /// This offset.
    At(i64),
    /// This many records before the end.
    Last(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl FromStr for OffsetSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<OffsetSpec, String> {
        let number = |digits: &str| {
            let is_number = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
            is_number.then(|| digits.parse::<i64>())
        };
        let too_large = |_| format!("{text} is too large for an offset");
        match text {
            "start" | "beginning" | "earliest" => return Ok(OffsetSpec::Start),
            "end" | "latest" => return Ok(OffsetSpec::End),
            _ => {}
        }
        if let Some(offset) = number(text) {
            return offset.map(OffsetSpec::At).map_err(too_large);
        }
        if let Some(count) = text.strip_prefix('-').and_then(number) {
            return count.map(OffsetSpec::Last).map_err(too_large);
        }
        let at = times::milliseconds(text);
        at.map(OffsetSpec::Time).map_err(|why| {
            format!("expected start, end, an offset, -N for the last N records, or a time: {why}")
        })
    }
}

impl OffsetSpec {
    /// The position for a consumer group, which needs one that applies to all partitions. `None`
    /// for an offset or a count.
    pub fn for_group(self) -> Option<OffsetAt> {
        match self {
            OffsetSpec::Start => Some(OffsetAt::Start),
            OffsetSpec::End => Some(OffsetAt::End),
            OffsetSpec::Time(at) => Some(OffsetAt::Timestamp(at)),
            OffsetSpec::At(_) | OffsetSpec::Last(_) => None,
        }
    }

    pub fn time(self) -> Option<i64> {
        match self {
            OffsetSpec::Time(at) => Some(at),
            _ => None,
        }
    }

    /// Whether this position exists in a partition that holds `start..end`.
    pub fn is_within(self, start: i64, end: i64) -> bool {
        self.resolve(start, end, None).is_ok()
    }

    /// Resolves the position in a partition that holds `start..end`. `found` is the offset that was
    /// looked up for a time or a number of records.
    ///
    /// # Errors
    /// If an offset is outside of the log, so that missing records are not skipped unnoticed.
    pub fn resolve(self, start: i64, end: i64, found: Option<i64>) -> Result<StartAt, String> {
        let offset = match self {
            OffsetSpec::Start => start,
            OffsetSpec::End => end,
            OffsetSpec::Last(_) | OffsetSpec::Time(_) => found.unwrap_or(end),
            OffsetSpec::At(offset) if (start..=end).contains(&offset) => offset,
            OffsetSpec::At(offset) => {
                times::check_offset(offset, end)?;
                return Err(format!(
                    "offset {offset} is outside of the log, which begins at {start} and ends at {end}"
                ));
            }
        };
        Ok(StartAt::Offset(offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_parsed() {
        let seen = |text: &str| text.parse::<OffsetSpec>().unwrap();
        assert_eq!(seen("start"), OffsetSpec::Start);
        assert_eq!(seen("end"), OffsetSpec::End);
        assert_eq!(seen("earliest"), OffsetSpec::Start);
        assert_eq!(seen("latest"), OffsetSpec::End);
        assert_eq!(seen("42"), OffsetSpec::At(42));
        assert_eq!(seen("-5"), OffsetSpec::Last(5));
        assert_eq!(seen("@1700000000000"), OffsetSpec::Time(1_700_000_000_000));
        assert_eq!(seen("@1700000000"), OffsetSpec::Time(1_700_000_000_000));
        assert!(matches!(seen("-1h"), OffsetSpec::Time(_)));
        for wrong in [
            "",
            "-",
            "@",
            "--5",
            "@-1",
            "+1",
            "1e3",
            "soon",
            "99999999999999999999",
        ] {
            assert!(wrong.parse::<OffsetSpec>().is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_position_is_resolved_within_the_log() {
        let seen = |begin: OffsetSpec| begin.resolve(10, 20, Some(15));
        assert_eq!(seen(OffsetSpec::Start), Ok(StartAt::Offset(10)));
        assert_eq!(seen(OffsetSpec::End), Ok(StartAt::Offset(20)));
        assert_eq!(seen(OffsetSpec::Last(3)), Ok(StartAt::Offset(15)));
        assert_eq!(seen(OffsetSpec::Time(0)), Ok(StartAt::Offset(15)));
        assert_eq!(
            OffsetSpec::Time(0).resolve(10, 20, None),
            Ok(StartAt::Offset(20))
        );
        assert_eq!(seen(OffsetSpec::At(20)), Ok(StartAt::Offset(20)));
        assert!(seen(OffsetSpec::At(21)).unwrap_err().contains("ends at 20"));
        assert!(seen(OffsetSpec::At(9)).is_err());
    }

    #[test]
    fn a_group_needs_a_position_for_all_partitions() {
        assert_eq!(OffsetSpec::Start.for_group(), Some(OffsetAt::Start));
        assert_eq!(OffsetSpec::At(3).for_group(), None);
        assert_eq!(OffsetSpec::Last(3).for_group(), None);
    }
}
