//! JAAS login configuration: the value of `sasl.jaas.config`, and files with named sections.

use crate::SyntaxError;
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

/// `CLASS required name="value" ...;`
#[derive(Clone)]
pub struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, String>,
}

/// Parses the value of `sasl.jaas.config`.
///
/// # Errors
/// Unless the text is exactly one login module.
pub fn parse_module(text: &str) -> Result<LoginModule, SyntaxError> {
    let mut lexer = Lexer::new(text);
    let class = lexer.next()?;
    let module = lexer.module(class)?;
    match lexer.next()? {
        Token::End => Ok(module),
        _ => Err(lexer.error("expected nothing after the login module's semicolon")),
    }
}

/// Parses a JAAS file into the login modules of each section.
///
/// # Errors
/// Unless the text is a series of `NAME { MODULE; ... };`.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, SyntaxError> {
    let mut lexer = Lexer::new(text);
    let mut sections = BTreeMap::new();
    loop {
        let name = match lexer.next()? {
            Token::End => return Ok(sections),
            Token::Symbol(';') => continue,
            name => name,
        };
        let (Token::Text(name), Token::Symbol('{')) = (name, lexer.next()?) else {
            return Err(lexer.error("expected a section, such as KafkaServer {"));
        };
        let mut modules = Vec::new();
        loop {
            match lexer.next()? {
                Token::Symbol('}') => break,
                class => modules.push(lexer.module(class)?),
            }
        }
        sections.insert(name, modules);
    }
}

enum Token {
    /// A word or a quoted string.
    Text(String),
    Symbol(char),
    End,
}

const SYMBOLS: &str = "{};=";
const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

struct Lexer<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
}

impl<'a> Lexer<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            chars: text.chars().peekable(),
            line: 1,
        }
    }

    fn error(&self, problem: &'static str) -> SyntaxError {
        SyntaxError {
            line: self.line,
            problem,
        }
    }

    fn module(&mut self, class: Token) -> Result<LoginModule, SyntaxError> {
        let is_flag = |flag: &str| CONTROL_FLAGS.contains(&flag.to_lowercase().as_str());
        let class = match (class, self.next()?) {
            (Token::Text(class), Token::Text(flag)) if is_flag(&flag) => class,
            _ => return Err(self.error("expected a login module's class, then `required`")),
        };
        let mut options = BTreeMap::new();
        loop {
            let name = match self.next()? {
                Token::Symbol(';') => return Ok(LoginModule { class, options }),
                Token::Text(name) => name,
                _ => return Err(self.error("the login module must end with a semicolon")),
            };
            let (Token::Symbol('='), Token::Text(value)) = (self.next()?, self.next()?) else {
                return Err(self.error("expected an option, written as name=\"value\""));
            };
            options.insert(name, value);
        }
    }

    fn next(&mut self) -> Result<Token, SyntaxError> {
        while let Some(c) = self.chars.next() {
            match c {
                '\n' => self.line += 1,
                '/' if self.chars.next_if_eq(&'*').is_some() => self.skip_block_comment(),
                '/' if self.chars.peek() == Some(&'/') => {
                    while self.chars.next_if(|c| !matches!(c, '\n' | '\r')).is_some() {}
                }
                '"' | '\'' => return self.quoted(c).map(Token::Text),
                c if c.is_whitespace() => {}
                c if SYMBOLS.contains(c) => return Ok(Token::Symbol(c)),
                c => return Ok(Token::Text(self.word(c))),
            }
        }
        Ok(Token::End)
    }

    /// A comment ends a word only if white space follows its marker, so that an unquoted URL or password stays whole.
    fn word(&mut self, first: char) -> String {
        let mut word = String::from(first);
        loop {
            let mut ahead = self.chars.clone();
            match (ahead.next(), ahead.next(), ahead.next()) {
                (None, ..) => return word,
                (Some('/'), Some('/' | '*'), Some(c)) if c.is_whitespace() => return word,
                (Some(c), ..) if c.is_whitespace() || SYMBOLS.contains(c) => return word,
                _ => word.extend(self.chars.next()),
            }
        }
    }

    fn skip_block_comment(&mut self) {
        while let Some(c) = self.chars.next() {
            self.line += usize::from(c == '\n');
            if c == '*' && self.chars.next_if_eq(&'/').is_some() {
                return;
            }
        }
    }

    fn quoted(&mut self, quote: char) -> Result<String, SyntaxError> {
        let mut text = String::new();
        loop {
            match self.chars.next() {
                None | Some('\n') => return Err(self.error("a closing quote is missing")),
                Some(c) if c == quote => return Ok(text),
                Some('\\') => text.extend(self.escape()),
                Some(c) => text.push(c),
            }
        }
    }

    /// The escapes of Java's `StreamTokenizer`.
    fn escape(&mut self) -> Option<char> {
        Some(match self.chars.next()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let more = std::iter::from_fn(|| self.chars.next_if(|c| c.is_digit(8)));
                let more = more.take(if first <= '3' { 2 } else { 1 });
                let digits: String = [first].into_iter().chain(more).collect();
                char::from(u8::from_str_radix(&digits, 8).ok()?)
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_may_be_quoted_escaped_or_bare() {
        let text = r#"a.Module Required user_a-b = "x\"; //\\\101" b='y' c=z;"#;
        let module = parse_module(text).unwrap();
        assert_eq!(module.class, "a.Module");
        let values: Vec<&str> = module.options.values().map(String::as_str).collect();
        assert_eq!(values, ["y", "z", "x\"; //\\A"]);
    }

    #[test]
    fn a_file_has_sections_and_comments() {
        let text = "// old { x required; };\r\nKafkaServer {\r\n a required /* user_x=\"1\" */\r\n user_y=\"2\";\r\n\
                    b optional;\r\n};\r\nClient { };";
        let sections = parse_file(text).unwrap();
        assert_eq!((sections.len(), sections["KafkaServer"].len()), (2, 2));
        let options = &sections["KafkaServer"][0].options;
        assert_eq!(options.keys().collect::<Vec<_>>(), ["user_y"]);
    }

    #[test]
    fn a_comment_ends_a_word() {
        let module = parse_module("a required b=x// one two\n c=y/* three */ d=z//z;").unwrap();
        assert_eq!(Vec::from_iter(module.options.values()), ["x", "y", "z//z"]);
    }

    #[test]
    fn errors_name_the_problem_and_the_line() {
        for (text, problem) in [
            ("a required p=\"secret\"", "semicolon"),
            ("a required p=\"secret;", "closing quote"),
            ("a p=\"secret\";", "`required`"),
            ("a required secret;", "name=\"value\""),
            ("a required; b required;", "nothing after"),
        ] {
            let error = parse_module(text).err().unwrap();
            assert!(error.problem.contains(problem), "{text}: {error}");
        }
        assert_eq!(parse_file("A {\n a required\n};").err().unwrap().line, 3);
    }
}
