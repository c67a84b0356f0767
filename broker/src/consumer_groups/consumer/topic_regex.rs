//! Subscriptions by regular expression: RE2's syntax, matched against the whole topic name.

use regex::bytes::{Regex, RegexBuilder};

const PATTERN_BYTES_MAX: usize = 8 << 10;

/// Matching takes time in proportion to the compiled size.
const COMPILED_BYTES_MAX: usize = 256 << 10;

pub(in crate::consumer_groups) fn compile_regex(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        builder.size_limit(COMPILED_BYTES_MAX).octal(true);
        // Topic names are ASCII. Unicode mode compiles to far more, and is only needed for `\p`.
        let ascii = builder.unicode(false).build();
        ascii
            .or_else(|_| builder.unicode(true).build())
            .map_err(|error| error.to_string())
    };
    let pattern = expand_quotes(pattern);
    // The anchoring group would make an unbalanced `a)|(b` valid.
    build(&pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// Replaces `\Q...\E`, which Java's `Pattern.quote` produces and the regex crate lacks.
fn expand_quotes(mut rest: &str) -> String {
    let mut expanded = String::new();
    while let Some((before, escaped)) = rest.split_once('\\') {
        expanded.push_str(before);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expanded.push_str(&regex::escape(literal));
            rest = after;
        } else {
            let mut chars = escaped.chars();
            expanded.push('\\');
            expanded.extend(chars.next());
            rest = chars.as_str();
        }
    }
    expanded + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        for (pattern, matching, other) in [
            ("a|ab", "ab", "abc"),
            ("(^orders.*)|(^pay)", "orders-eu", "payments"),
            (r"\Qa.b\E-\d+", "a.b-12", "axb-12"),
            (r"(?i)\w{1,249}", "A_b", "a.b"),
            (r"\pL+[[:digit:]]", "ab1", "1"),
            ("(a*)*b", "aab", &"a".repeat(249)),
        ] {
            let regex = compile_regex(pattern).unwrap();
            assert!(regex.is_match(matching.as_bytes()), "{pattern}");
            assert!(!regex.is_match(other.as_bytes()), "{pattern}");
        }
    }

    #[test]
    fn invalid_and_oversized_patterns_are_refused() {
        let (nested, long) = ("(".repeat(2_000) + &")".repeat(2_000), "a".repeat(9_000));
        for pattern in [
            "[",
            "a)|(b",
            "a\\",
            "(?!a)b",
            "((a{999}){999}){999}",
            &nested,
            &long,
        ] {
            assert!(compile_regex(pattern).is_err(), "{pattern}");
        }
    }
}
