//! Warnings about input text that is stored unchanged but may not be what the user intended. Pure.

use std::collections::BTreeMap;

use super::outcome::Origin;

const FOREIGN: &str =
    "is not UTF-8; if it is text from Windows, --encoding windows-1252 stores it as UTF-8";
const CR_AT_END: &str =
    "ends with a carriage return, which is stored, because no line feed follows it";
const CR_INSIDE: &str =
    "has carriage returns in it; `tr '\\r' '\\n'` makes lines of them, if an old Mac meant that";
const OPEN: &str =
    "leaves a quotation mark open; --csv stores rows whose cells have line ends whole";
const UNPAIRED: &str = "has an unpaired quotation mark inside a field, which is read as text";
const QUOTED_KEY: &str = "has a quoted key; use --csv to apply CSV quoting rules to keys";

/// The first record that caused each warning.
#[derive(Debug, Default)]
pub(super) struct Surprises(BTreeMap<&'static str, Origin>);

impl Surprises {
    /// Checks one line. Quotation marks matter only in CSV.
    pub(super) fn look_at_line(&mut self, line: &[u8], origin: &Origin, is_csv: bool) {
        let what = match line.strip_suffix(b"\r") {
            _ if !is_text(line) => return,
            _ if std::str::from_utf8(line).is_err() => FOREIGN,
            Some(_) => CR_AT_END,
            None if line.contains(&b'\r') => CR_INSIDE,
            None if is_csv && leaves_open(line) => OPEN,
            None => return,
        };
        self.add(what, origin);
    }

    /// Checks a whole file, whose line endings need no warning.
    pub(super) fn look_at_file(&mut self, file: &[u8], origin: &Origin) {
        if std::str::from_utf8(file).is_err() && is_text(file) {
            self.add(FOREIGN, origin);
        }
    }

    /// Checks a line of a `.csv` file that is split with `-K` but without `--csv`.
    pub(super) fn look_at_unparsed_key(&mut self, line: &[u8], origin: &Origin) {
        if line.starts_with(b"\"") {
            self.add(QUOTED_KEY, origin);
        }
    }

    pub(super) fn look_at_csv_quotes(&mut self, row: &[u8], origin: &Origin) {
        if leaves_open(row) {
            self.add(UNPAIRED, origin);
        }
    }

    pub(super) fn add(&mut self, what: &'static str, origin: &Origin) {
        self.0.entry(what).or_insert_with(|| origin.clone());
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .map(|(what, origin)| format!("{origin} {what}"))
    }
}

/// Binary data is recognized by control characters that text does not have.
fn is_text(bytes: &[u8]) -> bool {
    !bytes
        .iter()
        .any(|byte| *byte < b' ' && !b"\t\r\n".contains(byte))
}

fn leaves_open(line: &[u8]) -> bool {
    line.iter().filter(|byte| **byte == b'"').count() % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(line: &[u8], is_csv: bool) -> Vec<String> {
        let mut surprises = Surprises::default();
        surprises.look_at_line(line, &Origin::Line(3), is_csv);
        surprises.texts().collect()
    }

    #[test]
    fn text_surprises_and_data_does_not() {
        let texts: [(&[u8], &str); 4] = [
            (b"K\xE4se", FOREIGN),
            (b"a\r", CR_AT_END),
            (b"a\rb", CR_INSIDE),
            (b"1,\"a", OPEN),
        ];
        for (line, what) in texts {
            assert_eq!(seen(line, true), [format!("line 3 {what}")]);
        }
        for plain in [
            &b""[..],
            "Käse".as_bytes(),
            b"\x08\xE4\r",
            b"\"a\",\"b\"\"\"",
        ] {
            assert!(seen(plain, true).is_empty(), "{plain:?}");
        }
        assert!(seen(b"a 5\" pipe", false).is_empty());
    }
}
