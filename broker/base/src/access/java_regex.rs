//! Java's regular expressions and replacement strings, as Kafka's principal mapping rules use them, on the `regex` crate.
//!
//! Lookaround, backreferences and atomic groups do not compile. Possessive quantifiers act as greedy ones, and `(?i)` also
//! folds the case of non-ASCII letters.

use regex::{Captures, Regex};

const ANY_BUT_LINE_TERMINATOR: &str = r"[^\n\r\x{85}\x{2028}\x{2029}]";
const HORIZONTAL_SPACE: &str =
    r"\x20\t\xA0\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}";
const VERTICAL_SPACE: &str = r"\n-\r\x{85}\x{2028}\x{2029}";

/// The names in `\p{..}` that cover ASCII only.
const POSIX_CLASSES: [&str; 12] = [
    "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
    "Upper", "XDigit",
];

/// The inline flags that affect the translation.
#[derive(Debug, Clone, Copy, Default)]
struct Flags {
    dot_all: bool,
    unix_lines: bool,
    unicode_classes: bool,
}

#[derive(Debug, Default)]
struct Translator<'a> {
    rest: &'a str,
    output: String,
    flags: Flags,
    /// For each open group, the flags that apply again behind it.
    outer_flags: Vec<Flags>,
    class_depth: usize,
}

/// Rewrites the constructs that Java and the `regex` crate read differently. Syntax errors are left to the compiler.
pub(super) fn translate(pattern: &str) -> String {
    let mut translator = Translator {
        rest: pattern,
        ..Translator::default()
    };
    while let Some(c) = take_char(&mut translator.rest) {
        translator.push(c);
    }
    translator.output
}

/// Whether a pattern has a class such as `[:alnum:]`, which other dialects know and Java does not.
pub(super) fn has_posix_bracket(pattern: &str) -> bool {
    let mut names = POSIX_CLASSES
        .iter()
        .chain(&["Ascii", "Word"])
        .map(|name| name.to_lowercase());
    names.any(|name| {
        pattern.contains(&format!("[:{name}:]")) || pattern.contains(&format!("[:^{name}:]"))
    })
}

fn take_char(text: &mut &str) -> Option<char> {
    let mut chars = text.chars();
    let first = chars.next();
    *text = chars.as_str();
    first
}

impl Translator<'_> {
    fn push(&mut self, c: char) {
        match (c, self.class_depth) {
            ('\\', _) => {
                let translated = self.escape();
                self.output.push_str(&translated);
            }
            ('[', _) => self.open_class(),
            (']', 1..) => {
                self.class_depth -= 1;
                self.output.push(c);
            }
            // Java has neither `[[:alpha:]]` nor the operator `~~`.
            (':' | '~', 1..) => self.output.extend(['\\', c]),
            ('(', 0) => self.open_group(),
            (')', 0) => {
                self.flags = self.outer_flags.pop().unwrap_or_default();
                self.output.push(c);
            }
            ('.', 0) if !self.flags.dot_all && !self.flags.unix_lines => {
                self.output.push_str(ANY_BUT_LINE_TERMINATOR)
            }
            _ => self.output.push(c),
        }
    }

    fn open_class(&mut self) {
        self.class_depth += 1;
        self.output.push('[');
        // A bracket at the start of a class is a literal.
        for leading in ['^', ']'] {
            if let Some(rest) = self.rest.strip_prefix(leading) {
                self.rest = rest;
                self.output.push(leading);
            }
        }
    }

    fn open_group(&mut self) {
        let outer = self.flags;
        let inline = self.rest.strip_prefix('?');
        let inline = inline.and_then(|rest| Some(rest.split_at(rest.find([':', ')'])?)));
        let inline = inline.filter(|(letters, _)| letters.chars().all(|c| "idmsuxU-".contains(c)));
        let Some((letters, rest)) = inline else {
            self.outer_flags.push(outer);
            return self.output.push('(');
        };
        let (on, off) = letters.split_once('-').unwrap_or((letters, ""));
        let is_set =
            |letter: char, before: bool| (before || on.contains(letter)) && !off.contains(letter);
        self.flags = Flags {
            dot_all: is_set('s', outer.dot_all),
            unix_lines: is_set('d', outer.unix_lines),
            unicode_classes: is_set('U', outer.unicode_classes),
        };
        // The `regex` crate lacks these three, or gives them another meaning.
        let shared = letters.replace(['d', 'u', 'U'], "");
        let shared = shared.trim_end_matches('-');
        self.rest = rest;
        if take_char(&mut self.rest) == Some(':') {
            self.outer_flags.push(outer);
            self.output.extend(["(?", shared, ":"]);
        } else if !shared.is_empty() {
            self.output.extend(["(?", shared, ")"]);
        }
    }

    /// Consumes and translates the sequence behind a backslash.
    fn escape(&mut self) -> String {
        let Some(c) = take_char(&mut self.rest) else {
            return "\\".into();
        };
        let negation = if c.is_ascii_uppercase() { "^" } else { "" };
        let class = |members: &str| format!("[{negation}{members}]");
        let ascii = !self.flags.unicode_classes;
        match c {
            'd' | 'D' if ascii => class("[:digit:]"),
            's' | 'S' if ascii => class("[:space:]"),
            'w' | 'W' if ascii => class("[:word:]"),
            'b' | 'B' if ascii => format!("(?-u:\\{c})"),
            'h' | 'H' => class(HORIZONTAL_SPACE),
            'v' | 'V' => class(VERTICAL_SPACE),
            'p' | 'P' if ascii => match braced(self.rest) {
                Some((name, rest)) if POSIX_CLASSES.contains(&name) => {
                    self.rest = rest;
                    class(&format!("[:{}:]", name.to_lowercase()))
                }
                _ => format!("\\{c}"),
            },
            'Q' => {
                let (quoted, rest) = self.rest.split_once("\\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                regex::escape(quoted)
            }
            'Z' => "\\z".into(),
            c if c.is_ascii_alphanumeric() => format!("\\{c}"),
            literal => format!("\\x{{{:x}}}", u32::from(literal)),
        }
    }
}

/// Splits `{name}rest`.
fn braced(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix('{')?.split_once('}')
}

/// Translates a replacement string for [`Captures::expand`]; `None` if Kafka would fail on it.
pub(super) fn translate_replacement(text: &str, pattern: &Regex) -> Option<String> {
    // In a certificate rule, Kafka keeps a reference to a missing group as text, provided that the pattern has groups.
    replacement(text, pattern, pattern.captures_len() > 1)
}

/// The same with Java's own rule, by which a reference to a missing group is an error.
pub(super) fn translate_strict_replacement(text: &str, pattern: &Regex) -> Option<String> {
    replacement(text, pattern, false)
}

fn replacement(mut rest: &str, pattern: &Regex, keeps_missing: bool) -> Option<String> {
    let mut output = String::new();
    while let Some(c) = take_char(&mut rest) {
        match c {
            '\\' => match take_char(&mut rest)? {
                '$' => output.push_str("$$"),
                literal => output.push(literal),
            },
            '$' => output.push_str(&group_reference(&mut rest, pattern, keeps_missing)?),
            literal => output.push(literal),
        }
    }
    Some(output)
}

/// Consumes the name or number behind a `$`. A number takes as many digits as still name a group.
fn group_reference(rest: &mut &str, pattern: &Regex, keeps_missing: bool) -> Option<String> {
    if let Some((name, behind)) = braced(rest) {
        *rest = behind;
        let exists = pattern.capture_names().any(|known| known == Some(name));
        return exists.then(|| format!("${{{name}}}"));
    }
    let groups = pattern.captures_len() - 1;
    let next_digit = |text: &str| Some(text.chars().next()?.to_digit(10)? as usize);
    if next_digit(rest)? > groups {
        return keeps_missing.then(|| "$$".to_owned());
    }
    let mut group = 0;
    while let Some(digit) = next_digit(rest).filter(|digit| group * 10 + digit <= groups) {
        group = group * 10 + digit;
        take_char(rest);
    }
    Some(format!("${{{group}}}"))
}

/// Java's `String.replaceAll`. Unlike [`Regex::replace_all`], it also replaces an empty match directly behind another match.
pub(super) fn replace_all(pattern: &Regex, text: &str, replacement: &str) -> String {
    let next = |previous: &Captures<'_>| {
        let found = previous.get_match();
        let step = match found.is_empty() {
            true => text[found.end()..].chars().next()?.len_utf8(),
            false => 0,
        };
        pattern.captures_at(text, found.end() + step)
    };
    let (mut output, mut copied) = (String::new(), 0);
    for captures in std::iter::successors(pattern.captures(text), next) {
        let found = captures.get_match();
        output.push_str(&text[copied..found.start()]);
        captures.expand(replacement, &mut output);
        copied = found.end();
    }
    output + &text[copied..]
}
