//! A position in a partition: `start`, `end`, `N`, `-N` or a time.

use std::str::FromStr;

use logd_client_core::{OffsetAt, StartAt};
use logd_client_tools::inspect::times;

/// A start or stop position, as the user specifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin {
    Start,
    End,
    /// This offset.
    At(i64),
    /// This many records before the end.
    Last(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl FromStr for Begin {
    type Err = String;

    fn from_str(text: &str) -> Result<Begin, String> {
        let number = |digits: &str| {
            let is_number = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
            is_number.then(|| digits.parse::<i64>())
        };
        let too_large = |_| format!("{text} is too large for an offset");
        match text {
            "start" | "beginning" | "earliest" => return Ok(Begin::Start),
            "end" | "latest" => return Ok(Begin::End),
            _ => {}
        }
        if let Some(offset) = number(text) {
            return offset.map(Begin::At).map_err(too_large);
        }
        if let Some(count) = text.strip_prefix('-').and_then(number) {
            return count.map(Begin::Last).map_err(too_large);
        }
        let at = times::milliseconds(text);
        at.map(Begin::Time).map_err(|why| {
            format!("expected start, end, an offset, -N for the last N records, or a time: {why}")
        })
    }
}

impl Begin {
    /// The position for a consumer group, which needs one that applies to all partitions. `None`
    /// for an offset or a count.
    pub fn of_group(self) -> Option<OffsetAt> {
        match self {
            Begin::Start => Some(OffsetAt::Start),
            Begin::End => Some(OffsetAt::End),
            Begin::Time(at) => Some(OffsetAt::Timestamp(at)),
            Begin::At(_) | Begin::Last(_) => None,
        }
    }

    pub fn time(self) -> Option<i64> {
        match self {
            Begin::Time(at) => Some(at),
            _ => None,
        }
    }

    /// Whether this position exists in a partition that holds `start..end`.
    pub fn is_within(self, start: i64, end: i64) -> bool {
        self.within(start, end, None).is_ok()
    }

    /// Resolves the position in a partition that holds `start..end`. `found` is the offset that was
    /// looked up for a time or a number of records.
    ///
    /// # Errors
    /// If an offset is outside of the log, so that missing records are not skipped unnoticed.
    pub fn within(self, start: i64, end: i64, found: Option<i64>) -> Result<StartAt, String> {
        let offset = match self {
            Begin::Start => start,
            Begin::End => end,
            Begin::Last(_) | Begin::Time(_) => found.unwrap_or(end),
            Begin::At(offset) if (start..=end).contains(&offset) => offset,
            Begin::At(offset) => {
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
    fn every_way_to_say_it() {
        let seen = |text: &str| text.parse::<Begin>().unwrap();
        assert_eq!(seen("start"), Begin::Start);
        assert_eq!(seen("end"), Begin::End);
        assert_eq!(seen("earliest"), Begin::Start);
        assert_eq!(seen("latest"), Begin::End);
        assert_eq!(seen("42"), Begin::At(42));
        assert_eq!(seen("-5"), Begin::Last(5));
        assert_eq!(seen("@1700000000000"), Begin::Time(1_700_000_000_000));
        assert_eq!(seen("@1700000000"), Begin::Time(1_700_000_000_000));
        assert!(matches!(seen("-1h"), Begin::Time(_)));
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
            assert!(wrong.parse::<Begin>().is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_beginning_is_found_in_what_the_partition_holds() {
        let seen = |begin: Begin| begin.within(10, 20, Some(15));
        assert_eq!(seen(Begin::Start), Ok(StartAt::Offset(10)));
        assert_eq!(seen(Begin::End), Ok(StartAt::Offset(20)));
        assert_eq!(seen(Begin::Last(3)), Ok(StartAt::Offset(15)));
        assert_eq!(seen(Begin::Time(0)), Ok(StartAt::Offset(15)));
        assert_eq!(Begin::Time(0).within(10, 20, None), Ok(StartAt::Offset(20)));
        assert_eq!(seen(Begin::At(20)), Ok(StartAt::Offset(20)));
        assert!(seen(Begin::At(21)).unwrap_err().contains("ends at 20"));
        assert!(seen(Begin::At(9)).is_err());
    }

    #[test]
    fn a_group_begins_everywhere_alike() {
        assert_eq!(Begin::Start.of_group(), Some(OffsetAt::Start));
        assert_eq!(Begin::At(3).of_group(), None);
        assert_eq!(Begin::Last(3).of_group(), None);
    }
}
