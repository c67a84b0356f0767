//! Requests that must be refused with S3's error code, and change nothing.

use super::client::{Key, Reply, sha256_base64, sha256_hex, write};
use super::objects::delete_many;
use super::{OneBroker, data, operator};
use crate::common::until_seen;
use logd_proto::rpc::s3::DescribeBucketRequest;
use tokio::io::AsyncWriteExt;

#[tokio::test]
async fn a_body_that_is_not_as_announced_never_replaces_an_object() {
    let broker = OneBroker::start(&[]).await;
    let (s3, new) = (&broker.s3, data(1_500_000));
    s3.put("/box/k", "old").ok().await;
    let put = || s3.put("/box/k", &new);
    let with = |name, value: &str| put().header(name, value);
    let trailer = |of: &[u8]| format!("x-amz-checksum-sha256:{}\r\n", sha256_base64(of));
    let chunked = || put().unsigned_chunk(&new, &trailer(&new));
    let without_final_chunk = |body: &mut Vec<u8>| body.truncate(body.len() - 86);
    let cases = [
        (
            with("content-md5", "JfnnlDI7RTiF9RgfG2JNCw=="),
            "400 BadDigest",
        ),
        (
            with("x-amz-content-sha256", &sha256_hex(b""))
                .unsigned_header("x-amz-content-sha256", b"\xff"),
            "400 InvalidArgument",
        ),
        (
            put().unsigned_header("x-amz-content-sha256", "UNSIGNED-PAYLOAD"),
            "400 InvalidArgument",
        ),
        (with("content-md5", "short"), "400 InvalidDigest"),
        (with("x-amz-checksum-crc32", "AAAAAQ=="), "400 BadDigest"),
        (
            with("x-amz-checksum-sha1", "AAAAAQ=="),
            "400 InvalidRequest",
        ),
        (
            with("x-amz-content-sha256", &sha256_hex(b"")),
            "400 XAmzContentSHA256Mismatch",
        ),
        (with("content-length", "6000000000"), "400 EntityTooLarge"),
        (put().unsigned_chunk(&new, &trailer(b"")), "400 BadDigest"),
        (put().unsigned_chunk(&new, ""), "400 InvalidRequest"),
        (
            chunked().header("x-amz-decoded-content-length", "1499999"),
            "400 IncompleteBody",
        ),
        (
            chunked().header("x-amz-decoded-content-length", "1500001"),
            "400 IncompleteBody",
        ),
        (
            put().signed_chunks(&new, |body| body[1_400_000] ^= 1),
            "403 SignatureDoesNotMatch",
        ),
        (
            put().signed_chunks(&new, without_final_chunk),
            "400 IncompleteBody",
        ),
        (
            put().signed_chunks(&new, |body| body[..5].fill(b'x')),
            "400 InvalidRequest",
        ),
    ];
    for (index, (request, expected)) in cases.into_iter().enumerate() {
        assert_eq!(request.outcome().await, expected, "case {index}");
    }
    for request in [put(), chunked()] {
        let (mut socket, body) = request.begin().await;
        write(&mut socket, &body[..body.len() - 1]).await;
        socket.shutdown().await.unwrap();
        assert_ne!(Reply::read(&mut socket).await.status, 200);
    }

    let mut operator = operator(&broker.member).await;
    let reserved = async || {
        let request = DescribeBucketRequest { name: "box".into() };
        let bucket = operator.describe_bucket(request).await.unwrap();
        bucket.into_inner().upload_bytes
    };
    until_seen("the uploads are discarded", reserved, |bytes| *bytes == 0).await;
    assert_eq!(s3.get("/box/k").ok().await.text(), "old");
}

#[tokio::test]
async fn bad_credentials_unsupported_features_and_oversized_requests_are_refused() {
    let broker = OneBroker::start(&[]).await;
    let s3 = &broker.s3;
    s3.put("/box/k", "old").ok().await;
    let key = s3.key.clone().unwrap();
    let signed_by = |id: &str, secret: &str| {
        let (id, secret) = (id.into(), secret.into());
        s3.with_key(Some(Key { id, secret })).put("/box/k", "new")
    };
    let put = || s3.put("/box/k", "new");
    let anonymous = s3.with_key(None);
    let form = anonymous.request("POST", "/box");
    let delete = || s3.request("POST", "/box").query("delete", "");
    let one_key = "<Delete><Object><Key>k</Key></Object></Delete>";
    let cases = [
        (signed_by(&key.id, "wrong"), "403 SignatureDoesNotMatch"),
        (signed_by("UNKNOWN", &key.secret), "403 InvalidAccessKeyId"),
        (put().signed_ago(3600), "403 RequestTimeTooSkewed"),
        (
            put().presigned(604_801),
            "400 AuthorizationQueryParametersError",
        ),
        (
            put()
                .presigned(600)
                .unsigned_header("x-amz-copy-source", "box/x"),
            "403 AccessDenied",
        ),
        (
            anonymous
                .put("/box/k", "new")
                .header("authorization", "AWS a:b"),
            "400 InvalidRequest",
        ),
        (
            form.header("content-type", "multipart/form-data; boundary=x"),
            "501 NotImplemented",
        ),
        (
            put().header("x-amz-server-side-encryption", "AES256"),
            "501 NotImplemented",
        ),
        (
            put().header("x-amz-acl", "public-read"),
            "501 NotImplemented",
        ),
        (put().query("tagging", ""), "501 NotImplemented"),
        (put().query("uploadId", "1"), "501 NotImplemented"),
        (
            s3.request("DELETE", "/box/k").query("versionId", "7"),
            "501 NotImplemented",
        ),
        (
            put().header("x-amz-meta-a", &"x".repeat(3000)),
            "400 MetadataTooLarge",
        ),
        (
            put().header("x-other", &"x".repeat(20_000)),
            "400 RequestHeaderSectionTooLarge",
        ),
        (s3.put("/Not_A_Bucket", ""), "400 InvalidBucketName"),
        (s3.put("/box", ""), "409 BucketAlreadyOwnedByYou"),
        (delete().body(one_key), "400 InvalidRequest"),
        (
            delete()
                .body(one_key)
                .header("x-amz-checksum-crc32", "AAAAAQ=="),
            "400 BadDigest",
        ),
        (
            s3.put("/other", vec![b' '; 5 << 20]),
            "400 MaxMessageLengthExceeded",
        ),
    ];
    for (index, (request, expected)) in cases.into_iter().enumerate() {
        assert_eq!(request.outcome().await, expected, "case {index}");
    }
    for (objects, expected) in [
        ("<Object><Key>k</Key>".to_owned(), "400 MalformedXML"),
        (
            "<Object><Key>k</Key></Object>".repeat(1001),
            "400 MalformedXML",
        ),
        (
            "<Object><Key>k<![CDATA[2]]></Key></Object>".to_owned(),
            "501 NotImplemented",
        ),
    ] {
        assert_eq!(delete_many(s3, &objects).await.outcome(), expected);
    }
    let unwanted = signed_by(&key.id, "wrong").header("expect", "100-continue");
    let (mut socket, _) = unwanted.begin().await;
    assert_eq!(Reply::read(&mut socket).await.status, 403);
    assert_eq!(s3.get("/box/k").ok().await.text(), "old");
}

#[tokio::test]
async fn a_stalled_upload_times_out() {
    let broker = OneBroker::start(&[("LOGD_LIMITS__STALLED_TIMEOUT_MS", "1000")]).await;
    for size in [10, 100_000] {
        let (mut socket, body) = broker.s3.put("/box/k", data(size)).begin().await;
        write(&mut socket, &body[..5]).await;
        let reply = Reply::read(&mut socket).await;
        assert_eq!(reply.outcome(), "400 RequestTimeout");
    }
    assert_eq!(broker.s3.get("/box/k").outcome().await, "404 NoSuchKey");
}
