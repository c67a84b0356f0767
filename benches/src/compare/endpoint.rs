//! How clients reach a cluster: its addresses, TLS and login.

use super::wait::TIMEOUT;
use anyhow::{Context, Result, bail, ensure};
use logd_client::config::KafkaConfig;
use logd_client::{Client, ClientBuilder, RetryPolicy};
use rdkafka::ClientConfig;
use std::path::Path;

#[derive(Clone, Default)]
pub struct Endpoint {
    pub bootstrap: String,
    /// librdkafka's security properties. They hold secrets, and must reach no message or report.
    properties: Vec<(String, String)>,
    /// The same properties, for logd's client.
    secured: Option<Box<ClientBuilder>>,
}

impl Endpoint {
    pub fn plaintext(bootstrap: &str) -> Self {
        Self {
            bootstrap: bootstrap.into(),
            ..Self::default()
        }
    }

    /// Applies a file of librdkafka's security properties.
    pub fn secure(&mut self, path: &Path) -> Result<()> {
        *self = Self::secured(&self.bootstrap, parse(&logd_text::read_text(path)?)?)?;
        Ok(())
    }

    /// Takes librdkafka's security properties.
    pub fn secured(bootstrap: &str, properties: Vec<(String, String)>) -> Result<Self> {
        let servers = ("bootstrap.servers".to_owned(), bootstrap.to_owned());
        let config = KafkaConfig::from_librdkafka(properties.iter().cloned().chain([servers]))?;
        Ok(Self {
            bootstrap: bootstrap.into(),
            properties,
            secured: Some(Box::new(config.client())),
        })
    }

    pub fn is_secured(&self) -> bool {
        self.secured.is_some()
    }

    pub fn client(&self) -> ClientBuilder {
        let secured = self.secured.as_deref().cloned();
        secured
            .unwrap_or_else(|| Client::builder([&self.bootstrap]))
            .client_id("logd-bench")
            .request_timeout(TIMEOUT)
            .retry(RetryPolicy::until(TIMEOUT))
    }

    pub fn librdkafka(&self) -> Result<ClientConfig> {
        ensure!(
            cfg!(feature = "tls") || !self.is_secured(),
            "workloads with a rate use librdkafka, which needs OpenSSL for --client-config; \
             build with `cargo build --release --workspace --features logd-benches/tls`"
        );
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.bootstrap);
        for (key, value) in &self.properties {
            // librdkafka's own error would show the value.
            if config.set(key, value).create_native_config().is_err() {
                bail!("librdkafka rejects {key} in --client-config");
            }
        }
        Ok(config)
    }
}

fn parse(text: &str) -> Result<Vec<(String, String)>> {
    let is_security = |key: &str| {
        ["security.", "ssl.", "sasl."]
            .iter()
            .any(|p| key.starts_with(p))
    };
    let mut properties = Vec::new();
    let lines = text.lines().map(str::trim);
    for (line, number) in lines.zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (key, value) = line
            .split_once('=')
            .filter(|(key, _)| is_security(key))
            .with_context(|| {
                format!("line {number}: expected KEY=VALUE with security.protocol, ssl.* or sasl.*")
            })?;
        properties.push((key.trim().into(), value.trim().into()));
    }
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn values_are_literal() {
        let properties = parse("# login\r\n\r\nsasl.password = a=\\b#\r\n").unwrap();
        assert_eq!(
            properties,
            [("sasl.password".to_owned(), "a=\\b#".to_owned())]
        );
    }

    #[test]
    fn other_lines_are_rejected_without_being_shown() {
        for line in ["hunter2", "acks=hunter2"] {
            let error = parse(&format!("\n{line}")).unwrap_err().to_string();
            assert!(error.starts_with("line 2") && !error.contains("hunter2"));
        }
    }
}
