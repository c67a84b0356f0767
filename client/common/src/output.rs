//! Output: data to stdout as a table or as JSON, everything else to stderr.
//!
//! Tables have uppercase headers, no borders, and `-` for absent values. Control characters in
//! names are escaped. JSON has snake_case names and raw numbers, and its fields are never removed.
//! Scripts read piped tables by position, so a released column is never moved or hidden, and a new
//! one goes at the end.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, ColumnConstraint, Width};
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::terminal;

/// Tables fit this width, unless names are long: those are never cut.
const TABLE_WIDTH: u16 = 100;

/// Final columns that hold sentences, and the width that they get at least.
const PROSE_HEADERS: [&str; 4] = ["DETAIL", "NOTE", "REASON", "STATUS"];
const PROSE_WIDTH_MIN: u16 = 24;

/// Set once, from the command line.
pub static LAYOUT: OnceLock<Layout> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// The main columns, with one line per row.
    Pipe,
    /// The main columns, with sentences wrapped.
    Terminal,
    /// All columns, with one line per row.
    Wide,
}

/// How data is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Table,
    Json,
}

/// A command's result, which can be printed as a table or as JSON.
pub trait Printable: Serialize {
    fn table(&self) -> String;

    /// A word that marks a problem. On a terminal, cells that consist of this word are red.
    fn highlighted_word(&self) -> Option<&'static str> {
        None
    }
}

/// Whether to use colours on this stream: only on a terminal, and not with `NO_COLOR`
/// (no-color.org).
pub fn has_colours(stream: &impl IsTerminal) -> bool {
    let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    stream.is_terminal() && !unwanted && !is_dumb
}

fn red(text: &str) -> String {
    format!("\u{1b}[1;31m{text}\u{1b}[0m")
}

/// Colours the cells that equal `word`. Cells are separated by two spaces, and none begins or ends
/// with a space.
fn highlight(table: &str, word: &str) -> String {
    table.replace(&format!("  {word}  "), &format!("  {}  ", red(word)))
}

/// Prints data to stdout and messages to stderr.
#[derive(Clone, Copy, Debug)]
pub struct OutputWriter {
    pub format: Format,
    pub quiet: bool,
}

impl OutputWriter {
    /// Prints a result to stdout, in the selected format.
    pub fn show(self, value: &impl Printable) -> Result<(), Failure> {
        let text = match self.format {
            Format::Table => match value
                .highlighted_word()
                .filter(|_| has_colours(&io::stdout()))
            {
                Some(word) => highlight(&value.table(), word),
                None => value.table(),
            },
            Format::Json => json(value)? + "\n",
        };
        self.data(text.as_bytes())
    }

    /// The result of a command that has no table: printed only with `-o json`.
    pub fn show_json(self, result: &impl Serialize) -> Result<(), Failure> {
        match self.format {
            Format::Table => Ok(()),
            Format::Json => self.data((json(result)? + "\n").as_bytes()),
        }
    }

    /// A warning on stderr, unless `--quiet` was given.
    pub fn warn(self, text: &str) {
        if !self.quiet {
            print_to_stderr("warning: ", text);
        }
    }

    /// Writes raw bytes to stdout.
    pub fn data(self, bytes: &[u8]) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
        written.map_err(|error| Failure::io("cannot write to stdout", &error))
    }

    /// Prints a note to stderr, unless `--quiet` was given.
    pub fn note(self, text: &str) {
        if !self.quiet {
            print_to_stderr("", text);
        }
    }

    /// Prints an error, and returns its exit status.
    pub fn fail(self, failure: &Failure) -> Exit {
        if let Failure::Reported { message, hint, .. } = failure {
            let error = match has_colours(&io::stderr()) {
                true => red("error:"),
                false => "error:".to_owned(),
            };
            print_to_stderr(&format!("{error} "), message);
            if let Some(hint) = hint {
                print_to_stderr("  hint: ", hint);
            }
        }
        failure.exit()
    }

    /// Whether progress should be shown on stderr.
    pub fn shows_progress(self) -> bool {
        !self.quiet && io::stderr().is_terminal()
    }
}

/// Prints to stderr, and ignores write errors. `prefix` may contain colours. `text` is escaped,
/// because it may contain untrusted names.
fn print_to_stderr(prefix: &str, text: &str) {
    let lines: Vec<String> = text.split('\n').map(escaped).collect();
    writeln!(io::stderr(), "{prefix}{}", lines.join("\n")).ok();
}

/// A JSON object with these fields of a gRPC message, under their own names.
#[macro_export]
macro_rules! json_fields {
    ($message:expr; $($field:ident),+) => {
        serde_json::json!({ $((stringify!($field)): $message.$field),+ })
    };
}
pub use json_fields;

/// Serializes a value as indented JSON.
pub fn json(value: &impl Serialize) -> Result<String, Failure> {
    let json = serde_json::to_string_pretty(value)
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot write JSON: {error}")))?;
    // serde_json leaves DEL and the C1 controls as they are, and terminals act on them.
    if !json.contains(|c| matches!(c, '\u{7f}'..='\u{9f}')) {
        return Ok(json);
    }
    let mut escaped = Vec::new();
    terminal::escape_json(&json, &mut escaped);
    Ok(String::from_utf8_lossy(&escaped).into_owned())
}

/// A table under construction. A header that begins with `>` has a right-aligned column.
#[derive(Debug)]
pub struct Table {
    headers: Vec<&'static str>,
    wide_only: &'static [&'static str],
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(headers: &[&'static str]) -> Table {
        Table {
            headers: headers.to_vec(),
            wide_only: &[],
            rows: Vec::new(),
        }
    }

    /// Shows these columns only with `-o wide`.
    pub fn wide_only(self, wide_only: &'static [&'static str]) -> Table {
        Table { wide_only, ..self }
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let cells = cells.into_iter().map(|cell| cell_text(&cell));
        self.rows.push(cells.collect());
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn render(self) -> String {
        self.render_as(LAYOUT.get().copied().unwrap_or(Layout::Pipe))
    }

    fn render_as(self, layout: Layout) -> String {
        let mut table = comfy_table::Table::new();
        table.load_style(NOTHING);
        table.set_header(self.headers.iter().map(|name| name.trim_start_matches('>')));
        table.add_rows(self.rows);
        let widths = table.column_max_content_widths();
        let mut remaining = TABLE_WIDTH;
        for (column, header) in table.column_iter_mut().zip(&self.headers) {
            column.set_padding((0, 2));
            if header.starts_with('>') {
                column.set_cell_alignment(CellAlignment::Right);
            }
            if layout != Layout::Wide && self.wide_only.contains(&header.trim_start_matches('>')) {
                column.set_constraint(ColumnConstraint::Hidden);
                continue;
            }
            if layout == Layout::Terminal && PROSE_HEADERS.contains(header) {
                let width = Width::Fixed(remaining.max(PROSE_WIDTH_MIN) + 2);
                column.set_constraint(ColumnConstraint::UpperBoundary(width));
            }
            remaining = remaining.saturating_sub(widths[column.index].saturating_add(2));
        }
        let lines = table.lines();
        lines
            .map(|line| line.trim_end().to_owned() + "\n")
            .collect()
    }
}

/// Names may contain anything: characters that would control the terminal are escaped.
fn cell_text(text: &str) -> String {
    match text {
        "" => "-".to_owned(),
        text => escaped(text),
    }
}

/// The text with its control characters, including line breaks, as escapes.
pub fn escaped(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        match c.is_control() {
            true => plain.extend(c.escape_default()),
            false => plain.push(c),
        }
    }
    plain
}

/// The value, or `-` if there is none.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// `1 record`, `2 records`.
pub fn count(number: u64, noun: &str) -> String {
    match number {
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    }
}

/// `[1, 2, 3]` as `1,2,3`.
pub fn joined(numbers: &[i32]) -> String {
    let texts: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    texts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_headers_and_no_boxes() {
        let mut table = Table::new(&["TOPIC", ">PARTITIONS", "NOTE"]);
        table.row(["orders".into(), "3".into(), String::new()]);
        table.row(["a-much-longer-name".into(), "12".into(), "a b".into()]);
        let expected = "\
TOPIC               PARTITIONS  NOTE
orders                       3  -
a-much-longer-name          12  a b
";
        assert_eq!(table.render(), expected);
    }

    #[test]
    fn a_table_without_rows_still_says_what_it_would_hold() {
        let table = Table::new(&["GROUP", "STATE"]);
        assert!(table.is_empty());
        assert_eq!(table.render(), "GROUP  STATE\n");
    }

    #[test]
    fn a_name_cannot_control_the_terminal() {
        assert_eq!(cell_text("\u{1b}[2Jx\ny"), "\\u{1b}[2Jx\\ny");
    }

    #[test]
    fn only_terminals_wrap_and_only_wide_tables_have_all_columns() {
        let render = |layout| {
            let mut table = Table::new(&["CHECK", ">AGE", "DETAIL"]).wide_only(&["AGE"]);
            table.row(["disks".into(), "7".into(), "full ".repeat(100)]);
            table.render_as(layout)
        };
        let [pipe, terminal, wide] = [Layout::Pipe, Layout::Terminal, Layout::Wide].map(render);
        assert!(pipe.starts_with("CHECK  DETAIL\n") && wide.starts_with("CHECK  AGE  DETAIL\n"));
        assert_eq!((pipe.lines().count(), wide.lines().count()), (2, 2));
        assert!(terminal.lines().all(|line| line.len() <= 100), "{terminal}");
        assert_eq!(terminal.matches("full").count(), 100);
    }

    #[test]
    fn only_a_whole_cell_is_highlighted() {
        let table = "CHECK  STATE  DETAIL\nbad-t  bad    too bad\n";
        let red = "CHECK  STATE  DETAIL\nbad-t  \u{1b}[1;31mbad\u{1b}[0m    too bad\n";
        assert_eq!(highlight(table, "bad"), red);
    }

    #[test]
    fn numbers_and_nouns_agree() {
        assert_eq!(count(1, "record"), "1 record");
        assert_eq!(count(0, "record"), "0 records");
        assert_eq!(joined(&[1, 2]), "1,2");
        assert_eq!(or_dash(None::<i32>), "-");
    }
}
