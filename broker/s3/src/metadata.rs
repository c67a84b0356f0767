//! The headers that are stored with an object. Pure.
//!
//! Invariant: this is a stored format. It has one line for each field: a tag byte, then the value, which as a header cannot
//! contain a newline. Unknown tags are skipped. Tags are short because the index keeps every object's metadata in memory.

use crate::checksum::{Algorithm, ChecksumKind};
use crate::store::Metadata;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::{S3Result, s3_error};

/// Names and values of user metadata together, as in S3.
const USER_METADATA_MAX: usize = 2048;
/// User metadata and content headers together.
const ENCODED_MAX: usize = 8192;

const USER_METADATA_PREFIX: &str = "x-amz-meta-";

pub(crate) const CONTENT_HEADERS: [(u8, &str); 6] = [
    (b't', "content-type"),
    (ENCODING, "content-encoding"),
    (b'l', "content-language"),
    (b'd', "content-disposition"),
    (b'c', "cache-control"),
    (b'x', "expires"),
];
const ENCODING: u8 = b'e';
/// `NAME:VALUE`
const USER: u8 = b'u';
/// `ALGORITHM:KIND`, of a multipart upload.
const UPLOAD_CHECKSUM: u8 = b's';

pub(crate) type UploadChecksum = (Algorithm, ChecksumKind);

pub(crate) fn encode(headers: &HeaderMap, checksum: Option<UploadChecksum>) -> S3Result<Metadata> {
    let mut encoded = Vec::new();
    let mut push = |tag: u8, value: &[u8]| {
        encoded.push(tag);
        encoded.extend_from_slice(value);
        encoded.push(b'\n');
    };
    for (tag, name) in CONTENT_HEADERS {
        let value = headers.get(name).map_or(&[][..], HeaderValue::as_bytes);
        let value = match tag {
            ENCODING => without_aws_chunked(value),
            _ => value.to_vec(),
        };
        if !value.is_empty() {
            push(tag, &value);
        }
    }
    let mut user_bytes = 0;
    for (name, value) in headers {
        if let Some(name) = name.as_str().strip_prefix(USER_METADATA_PREFIX) {
            user_bytes += name.len() + value.len();
            push(USER, &[name.as_bytes(), b":", value.as_bytes()].concat());
        }
    }
    if let Some((algorithm, kind)) = checksum {
        let value = format!("{}:{}", algorithm.name(), kind.name());
        push(UPLOAD_CHECKSUM, value.as_bytes());
    }
    if user_bytes > USER_METADATA_MAX || encoded.len() > ENCODED_MAX {
        return Err(s3_error!(
            MetadataTooLarge,
            "user metadata can have {USER_METADATA_MAX} bytes, and {ENCODED_MAX} with the content headers"
        ));
    }
    Ok(encoded.into())
}

/// `aws-chunked` is an encoding of the request, not of the object.
fn without_aws_chunked(encodings: &[u8]) -> Vec<u8> {
    let all = encodings.split(|byte| *byte == b',');
    let kept: Vec<_> = all.filter(|e| e.trim_ascii() != b"aws-chunked").collect();
    kept.join(&b',').trim_ascii().to_vec()
}

fn fields(metadata: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let lines = metadata.split(|byte| *byte == b'\n');
    lines.filter_map(|line| line.split_first().map(|(tag, value)| (*tag, value)))
}

/// S3 returns user metadata that is not ASCII as an RFC 2047 encoded word.
fn ascii_value(value: &[u8]) -> Vec<u8> {
    match value.is_ascii() {
        true => value.to_vec(),
        false => format!("=?UTF-8?B?{}?=", STANDARD.encode(value)).into_bytes(),
    }
}

/// The headers of a response with this object.
pub(crate) fn headers(metadata: &[u8]) -> HeaderMap {
    let header = |(tag, value): (u8, &[u8])| {
        let (name, value) = if tag == USER {
            let (name, value) = value.split_at(value.iter().position(|byte| *byte == b':')?);
            let name = [USER_METADATA_PREFIX.as_bytes(), name].concat();
            (
                HeaderName::from_bytes(&name).ok()?,
                ascii_value(&value[1..]),
            )
        } else {
            let (_, name) = CONTENT_HEADERS.iter().find(|(known, _)| *known == tag)?;
            (HeaderName::from_static(name), value.to_vec())
        };
        Some((name, HeaderValue::from_bytes(&value).ok()?))
    };
    let mut headers: HeaderMap = fields(metadata).filter_map(header).collect();
    let default = HeaderValue::from_static("binary/octet-stream");
    headers.entry(CONTENT_TYPE).or_insert(default);
    headers
}

pub(crate) fn upload_checksum(metadata: &[u8]) -> Option<UploadChecksum> {
    let (_, value) = fields(metadata).find(|(tag, _)| *tag == UPLOAD_CHECKSUM)?;
    let (algorithm, kind) = str::from_utf8(value).ok()?.split_once(':')?;
    Algorithm::from_name(algorithm).zip(ChecksumKind::from_name(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |&(name, value): &(&'static str, &str)| {
            (HeaderName::from_static(name), value.parse().unwrap())
        };
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn the_stored_form_does_not_change() {
        let (kind, user) = (("content-type", "a/b"), ("x-amz-meta-k", "v:w"));
        let encoding = ("content-encoding", "aws-chunked, gzip");
        let request = map(&[kind, user, encoding, ("authorization", "secret")]);
        let checksum = Some((Algorithm::Sha1, ChecksumKind::Composite));
        let stored = encode(&request, checksum).unwrap();
        assert_eq!(stored, "ta/b\negzip\nuk:v:w\nsSHA1:COMPOSITE\n");
        let response = map(&[kind, user, ("content-encoding", "gzip")]);
        assert_eq!(headers(&stored), response);
        assert_eq!(upload_checksum(&stored), checksum);
    }

    #[test]
    fn user_metadata_is_returned_as_ascii() {
        assert_eq!(
            headers("uname:é\n".as_bytes())["x-amz-meta-name"],
            "=?UTF-8?B?w6k=?="
        );
    }

    #[test]
    fn user_metadata_is_limited() {
        let with = |bytes| encode(&map(&[("x-amz-meta-k", &"v".repeat(bytes))]), None);
        assert!(with(2047).is_ok() && with(2048).is_err());
    }
}
