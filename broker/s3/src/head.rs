//! The headers and query of a request, and the checks on them that s3s lacks. Pure.
//!
//! s3s reads POST forms before it authorizes them, treats incomplete credentials as none, accepts a signature that omits the
//! host, and ignores unknown headers. It refuses Signature V2 without the message on which clients switch to V4.

use crate::checksum::Algorithm;
use crate::errors::unsupported;
use crate::metadata::CONTENT_HEADERS;
use crate::operations::Operation;
use http::header::{AUTHORIZATION, CONTENT_TYPE, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, request};
use s3s::{S3Result, s3_error};

const HEADER_BYTES_MAX: usize = 16 * 1024;
const PRESIGNED_SECONDS_MAX: u64 = 7 * 24 * 3600;

pub(crate) const CONTENT_SHA256: &str = "x-amz-content-sha256";

/// What AWS's JavaScript SDK puts into every presigned PUT: the CRC-32 of the body that it does not have.
const CRC32_OF_NOTHING: &str = "AAAAAA==";

#[derive(Debug)]
pub(crate) struct RequestHead {
    /// Includes the metadata and checksums that a presigned URL has in its query.
    pub headers: HeaderMap,
    uri: Uri,
    query: Vec<(String, String)>,
}

impl RequestHead {
    /// # Errors
    /// If the request must not reach s3s.
    pub fn parse(request: &request::Parts) -> S3Result<Self> {
        let sizes = request.headers.iter();
        let size: usize = sizes.map(|(n, v)| n.as_str().len() + v.len()).sum();
        if size > HEADER_BYTES_MAX {
            return Err(s3_error!(
                RequestHeaderSectionTooLarge,
                "the headers have {size} bytes; the limit is {HEADER_BYTES_MAX}"
            ));
        }
        check_unambiguous(&request.headers)?;
        let query = request.uri.query().unwrap_or_default().as_bytes();
        let mut head = Self {
            headers: request.headers.clone(),
            uri: request.uri.clone(),
            query: form_urlencoded::parse(query).into_owned().collect(),
        };
        let is_form = |value: &HeaderValue| {
            let value = value.as_bytes().trim_ascii().to_ascii_lowercase();
            value.starts_with(b"multipart/form-data")
        };
        let content_types = head.headers.get_all(CONTENT_TYPE);
        if request.method == Method::POST && content_types.iter().any(is_form) {
            return Err(unsupported("POST forms; use a presigned PUT"));
        }
        head.check_credentials()?;
        head.move_query_to_headers()?;
        Ok(head)
    }

    /// `None` also if the value is empty or not ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        let value = self.headers.get(name)?.to_str().ok()?;
        Some(value).filter(|value| !value.is_empty())
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.query.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The URL by which the client addressed the request, without its query.
    pub fn url(&self, is_encrypted: bool) -> String {
        let is_https = is_encrypted || self.header("x-forwarded-proto") == Some("https");
        let (scheme, path) = (if is_https { "https" } else { "http" }, self.uri.path());
        match self.header("host") {
            Some(host) => format!("{scheme}://{host}{path}"),
            None => path.to_owned(),
        }
    }

    /// The access key that the request claims to be signed with.
    pub fn access_key_id(&self) -> Option<&str> {
        let credential = match self.header(AUTHORIZATION.as_str()) {
            Some(header) => header
                .strip_prefix("AWS4-HMAC-SHA256 ")?
                .trim_start()
                .strip_prefix("Credential=")?,
            None => self.parameter("X-Amz-Credential")?,
        };
        Some(credential.split_once('/')?.0)
    }

    fn check_credentials(&self) -> S3Result {
        let Some(signed_headers) = self.signed_headers()? else {
            return Ok(());
        };
        // Otherwise the holder of a presigned PUT could add `x-amz-copy-source`, and read with the signer's permissions.
        let names = self.headers.keys().map(HeaderName::as_str);
        let mut must_be_signed = names
            .filter(|name| name.starts_with("x-amz-") && *name != CONTENT_SHA256)
            .chain(["host"]);
        match must_be_signed.find(|name| !signed_headers.split(';').any(|s| s == *name)) {
            Some(name) => Err(s3_error!(AccessDenied, "the header {name} is not signed")),
            None => Ok(()),
        }
    }

    /// The list of headers that the signature covers; `None` if the request is unsigned.
    fn signed_headers(&self) -> S3Result<Option<&str>> {
        let has = |name: &str| self.parameter(name).is_some();
        let authorization = self.header(AUTHORIZATION.as_str()).unwrap_or_default();
        if has("Signature") || has("AWSAccessKeyId") || authorization.starts_with("AWS ") {
            // Clients look for the second sentence, and then switch to Signature V4.
            return Err(s3_error!(
                InvalidRequest,
                "Signature V2 is not supported. Please use AWS4-HMAC-SHA256."
            ));
        }
        let presigned = has("X-Amz-Signature") || has("X-Amz-Credential");
        let in_headers = self.headers.get_all(AUTHORIZATION).iter().count();
        match (in_headers, presigned) {
            (0, false) => Ok(None),
            (0, true) => self.check_presigned().map(Some),
            (1, false) => match authorization_signed_headers(authorization) {
                Some(names) => Ok(Some(names)),
                None => Err(s3_error!(
                    AuthorizationHeaderMalformed,
                    "the Authorization header is not an AWS4-HMAC-SHA256 signature for the service s3"
                )),
            },
            _ => Err(s3_error!(
                InvalidArgument,
                "the request has more than one set of credentials"
            )),
        }
    }

    fn check_presigned(&self) -> S3Result<&str> {
        let required = |name: &str| {
            self.parameter(name).ok_or_else(|| {
                s3_error!(
                    AuthorizationQueryParametersError,
                    "the presigned URL lacks {name}"
                )
            })
        };
        required("X-Amz-Signature")?;
        let seconds = required("X-Amz-Expires")?.parse::<u64>();
        if !seconds.is_ok_and(|seconds| seconds <= PRESIGNED_SECONDS_MAX) {
            return Err(s3_error!(
                AuthorizationQueryParametersError,
                "X-Amz-Expires must be from 0 to {PRESIGNED_SECONDS_MAX} seconds"
            ));
        }
        required("X-Amz-SignedHeaders")
    }

    /// Presigners move `x-amz-` headers and content headers into the query, where s3s does not look for them.
    fn move_query_to_headers(&mut self) -> S3Result {
        for (name, value) in &self.query {
            let name = name.to_ascii_lowercase();
            let is_placeholder = name == Algorithm::Crc32.header() && value == CRC32_OF_NOTHING;
            let is_default = is_content_header(&name) && !self.headers.contains_key(&name);
            if !(name.starts_with("x-amz-") || is_default)
                || name == CONTENT_SHA256
                || is_placeholder
            {
                continue;
            }
            if name.starts_with("x-amz-copy-source") {
                return Err(unsupported("a copy source in the query"));
            }
            let header = HeaderName::try_from(&name).ok();
            let Some((name, value)) = header.zip(HeaderValue::try_from(value).ok()) else {
                return Err(s3_error!(InvalidArgument, "{name:?} is not a valid header"));
            };
            if self.headers.try_insert(name, value).is_err() {
                return Err(s3_error!(InvalidArgument, "the query is too long"));
            }
        }
        Ok(())
    }

    /// # Errors
    /// If the request asks for something that would otherwise be ignored, such as encryption.
    pub fn check_supported(&self, operation: &Operation) -> S3Result {
        for (name, value) in &self.headers {
            if let Some(rest) = name.as_str().strip_prefix("x-amz-")
                && !is_supported(rest, value.as_bytes())
                && Algorithm::from_header(name.as_str()).is_none()
            {
                return Err(unsupported(&format!("{name}: {}", shown(rest, value))));
            }
        }
        check_version(self.parameter("versionId"))?;
        let Some(known) = operation.parameters else {
            return Ok(());
        };
        let is_header = |name: &str| {
            name.starts_with("x-") || name.starts_with("X-") || is_content_header(name)
        };
        let mut names = self.query.iter().map(|(name, _)| name.as_str());
        match names.find(|name| !known.contains(name) && !is_header(name)) {
            Some(name) => Err(unsupported(&format!("{name:?} in {}", operation.name))),
            None => Ok(()),
        }
    }
}

/// Removes the signature, and what handlers read from [`RequestHead`] because s3s would refuse values that S3 accepts.
pub(crate) fn strip_for_operation(request: &mut request::Parts) -> S3Result {
    for name in [AUTHORIZATION, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE, RANGE] {
        request.headers.remove(name);
    }
    for (_, name) in CONTENT_HEADERS {
        request.headers.remove(name);
    }
    let is_stripped = |pair: &str| {
        let mut decoded = form_urlencoded::parse(pair.as_bytes());
        decoded.any(|(name, _)| name == "X-Amz-Signature" || name == "response-expires")
    };
    let pairs = request.uri.query().unwrap_or_default().split('&');
    if pairs.clone().any(is_stripped) {
        let kept: Vec<_> = pairs.filter(|pair| !is_stripped(pair)).collect();
        let uri = format!("{}?{}", request.uri.path(), kept.join("&"));
        request.uri = uri.parse().map_err(|_| s3_error!(InvalidURI))?;
    }
    Ok(())
}

/// A value that is not UTF-8 would hide a later one from [`RequestHead::header`]. The payload's hash need not be among the
/// signed headers, so it must not repeat.
fn check_unambiguous(headers: &HeaderMap) -> S3Result {
    let mut all = headers.iter();
    if let Some((name, _)) = all.find(|(_, value)| str::from_utf8(value.as_bytes()).is_err()) {
        return Err(s3_error!(InvalidArgument, "the header {name} is not UTF-8"));
    }
    match headers.get_all(CONTENT_SHA256).iter().nth(1) {
        Some(_) => Err(s3_error!(InvalidArgument, "{CONTENT_SHA256} is repeated")),
        None => Ok(()),
    }
}

fn is_content_header(name: &str) -> bool {
    let mut known = CONTENT_HEADERS
        .iter()
        .map(|(_, name)| *name)
        .chain(["content-md5"]);
    known.any(|known| known.eq_ignore_ascii_case(name))
}

/// Only values that cannot be secrets are echoed.
fn shown<'a>(name: &str, value: &'a HeaderValue) -> &'a str {
    match name {
        "acl" | "storage-class" => value.to_str().unwrap_or_default(),
        _ => "(any value)",
    }
}

/// The version of an object without versions.
pub(crate) const NULL_VERSION: &str = "null";

pub(crate) fn check_version(version: Option<&str>) -> S3Result {
    match version {
        None | Some(NULL_VERSION) => Ok(()),
        Some(_) => Err(unsupported("versions")),
    }
}

fn authorization_signed_headers(authorization: &str) -> Option<&str> {
    let mut fields = authorization.strip_prefix("AWS4-HMAC-SHA256 ")?.split(',');
    let credential = fields.next()?;
    let names = fields.next()?.trim_start().strip_prefix("SignedHeaders=")?;
    credential.ends_with("/s3/aws4_request").then_some(names)
}

/// `name` follows `x-amz-`.
fn is_supported(name: &str, value: &[u8]) -> bool {
    match name {
        // Part of the signature or of the body's framing.
        "algorithm" | "credential" | "date" | "expires" | "signature" | "signedheaders" => true,
        "content-sha256" | "decoded-content-length" | "trailer" => true,
        "checksum-algorithm" | "checksum-mode" | "checksum-type" | "sdk-checksum-algorithm" => true,
        "copy-source" | "copy-source-range" | "metadata-directive" | "mp-object-size" => true,
        "copy-source-if-match" | "copy-source-if-none-match" => true,
        "copy-source-if-modified-since" | "copy-source-if-unmodified-since" => true,
        // Without effect on a store that has no tags, annotations, locks, archive or billing.
        "api-version" | "user-agent" | "te" | "request-payer" | "security-token" => true,
        "object-annotation-directive" => true,
        "tagging-directive" | "optional-object-attributes" | "bypass-governance-retention" => true,
        // These values ask for what is the case anyway.
        "acl" => matches!(value, b"" | b"private" | b"bucket-owner-full-control"),
        "storage-class" => matches!(value, b"" | b"STANDARD"),
        "object-ownership" => value == b"BucketOwnerEnforced",
        "bucket-object-lock-enabled" => value.eq_ignore_ascii_case(b"false"),
        "tagging" => value.is_empty(),
        _ => name.starts_with("meta-"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRESIGNED: &str = "/b/k?X-Amz-Signature=0&X-Amz-SignedHeaders=host";

    fn parse(method: &str, uri: &str, headers: &[(&str, &str)]) -> S3Result<RequestHead> {
        let mut request = http::Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        RequestHead::parse(&request.body(()).unwrap().into_parts().0)
    }

    fn code(uri: &str, headers: &[(&str, &str)]) -> String {
        let put = Operation::named("PutObject").unwrap();
        let checked = parse("PUT", uri, headers).and_then(|head| head.check_supported(put));
        checked.map_or_else(|error| error.code().as_str().to_owned(), |()| "OK".into())
    }

    #[test]
    fn credentials_are_complete_and_of_version_4_or_absent() {
        assert_eq!(code("/b/k", &[]), "OK");
        assert_eq!(code("/b/k?Signature=x", &[]), "InvalidRequest");
        assert_eq!(
            code("/b/k", &[("authorization", "AWS a:b")]),
            "InvalidRequest"
        );
        let bearer = ("authorization", "Bearer x");
        assert_eq!(code("/b/k", &[bearer]), "AuthorizationHeaderMalformed");
        assert_eq!(code("/b/k", &[bearer, bearer]), "InvalidArgument");
        let incomplete = code("/b/k?X-Amz-Credential=a", &[]);
        assert_eq!(incomplete, "AuthorizationQueryParametersError");
    }

    #[test]
    fn a_presigned_url_lasts_at_most_a_week_and_covers_all_amz_headers() {
        let week = format!("{PRESIGNED}&X-Amz-Expires=604800");
        assert_eq!(code(&week, &[("content-type", "a/b")]), "OK");
        assert_eq!(code(&week, &[("x-amz-copy-source", "b/x")]), "AccessDenied");
        let longer = format!("{PRESIGNED}&X-Amz-Expires=604801");
        assert_eq!(code(&longer, &[]), "AuthorizationQueryParametersError");
    }

    #[test]
    fn what_would_be_ignored_is_refused_in_headers_and_in_the_query() {
        for (name, value, expected) in [
            ("x-amz-acl", "private", "OK"),
            ("x-amz-object-annotation-directive", "EXCLUDE", "OK"),
            ("x-amz-acl", "public-read", "NotImplemented"),
            ("x-amz-server-side-encryption", "AES256", "NotImplemented"),
            ("x-amz-object-lock-mode", "COMPLIANCE", "NotImplemented"),
            ("x-amz-write-offset-bytes", "5", "NotImplemented"),
            ("x-amz-checksum-xxhash64", "AAAA", "NotImplemented"),
            ("x-amz-checksum-crc32c", "AAAA", "OK"),
            ("x-amz-meta-colour", "red", "OK"),
        ] {
            assert_eq!(code("/b/k", &[(name, value)]), expected, "{name}");
            let in_query = format!("/b/k?{name}={value}");
            assert_eq!(code(&in_query, &[]), expected, "{name}");
        }
        assert_eq!(code("/b/k?x-id=PutObject", &[]), "OK");
        assert_eq!(code("/b/k?renameObject", &[]), "NotImplemented");
        assert_eq!(code("/b/k?uploadId=1", &[]), "NotImplemented");
        let form = [("content-type", "Multipart/Form-Data; boundary=x")];
        assert!(parse("POST", "/b", &form).is_err());
    }
}
