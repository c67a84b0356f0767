//! Matches the names of properties against the keys of `patternProperties`.

use regex::bytes::{Regex, RegexBuilder};

use super::super::proof::Proof;
use super::patterns::translate;

const PATTERN_BYTES_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 128;
const PROGRAM_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Matcher<'a> {
    compiled: Vec<(&'a str, Option<Regex>)>,
}

impl<'a> Matcher<'a> {
    /// `None` if it is unknown: the pattern is too large or has look-ahead, or the name is long or not ASCII.
    pub fn is_match(&mut self, proof: &mut Proof, pattern: &'a str, name: &str) -> Option<bool> {
        if !proof.spend(8 * (name.len() + 1) + self.compiled.len())
            || pattern.len() > PATTERN_BYTES_MAX
            || name.len() > NAME_BYTES_MAX
            || !name.is_ascii()
        {
            return None;
        }
        let known = self.compiled.iter().position(|known| known.0 == pattern);
        let index = known.unwrap_or(self.compiled.len());
        if known.is_none() {
            proof.spend(PROGRAM_BYTES_MAX / 4);
            let mut builder = RegexBuilder::new(&translate(pattern));
            builder.unicode(false).nest_limit(32);
            builder
                .size_limit(PROGRAM_BYTES_MAX)
                .dfa_size_limit(PROGRAM_BYTES_MAX);
            self.compiled.push((pattern, builder.build().ok()));
        }
        Some(self.compiled[index].1.as_ref()?.is_match(name.as_bytes()))
    }
}

/// False only if the patterns require different starts, as `^s_` and `^i_` do.
pub(super) fn may_share_names(left: &str, right: &str) -> bool {
    let (left, right) = (required_start(left), required_start(right));
    left.starts_with(right) || right.starts_with(left)
}

fn required_start(pattern: &str) -> &[u8] {
    match pattern.as_bytes() {
        [b'^', rest @ ..] if rest.len() < 100 && !rest.contains(&b'|') => {
            let is_literal = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte);
            let length = rest.iter().take_while(is_literal).count();
            let is_last_optional = matches!(rest.get(length), Some(b'?' | b'*' | b'{'));
            &rest[..length.saturating_sub(is_last_optional.into())]
        }
        _ => &[],
    }
}
