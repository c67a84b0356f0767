//! The principals of new ACLs.

/// Brokers compare principals byte by byte, so an allow for `User: ann` grants nothing, and such a deny stops nobody.
/// Returns what was probably meant, if the name begins or ends with white space.
#[must_use]
pub fn without_stray_space(principal: &str) -> Option<String> {
    let (kind, name) = principal.split_once(':')?;
    let meant = format!("{}:{}", kind.trim(), name.trim());
    // A certificate's subject escapes a space at its end.
    let is_escaped = name.ends_with("\\ ") && !name.starts_with(char::is_whitespace);
    (meant != principal && !is_escaped).then_some(meant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_space_around_a_name_is_stray() {
        for stray in [
            "User: ann",
            "User:ann ",
            " User:ann",
            "User :ann",
            "User:ann\r",
            "User:\u{a0}ann",
        ] {
            assert_eq!(without_stray_space(stray).as_deref(), Some("User:ann"));
        }
        for usual in [
            "User:ann",
            "User:*",
            "User:CN=Ann Lee,O=Shop",
            "User:CN=ann\\ ",
        ] {
            assert_eq!(without_stray_space(usual), None);
        }
    }
}
