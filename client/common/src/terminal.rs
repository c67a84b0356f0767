//! Escapes user data for display on a terminal. Pure.
//!
//! Only text, tabs and newlines pass unchanged, so a record cannot clear the screen, hide earlier
//! output or inject input.

use std::io::Write;

/// Appends bytes, and escapes control characters and invalid UTF-8.
pub fn escape(bytes: &[u8], to: &mut Vec<u8>) {
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            // Writing to a `Vec` cannot fail.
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

/// Appends JSON text, and escapes DEL and the C1 controls, which the JSON serializer leaves
/// unchanged.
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
