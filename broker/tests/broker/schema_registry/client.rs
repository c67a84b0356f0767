//! A client of one broker's registry, and schemas for it.

use crate::common::{Broker, PATIENCE, free_port, until_seen};
use logd_client::Tls;
use serde_json::{Value, json};

pub const LISTEN: &str = "LOGD_SCHEMA_REGISTRY__LISTEN";
pub const TOPIC: &str = "_schemas";

#[derive(Clone)]
pub struct Registry {
    pub address: String,
    pub tls: Option<Tls>,
    pub headers: Vec<(&'static str, String)>,
}

/// An Avro record whose fields are integers. A name that ends in `?` has a default.
pub fn record(fields: &[&str]) -> Value {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let fields: Vec<_> = fields.iter().map(field).collect();
    json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string()})
}

pub fn with(mut request: Value, name: &str, value: Value) -> Value {
    request[name] = value;
    request
}

impl Registry {
    pub fn on_free_port() -> Self {
        Self {
            address: free_port().to_string(),
            tls: None,
            headers: Vec::new(),
        }
    }

    pub fn start() -> (Broker, Self) {
        let registry = Self::on_free_port();
        (Broker::start_with(&[registry.setting()]), registry)
    }

    pub fn setting(&self) -> (&'static str, &str) {
        (LISTEN, &self.address)
    }

    /// `line` is the method and the target.
    pub async fn send_text(&self, line: &str, body: String) -> Value {
        let (method, target) = line.split_once(' ').expect("a method");
        let socket: Box<dyn logd_http::Socket> = match &self.tls {
            Some(tls) => Box::new(
                tls.connect(&self.address, "http/1.1", PATIENCE)
                    .await
                    .expect("TLS"),
            ),
            None => Box::new(
                logd_http::connect(&self.address, PATIENCE)
                    .await
                    .expect("a connection"),
            ),
        };
        let request = logd_http::Request {
            method,
            headers: &self.headers,
            body: body.into(),
            ..logd_http::Request::get(&self.address, target, PATIENCE)
        };
        let mut response = logd_http::send(socket, request).await.expect("a response");
        let json: Value =
            serde_json::from_slice(&response.bytes(8).await.expect("a body")).expect("JSON");
        assert!(
            code_of(&json)
                .to_string()
                .starts_with(response.status.as_str()),
            "{json}"
        );
        json
    }

    pub async fn send(&self, line: &str, body: &Value) -> Value {
        self.send_text(line, body.to_string()).await
    }

    pub async fn call(&self, line: &str) -> Value {
        self.send_text(line, String::new()).await
    }

    pub async fn code(&self, line: &str, body: &Value) -> u64 {
        code_of(&self.send(line, body).await)
    }

    /// Sends each request in turn. The expectation is a response, or an error code.
    pub async fn expect(&self, script: &[(&str, &str)]) {
        for (line, expected) in script {
            let response = self.call(line).await;
            assert_eq!(
                response.get("error_code").unwrap_or(&response).to_string(),
                *expected,
                "{line}: {response}"
            );
        }
    }

    /// Retries the errors of an unavailable registry, as clients do.
    pub async fn until_answered(&self, line: &str, body: &Value) -> Value {
        until_seen(
            line,
            || self.send(line, body),
            |response| code_of(response) < 50_000,
        )
        .await
    }

    pub async fn register(&self, subject: &str, schema: &Value) -> i64 {
        let response = self
            .until_answered(&format!("POST /subjects/{subject}/versions"), schema)
            .await;
        response["id"]
            .as_i64()
            .unwrap_or_else(|| panic!("{response}"))
    }

    pub async fn put(&self, target: &str, body: Value) {
        assert_eq!(
            self.until_answered(&format!("PUT {target}"), &body).await,
            body
        );
    }
}

pub fn code_of(response: &Value) -> u64 {
    response["error_code"].as_u64().unwrap_or(200)
}
