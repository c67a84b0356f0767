//! Numbers, times, users' text and `logctl` commands as the console shows them.

pub(crate) use logd_base::text::bytes;

use std::borrow::Cow;
use std::fmt;

use logd_client_tools::display::shell_word;
use serde::{Serialize, Serializer};

/// `1234567` as `1,234,567`.
pub(crate) fn number(value: i128) -> String {
    let digits = value.unsigned_abs().to_string();
    let mut text = String::from(if value < 0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Undoes [`number`], so that an offset can be copied from a table. Any other text is unchanged.
pub(crate) fn ungrouped(text: &str) -> String {
    let plain = text.replace(',', "");
    let is_grouped = |value| number(value) == text.trim_start_matches('+');
    match plain.parse().is_ok_and(is_grouped) {
        true => plain,
        false => text.to_owned(),
    }
}

/// `1 broker`, `2 brokers`.
pub(crate) fn count(value: usize, noun: &str) -> String {
    let plural = if value == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", number(value as i128))
}

/// Milliseconds in the two largest units, such as `3 min 20 s`.
pub(crate) fn duration(milliseconds: u64) -> String {
    let seconds = milliseconds / 1000;
    let (large, large_unit, small, small_unit) = match seconds {
        0 if milliseconds > 0 => return format!("{milliseconds} ms"),
        0..60 => return format!("{seconds} s"),
        60..3600 => (seconds / 60, "min", seconds % 60, "s"),
        3600..86_400 => (seconds / 3600, "h", seconds / 60 % 60, "min"),
        _ => (seconds / 86_400, "d", seconds / 3600 % 24, "h"),
    };
    match small {
        0 => format!("{large} {large_unit}"),
        _ => format!("{large} {large_unit} {small} {small_unit}"),
    }
}

/// Milliseconds since the Unix epoch in UTC. A time outside the calendar stays a number.
pub(crate) fn time(milliseconds: i64) -> String {
    match jiff::Timestamp::from_millisecond(milliseconds) {
        Ok(time) => time.strftime("%Y-%m-%d %H:%M:%S%.3f UTC").to_string(),
        Err(_) => milliseconds.to_string(),
    }
}

/// The nearest whole number, or `<1` if a nonzero value would round to zero.
pub(crate) fn thousandths(value: u64) -> String {
    match value {
        1..500 => "<1".to_owned(),
        _ => number((i128::from(value) + 500) / 1000),
    }
}

/// Control characters, and characters that are invisible or reorder the text around them. Joiners are not among them,
/// because emoji and several scripts need them.
fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(
            c,
            '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}'
        )
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text with hidden characters as escapes such as `\u{202e}`, except those in `keep`.
pub(crate) fn visible<'a>(text: &'a str, keep: &[char]) -> Cow<'a, str> {
    let needs_escape = |c: char| is_hidden(c) && !keep.contains(&c);
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        match needs_escape(c) {
            true => escaped.extend(c.escape_default()),
            false => escaped.push(c),
        }
    }
    Cow::Owned(escaped)
}

/// One shell word. Hidden characters would not survive copying, so they are written as bytes in `$'..'`.
pub(crate) fn quote(word: &str) -> String {
    if !word.contains(is_hidden) {
        return shell_word(word);
    }
    let escaped = word.bytes().map(|byte| match byte {
        b'\'' | b'\\' => format!("\\{}", char::from(byte)),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    });
    format!("$'{}'", escaped.collect::<String>())
}

/// A `logctl` command line that can be pasted into a shell. It serializes as a string.
#[derive(Clone, Debug)]
#[must_use]
pub(crate) struct Command {
    subcommand: &'static str,
    arguments: Vec<String>,
    options: Vec<String>,
}

impl Command {
    /// A subcommand such as `topic list`.
    pub(crate) fn new(subcommand: &'static str) -> Command {
        Command {
            subcommand,
            arguments: Vec::new(),
            options: Vec::new(),
        }
    }

    /// Adds a positional argument.
    pub(crate) fn arg(mut self, value: impl fmt::Display) -> Command {
        self.arguments.push(value.to_string());
        self
    }

    /// Adds a flag such as `--yes`.
    pub(crate) fn flag(mut self, name: &'static str) -> Command {
        self.options.push(name.to_owned());
        self
    }

    /// Adds an option such as `--partitions 3`.
    pub(crate) fn option(mut self, name: &'static str, value: impl fmt::Display) -> Command {
        let value = value.to_string();
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.options
            .push(format!("{name}{separator}{}", quote(&value)));
        self
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments = self.arguments.iter().map(|argument| quote(argument));
        let options = self.options.iter().cloned();
        let mut words: Vec<String> = match self.arguments.iter().any(|a| a.starts_with('-')) {
            true => options.chain(["--".to_owned()]).chain(arguments).collect(),
            false => arguments.chain(options).collect(),
        };
        words.insert(0, format!("logctl {}", self.subcommand));
        f.write_str(&words.join(" "))
    }
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commas_between_thousands_are_removed() {
        for (text, expected) in [
            ("1,234,567", "1234567"),
            ("+1,000", "+1000"),
            ("-1,000", "-1000"),
            ("1,2", "1,2"),
            ("-1,5h", "-1,5h"),
        ] {
            assert_eq!(ungrouped(text), expected);
        }
    }

    #[test]
    fn thousandths_are_rounded_to_nearest_but_not_to_zero() {
        let shown = [0, 200, 980, 1020, 5499, 1_999_500].map(thousandths);
        assert_eq!(shown, ["0", "<1", "1", "1", "5", "2,000"]);
    }

    #[test]
    fn numbers_are_grouped() {
        let shown = [0, 999, 1000, -1_234_567].map(number);
        assert_eq!(shown, ["0", "999", "1,000", "-1,234,567"]);
    }

    #[test]
    fn sizes_round_up_into_the_next_unit() {
        let shown = [1023, 1536, 10_239, (1 << 20) - 1, u64::MAX].map(bytes);
        let expected = ["1023 B", "1.50 KiB", "10.0 KiB", "1.00 MiB", "16.0 EiB"];
        assert_eq!(shown, expected);
    }

    #[test]
    fn durations_have_at_most_two_units() {
        let shown = [0, 250, 59_999, 200_000, 3_600_000, 90_061_000].map(duration);
        let expected = ["0 s", "250 ms", "59 s", "3 min 20 s", "1 h", "1 d 1 h"];
        assert_eq!(shown, expected);
    }

    #[test]
    fn any_timestamp_can_be_shown() {
        assert_eq!(time(1500), "1970-01-01 00:00:01.500 UTC");
        assert_eq!(time(i64::MAX), i64::MAX.to_string());
    }

    #[test]
    fn hidden_characters_become_escapes() {
        assert_eq!(visible("a\u{202e}b\0\n", &[]), r"a\u{202e}b\u{0}\n");
        assert_eq!(visible("Käse\n👩‍💻", &['\n']), "Käse\n👩‍💻");
    }

    #[test]
    fn a_shell_reads_back_every_argument() {
        for word in ["", "a b", "it's", "$(id)`id`", "a\n1'\\", "ä\u{202e}", "*"] {
            let script = format!("printf %s {}", quote(word));
            let mut bash = std::process::Command::new("bash");
            let output = bash.args(["-c", &script]).output().unwrap();
            assert_eq!(output.stdout, word.as_bytes(), "{script}");
        }
    }

    #[test]
    fn values_that_start_with_a_dash_are_not_options() {
        let delete = |name| Command::new("topic delete").arg(name).flag("--yes");
        assert_eq!(delete("a").to_string(), "logctl topic delete a --yes");
        assert_eq!(
            delete("-a").to_string(),
            "logctl topic delete --yes -- '-a'"
        );
        let tail = Command::new("consume").option("--offset", -5);
        assert_eq!(tail.to_string(), "logctl consume --offset='-5'");
    }
}
