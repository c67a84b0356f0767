//! The path of a request: checks on its head, its signature, routing by s3s, authorization, then a handler.

use crate::access::{Connection, Secrets};
use crate::body::RequestBody;
use crate::context::RequestContext;
use crate::cors::CorsPolicy;
use crate::errors::unsupported;
use crate::handlers::{Document, Handlers};
use crate::head::{RequestHead, strip_for_operation};
use crate::host_usage::HostUsage;
use crate::hosts::{CheckedHost, HostGuard, HostNames};
use crate::integrity::ExpectedDigests;
use crate::keep_alive::{KEEP_ALIVE_INTERVAL, keep_alive};
use crate::operations::Operation;
use crate::signature::{SecretLookup, SignatureVerifier};
use crate::store::ObjectStore;
use async_trait::async_trait;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_RANGE, EXPECT};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use s3s::access::{S3Access, S3AccessContext};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3Error, S3Result, s3_error};
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::runtime::Handle;

/// Enough for 10,000 parts with checksums, or 1,000 keys of the greatest length with some markup in them.
const XML_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Debug, Default)]
pub struct EndpointSettings {
    pub hosts: HostNames,
    /// The origins whose pages may send requests, or `*`.
    pub cors_origins: Vec<String>,
}

/// Answers S3 requests.
pub struct Endpoint {
    cors: CorsPolicy,
    hosts: Arc<HostGuard>,
    signatures: SignatureVerifier,
    service: S3Service,
}

pub struct Answer {
    pub response: Response<Body>,
    /// `None` if the operation is unsupported, or if the request was refused before it was routed. A 403 without an
    /// operation is a failed authentication.
    pub operation: Option<&'static str>,
}

/// What [`Endpoint::call`] passes through s3s to [`Authorization`].
struct Arrival {
    head: Arc<RequestHead>,
    body: RequestBody,
    connection: Arc<dyn Connection>,
    /// Of a signature that has been verified.
    access_key_id: Option<String>,
    operation: OnceLock<&'static str>,
    /// Set only if the path names a bucket.
    host: OnceLock<CheckedHost>,
}

impl Endpoint {
    /// `hashing` runs the hashing of uploads, which takes a core for every few hundred MB/s. It needs timers.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        secrets: Arc<dyn Secrets>,
        hashing: Handle,
        settings: EndpointSettings,
        host_usage: HostUsage,
    ) -> Self {
        let mut builder = S3ServiceBuilder::new(Handlers);
        let config = Arc::new(StaticConfigProvider::new(Arc::new(s3s_config())));
        builder.set_config(config.clone());
        let signatures =
            SignatureVerifier::new(SecretLookup(secrets.clone()), &settings.hosts, config);
        // Without it, s3s would skip the authorization.
        builder.set_auth(SecretLookup(secrets));
        if !settings.hosts.domains.is_empty() {
            builder.set_host(settings.hosts.clone());
        }
        let hosts = Arc::new(HostGuard::new(settings.hosts, store.clone(), host_usage));
        builder.set_access(Authorization {
            store,
            hashing,
            hosts: hosts.clone(),
        });
        Self {
            cors: CorsPolicy(settings.cors_origins),
            hosts,
            signatures,
            service: builder.build(),
        }
    }

    /// An error of kind `TimedOut` in the body is reported to the client as such.
    pub async fn call<B>(&self, request: Request<B>, connection: Arc<dyn Connection>) -> Answer
    where
        B: http_body::Body<Data = Bytes, Error = io::Error> + Send + 'static,
    {
        let origin = self.cors.allowed_origin(request.headers());
        let mut answer = match self.cors.preflight(&request) {
            Some(outcome) => Answer {
                response: outcome.unwrap_or_else(|error| Answer::refusal(error).response),
                operation: Some("Preflight"),
            },
            None => self.run(request, connection).await,
        };
        self.cors.add_headers(origin, answer.response.headers_mut());
        answer
    }

    async fn run<B>(&self, request: Request<B>, connection: Arc<dyn Connection>) -> Answer
    where
        B: http_body::Body<Data = Bytes, Error = io::Error> + Send + 'static,
    {
        let (mut parts, body) = request.into_parts();
        let head = match RequestHead::parse(&parts) {
            Ok(head) => Arc::new(head),
            Err(error) => return Answer::refusal(error),
        };
        // botocore misreads the next response on a connection on which it waited in vain for `100 Continue`.
        let continue_skipped = parts.headers.contains_key(EXPECT) && body.is_end_stream();
        let body = RequestBody::new(body, &head);
        let verified = match self.signatures.verify(parts.clone(), &head, &body).await {
            Ok(Ok(verified)) => verified,
            Ok(Err(mut response)) => {
                complete(&mut response);
                if continue_skipped || !body.is_consumed() {
                    close_after(&mut response);
                }
                return Answer {
                    response,
                    operation: None,
                };
            }
            Err(error) => return Answer::refusal(error),
        };
        if let Err(error) = strip_for_operation(&mut parts) {
            return Answer::refusal(error);
        }
        let arrival = Arc::new(Arrival {
            head,
            body,
            connection,
            access_key_id: verified.access_key_id,
            operation: OnceLock::new(),
            host: OnceLock::new(),
        });
        parts.extensions.insert(arrival.clone());
        let is_copy =
            parts.method == Method::PUT && parts.headers.contains_key("x-amz-copy-source");
        let (service, request) = (
            self.service.clone(),
            Request::from_parts(parts, verified.body),
        );
        let pending = Box::pin(async move {
            let Ok(mut response) = Box::pin(service.call(request)).await else {
                return Answer::refusal(s3_error!(InternalError)).response;
            };
            complete(&mut response);
            response
        });
        let mut response = match is_copy {
            true => keep_alive(pending, KEEP_ALIVE_INTERVAL).await,
            false => pending.await,
        };
        if let Some(host) = arrival.host.get()
            && (response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED)
        {
            self.hosts.record_use(host);
        }
        if continue_skipped || !arrival.body.is_consumed() {
            close_after(&mut response);
        }
        Answer {
            response,
            operation: arrival.operation.get().copied(),
        }
    }
}

fn s3s_config() -> S3Config {
    let mut config = S3Config::default();
    // Every body passes through the custom route of `SignatureVerifier`.
    config.custom_route_max_body_size = None;
    // s3s would count the framing of chunks. `transfer::upload` limits the data.
    config.put_object_max_size = None;
    // The parameter `x-id` must not select another operation than the rest of the request does.
    config.operation_id_routing = false;
    // `SignatureVerifier` relies on these: other services and kinds of signature fail in other ways.
    config.sig_v4_allowed_services = vec!["s3".to_owned()];
    config.enable_sig_v2 = false;
    config.allow_post_signature = false;
    config
}

impl Answer {
    /// Refuses a request with 403 `AccessDenied`, and closes its connection.
    pub fn denied(reason: &str) -> Self {
        Self::refusal(s3_error!(AccessDenied, "{reason}"))
    }

    /// Refuses a request with 503 `ServiceUnavailable`, and closes its connection.
    pub fn unavailable(reason: &str) -> Self {
        Self::refusal(s3_error!(ServiceUnavailable, "{reason}"))
    }

    fn refusal(error: S3Error) -> Self {
        let mut response = error.to_http_response().unwrap_or_else(|_| {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            response
        });
        close_after(&mut response);
        Self {
            response,
            operation: None,
        }
    }
}

fn close_after(response: &mut Response<Body>) {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
}

/// Does what a handler cannot make s3s do.
fn complete(response: &mut Response<Body>) {
    // The answer to a HEAD.
    if response.status() == StatusCode::OK && response.headers().contains_key(CONTENT_RANGE) {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    if let Some(Document(xml)) = response.extensions_mut().remove::<Document>() {
        *response.body_mut() = xml.into();
    }
    // Only XML is in memory; objects are streams.
    if let Some(xml) = response.body().bytes()
        && xml.iter().any(is_control)
    {
        *response.body_mut() = escape_control_characters(&xml).into();
    }
}

fn is_control(byte: &u8) -> bool {
    *byte < b' '
}

/// Keys can contain them, and a parser would turn a literal carriage return into a newline.
fn escape_control_characters(xml: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(xml.len());
    for byte in xml {
        match is_control(byte) {
            true => escaped.extend_from_slice(format!("&#x{byte:x};").as_bytes()),
            false => escaped.push(*byte),
        }
    }
    escaped
}

/// Runs after s3s has found the operation, and before it reads a body.
struct Authorization {
    store: Arc<dyn ObjectStore>,
    hashing: Handle,
    hosts: Arc<HostGuard>,
}

#[async_trait]
impl S3Access for Authorization {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result {
        let arrival = request.extensions_mut().remove::<Arc<Arrival>>();
        let arrival = arrival.ok_or_else(|| s3_error!(InternalError))?;
        let name = request.s3_op().name();
        let operation = Operation::named(name).ok_or_else(|| unsupported(name))?;
        let key_id = arrival.access_key_id.as_deref();
        let requester = arrival.connection.requester(key_id, operation.name);
        let requester = requester
            .ok_or_else(|| s3_error!(AccessDenied, "requests must be signed with an access key"))?;
        arrival.operation.get_or_init(|| operation.name);
        let context = RequestContext {
            head: arrival.head.clone(),
            body: arrival.body.clone(),
            requester,
            is_signed: key_id.is_some(),
            is_encrypted: arrival.connection.is_encrypted(),
            store: self.store.clone(),
            hashing: self.hashing.clone(),
        };
        let bucket = request.s3_path().get_bucket_name();
        if let Some(permission) = operation.permission {
            context.authorize(permission, bucket.ok_or_else(|| s3_error!(InvalidURI))?)?;
        }
        let host = context.head.header("host").unwrap_or_default();
        let new_bucket = bucket.filter(|_| operation.name == "CreateBucket");
        if let Some(checked) = self.hosts.check(host, new_bucket).await?
            && bucket.is_some()
        {
            arrival.host.get_or_init(|| checked);
        }
        context.head.check_supported(operation)?;
        // s3s would pass on the framing as data.
        if context.body.has_signed_chunks() && !context.is_signed {
            return Err(s3_error!(
                InvalidRequest,
                "signed chunks need a signed request"
            ));
        }
        if operation.has_xml_body() {
            verify_xml_body(&context, operation).await?;
        }
        request.extensions_mut().insert(Arc::new(context));
        Ok(())
    }
}

/// s3s checks neither `Content-MD5` nor checksums, and reports every failure to read a body as an internal error.
async fn verify_xml_body(context: &RequestContext, operation: &Operation) -> S3Result {
    if context.body.is_chunked() {
        return Err(unsupported("aws-chunked XML"));
    }
    let announced = match operation.name {
        // Its checksum is that of the object.
        "CompleteMultipartUpload" => ExpectedDigests::by_signature_and_md5(&context.head)?,
        _ => ExpectedDigests::by_all_headers(&context.head)?,
    };
    if operation.name == "DeleteObjects" && !announced.has_md5_or_checksum() {
        return Err(s3_error!(
            InvalidRequest,
            "DeleteObjects needs Content-MD5 or an x-amz-checksum header"
        ));
    }
    let xml = context.body.peek_all(XML_BYTES_MAX).await?;
    let verifying = context.hashing.spawn(async move {
        let mut verifier = announced.verifier(None);
        verifier.update(&xml);
        verifier.finish(|_| None)?;
        // s3s skips such a section, and would delete another key than the one meant.
        match str::from_utf8(&xml).map(|xml| xml.contains("<![CDATA[")) {
            Ok(false) => Ok(()),
            Ok(true) => Err(unsupported("CDATA sections")),
            Err(_) => Err(s3_error!(MalformedXML, "the XML is not UTF-8")),
        }
    });
    verifying.await.map_err(S3Error::internal_error)?
}
