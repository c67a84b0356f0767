//! Tells the data rows of a table from its header and from what spreadsheets write around them. Pure.

/// The separators that spreadsheets write.
const SEPARATORS: &[u8] = b",;\t";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowKind {
    /// Excel's `sep=,`, or an empty row above the header.
    Preamble,
    Header,
    /// A blank line, which is no row of a table with several columns.
    Blank,
    /// Data, with the reason why the user may not expect it to be stored.
    Data(Option<&'static str>),
}

const MAY_BE_HEADER: &str = "was produced as a record; if it holds column names, use --skip-header";
const AFTER_UNNAMED_HEADER: &str = "was produced as a record, because the empty row above it counts as the header; delete that row if this one holds the column names";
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
    /// The number of columns of an empty first line. By RFC 4180 it is the header, if the next row has as many.
    empty_row_columns: Option<usize>,
    /// Whether all rows so far have; `None` before the first.
    has_several_columns: Option<bool>,
}

impl RowClassifier {
    pub(super) fn new(format: TableFormat) -> Self {
        Self {
            format,
            before_first_line: true,
            before_first_row: format.csv || format.has_header,
            empty_row_columns: None,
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
            *self.has_several_columns.get_or_insert(true) &= separators(row).next().is_some();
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
        } else if !is_blank(row)
            && self
                .empty_row_columns
                .is_some_and(|count| has_columns(row, count))
        {
            RowKind::Data(Some(AFTER_UNNAMED_HEADER))
        } else if !exact && csv && is_empty(row) && !row.contains(&b'"') {
            if is_first_line {
                self.empty_row_columns = Some(separators(row).count() + 1);
            }
            RowKind::Preamble
        } else {
            RowKind::Header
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

/// The possible separators outside of quotation marks.
fn separators(row: &[u8]) -> impl Iterator<Item = u8> {
    let unquoted = row.split(|byte| *byte == b'"').step_by(2).flatten();
    unquoted
        .copied()
        .filter(|byte| SEPARATORS.contains(byte) || *byte == b'|')
}

fn has_columns(row: &[u8], count: usize) -> bool {
    let columns = |separator: &u8| 1 + separators(row).filter(|byte| byte == separator).count();
    match count {
        1 => separators(row).next().is_none(),
        _ => SEPARATORS.iter().map(columns).any(|found| found == count),
    }
}

/// Column names rarely start with a digit.
fn may_be_header(row: &[u8]) -> bool {
    let mut fields = row.split(|byte| SEPARATORS.contains(byte) || *byte == b'"');
    !fields.any(|field| field.trim_ascii().first().is_some_and(u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data_rows(text: &str, exact: bool) -> Vec<&str> {
        let mut rows = RowClassifier::new(TableFormat {
            csv: true,
            has_header: true,
            exact,
            ..TableFormat::default()
        });
        let is_data = |row: &&str| matches!(rows.classify(row.as_bytes()), RowKind::Data(_));
        text.lines().filter(is_data).collect()
    }

    #[test]
    fn a_header_without_names_is_a_header() {
        for (text, data) in [
            ("\"\"\nAnn", "Ann"),
            ("\"\",\"\"\nAnn,Rome", "Ann,Rome"),
            (",\nAnn,a;b;c", "Ann,a;b;c"),
            ("\n17", "17"),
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
