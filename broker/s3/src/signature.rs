//! Has s3s verify a request's signature, without running its operation.
//!
//! s3s refuses regions and header values that S3 accepts, and a signature covers them. So it gets each request twice: here as it
//! was sent, and then for its operation without credentials and without what it would refuse.

use crate::access::Secrets;
use crate::body::RequestBody;
use crate::head::RequestHead;
use crate::hosts::HostNames;
use async_trait::async_trait;
use http::{Extensions, HeaderMap, Method, Request, Response, Uri, request};
use parking_lot::Mutex;
use s3s::auth::{S3Auth, SecretKey};
use s3s::route::S3Route;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3, S3Error, S3Request, S3Response, S3Result, s3_error};
use std::sync::Arc;

/// How the error begins with which s3s refuses a region outside `[a-z0-9-]+`, such as s3cmd's `US`. It checks the region only
/// after it has accepted the signature, which the tests of the endpoint confirm with a wrong secret.
const REGION_REFUSAL: &[u8] = b"<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
    <Error><Code>InvalidRequest</Code><Message>invalid credential region: ";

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
    pub fn new(secrets: SecretLookup, hosts: &HostNames) -> Self {
        let mut builder = S3ServiceBuilder::new(NoOperations);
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
        let request = Request::from_parts(parts, Body::http_body(body.clone()));
        let response = Box::pin(self.0.call(request)).await;
        let response = response.map_err(|_| s3_error!(InternalError))?;
        if let Some(verified) = slot.lock().take() {
            return Ok(Ok(verified));
        }
        let xml = response.body().bytes().unwrap_or_default();
        match head
            .access_key_id()
            .filter(|_| xml.starts_with(REGION_REFUSAL))
        {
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
        secret.ok_or_else(|| {
            s3_error!(
                InvalidAccessKeyId,
                "there is no such access key; create one with `logctl user key create`"
            )
        })
    }
}
