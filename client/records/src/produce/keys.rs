//! Splits a line or a CSV row into key and value. Pure.

use bytes::Bytes;

/// Field separators that spreadsheets write.
const SEPARATORS: &[u8] = b",;\t";

/// Why the key of a line is probably not the intended one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyProblem {
    NoDelimiter,
    OtherSeparator,
}

impl KeyProblem {
    /// The reason to refuse the line.
    pub(super) fn describe(self) -> &'static str {
        match self {
            KeyProblem::NoDelimiter => {
                "it has no key delimiter (-K); --no-require-key stores it without a key"
            }
            KeyProblem::OtherSeparator => {
                "its key has an unquoted comma, semicolon or tab; if -K is the file's separator, pass --no-require-key"
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct SplitLine {
    pub key: Option<Bytes>,
    pub value: Bytes,
    pub problem: Option<KeyProblem>,
}

/// Splits at the first delimiter. With `csv`, delimiters in quoted fields do not count and a quoted key is unquoted.
/// The value keeps its exact bytes, which a CSV parser would not preserve.
pub(super) fn split(line: Bytes, delimiter: &[u8], csv: bool) -> SplitLine {
    let (mut in_quotes, mut quote_may_open) = (false, csv);
    let mut problem = None;
    for (at, byte) in line.iter().enumerate() {
        if in_quotes {
            // A doubled quote closes the field and reopens it.
            in_quotes = *byte != b'"';
        } else if line[at..].starts_with(delimiter) {
            let key = line.slice(..at);
            let is_one_field = csv && problem.is_none();
            return SplitLine {
                key: Some(if is_one_field { unquote(key) } else { key }),
                value: line.slice(at + delimiter.len()..),
                problem,
            };
        } else if quote_may_open && *byte == b'"' {
            in_quotes = true;
        } else if csv && SEPARATORS.contains(byte) {
            quote_may_open = true;
            problem = Some(KeyProblem::OtherSeparator);
        } else {
            quote_may_open &= *byte == b' ';
        }
    }
    SplitLine {
        key: None,
        value: line,
        problem: Some(KeyProblem::NoDelimiter),
    }
}

fn unquote(field: Bytes) -> Bytes {
    let [b'"', inner @ .., b'"'] = field.trim_ascii() else {
        return field;
    };
    let mut bytes = inner.iter().copied().peekable();
    let mut unquoted = Vec::with_capacity(inner.len());
    while let Some(byte) = bytes.next() {
        unquoted.push(byte);
        if byte == b'"' {
            bytes.next_if_eq(&b'"');
        }
    }
    unquoted.into()
}

#[cfg(test)]
mod tests {
    use super::KeyProblem::{NoDelimiter, OtherSeparator};
    use super::*;

    #[test]
    fn csv_keys_follow_quoting_rules() {
        for (line, key, value, problem) in [
            (r#""Lee, Ann",Berlin"#, Some("Lee, Ann"), "Berlin", None),
            (r#""Bob","a,b",c"#, Some("Bob"), r#""a,b",c"#, None),
            (r#""5"", x;",1"#, Some(r#"5", x;"#), "1", None),
            (r#"5" pipe,3" nut"#, Some(r#"5" pipe"#), r#"3" nut"#, None),
            (r#""",x"#, Some(""), "x", None),
            ("\"a\nb\",", Some("a\nb"), "", None),
            ("1;Ann;12,50", Some("1;Ann;12"), "50", Some(OtherSeparator)),
            (r#"1;"a,b""#, None, r#"1;"a,b""#, Some(NoDelimiter)),
        ] {
            let split = split(line.into(), b",", true);
            let expected = (key.map(Bytes::from), Bytes::from(value), problem);
            assert_eq!((split.key, split.value, split.problem), expected, "{line}");
        }
    }

    #[test]
    fn quotes_and_separators_are_data_without_csv() {
        let split = split(r#""a;b,c",d"#.into(), b",", false);
        assert_eq!((split.key, split.problem), (Some(r#""a;b"#.into()), None));
    }
}
