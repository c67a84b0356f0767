//! Has s3s verify a request's signature, without running its operation.
//!
//! s3s refuses regions and header values that S3 accepts, and a signature covers them. So it gets each request twice: here as it
//! was sent, and then for its operation without credentials and without what it would refuse.

use crate::access::Secrets;
use crate::body::RequestBody;
use crate::head::RequestHead;
use crate::hosts::HostNames;
use async_trait::async_trait;
use http::{Extensions, HeaderMap, Method, Request, Response, StatusCode, Uri, request};
use parking_lot::Mutex;
use s3s::auth::{S3Auth, SecretKey};
use s3s::config::S3ConfigProvider;
use s3s::route::S3Route;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3, S3Error, S3Request, S3Response, S3Result, s3_error};
use std::cell::Cell;
use std::sync::Arc;

/// How the error begins with which s3s refuses a region outside `[a-z0-9-]+`, such as s3cmd's `US`. It checks the region only
/// after it has accepted the signature, which the tests of the endpoint confirm with a wrong secret.
const REGION_REFUSAL: &[u8] = b"<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
    <Error><Code>InvalidRequest</Code><Message>invalid credential region: ";

tokio::task_local! {
    /// The access key whose secret s3s has been given for the current request.
    static LOOKED_UP: Cell<Option<String>>;
}

/// A request that is unsigned or correctly signed.
pub(crate) struct Verified {
    pub access_key_id: Option<String>,
    /// Verifies signed chunks as it is read.
    pub body: Body,
}

/// Carries the result through s3s, in the extensions of the request.
type VerifiedSlot = Arc<Mutex<Option<Verified>>>;

pub(crate) struct SignatureVerifier(S3Service);

impl SignatureVerifier {
    pub fn new(
        secrets: SecretLookup,
        hosts: &HostNames,
        config: Arc<dyn S3ConfigProvider>,
    ) -> Self {
        let mut builder = S3ServiceBuilder::new(NoOperations);
        builder.set_config(config);
        builder.set_auth(secrets);
        builder.set_host(hosts.clone());
        builder.set_route(NoOperations);
        Self(builder.build())
    }

    /// Reads nothing of the body. The inner error is the response with which s3s refuses the request.
    pub async fn verify(
        &self,
        mut parts: request::Parts,
        head: &RequestHead,
        body: &RequestBody,
    ) -> S3Result<Result<Verified, Response<Body>>> {
        let slot = VerifiedSlot::default();
        parts.extensions.insert(slot.clone());
        let is_head = parts.method == Method::HEAD;
        let request = Request::from_parts(parts, Body::http_body(body.clone()));
        let call = Box::pin(self.0.call(request));
        let call = async move { (call.await, LOOKED_UP.with(Cell::take)) };
        let (response, looked_up) = LOOKED_UP.scope(Cell::new(None), call).await;
        let response = response.map_err(|_| s3_error!(InternalError))?;
        if let Some(verified) = slot.lock().take() {
            return Ok(Ok(verified));
        }
        let xml = response.body().bytes().unwrap_or_default();
        let only_region_refused = match is_head {
            // The error has no body. From the lookup of the secret until it has accepted the signature, s3s refuses only with
            // 403 or 501. Every upgrade of s3s must confirm this in its `ops/signature.rs`.
            true => response.status() == StatusCode::BAD_REQUEST,
            false => xml.starts_with(REGION_REFUSAL),
        };
        let signer = head.access_key_id();
        match signer.filter(|id| only_region_refused && looked_up.as_deref() == Some(*id)) {
            None => Ok(Err(response)),
            // Only s3s can verify them, and it has dropped the stream that would.
            Some(_) if body.has_signed_chunks() => Err(irregular_region()),
            Some(id) => Ok(Ok(Verified {
                access_key_id: Some(id.to_owned()),
                body: Body::http_body(body.clone()),
            })),
        }
    }
}

fn irregular_region() -> S3Error {
    s3_error!(
        AuthorizationHeaderMalformed,
        "signed chunks need a region of lower-case letters, digits and hyphens, such as us-east-1"
    )
}

/// Takes every request whose signature s3s has accepted.
struct NoOperations;

impl S3 for NoOperations {}

#[async_trait]
impl S3Route for NoOperations {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result {
        Ok(())
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let slot = request.extensions.get::<VerifiedSlot>();
        *slot.ok_or_else(|| s3_error!(InternalError))?.lock() = Some(Verified {
            access_key_id: request.credentials.map(|signer| signer.access_key),
            body: request.input,
        });
        Ok(S3Response::new(Body::empty()))
    }
}

#[derive(Clone)]
pub(crate) struct SecretLookup(pub Arc<dyn Secrets>);

#[async_trait]
impl S3Auth for SecretLookup {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        let secret = self.0.secret_of(id).map(SecretKey::from);
        if secret.is_some() {
            // It is absent when s3s runs an operation.
            let _ = LOOKED_UP.try_with(|slot| slot.set(Some(id.to_owned())));
        }
        secret.ok_or_else(|| {
            s3_error!(
                InvalidAccessKeyId,
                "there is no such access key; create one with `logctl user key create`"
            )
        })
    }
}
