//! `[console]`: the web console.

use crate::config::error::ConfigError;
use crate::config::setting::{AUTO, settings};

settings! {
    [console] RawConsole => ConsoleConfig {};

    /// Serve the web console on the admin port: true, false, or auto for a loopback port, except in
    /// some clusters that an earlier release created.
    enable: String = "auto" => (enable: Option<bool> = enable);

    /// The path under which a reverse proxy publishes the admin port, such as /logd.
    path_prefix: String = "" => (path_prefix: String = path_prefix);

    /// Host names by which browsers reach the console over plain HTTP or through a proxy, besides
    /// localhost and IP addresses.
    allowed_hosts: Vec<String> = vec![] => (allowed_hosts: Vec<String> = allowed_hosts);

    /// A reverse proxy terminates TLS, so the console accepts passwords over plain HTTP.
    behind_tls_proxy: bool = false;
}

/// `None` for `auto`.
fn enable(text: &str) -> Result<Option<bool>, ConfigError> {
    match text {
        AUTO => Ok(None),
        "true" => Ok(Some(true)),
        "false" => Ok(Some(false)),
        other => Err(invalid("console.enable", other, "auto, true, false")),
    }
}

/// Empty, or with a leading and no trailing slash.
fn path_prefix(text: &str) -> Result<String, ConfigError> {
    let prefix = text.trim_end_matches('/');
    let mut segments = prefix.split('/');
    if segments.next() != Some("") || !segments.all(is_name) {
        let allowed = "a path such as /logd, of letters, digits, '.', '-' and '_'";
        return Err(invalid("console.path_prefix", text, allowed));
    }
    Ok(prefix.to_owned())
}

fn allowed_hosts(hosts: &[String]) -> Result<Vec<String>, ConfigError> {
    if let Some(host) = hosts.iter().find(|host| !is_name(host)) {
        let allowed = "host names such as logd.example.org, without scheme, port or wildcard";
        return Err(invalid("console.allowed_hosts", host, allowed));
    }
    Ok(hosts.to_vec())
}

fn invalid(key: &'static str, value: &str, allowed: &str) -> ConfigError {
    ConfigError::invalid(key, value.escape_debug(), allowed)
}

fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
    text.chars().all(is_allowed) && text.chars().any(|c| c != '.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_a_plain_absolute_path() {
        assert_eq!(path_prefix("/"), Ok(String::new()));
        assert_eq!(path_prefix("/a/b-1/"), Ok("/a/b-1".into()));
        for wrong in ["logd", "//other.example", "/a/../b", "/a;b", "/\"><b>"] {
            assert_eq!(path_prefix(wrong).unwrap_err().key(), "console.path_prefix");
        }
    }
}
