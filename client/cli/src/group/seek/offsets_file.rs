//! Reads and writes offset files: CSV rows of `topic,partition,offset` or
//! `group,topic,partition,offset`, which Kafka's tools also use, and the JSON of `logctl group
//! describe`.
//!
//! Every exported file can be read back. One invalid line rejects the whole file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};

use logctl_common::failure::Failure;
use logctl_common::output::Printable;
use serde::{Deserialize, Serialize};

use super::rows;

/// Enough for several hundred thousand partitions.
const BYTES_MAX: u64 = 64 << 20;

const EXPECTED: &str = "expected lines `topic,partition,offset` or `group,topic,partition,offset`, or what `logctl group describe -o json` prints";

pub type Offsets = BTreeMap<(String, i32), i64>;

/// The fields that are needed from one group in the JSON of `group describe`.
#[derive(Debug, Serialize, Deserialize)]
struct GroupOffsets {
    group: String,
    partitions: Vec<PartitionOffset>,
}

#[derive(Debug, Serialize, Deserialize)]
struct PartitionOffset {
    topic: String,
    partition: i32,
    committed_offset: Option<i64>,
}

/// What `--export` prints.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct ExportedOffsets([GroupOffsets; 1]);

impl ExportedOffsets {
    pub fn new(group: &str, offsets: Offsets) -> ExportedOffsets {
        let offsets = offsets.into_iter();
        let partitions = offsets.map(|((topic, partition), offset)| PartitionOffset {
            topic,
            partition,
            committed_offset: Some(offset),
        });
        ExportedOffsets([GroupOffsets {
            group: group.to_owned(),
            partitions: partitions.collect(),
        }])
    }
}

impl Printable for ExportedOffsets {
    fn table(&self) -> String {
        let [group] = &self.0;
        let line = |at: &PartitionOffset| {
            let offset = at.committed_offset?;
            Some(format!("{},{},{offset}\n", at.topic, at.partition))
        };
        group.partitions.iter().filter_map(line).collect()
    }
}

/// The offsets in a file, or on stdin if it is called `-`. If it has several groups, those of `group`.
pub fn read(path: &str, group: &str) -> Result<Offsets, Failure> {
    let text = read_text(path);
    let text = text.map_err(|error| Failure::io(&format!("cannot read {path:?}"), &error))?;
    parse(&text, group).map_err(|why| Failure::usage(format!("{path:?}: {why}")).hint(EXPECTED))
}

fn read_text(path: &str) -> io::Result<String> {
    let source: Box<dyn Read> = match path {
        "-" => Box::new(io::stdin()),
        path => Box::new(File::open(path)?),
    };
    // Topic names and numbers are ASCII, and remarks may be in any encoding.
    Ok(logd_text::Text::read(source, BYTES_MAX)?.lossy())
}

fn parse(text: &str, group: &str) -> Result<Offsets, String> {
    let offsets = match text.trim_start().starts_with(['[', '{']) {
        true => from_json(text, group)?,
        false => from_lines(text, group)?,
    };
    match offsets.is_empty() {
        true => Err("there are no offsets in it".to_owned()),
        false => Ok(offsets),
    }
}

fn from_json(text: &str, group: &str) -> Result<Offsets, String> {
    let groups: Vec<GroupOffsets> =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    let mut groups = groups.into_iter();
    let found = match groups.len() {
        1 => groups.next(),
        _ => groups.find(|one| one.group == group),
    };
    let found = found.ok_or_else(|| format!("group {group:?} is not among its groups"))?;
    let mut offsets = Offsets::new();
    for at in found.partitions {
        let Some(offset) = at.committed_offset else {
            continue;
        };
        add(&mut offsets, at.topic, at.partition, offset)?;
    }
    Ok(offsets)
}

fn from_lines(text: &str, group: &str) -> Result<Offsets, String> {
    let mut rows = rows::parse(text)?;
    if let Some(named) = rows.iter().find_map(|row| row.group.clone()) {
        if let Some(row) = rows.iter().find(|row| row.group.is_none()) {
            return Err(format!(
                "line {}: other rows name a group, and this one does not",
                row.line
            ));
        }
        rows.retain(|row| row.group.as_deref() == Some(group));
        if rows.is_empty() {
            return Err(format!(
                "group {group:?} is not among its groups, such as {named:?}; to copy another group's offsets, keep \
                 only its rows and delete the group column"
            ));
        }
    }
    let mut offsets = Offsets::new();
    for row in rows {
        let added = add(&mut offsets, row.topic, row.partition, row.offset);
        added.map_err(|why| format!("line {}: {why}", row.line))?;
    }
    Ok(offsets)
}

fn add(offsets: &mut Offsets, topic: String, partition: i32, offset: i64) -> Result<(), String> {
    if topic.is_empty() || partition < 0 || offset < 0 {
        return Err(format!(
            "{topic:?}, {partition}, {offset}: a partition and an offset are 0 or more"
        ));
    }
    let name = format!("{topic:?}, partition {partition}");
    match offsets.insert((topic, partition), offset) {
        Some(other) if other != offset => Err(format!("{name} is listed with two offsets")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use logctl_common::output::json;

    fn offsets() -> Offsets {
        let at = |topic: &str, partition| (topic.to_owned(), partition);
        Offsets::from([(at("orders", 0), 42), (at("orders", 1), 7)])
    }

    #[test]
    fn what_was_exported_is_read_again() {
        let exported = ExportedOffsets::new("g", offsets());
        assert_eq!(exported.table(), "orders,0,42\norders,1,7\n");
        assert_eq!(parse(&exported.table(), "g"), Ok(offsets()));
        assert_eq!(parse(&json(&exported).unwrap(), "other"), Ok(offsets()));
    }

    #[test]
    fn files_of_other_tools_are_read() {
        let seen = |text| parse(text, "g");
        assert_eq!(seen("\"orders\",0,42\r\n\r\norders,1,7"), Ok(offsets()));
        let headed = "topic,partition,offset\norders, 0, 42\norders,1,7\n";
        assert_eq!(seen(headed), Ok(offsets()));
    }

    #[test]
    fn of_several_groups_one_is_taken() {
        let group = |name, offset: Option<i64>| {
            let at = serde_json::json!({"topic": "t", "partition": 0, "committed_offset": offset, "lag": 3});
            serde_json::json!({"group": name, "state": "Empty", "partitions": [at]})
        };
        let text = serde_json::json!([group("a", Some(1)), group("b", Some(2)), group("c", None)]);
        let seen = |name| parse(&text.to_string(), name);
        assert_eq!(seen("b"), Ok(Offsets::from([(("t".to_owned(), 0), 2)])));
        assert!(seen("c").unwrap_err().contains("no offsets"));
        assert!(seen("d").unwrap_err().contains("\"d\" is not among"));
    }

    #[test]
    fn only_the_named_groups_rows_count() {
        let rows = "g,orders,0,42\n\"a,b\",orders,0,90\naudit,refunds,0,90\ng,orders,1,7\n";
        for header in [
            "",
            "group,topic,partition,offset\n",
            "Consumer Group,TOPIC,Partition,Offset\n",
        ] {
            assert_eq!(
                parse(&format!("{header}{rows}"), "g"),
                Ok(offsets()),
                "{header}"
            );
        }
        let reordered =
            "topic;partition;offset;group.id\norders;0;42;g\norders;1;9;h\norders;1;7;g";
        assert_eq!(parse(reordered, "g"), Ok(offsets()));
    }

    #[test]
    fn one_invalid_line_rejects_the_file() {
        for (text, expected) in [
            ("", "no offsets"),
            ("orders,0,42\norders,1", "line 2: \"orders,1\""),
            ("orders,x,42", "line 1"),
            ("orders,0,-1", "0 or more"),
            ("audit,orders,0,42", "\"g\" is not among its groups"),
            (
                "orders,1,7\ngroup,topic,partition,offset\ng,orders,0,42",
                "line 1: other rows",
            ),
            ("orders,0,1\norders,0,2", "two offsets"),
            ("a\u{1b}[2J", "a\\u{1b}[2J"),
            ("{\"a\": 1}", "expected"),
            ("[", "EOF"),
        ] {
            let why = parse(text, "g").unwrap_err();
            assert!(why.contains(expected), "{text:?}: {why}");
        }
    }
}
