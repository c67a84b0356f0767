//! Conversions that the handlers share.

use crate::checksum::Checksum;
use crate::context::RequestContext;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use s3s::dto::{ETag, Grant, Grantee, Owner, Permission, Type};
use s3s::xml::{Serialize, Serializer};
use s3s::{S3Error, S3Response, S3Result};

pub(super) type Reply<T> = S3Result<S3Response<T>>;

/// In the extensions of a response, the XML that replaces its body.
#[derive(Clone)]
pub(crate) struct Document(pub Bytes);

/// A response whose XML has keys or prefixes. They can contain control characters, which s3s refuses to send. So s3s gets an
/// empty output, and the endpoint sends the [`Document`]. Fields that become headers must be set on the result.
pub(super) fn with_keys<T: Serialize + Default>(output: T) -> Reply<T> {
    let mut xml = Vec::new();
    let mut serializer = Serializer::new(&mut xml);
    serializer.decl().map_err(S3Error::internal_error)?;
    output
        .serialize(&mut serializer)
        .map_err(S3Error::internal_error)?;
    let mut response = S3Response::new(T::default());
    response.extensions.insert(Document(xml.into()));
    Ok(response)
}

pub(super) fn etag(value: &str) -> Option<ETag> {
    Some(ETag::Strong(value.to_owned()))
}

/// Objects have no owner, so each requester sees itself.
pub(super) fn owner(context: &RequestContext) -> Owner {
    let user = context.requester.user();
    Owner {
        display_name: Some(user.to_owned()),
        id: Some(user.to_owned()),
    }
}

/// S3's ACL `private`, which is the only one that requests can set. The cluster's ACLs decide access.
pub(super) fn private_acl(context: &RequestContext) -> Vec<Grant> {
    let Owner { display_name, id } = owner(context);
    let grantee = Grantee {
        display_name,
        id,
        type_: Type::from_static(Type::CANONICAL_USER),
        email_address: None,
        uri: None,
    };
    vec![Grant {
        grantee: Some(grantee),
        permission: Some(Permission::from_static(Permission::FULL_CONTROL)),
    }]
}

/// Adds nothing if no checksum is `stored`.
pub(super) fn add_checksum_headers(headers: &mut HeaderMap, stored: &[u8], parts: usize) {
    if let Some(checksum) = Checksum::decode(stored)
        && let Ok(value) = checksum.to_text(parts).try_into()
    {
        headers.insert(checksum.algorithm.header(), value);
        let kind = HeaderValue::from_static(checksum.kind.name());
        headers.insert("x-amz-checksum-type", kind);
    }
}

/// Sets the field for a stored checksum's algorithm. s3s's types have a field for each, and no common trait.
macro_rules! with_checksum {
    ($output:expr, $stored:expr, $parts:expr) => {{
        use $crate::checksum::{Algorithm, Checksum};
        let mut output = $output;
        if let Some(checksum) = Checksum::decode($stored) {
            let field = match checksum.algorithm {
                Algorithm::Crc32 => &mut output.checksum_crc32,
                Algorithm::Crc32c => &mut output.checksum_crc32c,
                Algorithm::Crc64Nvme => &mut output.checksum_crc64nvme,
                Algorithm::Sha1 => &mut output.checksum_sha1,
                Algorithm::Sha256 => &mut output.checksum_sha256,
            };
            *field = Some(checksum.to_text($parts));
        }
        output
    }};
}
pub(super) use with_checksum;
