//! The syntax of Kafka's configuration files: Java properties, and the JAAS entries in and beside them.
//!
//! Values may be passwords, so no error and no `Debug` output here contains one.

pub mod jaas;
#[cfg(feature = "units")]
pub mod units;

use java_properties::{LineContent, PropertiesIter};

/// What a file in another encoding decodes to.
const UNDECODED: [char; 2] = [char::REPLACEMENT_CHARACTER, '\0'];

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

/// Parses a properties file. The entries are in the file's order, and a name may repeat.
///
/// # Errors
/// A malformed Unicode escape, or a character outside comments that could not be decoded.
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
            Ok((line, LineContent::KVPair(name, value)))
                if name.contains(UNDECODED) || value.contains(UNDECODED) =>
            {
                let problem = "it is not UTF-8 text: save the file as UTF-8";
                return Err(SyntaxError { line, problem });
            }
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

    #[test]
    fn the_same_file_in_other_layouts_means_the_same() {
        for variant in [
            "a.b=é\nc.d=1,2\n",
            "# K\u{fffd}se\r\na.b=é\r\nc.d=1,2\r\n",
            "a.b=é\rc.d=1,2",
            "  a.b :\t\\u00e9  \n\n! note\nc.d 1,\\\r\n     2\\",
            "# C:\\users\\kafka\\\na.b = é\n\u{feff}c.d=1,2",
        ] {
            let entries = parse(variant).unwrap().into_iter();
            let pairs = Vec::from_iter(entries.map(|e| format!("{}={}", e.name, e.value)));
            assert_eq!(pairs, ["a.b=é", "c.d=1,2"], "{variant:?}");
        }
    }

    #[test]
    fn what_could_not_be_decoded_is_refused_outside_comments() {
        for text in ["a.b=1\nc.d=K\u{fffd}se", "a.b=1\nc\0.\0d\0=\0"] {
            let error = parse(text).err().unwrap().to_string();
            assert!(error.starts_with("line 2: it is not UTF-8"), "{error}");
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
