//! Compares a body with the hashes that its request announces, and computes those that are stored. Pure.

use crate::checksum::{Algorithm, Checksum, ChecksumHasher};
use crate::errors::{custom, unsupported};
use crate::head::{CONTENT_SHA256, RequestHead};
use crate::store::Digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::StatusCode;
use s3s::crypto::{Checksum as _, Md5, Sha256};
use s3s::{S3Result, s3_error};

/// What a request says about its body. The default announces nothing.
#[derive(Debug, Default)]
pub(crate) struct ExpectedDigests {
    md5: Option<Vec<u8>>,
    /// In hexadecimal. It is part of the signature.
    sha256: Option<String>,
    checksum: Option<Checksum>,
    /// The checksum that follows the body.
    trailer: Option<Algorithm>,
}

impl ExpectedDigests {
    /// Only the hash that is part of the signature.
    pub fn by_signature(head: &RequestHead) -> Self {
        let is_hash = |value: &&str| value.len() == 64;
        let sha256 = head.header(CONTENT_SHA256).filter(is_hash);
        Self {
            sha256: sha256.map(str::to_ascii_lowercase),
            ..Self::default()
        }
    }

    /// Also `Content-MD5`.
    pub fn by_signature_and_md5(head: &RequestHead) -> S3Result<Self> {
        let md5 = head.headers.get("content-md5").map(|value| {
            let md5 = BASE64.decode(value).ok().filter(|md5| md5.len() == 16);
            md5.ok_or_else(|| s3_error!(InvalidDigest, "Content-MD5 is not 16 bytes in base64"))
        });
        Ok(Self {
            md5: md5.transpose()?,
            ..Self::by_signature(head)
        })
    }

    /// Also a checksum, in a header or a trailer.
    pub fn by_all_headers(head: &RequestHead) -> S3Result<Self> {
        let trailer = head.header("x-amz-trailer").map(|name| {
            Algorithm::from_header(name).ok_or_else(|| unsupported(&format!("the trailer {name}")))
        });
        let trailer = trailer.transpose()?;
        let checksum = match checksum_header(head)? {
            Some(_) if trailer.is_some() => return Err(several_checksums()),
            Some((algorithm, value)) => Some(parse_checksum(algorithm, value)?),
            None => None,
        };
        Ok(Self {
            checksum,
            trailer,
            ..Self::by_signature_and_md5(head)?
        })
    }

    pub fn algorithm(&self) -> Option<Algorithm> {
        let in_header = self.checksum.as_ref().map(|checksum| checksum.algorithm);
        in_header.or(self.trailer)
    }

    pub fn has_md5_or_checksum(&self) -> bool {
        self.md5.is_some() || self.algorithm().is_some()
    }

    /// `fallback`: the checksum to compute if none is announced.
    pub fn verifier(self, fallback: Option<Algorithm>) -> Verifier {
        Verifier {
            md5: Md5::new(),
            sha256: self.sha256.is_some().then(Sha256::new),
            checksum: self.algorithm().or(fallback).map(ChecksumHasher::new),
            announced: self,
        }
    }
}

/// The request's one `x-amz-checksum-ALGORITHM` header.
pub(crate) fn checksum_header(head: &RequestHead) -> S3Result<Option<(Algorithm, &str)>> {
    let all = Algorithm::ALL.into_iter();
    let mut present = all.filter_map(|a| Some((a, head.header(a.header())?)));
    match (present.next(), present.next()) {
        (first, None) => Ok(first),
        _ => Err(several_checksums()),
    }
}

fn several_checksums() -> s3s::S3Error {
    s3_error!(InvalidRequest, "a request can have only one checksum")
}

fn parse_checksum(algorithm: Algorithm, value: &str) -> S3Result<Checksum> {
    let parsed = Checksum::parse(algorithm, value);
    parsed.ok_or_else(|| s3_error!(InvalidRequest, "{} is invalid", algorithm.header()))
}

pub(crate) struct Verifier {
    announced: ExpectedDigests,
    md5: Md5,
    sha256: Option<Sha256>,
    checksum: Option<ChecksumHasher>,
}

impl Verifier {
    pub fn update(&mut self, data: &[u8]) {
        self.md5.update(data);
        if let Some(sha256) = &mut self.sha256 {
            sha256.update(data);
        }
        if let Some(checksum) = &mut self.checksum {
            checksum.update(data);
        }
    }

    /// `trailer` looks up a trailer of the body.
    ///
    /// # Errors
    /// If the body is not what was announced.
    pub fn finish(self, trailer: impl FnOnce(&str) -> Option<String>) -> S3Result<Digest> {
        let announced = self.announced;
        if self.sha256.map(|sha256| hex::encode(sha256.finalize())) != announced.sha256 {
            let message = format!("the body does not match {CONTENT_SHA256}");
            let status = StatusCode::BAD_REQUEST;
            return Err(custom("XAmzContentSHA256Mismatch", status, message));
        }
        let md5 = self.md5.finalize();
        if announced.md5.is_some_and(|expected| expected != md5) {
            return Err(s3_error!(BadDigest, "the body does not match Content-MD5"));
        }
        let expected = match announced.trailer {
            Some(algorithm) => {
                let name = algorithm.header();
                let missing = || s3_error!(InvalidRequest, "the trailer {name} is missing");
                let value = trailer(name).ok_or_else(missing)?;
                Some(parse_checksum(algorithm, &value)?)
            }
            None => announced.checksum,
        };
        let checksum = self.checksum.map(ChecksumHasher::finish);
        if let Some(expected) = expected.filter(|expected| Some(expected) != checksum.as_ref()) {
            let name = expected.algorithm.header();
            return Err(s3_error!(BadDigest, "the body does not match {name}"));
        }
        Ok(Digest {
            etag: hex::encode(md5),
            checksum: checksum.as_ref().map(Checksum::encode).unwrap_or_default(),
        })
    }
}

/// The MD5 of the parts' MD5s, and their number.
pub(crate) fn multipart_etag<'a>(part_etags: impl ExactSizeIterator<Item = &'a str>) -> String {
    let (count, mut md5) = (part_etags.len(), Md5::new());
    for etag in part_etags {
        // The store confirms each ETag, and has only those that `Verifier` computed.
        let part_md5 = u128::from_str_radix(etag, 16).unwrap_or_default();
        md5.update(&part_md5.to_be_bytes());
    }
    format!("{}-{count}", hex::encode(md5.finalize()))
}
