//! Gets OAUTHBEARER tokens by the client credentials grant (RFC 6749, section 4.4).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use logd_client_core::error::LoginError;
use logd_client_core::{Login, Tls};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::form_urlencoded::{Serializer, byte_serialize};
use url::{Host, Url};

use super::error::SettingsError;
use super::http::{self, SendError, StatusCode};

const STALL_LIMIT: Duration = Duration::from_secs(10);

/// A token is reused for half of its lifetime, and at most this long.
const REUSE_MAX: Duration = Duration::from_secs(3_600);

/// Assumed if the response has no `expires_in`.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(10);

/// Supplied by the caller. If this library linked `serde_json`, that crate's `PartialEq` implementations for integers
/// would break type inference in the programs that use the library.
pub type JsonParser = fn(&[u8]) -> Option<TokenResponse>;

/// The JSON object that a token endpoint returns.
#[derive(Default, Deserialize)]
pub struct TokenResponse(BTreeMap<String, Field>);

#[derive(Deserialize)]
#[serde(untagged)]
enum Field {
    Number(u64),
    Text(String),
    Other(IgnoredAny),
}

impl TokenResponse {
    fn text(&self, name: &str) -> Option<&str> {
        match self.0.get(name)? {
            Field::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Some providers send a number as a string.
    fn number(&self, name: &str) -> Option<u64> {
        match self.0.get(name)? {
            Field::Number(number) => Some(*number),
            _ => self.text(name)?.parse().ok(),
        }
    }
}

/// Deliberately not `Debug`.
pub struct ClientCredentials {
    pub token_url: String,
    pub client_id: String,
    pub client_secret: Vec<u8>,
    pub scope: Option<String>,
    /// `None`: the system's certificate authorities.
    pub tls: Option<Tls>,
    /// The flag or property that sets `tls`, for error messages.
    pub ca_setting: &'static str,
    /// Accept an `http` URL beyond loopback.
    pub allow_http: bool,
    pub parse_json: JsonParser,
}

struct TokenEndpoint {
    url: Url,
    client: ClientCredentials,
    /// A token, and until when it is reused. Locked during a request, so that connections share it.
    cached: Mutex<Option<(String, Instant)>>,
}

impl ClientCredentials {
    pub fn into_login(mut self) -> Result<Login, SettingsError> {
        let invalid = |why: &str| SettingsError::new(format!("invalid OAuth token URL: {why}"));
        let url = Url::parse(&self.token_url).map_err(|error| invalid(&error.to_string()))?;
        let is_loopback = match url.host() {
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            host => host == Some(Host::Domain("localhost")),
        };
        match url.scheme() {
            _ if url.password().is_some() => return Err(invalid("it contains a password")),
            "https" if self.tls.is_none() => {
                self.tls = Some(Tls::from_system_roots().map_err(|error| {
                    SettingsError::new(error.to_string()).hint("pass --oauth-ca-file")
                })?);
            }
            "https" => {}
            "http" if is_loopback || self.allow_http => {}
            "http" => {
                let failure = invalid("http:// would send the client secret unencrypted");
                return Err(failure.hint("use https://, or pass --cleartext-without-tls"));
            }
            _ => return Err(invalid("it must start with https://")),
        }
        let endpoint = Arc::new(TokenEndpoint {
            url,
            client: self,
            cached: Mutex::default(),
        });
        Ok(Login::token_provider(move || endpoint.clone().token()))
    }
}

impl TokenEndpoint {
    async fn token(self: Arc<Self>) -> Result<String, LoginError> {
        let mut cached = self.cached.lock().await;
        let now = Instant::now();
        if let Some((token, _)) = cached.as_ref().filter(|(_, until)| now < *until) {
            return Ok(token.clone());
        }
        let url = &self.url;
        let (status, body) = self.request().await.map_err(|error| {
            LoginError::TokenUnavailable(match error {
                SendError::Http(why) => format!("{url}: {why}"),
                SendError::Tls(error) => format!("{url} (see {}): {error}", self.client.ca_setting),
            })
        })?;
        let json = (self.client.parse_json)(body.as_bytes()).unwrap_or_default();
        let (token, lifetime) = parse_response(url, status, &json)?;
        *cached = Some((token.clone(), now + REUSE_MAX.min(lifetime / 2)));
        Ok(token)
    }

    async fn request(&self) -> Result<(StatusCode, String), SendError> {
        let client = &self.client;
        let encoded = |bytes: &[u8]| byte_serialize(bytes).collect::<String>();
        let (id, secret) = (client.client_id.as_bytes(), &client.client_secret);
        let basic = BASE64.encode(format!("{}:{}", encoded(id), encoded(secret)));
        let headers = [
            ("authorization", format!("Basic {basic}")),
            ("content-type", "application/x-www-form-urlencoded".into()),
            ("accept", "application/json".into()),
        ];
        let form = Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .extend_pairs(client.scope.iter().map(|scope| ("scope", scope)))
            .finish()
            .into();
        let request = http::Request {
            method: "POST",
            headers: &headers,
            body: form,
            ..http::request(&self.url, STALL_LIMIT)
        };
        let mut response = http::send(&self.url, client.tls.as_ref(), request).await?;
        Ok((response.status, response.text().await?))
    }
}

/// The token and its lifetime. An error quotes only the response's `error` and `error_description`.
fn parse_response(
    url: &Url,
    status: StatusCode,
    json: &TokenResponse,
) -> Result<(String, Duration), LoginError> {
    if let (StatusCode::OK, Some(token)) = (status, json.text("access_token")) {
        let seconds = json.number("expires_in");
        let lifetime = seconds.map_or(DEFAULT_LIFETIME, Duration::from_secs);
        return Ok((token.to_owned(), lifetime));
    }
    let mut cause = format!("{url}: HTTP {status} without an access token");
    for field in ["error", "error_description"] {
        if let Some(text) = json.text(field) {
            cause += ": ";
            cause.extend(text.chars().filter(|c| !c.is_control()).take(300));
        }
    }
    match status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        true => Err(LoginError::TokenUnavailable(cause)),
        false => Err(LoginError::TokenDenied(cause)),
    }
}
