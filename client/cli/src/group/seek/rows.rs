//! Parses offsets from CSV as tools and spreadsheets save it. Pure.
//!
//! No data row is skipped, no column is dropped and no number is guessed: a row that is invalid or ambiguous rejects the file.

use csv::{ReaderBuilder, StringRecord, Trim};

const COLUMNS: [&str; 3] = ["topic", "partition", "offset"];

/// The names of a group column, as [`CsvLine::name`] spells them.
const GROUP_COLUMNS: [&str; 4] = ["group", "groupid", "consumergroup", "consumergroupid"];

/// The other columns that cannot change what a row means.
const REMARK_COLUMNS: [&str; 8] = [
    "note",
    "notes",
    "comment",
    "comments",
    "remark",
    "remarks",
    "description",
    "lag",
];

#[derive(Debug)]
pub struct OffsetRow {
    pub line: usize,
    pub group: Option<String>,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// Where the fields of a row are.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ColumnLayout {
    group: Option<usize>,
    /// The indexes of [`COLUMNS`].
    columns: [usize; 3],
}

/// What Kafka's tools export for one group, and for several.
const ONE_GROUP: ColumnLayout = ColumnLayout {
    group: None,
    columns: [0, 1, 2],
};
const SEVERAL_GROUPS: ColumnLayout = ColumnLayout {
    group: Some(0),
    columns: [1, 2, 3],
};

impl ColumnLayout {
    fn has(self, column: usize) -> bool {
        self.group == Some(column) || self.columns.contains(&column)
    }
}

/// A line that is neither empty nor a comment.
struct CsvLine<'a> {
    number: usize,
    text: &'a str,
    fields: StringRecord,
}

pub fn parse(text: &str) -> Result<Vec<OffsetRow>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Topic names contain no separator, so a wrong separator yields no rows. The one that gets furthest has the
    // relevant error.
    let mut furthest = (0, String::new());
    for separator in *b",;\t" {
        match parse_with(&text, separator) {
            Ok(rows) => return Ok(rows),
            Err((line, why)) if line > furthest.0 => furthest = (line, why),
            Err(_) => {}
        }
    }
    Err(format!("line {}: {}", furthest.0, furthest.1))
}

/// An error has the line number and the reason.
fn parse_with(text: &str, separator: u8) -> Result<Vec<OffsetRow>, (usize, String)> {
    let lines = split_lines(text, separator)?;
    let header = lines
        .iter()
        .enumerate()
        .find_map(|(at, line)| Some((at, line.header_layout()?)));
    let headerless = &lines[..header.map_or(lines.len(), |(at, _)| at)];
    let exported = match headerless.iter().any(CsvLine::begins_with_group) {
        true => SEVERAL_GROUPS,
        false => ONE_GROUP,
    };
    let mut rows = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let row = match header {
            Some((header_at, _)) if at < header_at && line.is_title() => continue,
            Some((header_at, _)) if at < header_at => line.row(exported, None),
            Some((header_at, _)) if line.names().eq(lines[header_at].names()) => continue,
            Some((header_at, layout)) => line.row(layout, Some(&lines[header_at])),
            None => line.row(exported, None),
        };
        rows.push(row.map_err(|why| (line.number, format!("{:?}: {why}", line.text)))?);
    }
    Ok(rows)
}

fn split_lines(text: &str, separator: u8) -> Result<Vec<CsvLine<'_>>, (usize, String)> {
    let mut builder = ReaderBuilder::new();
    builder
        .has_headers(false)
        .flexible(true)
        .trim(Trim::All)
        .delimiter(separator);
    let mut reader = builder.from_reader(text.as_bytes());
    let (mut lines, mut fields) = (Vec::new(), StringRecord::new());
    let (mut start, mut next_number) = (0, 1);
    while reader
        .read_record(&mut fields)
        .map_err(|error| (next_number, error.to_string()))?
    {
        let end = reader.position().byte() as usize;
        let consumed = &text[start..end];
        let blank_lines = consumed.bytes().take_while(|byte| *byte == b'\n').count();
        let line = CsvLine {
            number: next_number + blank_lines,
            text: consumed.trim(),
            fields: fields.clone(),
        };
        (start, next_number) = (end, next_number + consumed.matches('\n').count());
        if line.text.contains('\n') && line.text.matches('"').count() % 2 == 1 {
            return Err((line.number, "a quotation mark is never closed".to_owned()));
        }
        if line.width() > 0 && !line.text.starts_with('#') && !line.text.starts_with("sep=") {
            lines.push(line);
        }
    }
    Ok(lines)
}

impl CsvLine<'_> {
    /// Also removes quotes that follow a space, which the CSV reader keeps.
    fn field(&self, column: usize) -> &str {
        self.fields
            .get(column)
            .unwrap_or_default()
            .trim_matches('"')
    }

    /// The number of fields without trailing empty ones.
    fn width(&self) -> usize {
        let trailing = self
            .fields
            .iter()
            .rev()
            .take_while(|field| field.is_empty());
        self.fields.len() - trailing.count()
    }

    /// A header's field, in lower case and without spaces, hyphens and the like.
    fn name(&self, column: usize) -> String {
        let letters = self.field(column).chars().filter(|c| c.is_alphanumeric());
        letters.flat_map(char::to_lowercase).collect()
    }

    fn names(&self) -> impl Iterator<Item = String> {
        (0..self.width()).map(|column| self.name(column))
    }

    /// `None` unless this line is a header.
    fn header_layout(&self) -> Option<ColumnLayout> {
        let find = |candidates: &[&str]| self.names().position(|name| candidates.contains(&&*name));
        let group = find(&GROUP_COLUMNS);
        let columns = match COLUMNS.map(|name| find(&[name])) {
            [Some(topic), Some(partition), Some(offset)] => [topic, partition, offset],
            [None, Some(1), Some(2)] if group != Some(0) => [0, 1, 2],
            _ => return None,
        };
        Some(ColumnLayout { group, columns })
    }

    /// Whether a headerless row starts with a group. `orders,0,1,200` does not: its offset has a
    /// thousands separator.
    fn begins_with_group(&self) -> bool {
        self.width() == 4 && integer(self.field(1)).is_none() && integer(self.field(2)).is_some()
    }

    /// Whether a line above the header is free text rather than data.
    fn is_title(&self) -> bool {
        self.text
            .split([',', ';', '\t'])
            .all(|field| integer(field.trim_matches([' ', '"'])).is_none())
    }

    /// Rejects a value in an unknown column, because it might name the row's group or change the
    /// meaning of its offset.
    fn check_other_columns(
        &self,
        layout: ColumnLayout,
        header: &CsvLine<'_>,
    ) -> Result<(), String> {
        let mut others =
            (0..self.width()).filter(|at| !layout.has(*at) && !self.field(*at).is_empty());
        let is_row_number =
            |at| at == 0 && header.name(0).is_empty() && integer(self.field(0)).is_some();
        match others.find(|at| !REMARK_COLUMNS.contains(&&*header.name(*at)) && !is_row_number(*at))
        {
            None => Ok(()),
            Some(at) => Err(format!(
                "column {}, {:?}, may change what the row means; delete it, or name it `note` if it does not",
                at + 1,
                header.field(at)
            )),
        }
    }

    fn row(&self, layout: ColumnLayout, header: Option<&CsvLine<'_>>) -> Result<OffsetRow, String> {
        let [topic, partition, offset] = layout.columns.map(|column| self.field(column));
        let group = layout.group.map(|column| self.field(column));
        let width = header.map_or(layout.columns[2] + 1, CsvLine::width);
        if self.width() > width || [topic, partition, offset].contains(&"") || group == Some("") {
            let group = group.map_or("", |_| "a group, ");
            return Err(format!(
                "expected {group}a topic, a partition and an offset, in plain digits"
            ));
        }
        if let Some(header) = header {
            self.check_other_columns(layout, header)?;
        }
        let invalid = |name, text| {
            format!(
                "{name} {text:?} is not an exact integer; write all its digits, without separators"
            )
        };
        let index = integer(partition).and_then(|index| i32::try_from(index).ok());
        Ok(OffsetRow {
            line: self.number,
            group: group.map(str::to_owned),
            topic: topic.to_owned(),
            partition: index.ok_or_else(|| invalid("partition", partition))?,
            offset: integer(offset).ok_or_else(|| invalid("offset", offset))?,
        })
    }
}

/// Parses `1200`, `1200.0` and `1.200E+03`. Rejects `15.000`, which may be 15 or 15000, and `1.23457E+11`, whose last
/// digits a spreadsheet has rounded away.
fn integer(text: &str) -> Option<i64> {
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent.parse::<usize>().ok()?)),
        None => (text, None),
    };
    let (whole, fraction) = mantissa.split_once(['.', ',']).unwrap_or((mantissa, ""));
    if exponent.is_none() && fraction.len() == 3 {
        return None;
    }
    let (shifted, rest) = fraction.split_at_checked(exponent.unwrap_or(0))?;
    let number = format!("{whole}{shifted}").parse().ok()?;
    rest.bytes().all(|digit| digit == b'0').then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_csv_forms_give_the_same_offsets() {
        for text in [
            "a;0;1200\nb;1;7\n",
            "a\t0\t1200\r\nb\t1\t7",
            "a,0,1200\rb,1,7\r",
            "a,0,1200,\n,,\n  \nb,1,7,\n,,\n",
            "a,0E+00,1.200E+03\nb,1.0,7.00\n",
            "sep=;\na;0;1200,0\nb;1;7\n",
            "\"a\", \"0\", \"1200\"\n# note\nb,1,7\n",
            "Report 2026,,\n,,\nTOPIC,Partition,Offset \na,0,1200\nb,1,7\n",
            "offset;note;partition;topic\n1200;\"x;\ny\";0;a\n7;;1;b\n",
            "a,0,1200\ntopic,partition,offset\nb,1,7\n",
            ",topic,partition,offset\n0,a,0,1200\n1,b,1,7\n",
        ] {
            let rows = parse(text).unwrap_or_else(|why| panic!("{text:?}: {why}"));
            let rows: Vec<_> = rows
                .iter()
                .map(|row| (&*row.topic, row.partition, row.offset))
                .collect();
            assert_eq!(rows, [("a", 0, 1200), ("b", 1, 7)], "{text:?}");
        }
    }

    #[test]
    fn ambiguous_rows_are_rejected_with_their_line() {
        for (text, line) in [
            ("a;0;1\n\nb;0;15.000", 3),
            ("a,0,1.23457E+11", 1),
            ("a,0,1.5", 1),
            ("a,0,1,200", 1),
            ("g,a,0,1\na,1,1", 2),
            ("group,topic,partition,offset\ng,a,0,1\n,a,1,1", 3),
            ("group,partition,offset\ng,0,1", 1),
            ("cluster;topic;partition;offset\neu;a;0;1", 2),
            ("topic,partition,offset,offset\na,0,1,2", 2),
            (",topic,partition,offset\naudit,a,0,1", 2),
            (
                "topic,partition,offset\na,0,1\ntopic,partition,offset,group\nb,0,1,g",
                3,
            ),
            ("topic,partition,offset,\na,0,1,200", 2),
            ("a,x,1\ntopic,partition,offset\nb,0,1", 1),
            ("topic,partition,offset,note\na,0,1,\"open\nb,0,1,x\n", 2),
        ] {
            let why = parse(text).unwrap_err();
            assert!(why.starts_with(&format!("line {line}:")), "{text:?}: {why}");
        }
    }
}
