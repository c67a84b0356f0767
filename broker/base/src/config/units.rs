//! Lengths of time and sizes as people write them: `7d`, `1h30m`, `500ms`, `64MiB`, `1.5GiB`.
//!
//! Promise: a text is read exactly or refused; nothing is rounded. A number alone counts what the
//! setting's name ends with. `GB` is refused, because people mean either of two sizes by it.
//! Not here: which values a setting takes (`start`).

use logd_properties::units::{SIZE_PREFIXES, SizeError, parse_duration, parse_size};

/// What a setting's number counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Milliseconds,
    Minutes,
    Hours,
    Bytes,
}

/// Ends of names, and what they say.
const ENDS: [(&str, Unit); 5] = [
    ("ms", Unit::Milliseconds),
    ("minutes", Unit::Minutes),
    ("hours", Unit::Hours),
    ("bytes", Unit::Bytes),
    ("bytes_per_second", Unit::Bytes),
];

const DAY_MS: i64 = 24 * 3_600_000;

/// Units to show a time in, the largest first.
const TIMES: [(&str, i64); 5] = [
    ("d", DAY_MS),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

impl Unit {
    /// By the last word of a setting's name, in the file's form or in Kafka's; `None` if its
    /// number is a plain count.
    pub fn of(name: &str) -> Option<Unit> {
        let ends_with = |word: &str| {
            let rest = name.strip_suffix(word);
            rest.is_some_and(|rest| rest.ends_with(['.', '_']))
        };
        let end = ENDS.iter().find(|(word, _)| ends_with(word));
        end.map(|(_, unit)| *unit)
    }

    /// What is taken, with examples.
    pub fn takes(self) -> &'static str {
        match self {
            Unit::Milliseconds => {
                "a time such as 7d, 12h, 90s or 500ms, or a whole number of milliseconds"
            }
            Unit::Minutes => "a time such as 7d, 12h or 30m, or a whole number of minutes",
            Unit::Hours => "a time such as 7d or 12h, or a whole number of hours",
            Unit::Bytes => "a size such as 64MiB or 1GiB, or a whole number of bytes",
        }
    }

    /// The number that a text stands for.
    ///
    /// # Errors
    /// What would be taken.
    pub fn read(self, text: &str) -> Result<i64, String> {
        let text = text.trim();
        if let Ok(number) = text.parse() {
            return Ok(number);
        }
        match self {
            Unit::Bytes => parse_size(text).map_err(|error| match error {
                SizeError::Ambiguous { prefix, shift } => either(&prefix.to_uppercase(), shift),
                SizeError::Invalid => self.takes().to_owned(),
            }),
            _ => milliseconds(text)
                .filter(|ms| ms % self.milliseconds() == 0)
                .map(|ms| ms / self.milliseconds())
                .ok_or_else(|| self.takes().to_owned()),
        }
    }

    /// How people write the number; `None` if they would write no unit.
    pub fn shown(self, number: i64) -> Option<String> {
        if number <= 0 {
            return None;
        }
        if self == Unit::Bytes {
            let unit = SIZE_PREFIXES
                .iter()
                .find(|(_, bits)| number % (1 << bits) == 0);
            return unit
                .map(|(letter, bits)| format!("{}{}iB", number >> bits, letter.to_uppercase()));
        }
        let ms = number.checked_mul(self.milliseconds())?;
        let unit = TIMES.iter().find(|(_, length)| ms % length == 0);
        unit.map(|(name, length)| format!("{}{name}", ms / length))
    }

    fn milliseconds(self) -> i64 {
        match self {
            Unit::Minutes => 60_000,
            Unit::Hours => 3_600_000,
            Unit::Milliseconds | Unit::Bytes => 1,
        }
    }
}

/// A duration in any letter case, if it is a whole number of milliseconds. The unit `M` is refused, because it may mean months.
fn milliseconds(text: &str) -> Option<i64> {
    if text
        .split(|c: char| !c.is_ascii_alphabetic())
        .any(|unit| unit == "M")
    {
        return None;
    }
    let length = parse_duration(&text.to_ascii_lowercase())?;
    let is_whole = length.subsec_nanos().is_multiple_of(1_000_000);
    i64::try_from(length.as_millis()).ok().filter(|_| is_whole)
}

/// Says why `GB` is not taken, and what to write.
fn either(letter: &str, bits: u32) -> String {
    let (two, ten) = (1_i64 << bits, 1000_i64.pow(bits / 10));
    format!(
        "{letter}iB: {letter}B means {two} bytes to some and {ten} to others (write those as a number)"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn months_are_not_read_as_minutes() {
        assert!(Unit::Milliseconds.read("6M").is_err());
        assert_eq!(Unit::Milliseconds.read("6m"), Ok(360_000));
        assert_eq!(Unit::Milliseconds.read("6MS"), Ok(6));
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        for (text, ms) in [
            ("7d", 604_800_000),
            ("12h", 43_200_000),
            ("90s", 90_000),
            ("500ms", 500),
            ("1h30m", 5_400_000),
            ("1.5h", 5_400_000),
            (" 2 Days ", 172_800_000),
            ("1w", 604_800_000),
            ("0s", 0),
            ("604800000", 604_800_000),
            ("-1", -1),
        ] {
            assert_eq!(Unit::Milliseconds.read(text), Ok(ms), "{text:?}");
        }
        assert_eq!(Unit::Minutes.read("7d"), Ok(10_080));
        assert_eq!(Unit::Minutes.read("7"), Ok(7));
        assert_eq!(Unit::Hours.read("7d"), Ok(168));
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("1GiB", 1 << 30),
            ("64 MiB", 64 << 20),
            ("1.5GiB", 3 << 29),
            ("0.5kib", 512),
            ("512Mi", 512 << 20),
            ("12B", 12),
            ("-1", -1),
            ("1073741824", 1 << 30),
        ] {
            assert_eq!(Unit::Bytes.read(text), Ok(bytes), "{text:?}");
        }
    }

    #[test]
    fn what_is_not_exact_or_clear_is_refused_with_examples() {
        for text in [
            "",
            " ",
            "soon",
            "d",
            "-7d",
            "-1h",
            "7 d ago",
            "1 month",
            "1y",
            "1.5ms",
            "1e3",
            "0x10",
            "7.0",
            "7L",
            "1GiB",
            "99999999999999999999",
        ] {
            let why = Unit::Milliseconds.read(text).unwrap_err();
            assert!(why.contains("7d, 12h, 90s or 500ms"), "{text:?}: {why}");
        }
        for text in [
            "",
            "MiB",
            "-1GiB",
            "0.3KiB",
            ".5GiB",
            "1.GiB",
            "1.2.3GiB",
            "1GiBs",
            "7d",
            "8388608TiB",
            "1.5",
            "1 000",
            "1e3",
        ] {
            let why = Unit::Bytes.read(text).unwrap_err();
            assert!(why.contains("64MiB or 1GiB"), "{text:?}: {why}");
        }
        assert!(Unit::Minutes.read("90s").is_err());
        for text in ["1GB", "1g", "1.5 gb"] {
            let why = Unit::Bytes.read(text).unwrap_err();
            assert!(why.starts_with("GiB: GB means 1073741824 bytes to some and 1000000000"));
        }
    }

    #[test]
    fn names_say_what_their_number_counts() {
        for (name, unit) in [
            ("topics.retention_ms", Some(Unit::Milliseconds)),
            ("log.retention.ms", Some(Unit::Milliseconds)),
            ("offsets.retention.minutes", Some(Unit::Minutes)),
            ("storage.scrub_bytes_per_second", Some(Unit::Bytes)),
            ("max_frame_bytes", Some(Unit::Bytes)),
            ("num.partitions", None),
            ("group.max_size", None),
        ] {
            assert_eq!(Unit::of(name), unit, "{name}");
        }
    }

    fn any_unit() -> impl Strategy<Value = Unit> {
        prop::sample::select(vec![
            Unit::Milliseconds,
            Unit::Minutes,
            Unit::Hours,
            Unit::Bytes,
        ])
    }

    /// The text with letters in upper or lower case, and blanks where people put them.
    fn spelled(text: &str, upper: &[bool], blanks: usize) -> String {
        let letters = text.chars().zip(upper.iter().cycle());
        let spelled: String = letters
            .map(|(c, up)| match up {
                true => c.to_ascii_uppercase(),
                false => c.to_ascii_lowercase(),
            })
            .collect();
        let at = spelled.find(|c: char| c.is_ascii_alphabetic());
        let (number, unit) = spelled.split_at(at.unwrap_or(spelled.len()));
        let blanks = " ".repeat(blanks);
        format!("{blanks}{number}{blanks}{unit}{blanks}")
    }

    proptest! {
        #[test]
        fn what_is_shown_is_read_back_in_any_case_and_with_blanks(
            unit in any_unit(),
            // A hundred years, in milliseconds and times a power of two.
            number in 0..3_155_760_000_000_i64,
            shift in 0..20_u32,
            upper in prop::collection::vec(any::<bool>(), 1..5),
            blanks in 0..3_usize,
        ) {
            let number = match unit {
                Unit::Bytes => number << shift,
                Unit::Milliseconds => number,
                Unit::Minutes | Unit::Hours => number / 3_600_000,
            };
            if let Some(text) = unit.shown(number) {
                let spelled = spelled(&text, &upper, blanks);
                let may_be_months = spelled.trim_end().ends_with('M');
                prop_assert_eq!(unit.read(&spelled).ok(), (!may_be_months).then_some(number), "{}", text);
            }
        }

        #[test]
        fn a_number_alone_keeps_its_meaning(unit in any_unit(), number: i64) {
            prop_assert_eq!(unit.read(&number.to_string()), Ok(number));
        }

        #[test]
        fn no_size_overflows_or_is_rounded(whole: u64, part in 0..1000_u32, power in 0..4_usize) {
            let (letter, bits) = SIZE_PREFIXES[power];
            let thousandths = (i128::from(whole) * 1000 + i128::from(part)) << bits;
            let exact = i64::try_from(thousandths / 1000).ok().filter(|_| thousandths % 1000 == 0);
            let read = Unit::Bytes.read(&format!("{whole}.{part:03}{letter}iB"));
            prop_assert_eq!(read.ok(), exact);
        }

        #[test]
        fn nothing_with_a_unit_is_negative(unit in any_unit(), number in 1..i64::MAX, end in "[a-zA-Z]{1,3}") {
            let text = format!("-{number}{end}");
            prop_assert!(unit.read(&text).is_err());
        }

        #[test]
        fn no_text_ends_the_program(unit in any_unit(), text in ".{0,40}") {
            let _ = unit.read(&text);
        }
    }
}
