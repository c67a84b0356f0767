//! The supported operations, and the permission that each needs on its bucket.

use crate::access::Permission::{self, Create, Delete, Describe, Read, Write};

#[derive(Debug)]
pub(crate) struct Operation {
    pub name: &'static str,
    /// `None` if the operation is not about one bucket.
    pub permission: Option<Permission>,
    /// For an operation that changes something, its query parameters. s3s takes a request with an unknown subresource for
    /// the plain operation of its method, so that `DELETE /bucket?unknown` would delete the bucket.
    pub parameters: Option<&'static [&'static str]>,
}

const fn reading(name: &'static str, permission: Permission) -> Operation {
    Operation {
        name,
        permission: Some(permission),
        parameters: None,
    }
}

const fn changing(
    name: &'static str,
    permission: Permission,
    parameters: &'static [&'static str],
) -> Operation {
    Operation {
        name,
        permission: Some(permission),
        parameters: Some(parameters),
    }
}

static OPERATIONS: [Operation; 31] = [
    Operation {
        name: "ListBuckets",
        permission: None,
        parameters: None,
    },
    changing("CreateBucket", Create, &[]),
    changing("DeleteBucket", Delete, &[]),
    reading("HeadBucket", Describe),
    reading("GetBucketLocation", Describe),
    reading("GetBucketVersioning", Describe),
    reading("GetBucketAcl", Describe),
    reading("GetBucketCors", Describe),
    reading("GetBucketEncryption", Describe),
    reading("GetBucketLifecycleConfiguration", Describe),
    reading("GetBucketPolicy", Describe),
    reading("GetBucketTagging", Describe),
    reading("GetObjectLockConfiguration", Describe),
    reading("ListObjectVersions", Read),
    reading("ListObjects", Read),
    reading("ListObjectsV2", Read),
    reading("GetObject", Read),
    reading("HeadObject", Read),
    reading("GetObjectAcl", Read),
    reading("GetObjectTagging", Read),
    changing("PutObject", Write, &[]),
    changing("CopyObject", Write, &[]),
    changing("DeleteObject", Write, &["versionId"]),
    changing("DeleteObjects", Write, &["delete"]),
    changing("CreateMultipartUpload", Write, &["uploads"]),
    changing("UploadPart", Write, &["uploadId", "partNumber"]),
    changing("UploadPartCopy", Write, &["uploadId", "partNumber"]),
    changing("CompleteMultipartUpload", Write, &["uploadId"]),
    changing("AbortMultipartUpload", Write, &["uploadId"]),
    reading("ListParts", Write),
    reading("ListMultipartUploads", Write),
];

impl Operation {
    pub fn named(name: &str) -> Option<&'static Self> {
        OPERATIONS.iter().find(|operation| operation.name == name)
    }

    pub fn has_xml_body(&self) -> bool {
        ["CreateBucket", "DeleteObjects", "CompleteMultipartUpload"].contains(&self.name)
    }
}
