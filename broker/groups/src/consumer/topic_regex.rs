//! Subscriptions by regular expression: RE2's syntax, matched against the whole topic name.

use crate::re2::{Alphabet, translate};
use regex::bytes::{Regex, RegexBuilder};

const PATTERN_BYTES_MAX: usize = 8 << 10;

/// Matching takes time in proportion to the compiled size.
const COMPILED_BYTES_MAX: usize = 256 << 10;

pub(crate) fn compile_regex(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        let built = builder.size_limit(COMPILED_BYTES_MAX).build();
        // The lines before the last quote the translation, which the client has never seen.
        built.map_err(|error| {
            let text = error.to_string();
            let reason = text.lines().last().unwrap_or_default();
            reason.trim_start_matches("error: ").to_owned()
        })
    };
    let pattern = translate(pattern, Alphabet::Ascii)?;
    // The anchoring group would make an unbalanced `a)|(b` valid.
    build(&pattern)?;
    build(&format!("^(?:{pattern})$"))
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
            (r"orders-[\w-.]+", "orders-eu.v-1", "orders-"),
            (r"[\d-z]+", "1-z", "a"),
            (r"[[:alpha:]-9]+", "a-9", "8"),
            (r"[\p{L}\d._-]{1,249}v1", "orders-eu.v1", "v1"),
            (r"(?i)[\PL-]{1,249}\p{^Lu}", "1-1", "1-a"),
            (r"\p{Latin}\p{Common}[^\p{Han}]\P{Greek}", "a1b2", "11b2"),
            ("orders.*|{env}|a{,2}|a{01}|a{1, 2}", "orders", "a"),
            ("a{2}b{1,}c{0,1}", "aabb", "abc"),
            ("[[a-z.-]+1", "a.b-1", "A1"),
            ("[]a][^]a]", "ab", "aa"),
            ("[a&&b~~c]+", "abc", "d"),
            ("[+--]", "-", "."),
            (r"(?P<1st>a)(?<n>b)\_\<?", "ab_", "ab"),
            (r"\141\x62\x{63}[\56\x2D]\0?", "abc-", "abcd"),
            (r"\Aa\b.b\Bc[é\x{100}-\x{200}d]é?\z", "a.bcd", "aabcd"),
            (".{1,1000}", "a", ""),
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
            "[]",
            "[z-a]",
            r"[a-\d]",
            "[[:letter:]]",
            r"(a)\1",
            r"\x+1",
            r"\xé",
            r"\p{L",
            r"\p{Klingon}",
            "a{2,1}",
            "((a{999}){999}){999}",
            &nested,
            &long,
        ] {
            assert!(compile_regex(pattern).is_err(), "{pattern}");
        }
    }
}
