//! Formats records as CSV rows for spreadsheets. Pure.
//!
//! Stored data is never interpreted as a formula: a cell that begins with one of
//! [`FORMULA_PREFIXES`] gets a leading apostrophe. To read keys, values or headers back, remove one
//! leading apostrophe. Null is an empty cell.

use std::io;

use logctl_common::terminal;
use logd_client_core::ConsumedRecord;
use logd_client_tools::inspect::times;

use super::format::headers;

const COLUMNS: [&str; 7] = [
    "topic",
    "partition",
    "offset",
    "timestamp",
    "key",
    "value",
    "headers",
];

/// A spreadsheet may evaluate a cell that begins with one of these. The apostrophe is included so
/// that removing one is always correct.
const FORMULA_PREFIXES: &[u8] = b"=+-@\t\r\n'";

/// Appends the names of the columns.
pub fn write_columns(to: &mut Vec<u8>) -> io::Result<()> {
    row(COLUMNS.map(|name| name.as_bytes().to_vec()), to)
}

/// Appends a record as one row.
pub fn write(record: &ConsumedRecord, is_terminal: bool, to: &mut Vec<u8>) -> io::Result<()> {
    let mut joined = Vec::new();
    headers(record, false, &mut joined);
    let stored = |bytes: &[u8]| match is_terminal {
        true => {
            let mut shown = Vec::new();
            terminal::escape(bytes, &mut shown);
            escape_formula(&shown)
        }
        false => escape_formula(bytes),
    };
    let cells = [
        record.topic.as_bytes().to_vec(),
        record.partition.to_string().into_bytes(),
        record.offset.to_string().into_bytes(),
        times::utc(record.timestamp)
            .unwrap_or_default()
            .into_bytes(),
        stored(record.key.as_deref().unwrap_or_default()),
        stored(record.value.as_deref().unwrap_or_default()),
        stored(&joined),
    ];
    row(cells, to)
}

fn row(cells: [Vec<u8>; COLUMNS.len()], to: &mut Vec<u8>) -> io::Result<()> {
    let mut writer = csv::WriterBuilder::new().from_writer(to);
    writer.write_record(cells)?;
    writer.flush()
}

fn escape_formula(bytes: &[u8]) -> Vec<u8> {
    match bytes
        .first()
        .is_some_and(|first| FORMULA_PREFIXES.contains(first))
    {
        true => [b"'", bytes].concat(),
        false => bytes.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn record(value: &'static [u8]) -> ConsumedRecord {
        ConsumedRecord {
            topic: "orders".into(),
            partition: 2,
            offset: 41,
            timestamp: 1_700_000_000_123,
            key: None,
            value: Some(Bytes::from_static(value)),
            headers: vec![("a".into(), Some(Bytes::from_static(b"1")))],
        }
    }

    #[test]
    fn a_row_has_everything_and_is_quoted_where_it_must_be() {
        let mut text = Vec::new();
        write_columns(&mut text).unwrap();
        write(&record(b"1,\"Ann\"\nx"), false, &mut text).unwrap();
        let expected = "topic,partition,offset,timestamp,key,value,headers\n\
                        orders,2,41,2023-11-14T22:13:20.123Z,,\"1,\"\"Ann\"\"\nx\",a=1\n";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }

    #[test]
    fn no_value_is_a_formula_and_all_are_read_back() {
        let values: [&[u8]; 11] = [
            b"=1+1",
            b"+1",
            b"-1",
            b"@SUM(A1)",
            b"\t=1",
            b"\r=1",
            b"'=1",
            b"''",
            b"1-1",
            b"",
            b"K\xe4se",
        ];
        for value in values {
            let mut text = Vec::new();
            write(&record(value), false, &mut text).unwrap();
            let mut reader = csv::ReaderBuilder::new()
                .has_headers(false)
                .from_reader(&text[..]);
            let row = reader.byte_records().next().unwrap().unwrap();
            let cell = &row[5];
            assert!(
                !b"=+-@\t\r".contains(cell.first().unwrap_or(&0)),
                "{cell:?}"
            );
            assert_eq!(cell.strip_prefix(b"'").unwrap_or(cell), value);
        }
    }
}
