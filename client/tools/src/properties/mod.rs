//! Kafka client files (`client.properties`), shared by `logctl` and the broker. Not a stable interface.

mod address;
mod error;
mod file;
pub mod http;
mod oauth;

use std::path::Path;

pub use address::{KAFKA_PORT, address};
pub use error::SettingsError;
pub use file::ClientProperties;
pub use oauth::{ClientCredentials, JsonParser, TokenResponse};

use logd_client_core::{Client, ClientBuilder};

/// Returns a builder with the file's bootstrap servers, TLS and SASL settings. Blocks on file reads. Repeated calls
/// log nothing.
///
/// # Errors
/// If a file is unreadable, `bootstrap.servers` is missing, or a security property cannot be applied. The message
/// contains no secret.
pub fn client_builder(path: &Path, parse_json: JsonParser) -> Result<ClientBuilder, String> {
    ClientProperties::read(path)
        .and_then(|mut file| {
            let builder = configure(&mut file, parse_json)?;
            file.finish().map(|_| builder)
        })
        .map_err(|error| error.message)
}

pub(crate) fn configure(
    file: &mut ClientProperties,
    parse_json: JsonParser,
) -> Result<ClientBuilder, SettingsError> {
    let brokers = file.brokers()?;
    if brokers.is_empty() {
        return Err(file.missing("set bootstrap.servers"));
    }
    let mut builder = Client::builder(brokers);
    if let Some(tls) = file.tls()? {
        builder = builder.tls(tls);
    }
    if let Some(login) = file.login(parse_json)? {
        builder = builder.login(login);
    }
    Ok(builder)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SASL: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=ann\nsasl.password=hunter2\n";

    fn load(more: &str) -> Result<ClientBuilder, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!("{SASL}{more}")).unwrap();
        client_builder(file.path(), |_| None)
    }

    #[test]
    fn the_builder_has_the_servers_and_the_login() {
        let builder = load("bootstrap.servers=a, SASL_PLAINTEXT://b:1\nlinger.ms=5").unwrap();
        let builder = format!("{builder:?}");
        for part in [r#"["a:9092", "b:1"]"#, "login: Some", "tls: None"] {
            assert!(builder.contains(part), "{builder}");
        }
    }

    #[test]
    fn errors_name_the_property_but_neither_a_secret_nor_logctl() {
        for (more, expected) in [
            ("", "set bootstrap.servers"),
            ("bootstrap.servers=a:b", ":5: bootstrap.servers"),
            ("bootstrap.servers=a\nsasl.other=hunter2", ":6: sasl.other"),
        ] {
            let error = load(more).unwrap_err();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("hunter2") && !error.contains("logctl"));
        }
    }
}
