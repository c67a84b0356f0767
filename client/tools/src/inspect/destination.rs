//! Parses the destination of an offset reset: `start`, `end`, `OFFSET`, `+N`, `-N` or a time.
//! [`super::reset`] resolves it for each partition.

use std::str::FromStr;

use jiff::ZonedDateTime;

use super::times;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    Start,
    End,
    /// This offset.
    Offset(i64),
    /// A shift from the committed offset, forwards or backwards.
    Shift(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> Result<Destination, String> {
        Destination::parse(text, &ZonedDateTime::now())
    }
}

impl Destination {
    /// Relative times count from `now`, and times without an offset are in its zone.
    pub fn parse(text: &str, now: &ZonedDateTime) -> Result<Destination, String> {
        match text {
            "start" | "beginning" | "earliest" => return Ok(Destination::Start),
            "end" | "latest" => return Ok(Destination::End),
            _ => {}
        }
        let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
        if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
            let number = text.parse::<i64>();
            let number = number.map_err(|_| format!("{text} is too large for an offset"))?;
            return Ok(match digits.len() == text.len() {
                true => Destination::Offset(number),
                false => Destination::Shift(number),
            });
        }
        let at = times::read(text, now);
        at.map(Destination::Time).map_err(|why| {
            format!("expected start, end, an offset, +N or -N offsets from where the group is, or a time: {why}")
        })
    }

    /// Refuses a Unix time that was read as an offset, given the end offsets of the selected partitions.
    pub fn check(self, ends: impl IntoIterator<Item = i64>) -> Result<(), String> {
        match (self, ends.into_iter().min()) {
            (Destination::Offset(offset), Some(end)) => times::check_offset(offset, end),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_syntax_is_parsed() {
        let parse = |text: &str| text.parse::<Destination>().unwrap();
        assert_eq!(parse("start"), Destination::Start);
        assert_eq!(parse("earliest"), Destination::Start);
        assert_eq!(parse("end"), Destination::End);
        assert_eq!(parse("latest"), Destination::End);
        assert_eq!(parse("42"), Destination::Offset(42));
        assert_eq!(parse("+5"), Destination::Shift(5));
        assert_eq!(parse("-5"), Destination::Shift(-5));
        assert_eq!(parse("@1700000000"), Destination::Time(1_700_000_000_000));
        assert!(matches!(parse("-1h"), Destination::Time(_)));
        for wrong in [
            "",
            "-",
            "+",
            "--5",
            "+-5",
            "+1h",
            "soon",
            "--execute",
            "99999999999999999999",
        ] {
            assert!(wrong.parse::<Destination>().is_err(), "{wrong:?}");
        }
    }
}
