//! Signs S3 requests, retries them across the endpoints, and explains S3's errors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use instant_xml::FromXml;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_records::etag::Md5;
use logd_client_core::Tls;
use logd_client_tools::properties::http::{self, HttpError, Response, SendError};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Bucket, Credentials, Method, S3Action, UrlStyle};
use tokio::time::Instant;
use url::Url;

use super::location::{self, Location};

/// How long a request is retried, unless `--timeout` says otherwise. An attempt may stall for half of it.
const RETRY_FOR: Duration = Duration::from_secs(60);

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Each attempt is signed anew, so this only has to cover the skew between clocks.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);

/// A request that can be sent any number of times.
pub struct S3Request {
    method: Method,
    location: Location,
    is_for_bucket: bool,
    query: BTreeMap<&'static str, String>,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
}

impl S3Request {
    /// A request for the bucket of `location`, whose key only appears in errors.
    pub fn for_bucket(method: Method, location: &Location) -> Self {
        Self {
            is_for_bucket: true,
            ..Self::for_object(method, location)
        }
    }

    pub fn for_object(method: Method, location: &Location) -> Self {
        Self {
            method,
            location: location.clone(),
            is_for_bucket: false,
            query: BTreeMap::new(),
            headers: Vec::new(),
            body: Bytes::new(),
        }
    }

    pub fn query(mut self, name: &'static str, value: impl ToString) -> Self {
        self.query.insert(name, value.to_string());
        self
    }

    /// Adds a signed header. `name` must be lowercase.
    pub fn header(mut self, name: &'static str, value: impl ToString) -> Self {
        self.headers.push((name, value.to_string()));
        self.headers.sort();
        self
    }

    /// Sets the body, which the server checks against the signed digest.
    pub fn body(self, body: Bytes, md5: [u8; 16]) -> Self {
        Self { body, ..self }.header("content-md5", BASE64_STANDARD.encode(md5))
    }

    pub fn document(self, xml: String) -> Self {
        let md5 = Md5::digest(xml.as_bytes());
        self.body(xml.into(), md5)
    }
}

/// A request that failed and will not be retried.
#[derive(Debug)]
pub struct S3Error {
    /// The HTTP status, if a server answered.
    pub status: Option<u16>,
    failure: Failure,
}

impl From<S3Error> for Failure {
    fn from(error: S3Error) -> Self {
        error.failure
    }
}

#[derive(Debug, FromXml)]
#[xml(rename = "Error")]
struct ErrorDocument {
    #[xml(rename = "Code")]
    code: String,
    #[xml(rename = "Message")]
    message: Option<String>,
}

/// Why one attempt failed.
#[derive(Debug)]
pub enum AttemptError {
    Send(SendError),
    Server {
        status: u16,
        code: String,
        message: Option<String>,
    },
}

impl From<HttpError> for AttemptError {
    fn from(error: HttpError) -> Self {
        Self::Send(error.into())
    }
}

impl AttemptError {
    fn from_response(response: &Response, document: Option<ErrorDocument>) -> Self {
        let status = response.status.as_u16();
        let (code, message) = match document {
            Some(document) => (document.code, document.message),
            None => (format!("HTTP {}", response.status), None),
        };
        Self::Server {
            status,
            code,
            message,
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Send(error) => matches!(error, SendError::Http(HttpError::Transport(_))),
            Self::Server { status, code, .. } => {
                matches!(status, 429 | 500 | 502..=504)
                    || matches!(
                        code.as_str(),
                        "InternalError" | "ServiceUnavailable" | "SlowDown" | "RequestTimeout"
                    )
            }
        }
    }
}

/// The retry state of one request.
pub struct RetryState {
    /// Advances with each failed attempt. Modulo the number of endpoints, it selects the endpoint.
    endpoint_index: usize,
    failures: usize,
    first_failure: Option<Instant>,
}

pub struct S3Client {
    endpoints: Vec<Url>,
    /// The endpoint index of the last attempt that succeeded.
    preferred: AtomicUsize,
    /// Until a server has responded, each endpoint is tried only once, so that a wrong address
    /// fails quickly.
    has_responded: Arc<AtomicBool>,
    tls: Option<Tls>,
    credentials: Option<Credentials>,
    region: String,
    retry_for: Duration,
}

impl S3Client {
    /// `endpoints` must not be empty.
    pub fn new(
        context: &Context,
        endpoints: Vec<Url>,
        tls: Option<Tls>,
        credentials: Option<Credentials>,
        region: &str,
    ) -> Self {
        Self {
            endpoints,
            preferred: AtomicUsize::new(0),
            has_responded: Arc::default(),
            tls,
            credentials,
            region: region.to_owned(),
            retry_for: context.timeout_or(RETRY_FOR),
        }
    }

    /// Returns a successful response, whose body is still to be read.
    pub async fn send(&self, request: &S3Request) -> Result<Response, S3Error> {
        let mut retry = self.retry();
        loop {
            match self.attempt(request, &retry).await {
                Ok(response) => return Ok(response),
                Err(error) => self.back_off(request, &mut retry, error).await?,
            }
        }
    }

    /// Returns the parsed document of a successful response.
    pub async fn fetch<T>(
        &self,
        request: &S3Request,
        parse: fn(&str) -> Result<T, instant_xml::Error>,
    ) -> Result<T, S3Error> {
        let mut retry = self.retry();
        loop {
            let attempt = async {
                let mut response = self.attempt(request, &retry).await?;
                let text = response.text().await?;
                // An operation that fails after the status line has been sent reports that in the body.
                parse(&text).map_err(|error| match instant_xml::from_str(&text) {
                    Ok(document) => AttemptError::from_response(&response, Some(document)),
                    Err(_) => HttpError::Invalid(format!("unexpected answer: {error}")).into(),
                })
            };
            match attempt.await {
                Ok(parsed) => return Ok(parsed),
                Err(error) => self.back_off(request, &mut retry, error).await?,
            }
        }
    }

    /// A page of the keys that start with `prefix`.
    pub async fn list(
        &self,
        prefix: &Location,
        parameters: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Result<ListObjectsV2Response, S3Error> {
        let mut request = S3Request::for_bucket(Method::Get, prefix)
            .query("list-type", 2)
            .query("encoding-type", "url")
            .query("prefix", &prefix.key);
        request.query.extend(parameters);
        self.fetch(&request, ListObjectsV2::parse_response).await
    }

    /// The bucket at an arbitrary endpoint, for the library's builders of request documents.
    pub fn bucket(&self, location: &Location) -> Result<Bucket, Failure> {
        self.bucket_at(0, location).map_err(Failure::usage)
    }

    pub fn retry(&self) -> RetryState {
        RetryState {
            endpoint_index: self.preferred.load(Ordering::Relaxed),
            failures: 0,
            first_failure: None,
        }
    }

    pub async fn attempt(
        &self,
        request: &S3Request,
        retry: &RetryState,
    ) -> Result<Response, AttemptError> {
        let url = self
            .url(request, retry.endpoint_index)
            .map_err(HttpError::Invalid)?;
        tracing::debug!(method = %request.method, location = %request.location, at = http::address(&url), "S3 request");
        let (tls, stall_limit) = (self.tls.as_ref(), self.retry_for / 2);
        let has_responded = self.has_responded.clone();
        let outgoing = http::Request {
            method: request.method.to_str(),
            headers: &request.headers,
            body: request.body.clone(),
            on_response: Arc::new(move || has_responded.store(true, Ordering::Relaxed)),
            ..http::request(&url, stall_limit)
        };
        let sent = http::send(&url, tls, outgoing).await;
        let mut response = sent.map_err(AttemptError::Send)?;
        if response.status.is_success() {
            self.preferred
                .store(retry.endpoint_index, Ordering::Relaxed);
            return Ok(response);
        }
        let text = response.text().await.unwrap_or_default();
        let document = instant_xml::from_str(&text).ok();
        Err(AttemptError::from_response(&response, document))
    }

    /// Waits before the next attempt, which goes to the next endpoint.
    ///
    /// # Errors
    /// If there is to be no further attempt.
    pub async fn back_off(
        &self,
        request: &S3Request,
        retry: &mut RetryState,
        error: AttemptError,
    ) -> Result<(), S3Error> {
        retry.failures += 1;
        let failing_for = retry
            .first_failure
            .get_or_insert_with(Instant::now)
            .elapsed();
        let may_retry = match self.has_responded.load(Ordering::Relaxed) {
            true => failing_for < self.retry_for,
            false => retry.failures < self.endpoints.len(),
        };
        if !error.is_transient() || !may_retry {
            return Err(self.explain(request, retry.endpoint_index, error));
        }
        tracing::debug!(?error, "retrying the S3 request");
        retry.endpoint_index += 1;
        let backoff = BACKOFF_MIN * (1 << retry.failures.min(8));
        tokio::time::sleep(backoff.min(BACKOFF_MAX)).await;
        Ok(())
    }

    fn endpoint(&self, endpoint_index: usize) -> &Url {
        &self.endpoints[endpoint_index % self.endpoints.len()]
    }

    fn bucket_at(&self, endpoint_index: usize, location: &Location) -> Result<Bucket, String> {
        let (endpoint, name) = (
            self.endpoint(endpoint_index).clone(),
            location.bucket.clone(),
        );
        Bucket::new(endpoint, UrlStyle::Path, name, self.region.clone())
            .map_err(|error| error.to_string())
    }

    fn url(&self, request: &S3Request, endpoint_index: usize) -> Result<Url, String> {
        let bucket = self.bucket_at(endpoint_index, &request.location)?;
        let key = match request.location.key.as_str() {
            _ if request.is_for_bucket => "",
            key if location::fits_in_url(key) => key,
            _ => return Err("a URL cannot name this key".to_owned()),
        };
        let query = request.query.iter();
        let query = query.map(|(name, value)| (*name, value.as_str()));
        let Some(credentials) = &self.credentials else {
            let mut unsigned = bucket.get_object(None, key);
            query.for_each(|(name, value)| unsigned.query_mut().insert(name, value));
            return Ok(unsigned.sign(SIGNATURE_LIFETIME));
        };
        let headers = request.headers.iter();
        Ok(rusty_s3::signing::sign(
            &jiff::Timestamp::now(),
            request.method,
            bucket.object_url(key),
            credentials.key(),
            credentials.secret(),
            None,
            &self.region,
            SIGNATURE_LIFETIME.as_secs(),
            query,
            headers.map(|(name, value)| (*name, value.as_str())),
        ))
    }

    fn explain(&self, request: &S3Request, endpoint_index: usize, error: AttemptError) -> S3Error {
        let (location, at) = (
            &request.location,
            http::address(self.endpoint(endpoint_index)),
        );
        let (status, failure) = match error {
            AttemptError::Send(SendError::Tls(error)) => (None, error.into()),
            AttemptError::Send(SendError::Http(HttpError::Transport(why))) => {
                let failure = Failure::new(Exit::Unreachable, format!("{location}: {at}: {why}"));
                let hint = "check that the broker is running, and the address and scheme in --endpoint or AWS_ENDPOINT_URL";
                (None, failure.hint(hint))
            }
            AttemptError::Send(SendError::Http(HttpError::Invalid(why))) => {
                let failure = Failure::new(Exit::Failed, format!("{location}: {at}: {why}"));
                let hint =
                    "check that this is the S3 port, and whether it needs http:// or https://";
                (None, failure.hint(hint))
            }
            AttemptError::Server {
                status,
                code,
                message,
            } => {
                let exit = match status {
                    404 => Exit::NotFound,
                    _ => Exit::Failed,
                };
                let reason = message.map_or_else(|| code.clone(), |text| format!("{code}: {text}"));
                let failure =
                    Failure::new(exit, format!("{location}: {reason} (reported by {at})"));
                match self.hint(status, &code, &location.bucket) {
                    Some(hint) => (Some(status), failure.hint(hint)),
                    None => (Some(status), failure),
                }
            }
        };
        S3Error { status, failure }
    }

    fn hint(&self, status: u16, code: &str, bucket: &str) -> Option<String> {
        Some(match (status, code) {
            (_, "NoSuchBucket") => format!("create it with `logctl bucket create {bucket}`"),
            (_, "NoSuchKey") => format!("`logctl object ls -r {bucket}` lists the keys"),
            (_, "AccessDenied") if self.credentials.is_none() => {
                "the request was unsigned: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, which \
                 `logctl user key create` prints"
                    .to_owned()
            }
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
                "check the access key and its secret; `logctl user key list` shows the cluster's keys".to_owned()
            }
            (_, "AccessDenied") => {
                format!("`logctl acl allow PRINCIPAL --bucket {bucket}` grants access")
            }
            (_, "QuotaExceeded") => {
                format!("`logctl bucket alter {bucket} --max-size SIZE` changes the limit")
            }
            (412, _) => "the object was replaced during the transfer; try again".to_owned(),
            (503, _) => "run `logctl cluster health` to find the cause".to_owned(),
            _ => return None,
        })
    }
}
