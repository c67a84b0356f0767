//! Rewrites the regular expressions of a JSON Schema from JavaScript's syntax to that of the validator.

use serde_json::Value;

/// Rewrites every pattern of a schema and its subschemas.
pub(super) fn rewrite(schema: &mut Value) {
    let keywords = match schema {
        Value::Object(keywords) => keywords,
        Value::Array(schemas) => return schemas.iter_mut().for_each(rewrite),
        _ => return,
    };
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("pattern", Value::String(pattern)) => *pattern = translate(pattern),
            ("patternProperties", Value::Object(schemas)) => {
                for (pattern, mut schema) in std::mem::take(schemas) {
                    let mut pattern = translate(&pattern);
                    // Many spellings can have the same translation. This suffix matches only the empty string.
                    while schemas.contains_key(&pattern) {
                        pattern = format!("{pattern}(?:{}){{0}}", schemas.len());
                    }
                    rewrite(&mut schema);
                    schemas.insert(pattern, schema);
                }
            }
            (
                "$defs" | "definitions" | "dependencies" | "dependentSchemas" | "properties",
                Value::Object(schemas),
            ) => schemas.values_mut().for_each(rewrite),
            ("const" | "default" | "enum" | "examples", _) => {}
            (_, value) => rewrite(value),
        }
    }
}

/// Escapes what is a literal character in JavaScript, but an error or an operator in Rust.
pub(super) fn translate(pattern: &str) -> String {
    let tokens = tokens(pattern);
    let has_nested_classes = has_nested_classes(&tokens);
    let (mut translated, mut depth) = (String::new(), 0_usize);
    for (index, token) in tokens.iter().enumerate() {
        let (previous, rest) = (tokens[..index].last(), &tokens[index + 1..]);
        translated += match (*token, depth > 0) {
            (r"\<", _) => "<",
            (r"\>", _) => ">",
            (r"\0", _) => r"\x00",
            (r"\b", true) => r"\x08",
            ("-", true)
                if previous
                    .into_iter()
                    .chain(rest.first())
                    .any(|token| is_class(token)) =>
            {
                r"\-"
            }
            ("[", true) if !has_nested_classes => r"\[",
            ("{", false) if !is_quantifier(rest) => r"\{",
            ("[", _) => {
                depth += 1;
                token
            }
            ("]", true) => {
                depth -= 1;
                token
            }
            _ => token,
        };
    }
    translated
}

/// Splits a pattern into characters and escapes. An escape such as `\p{L}` includes its argument.
fn tokens(mut pattern: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while !pattern.is_empty() {
        let end_of = |count| pattern.char_indices().nth(count).map(|(end, _)| end);
        let end = match pattern.as_bytes() {
            [b'\\', b'p' | b'P' | b'u' | b'x', b'{', ..] => pattern.find('}').map(|end| end + 1),
            [b'\\', ..] => end_of(2),
            _ => end_of(1),
        };
        let (token, rest) = pattern.split_at(end.unwrap_or(pattern.len()));
        tokens.push(token);
        pattern = rest;
    }
    tokens
}

/// Whether every `[` is closed if classes can contain classes, as in Java's `[a-z&&[^b]]`.
fn has_nested_classes(tokens: &[&str]) -> bool {
    let depth = tokens.iter().fold(0_usize, |depth, token| match *token {
        "[" => depth + 1,
        "]" => depth.saturating_sub(1),
        _ => depth,
    });
    depth == 0
}

fn is_class(token: &str) -> bool {
    matches!(token.as_bytes(), [b'\\', letter, ..] if b"dDpPsSwW".contains(letter))
}

/// Whether the tokens after `{` complete `{2}`, `{2,}` or `{2,5}`.
fn is_quantifier(tokens: &[&str]) -> bool {
    let is_digit = |token: &str| matches!(token.as_bytes(), [b'0'..=b'9']);
    let end = tokens
        .iter()
        .find(|token| !is_digit(token) && **token != ",");
    tokens.first().is_some_and(|token| is_digit(token)) && end == Some(&"}")
}
