//! Bytes that users stored, as a terminal may show them. Pure.
//!
//! Promise: nothing but text, tabs and line ends comes through. A record must not clear the
//! screen, hide what stands before it, or type for whoever reads it.

use std::io::Write;

/// Appends bytes; control characters and what is not UTF-8 as escapes.
pub fn escape(bytes: &[u8], to: &mut Vec<u8>) {
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            // A vector takes everything.
            match c.is_control() && !matches!(c, '\n' | '\t') {
                true => write!(to, "{}", c.escape_default()).ok(),
                false => write!(to, "{c}").ok(),
            };
        }
        for byte in chunk.invalid() {
            write!(to, "\\x{byte:02x}").ok();
        }
    }
}

/// Appends a JSON text. Its writer escapes the control characters of ASCII but for DEL, and none
/// beyond.
pub fn escape_json(json: &str, to: &mut Vec<u8>) {
    for c in json.chars() {
        match matches!(c, '\u{7f}'..='\u{9f}') {
            true => write!(to, "\\u{:04x}", u32::from(c)).ok(),
            false => write!(to, "{c}").ok(),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_controls_the_terminal() {
        let mut text = Vec::new();
        escape("\u{1b}[2Jä\t1\r\n\u{9b}31m\0".as_bytes(), &mut text);
        escape(b"\x9b2J\xff", &mut text);
        let text = String::from_utf8(text).unwrap();
        assert_eq!(text, "\\u{1b}[2Jä\t1\\r\n\\u{9b}31m\\u{0}\\x9b2J\\xff");
    }

    #[test]
    fn json_stays_json() {
        let value = "\u{1b}\u{7f}\u{9b}ä\n";
        let (json, mut text) = (serde_json::to_string(value).unwrap(), Vec::new());
        escape_json(&json, &mut text);
        assert!(!text.iter().any(|byte| *byte < b' ' || *byte == 0x7f));
        assert!(!String::from_utf8(text.clone()).unwrap().contains('\u{9b}'));
        assert_eq!(serde_json::from_slice::<String>(&text).unwrap(), value);
    }
}
