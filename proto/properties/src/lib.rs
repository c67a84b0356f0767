//! The syntax of Kafka's configuration files: Java properties, and the JAAS entries in and beside them.
//!
//! Values may be passwords, so no error and no `Debug` output here contains one.

pub mod jaas;
#[cfg(feature = "units")]
pub mod units;

use java_properties::{LineContent, PropertiesIter};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Leaves room for a bundle of certificates written inline.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// A line that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct SyntaxError {
    pub line: usize,
    pub problem: &'static str,
}

/// One `name=value` of a properties file.
pub struct Entry {
    pub line: usize,
    pub name: String,
    /// Without surrounding white space, which Kafka removes too.
    pub value: String,
}

/// Reads a text file in UTF-8, UTF-16 with a byte order mark, or else Latin-1.
///
/// # Errors
/// If the file cannot be read, or is larger than 4 MiB.
pub fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(FILE_BYTES_MAX + 1);
    if file.read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("the file is larger than 4 MiB"));
    }
    Ok(decode(&bytes))
}

fn decode(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = rest.as_chunks().0.iter().map(|pair| unit(*pair));
        String::from_utf16_lossy(&units.collect::<Vec<_>>())
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => match str::from_utf8(rest) {
            Ok(text) => text.to_owned(),
            Err(_) => rest.iter().copied().map(char::from).collect(),
        },
    }
}

/// Parses a properties file. The entries are in the file's order, and a name may repeat.
///
/// # Errors
/// A malformed Unicode escape.
pub fn parse(text: &str) -> Result<Vec<Entry>, SyntaxError> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Concatenated files have byte order marks in the middle.
    let text = text.replace('\u{feff}', "");
    let lines: Vec<&str> = text.lines().collect();
    let is_comment = |line: usize| {
        let text = lines.get(line.saturating_sub(1));
        text.is_some_and(|text| text.trim_start().starts_with(['#', '!']))
    };
    // The byte order mark selects UTF-8. The empty line ends a continuation at the end of the file.
    let input = format!("\u{feff}{text}\n\n");
    let mut entries = Vec::new();
    for parsed in PropertiesIter::new(input.as_bytes()) {
        match parsed.map(|line| (line.line_number(), line.consume_content())) {
            Ok((line, LineContent::KVPair(name, value))) => entries.push(Entry {
                line,
                name: name.trim().to_owned(),
                value: value.trim().to_owned(),
            }),
            Ok((_, LineContent::Comment(_))) => {}
            // Unlike Java, the library also interprets escapes in comments.
            Err(error) if error.line_number().is_some_and(is_comment) => {}
            Err(error) => {
                return Err(SyntaxError {
                    line: error.line_number().unwrap_or(1),
                    problem: "invalid \\uXXXX escape; write a backslash as \\\\",
                });
            }
        }
    }
    Ok(entries)
}

/// Interprets the escapes and continuation lines in one value. Other line breaks are kept.
///
/// # Errors
/// A malformed Unicode escape.
pub fn parse_value(text: &str) -> Result<String, SyntaxError> {
    let mut property = "name=".to_owned();
    for line in text.lines() {
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        property.push_str(line);
        property.push_str(if backslashes % 2 == 1 { "\n" } else { "\\n" });
    }
    let entry = parse(&property)?.into_iter().next();
    Ok(entry.map(|entry| entry.value).unwrap_or_default())
}

/// Whether a name looks like a Kafka property. Other names are often the rest of a value whose continuation
/// backslash is missing, such as a line of a private key, and must not be shown.
pub fn is_property_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let is_one_word = ["listeners", "acks", "retries"].contains(&name);
    is_one_word || (name.contains('.') && name.chars().all(allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(bytes: &[u8]) -> Vec<String> {
        let entries = parse(&decode(bytes)).unwrap().into_iter();
        entries.map(|e| format!("{}={}", e.name, e.value)).collect()
    }

    #[test]
    fn the_same_file_in_other_encodings_and_layouts_means_the_same() {
        let plain = "a.b=é\nc.d=1,2\n";
        let utf16 = "\u{feff}a.b=é\r\nc.d=1,2".encode_utf16();
        for variant in [
            plain.as_bytes(),
            "\u{feff}a.b=é\r\nc.d=1,2\r\n".as_bytes(),
            b"a.b=\xe9\rc.d=1,2",
            b"  a.b :\t\\u00e9  \n\n! note\nc.d 1,\\\r\n     2\\",
            "# C:\\users\\kafka\\\na.b = é\n\u{feff}c.d=1,2".as_bytes(),
            &utf16.flat_map(u16::to_le_bytes).collect::<Vec<u8>>(),
        ] {
            assert_eq!(pairs(variant), ["a.b=é", "c.d=1,2"], "{variant:?}");
        }
    }

    #[test]
    fn a_malformed_escape_is_reported_by_its_line() {
        let error = parse("a=1\r\nlog.dirs=C:\\users").err().unwrap();
        assert_eq!(error.line, 2);
    }

    #[test]
    fn a_single_value_keeps_its_line_breaks() {
        assert_eq!(parse_value("a \\\n  b\n#c\\\\d\n").unwrap(), "a b\n#c\\d");
        assert_eq!(parse_value("=x").unwrap(), "=x");
        assert_eq!(parse_value("").unwrap(), "");
    }
}
