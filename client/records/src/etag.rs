//! S3's ETags: the MD5 of an object or, for a multipart upload, the MD5 of its parts' MD5s and their number. Pure.

use md5::Digest;

/// An MD5 hasher without generic methods, which an unoptimized caller would compile itself.
#[derive(Default)]
pub struct Md5(md5::Md5);

impl Md5 {
    pub fn digest(data: &[u8]) -> [u8; 16] {
        md5::Md5::digest(data).into()
    }

    pub fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    pub fn finalize(self) -> [u8; 16] {
        self.0.finalize().into()
    }
}

pub fn of_object(md5: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(md5))
}

pub fn of_parts(md5s: &[[u8; 16]]) -> String {
    let md5 = Md5::digest(md5s.as_flattened());
    format!("{}-{}", of_object(md5), md5s.len())
}

pub fn unquoted(etag: &str) -> &str {
    etag.trim_matches('"')
}

/// How an ETag was computed.
#[derive(Debug, PartialEq, Eq)]
pub enum EtagKind {
    Object,
    Parts(u16),
    /// Another server's, which says nothing about the content.
    Opaque,
}

pub fn kind(etag: &str) -> EtagKind {
    let is_md5 = |text: &str| text.len() == 32 && text.bytes().all(|b| b.is_ascii_hexdigit());
    match etag.split_once('-') {
        None if is_md5(etag) => EtagKind::Object,
        Some((md5, parts)) if is_md5(md5) => match parts.parse() {
            Ok(parts @ 1..) => EtagKind::Parts(parts),
            _ => EtagKind::Opaque,
        },
        _ => EtagKind::Opaque,
    }
}
