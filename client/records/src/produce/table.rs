//! Tells the data rows of a table from its header and from what spreadsheets write around them. Pure.

use crate::csv_quotes::SEPARATORS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowKind {
    /// Excel's `sep=,`, or an empty row above the header.
    Preamble,
    Header,
    /// The row below an empty first row, which may have been a header without names.
    HeaderOrData,
    /// A blank line, which is no row of a table with several columns.
    Blank,
    /// Data, with the reason why the user may not expect it to be stored.
    Data(Option<&'static str>),
}

const MAY_BE_HEADER: &str = "was produced as a record; if it holds column names, use --skip-header";
const EMPTY: &str = "is an empty row";

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TableFormat {
    pub csv: bool,
    pub has_header: bool,
    pub has_key_column: bool,
    /// Nothing but the header is skipped.
    pub exact: bool,
}

#[derive(Debug)]
pub(super) struct RowClassifier {
    format: TableFormat,
    before_first_line: bool,
    before_first_row: bool,
    /// If the first line is an empty row, whether it has several columns.
    empty_first_line: Option<bool>,
    /// Whether all rows so far have several columns. `None` before the first row.
    has_several_columns: Option<bool>,
}

impl RowClassifier {
    pub(super) fn new(format: TableFormat) -> Self {
        Self {
            format,
            before_first_line: true,
            before_first_row: format.csv || format.has_header,
            empty_first_line: None,
            has_several_columns: None,
        }
    }

    /// Counts a row that could not be read, so that the next one is not taken for the header.
    pub(super) fn skip_unreadable(&mut self) {
        self.before_first_row = false;
    }

    pub(super) fn classify(&mut self, row: &[u8]) -> RowKind {
        let TableFormat {
            csv,
            exact,
            has_key_column,
            ..
        } = self.format;
        let is_first_line = std::mem::take(&mut self.before_first_line);
        if csv
            && !exact
            && is_blank(row)
            && (has_key_column || self.has_several_columns == Some(true))
        {
            return RowKind::Blank;
        }
        let kind = match self.before_first_row {
            true => self.classify_first(row, is_first_line),
            false => RowKind::Data((csv && is_empty(row)).then_some(EMPTY)),
        };
        self.before_first_row = kind == RowKind::Preamble;
        if csv && !self.before_first_row && !is_blank(row) {
            *self.has_several_columns.get_or_insert(true) &= has_separator(row);
        }
        kind
    }

    fn classify_first(&mut self, row: &[u8], is_first_line: bool) -> RowKind {
        let TableFormat {
            csv,
            has_header,
            exact,
            ..
        } = self.format;
        if !exact && is_separator_line(row) {
            RowKind::Preamble
        } else if !has_header && is_empty(row) {
            RowKind::Data(Some(EMPTY))
        } else if !has_header {
            RowKind::Data(may_be_header(row).then_some(MAY_BE_HEADER))
        } else if !exact && csv && is_empty(row) && !row.contains(&b'"') {
            if is_first_line {
                self.empty_first_line = Some(has_separator(row));
            }
            RowKind::Preamble
        } else {
            match self.empty_first_line {
                // A blank line cannot be the header of several columns.
                Some(false) if has_separator(row) => RowKind::Header,
                Some(_) => RowKind::HeaderOrData,
                None => RowKind::Header,
            }
        }
    }
}

fn is_blank(row: &[u8]) -> bool {
    row.iter().all(|byte| b" \r".contains(byte))
}

fn is_separator_line(line: &[u8]) -> bool {
    let unquoted = line.strip_prefix(b"\"").unwrap_or(line);
    match unquoted.split_at_checked("sep=".len()) {
        Some((name, [separator, rest @ ..])) => {
            name.eq_ignore_ascii_case(b"sep=")
                && !separator.is_ascii_alphanumeric()
                && is_empty(rest)
        }
        _ => false,
    }
}

fn is_empty(row: &[u8]) -> bool {
    row.iter().all(|byte| b",;\" \t\r".contains(byte))
}

/// Whether a separator stands outside of quotation marks.
fn has_separator(row: &[u8]) -> bool {
    let mut unquoted = row.split(|byte| *byte == b'"').step_by(2).flatten();
    unquoted.any(|byte| SEPARATORS.contains(byte))
}

/// Column names rarely start with a digit.
fn may_be_header(row: &[u8]) -> bool {
    let mut fields = row.split(|byte| SEPARATORS.contains(byte) || *byte == b'"');
    !fields.any(|field| field.trim_ascii().first().is_some_and(u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classifier(exact: bool) -> RowClassifier {
        RowClassifier::new(TableFormat {
            csv: true,
            has_header: true,
            exact,
            ..TableFormat::default()
        })
    }

    fn data_rows(text: &str, exact: bool) -> Vec<&str> {
        let mut rows = classifier(exact);
        let is_data = |row: &&str| matches!(rows.classify(row.as_bytes()), RowKind::Data(_));
        text.lines().filter(is_data).collect()
    }

    #[test]
    fn an_empty_first_row_that_may_be_the_header_is_ambiguous() {
        for (first, second) in [(",", "Ann,a;b;c"), (";", "name;city"), ("", "17")] {
            let mut rows = classifier(false);
            rows.classify(first.as_bytes());
            assert_eq!(rows.classify(second.as_bytes()), RowKind::HeaderOrData);
        }
    }

    #[test]
    fn a_header_without_names_is_a_header() {
        for (text, data) in [
            ("\"\"\nAnn", "Ann"),
            ("\"\",\"\"\nAnn,Rome", "Ann,Rome"),
            ("sep=a\nAnn", "Ann"),
            ("sep=;\n;\nid;name\n1;Ann", "1;Ann"),
            ("\ncity,2026\nRome,7", "Rome,7"),
        ] {
            assert_eq!(data_rows(text, false), [data], "{text:?}");
        }
        assert_eq!(data_rows(",\nAnn,Rome", true), ["Ann,Rome"]);
    }

    #[test]
    fn a_blank_line_is_a_row_only_of_a_single_column() {
        assert_eq!(data_rows("a,b\n\n1,2\n,\n\n", false), ["1,2", ","]);
        assert_eq!(data_rows("\"a,b\"\n\n1\n", false), ["", "1"]);
        assert_eq!(data_rows("a;b\n1\n\n", false), ["1", ""]);
        assert_eq!(data_rows("a,b\n\n", true), [""]);
    }
}
