//! `[console]`: the web console.

use crate::config::convert::optional;
use crate::config::error::ConfigError;
use crate::config::setting::{AUTO, settings};
use std::path::PathBuf;

settings! {
    [console] RawConsole => ConsoleConfig {};

    /// Serve the web console on the admin port: true, false, or auto for a loopback port.
    enable: String = "auto", security => (enable: Option<bool> = enable);

    /// The path under which a reverse proxy publishes the admin port, such as /logd.
    path_prefix: String = "" => (path_prefix: String = path_prefix);

    /// Host names by which browsers reach the console over plain HTTP or through a proxy, besides
    /// localhost and IP addresses.
    allowed_hosts: Vec<String> = vec![], security => (allowed_hosts: Vec<String> = allowed_hosts);

    /// A reverse proxy terminates TLS, so the console accepts passwords over plain HTTP.
    behind_tls_proxy: bool = false, security;

    /// URL of a schema registry with Confluent's REST API, with which the console decodes Avro,
    /// Protobuf and JSON Schema records; empty: built-in.
    schema_registry_url: String = "" => (schema_registry_url: Option<String> = schema_registry_url);

    /// User name for the schema registry's basic authentication; empty: none.
    schema_registry_user: String = "" => (schema_registry_user: Option<String> = optional);

    /// File whose first line is the password of console.schema_registry_user.
    schema_registry_password_file: String = "" => (schema_registry_password_file: Option<PathBuf> = optional);

    /// File whose first line is a bearer token for the schema registry, instead of a user and a
    /// password. It is read again for each request.
    schema_registry_token_file: String = "" => (schema_registry_token_file: Option<PathBuf> = optional);

    /// PEM file with the schema registry's certificate authorities, or a directory with ca.crt and a
    /// client's tls.crt and tls.key; empty: the system's.
    schema_registry_tls: String = "" => (schema_registry_tls: Option<PathBuf> = optional);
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

/// Clients can read settings, so this one must not contain a password. The error does not repeat it.
fn schema_registry_url(text: &str) -> Result<Option<String>, ConfigError> {
    if text.contains('@') {
        let allowed = "a URL without credentials; set console.schema_registry_user and console.schema_registry_password_file";
        return Err(invalid("console.schema_registry_url", "...", allowed));
    }
    optional(text)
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

    #[test]
    fn a_password_in_the_registry_url_is_refused_and_not_repeated() {
        let error = schema_registry_url("https://ann:hunter2@registry").unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}
