//! Cross-origin requests of browsers, for all buckets alike. Pure.
//!
//! An allowed origin gets no permissions: its requests are signed and authorized like any other.

use crate::errors::custom;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use s3s::{Body, S3Result};

const PREFLIGHT_CACHE_SECONDS: u16 = 3600;

/// The allowed origins, or `*`. Without any, no response has CORS headers.
pub(crate) struct CorsPolicy(pub Vec<String>);

impl CorsPolicy {
    /// The origin of a request, if it is allowed.
    pub fn allowed_origin(&self, request: &HeaderMap) -> Option<HeaderValue> {
        let origin = request.get(ORIGIN)?;
        let is_allowed = self
            .0
            .iter()
            .any(|allowed| allowed == "*" || origin == allowed);
        is_allowed.then(|| origin.clone())
    }

    /// The response to a request, if it is a preflight.
    pub fn preflight<B>(&self, request: &Request<B>) -> Option<S3Result<Response<Body>>> {
        let asked = request.headers();
        if request.method() != Method::OPTIONS || !asked.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return None;
        }
        if self.allowed_origin(asked).is_none() {
            let why = "the origin is not in s3.cors_origins".into();
            return Some(Err(custom("AccessForbidden", StatusCode::FORBIDDEN, why)));
        }
        let mut response = Response::new(Body::empty());
        let headers = response.headers_mut();
        headers.insert(
            ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static("GET, HEAD, PUT, POST, DELETE"),
        );
        headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_CACHE_SECONDS.into());
        for names in asked.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        Some(Ok(response))
    }

    /// Lets a page of the [allowed origin](Self::allowed_origin) read a response, with headers such as the ETag of a part.
    pub fn add_headers(&self, allowed_origin: Option<HeaderValue>, response: &mut HeaderMap) {
        if !self.0.is_empty() {
            response.append(VARY, HeaderValue::from_static("origin"));
        }
        if let Some(origin) = allowed_origin {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        }
    }
}
