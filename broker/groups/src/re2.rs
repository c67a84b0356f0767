//! Rewrites RE2's syntax, in which Kafka's clients send patterns, into that of the `regex` crate.
//!
//! Only what the two read differently is rewritten. Other text passes through, so the compiler finds most syntax errors.

use std::fmt::Write;

/// RE2/J's Unicode classes that the `regex` crate lacks here, and that contain no ASCII character.
const CLASSES_WITHOUT_ASCII: &str = "Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese \
    Buhid Canadian_Aboriginal Carian Cham Cherokee Coptic Cs Cuneiform Cypriot Cyrillic Deseret Devanagari \
    Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati Gurmukhi Han Hangul Hanunoo Hebrew Hiragana \
    Imperial_Aramaic Inherited Inscriptional_Pahlavi Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li \
    Kharoshthi Khmer Lao Lepcha Limbu Linear_B Lisu Lycian Lydian Malayalam Mandaic Meetei_Mayek Mongolian Myanmar \
    New_Tai_Lue Nko Ogham Ol_Chiki Old_Italic Old_Persian Old_South_Arabian Old_Turkic Oriya Osmanya Phags_Pa Phoenician \
    Rejang Runic Samaritan Saurashtra Shavian Sinhala Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham \
    Tai_Viet Tamil Telugu Thaana Thai Tibetan Tifinagh Ugaritic Unknown Vai Yi";

const POSIX_CLASSES: &str =
    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";

/// The characters that the matched names can contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alphabet {
    /// Classes are restricted to ASCII, which compiles to a fraction of the size.
    Ascii,
    Unicode,
}

/// # Errors
/// What is wrong with a class or an escape sequence.
pub fn translate(pattern: &str, alphabet: Alphabet) -> Result<String, String> {
    let mut translator = Translator {
        rest: pattern,
        output: String::new(),
        alphabet,
    };
    while !translator.rest.is_empty() {
        translator.token()?;
    }
    Ok(translator.output)
}

struct Translator<'a> {
    rest: &'a str,
    output: String,
    alphabet: Alphabet,
}

impl<'a> Translator<'a> {
    fn next_char(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let first = chars.next();
        self.rest = chars.as_str();
        first
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let after = self.rest.strip_prefix(prefix);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// Consumes `open`, a text that `is_valid` accepts, and `close`; or nothing.
    fn enclosed(&mut self, open: &str, close: &str, is_valid: fn(&str) -> bool) -> Option<&'a str> {
        let split = self.rest.strip_prefix(open)?.split_once(close);
        let (text, after) = split.filter(|(text, _)| is_valid(text))?;
        self.rest = after;
        Some(text)
    }

    fn token(&mut self) -> Result<(), String> {
        if self.skip("[") {
            let class = self.bracketed_class()?;
            self.push_class(&class);
        } else if let Some(class) = self.escaped_class()? {
            self.push_class(&class);
        } else if self.skip(r"\Q") {
            let (quoted, after) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.output += &regex::escape(quoted);
            self.rest = after;
        } else if let Some(c) = self.escaped_char()? {
            push_literal(&mut self.output, c);
        } else if let Some(bounds) = self.enclosed("{", "}", is_repetition) {
            self.output.extend(["{", bounds, "}"]);
        } else if ["(?P<", "(?<"]
            .iter()
            .any(|open| self.enclosed(open, ">", is_group_name).is_some())
        {
            self.output += "(?:";
        } else {
            match self.next_char() {
                Some('\\') => match self.next_char() {
                    Some('b') => self.output += r"(?-u:\b)",
                    Some('B') if self.alphabet == Alphabet::Ascii => self.output += r"(?-u:\B)",
                    other => self.output.extend(['\\'].into_iter().chain(other)),
                },
                Some('{') => self.output += r"\{",
                Some('.') if self.alphabet == Alphabet::Ascii => self.output += "(?-u:.)",
                other => self.output.extend(other),
            }
        }
        Ok(())
    }

    fn push_class(&mut self, class: &str) {
        match self.alphabet {
            Alphabet::Ascii => self.output.extend(["[", class, r"&&\x00-\x7F]"]),
            Alphabet::Unicode => self.output += class,
        }
    }

    /// Reads from behind a `[`. RE2 has neither nested classes nor set operations, and only a character starts a range.
    fn bracketed_class(&mut self) -> Result<String, String> {
        let mut class = String::from(if self.skip("^") { "[^" } else { "[" });
        loop {
            if let Some(name) = self.enclosed("[:", ":]", |_| true) {
                if !is_listed(POSIX_CLASSES, name.strip_prefix('^').unwrap_or(name)) {
                    return Err(format!("there is no class [:{name}:]"));
                }
                class.extend(["[:", name, ":]"]);
            } else if let Some(escaped) = self.escaped_class()? {
                class += &escaped;
            } else {
                push_literal(&mut class, self.class_char()?);
                if !self.rest.starts_with("-]") && self.skip("-") {
                    class.push('-');
                    push_literal(&mut class, self.class_char()?);
                }
            }
            if self.skip("]") {
                return Ok(class + "]");
            }
        }
    }

    fn class_char(&mut self) -> Result<char, String> {
        if let Some(c) = self.escaped_char()? {
            return Ok(c);
        }
        match self.next_char() {
            None => Err("a class has no closing ]".into()),
            Some('\\') => Err(format!(r"\{:.1} is not valid in a class", self.rest)),
            Some(c) => Ok(c),
        }
    }

    /// Consumes a class such as `\w` or `\p{L}`, if one follows. RE2's `\d`, `\s` and `\w` contain only ASCII.
    fn escaped_class(&mut self) -> Result<Option<String>, String> {
        let (members, is_negated) = match self.rest.as_bytes() {
            [
                b'\\',
                letter @ (b'd' | b's' | b'w' | b'p' | b'D' | b'S' | b'W' | b'P'),
                ..,
            ] => {
                let mut is_negated = letter.is_ascii_uppercase();
                self.rest = &self.rest[2..];
                let members = match letter.to_ascii_lowercase() {
                    b'd' => "0-9".into(),
                    b's' => r"\t\n\f\r\x20".into(),
                    b'w' => "0-9A-Za-z_".into(),
                    _ => {
                        let name = self.unicode_class_name()?;
                        is_negated ^= name.starts_with('^');
                        self.unicode_class(name.strip_prefix('^').unwrap_or(&name))
                    }
                };
                (members, is_negated)
            }
            _ => return Ok(None),
        };
        let open = if is_negated { "[^" } else { "[" };
        Ok(Some(format!("{open}{members}]")))
    }

    fn unicode_class_name(&mut self) -> Result<String, String> {
        let braced = self.enclosed("{", "}", |_| true).map(String::from);
        let name = braced.or_else(|| self.next_char().filter(|c| *c != '{').map(String::from));
        name.ok_or_else(|| r"\p needs a name, as in \p{L}".into())
    }

    fn unicode_class(&self, name: &str) -> String {
        match (self.alphabet, name) {
            (Alphabet::Ascii, "Latin") => "A-Za-z".into(),
            (Alphabet::Ascii, "Common") => "[^A-Za-z]".into(),
            (Alphabet::Ascii, _) if is_listed(CLASSES_WITHOUT_ASCII, name) => r"\x80".into(),
            _ => format!(r"\p{{{name}}}"),
        }
    }

    /// Consumes an escape sequence that stands for one character, if one follows.
    fn escaped_char(&mut self) -> Result<Option<char>, String> {
        let Some(escape) = self.rest.strip_prefix('\\') else {
            return Ok(None);
        };
        let is_octal = |byte: &u8| matches!(byte, b'0'..=b'7');
        let octal_digits = escape.bytes().take(3).take_while(is_octal).count();
        let number = |digits: &str, radix| {
            let code = u32::from_str_radix(digits, radix).ok();
            code.filter(|_| !digits.starts_with('+'))
                .and_then(char::from_u32)
        };
        let (c, length) = match escape.chars().next() {
            // A single digit other than 0 would be a backreference.
            Some(first) if first == '0' || octal_digits > 1 => {
                (number(&escape[..octal_digits], 8), octal_digits)
            }
            Some('x') => match escape.strip_prefix("x{").and_then(|s| s.split_once('}')) {
                Some((digits, _)) => (number(digits, 16), digits.len() + 3),
                None => (escape.get(1..3).and_then(|digits| number(digits, 16)), 3),
            },
            Some('a') => (Some('\x07'), 1),
            Some('f') => (Some('\x0C'), 1),
            Some('n') => (Some('\n'), 1),
            Some('r') => (Some('\r'), 1),
            Some('t') => (Some('\t'), 1),
            Some('v') => (Some('\x0B'), 1),
            Some(c) if !c.is_ascii_alphanumeric() => (Some(c), c.len_utf8()),
            _ => return Ok(None),
        };
        let c = c.ok_or(r"\x needs the code of a character, as in \x2E or \x{2E}")?;
        self.rest = &escape[length..];
        Ok(Some(c))
    }
}

fn push_literal(output: &mut String, c: char) {
    // Writing to a string does not fail.
    write!(output, r"\x{{{:X}}}", u32::from(c)).ok();
}

fn is_listed(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

/// `2`, `2,` or `2,5`. Any other text in braces is literal.
fn is_repetition(bounds: &str) -> bool {
    let is_count = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_number && (text == "0" || !text.starts_with('0'))
    };
    let (min, max) = bounds.split_once(',').unwrap_or((bounds, ""));
    is_count(min) && (max.is_empty() || is_count(max))
}

fn is_group_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}
