//! The host names in the section `s3`.

use super::ConfigError;

/// The entries in lower case, if all are valid.
fn checked(
    key: &'static str,
    entries: &[String],
    is_valid: fn(&str) -> bool,
    allowed: &str,
) -> Result<Vec<String>, ConfigError> {
    let check = |entry: &String| match entry.to_ascii_lowercase() {
        entry if is_valid(&entry) => Ok(entry),
        _ => Err(ConfigError::Range {
            key,
            value: format!("`{}`", entry.escape_debug()),
            allowed: allowed.into(),
        }),
    };
    entries.iter().map(check).collect()
}

fn is_host_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    text.split('.')
        .all(|label| !label.is_empty() && label.chars().all(is_allowed))
}

pub(super) fn domains(entries: &[String]) -> Result<Vec<String>, ConfigError> {
    let allowed = "host names such as s3.example.org, without scheme, port or wildcard";
    checked("s3.domains", entries, is_host_name, allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_is_a_bare_host_name() {
        assert_eq!(
            domains(&["S3.Example.org".into()]).unwrap(),
            ["s3.example.org"]
        );
        for wrong in ["", ".org", "*.org", "s3.org:9000", "http://s3.org"] {
            assert!(domains(&[wrong.into()]).is_err(), "{wrong}");
        }
    }
}
