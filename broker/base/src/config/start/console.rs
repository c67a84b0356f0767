//! The section `console`.

use super::error::ConfigError;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Console {
    pub enable: String,
    pub path_prefix: String,
    pub allowed_hosts: Vec<String>,
    pub behind_tls_proxy: bool,
}

impl Default for Console {
    fn default() -> Self {
        Self {
            enable: "auto".into(),
            path_prefix: String::new(),
            allowed_hosts: Vec::new(),
            behind_tls_proxy: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleConfig {
    /// `None` for `auto`.
    pub enable: Option<bool>,
    /// Empty, or with a leading and no trailing slash.
    pub path_prefix: String,
    pub allowed_hosts: Vec<String>,
    pub behind_tls_proxy: bool,
}

impl TryFrom<Console> for ConsoleConfig {
    type Error = ConfigError;

    fn try_from(raw: Console) -> Result<Self, ConfigError> {
        let invalid = |key, value: &str, allowed: &str| ConfigError::Range {
            key,
            value: format!("`{}`", value.escape_debug()),
            allowed: allowed.into(),
        };
        let enable = match raw.enable.as_str() {
            "auto" => None,
            "true" => Some(true),
            "false" => Some(false),
            other => return Err(invalid("console.enable", other, "auto, true, false")),
        };
        let prefix = raw.path_prefix.trim_end_matches('/');
        let mut segments = prefix.split('/');
        if segments.next() != Some("") || !segments.all(is_name) {
            let allowed = "a path such as /logd, of letters, digits, '.', '-' and '_'";
            return Err(invalid("console.path_prefix", &raw.path_prefix, allowed));
        }
        if let Some(host) = raw.allowed_hosts.iter().find(|host| !is_name(host)) {
            let allowed = "host names such as logd.example.org, without scheme, port or wildcard";
            return Err(invalid("console.allowed_hosts", host, allowed));
        }
        Ok(Self {
            enable,
            path_prefix: prefix.to_owned(),
            allowed_hosts: raw.allowed_hosts,
            behind_tls_proxy: raw.behind_tls_proxy,
        })
    }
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
        let prefix = |text: &str| {
            let raw = Console {
                path_prefix: text.into(),
                ..Console::default()
            };
            ConsoleConfig::try_from(raw).map(|config| config.path_prefix)
        };
        assert_eq!(prefix("/"), Ok(String::new()));
        assert_eq!(prefix("/a/b-1/"), Ok("/a/b-1".into()));
        for wrong in ["logd", "//other.example", "/a/../b", "/a;b", "/\"><b>"] {
            assert_eq!(prefix(wrong).unwrap_err().key(), "console.path_prefix");
        }
    }
}
