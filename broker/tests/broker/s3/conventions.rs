//! What SDKs, tools and browsers send without being asked to.

use super::client::{Key, S3, sha256_hex};
use super::{OneBroker, create_bucket, operator};
use crate::common::{Broker, free_addresses, until_seen};
use crate::secure_cluster::code;
use logd_proto::rpc::s3::{CreateBucketRequest, DescribeBucketRequest};
use tonic::Code;

#[tokio::test]
async fn a_bucket_in_the_host_name_is_served_or_refused() {
    let broker = OneBroker::start(&[("LOGD_S3__DOMAINS", "s3.test")]).await;
    let s3 = &broker.s3;
    create_bucket(s3, "/my.uploads").await;
    s3.put("/box/k", "original").ok().await;
    let put = |host| s3.put("/box/k", "other").header("host", host);
    put("my.uploads.s3.test:9000").ok().await;
    assert_eq!(s3.get("/my.uploads/box/k").ok().await.text(), "other");
    let listed = s3.get("/").header("host", "my.uploads.s3.test").ok().await;
    assert_eq!(listed.all("Key"), ["box/k"]);
    assert_eq!(put("none.s3.test").outcome().await, "404 NoSuchBucket");
    for request in [put(""), s3.request("DELETE", "/box/k"), s3.get("/")] {
        let ambiguous = request.header("host", "my.uploads.other.test");
        assert_eq!(ambiguous.outcome().await, "400 InvalidRequest");
    }
    for host in ["s3.test", "logd.other.test"] {
        let path_style = s3.get("/box/k").header("host", host);
        assert_eq!(path_style.ok().await.text(), "original");
    }
}

#[tokio::test]
async fn no_bucket_is_created_that_would_make_its_endpoint_ambiguous() {
    let broker = OneBroker::start(&[]).await;
    let s3 = &broker.s3;
    let create = |path| s3.put(path, "").header("host", "storage.other.test");
    assert_eq!(create("/storage").outcome().await, "400 InvalidRequest");
    assert_eq!(s3.get("/storage").outcome().await, "404 NoSuchBucket");
    create("/store").ok().await;
    assert_eq!(s3.put("/storage", "").outcome().await, "400 InvalidRequest");
    assert_eq!(
        create_as_operator(&broker.member, "storage.other").await,
        Code::FailedPrecondition
    );

    // An SDK looks for its bucket before that exists. This neither reserves the name nor lets its next request through.
    let host = "uploads.other.test";
    s3.get("/").header("host", host).ok().await;
    assert_eq!(
        s3.get("/key").header("host", host).outcome().await,
        "404 NoSuchBucket"
    );
    s3.put("/uploads", "").ok().await;
    assert_eq!(
        s3.put("/box/k", "").header("host", host).outcome().await,
        "400 InvalidRequest"
    );
}

async fn create_as_operator(member: &Broker, name: &str) -> Code {
    let request = CreateBucketRequest {
        name: name.into(),
        max_bytes: None,
    };
    code(operator(member).await.create_bucket(request).await)
}

async fn list_through(s3: &S3, host: &str) -> String {
    s3.get("/box").header("host", host).outcome().await
}

#[tokio::test]
async fn a_host_name_in_use_at_another_broker_is_protected() {
    let broker = OneBroker::start(&[]).await;
    assert_eq!(list_through(&broker.s3, "logd.prod.test").await, "200");
    let other = Broker::join(free_addresses(), &[broker.member.rpc]);
    let describe = async || {
        let request = DescribeBucketRequest { name: "box".into() };
        code(operator(&other).await.describe_bucket(request).await)
    };
    until_seen("the first broker's bucket", describe, |code| {
        *code == Code::Ok
    })
    .await;
    assert_eq!(
        create_as_operator(&other, "logd").await,
        Code::FailedPrecondition
    );
    assert_eq!(create_as_operator(&other, "prod").await, Code::Ok);
}

#[tokio::test]
async fn any_region_works_and_its_signature_is_verified() {
    let broker = OneBroker::start(&[]).await;
    let (s3, id) = (&broker.s3, broker.s3.key.clone().unwrap().id);
    let impostor = s3.with_key(Some(Key {
        id,
        secret: "wrong".into(),
    }));
    for region in ["US", "eu_west.1"] {
        s3.put("/box/k", region).region(region).ok().await;
        for request in [
            impostor.put("/box/k", "x"),
            impostor.put("/box/k", "x").presigned(60),
        ] {
            assert_eq!(
                request.region(region).outcome().await,
                "403 SignatureDoesNotMatch"
            );
        }
        // The error of a HEAD has no body, so the port has only its status to go by.
        let head = || s3.request("HEAD", "/box/k").region(region);
        head().ok().await;
        head().presigned(60).ok().await;
        let forged = || impostor.request("HEAD", "/box/k").region(region);
        let payload = |kind| forged().header("x-amz-content-sha256", kind);
        for request in [
            forged(),
            forged().presigned(60),
            forged().unsigned_header("x-amz-meta-a", "b"),
            payload("malformed"),
            payload("STREAMING-UNSIGNED-PAYLOAD-TRAILER"),
        ] {
            let outcome = request.outcome().await;
            assert!(outcome.starts_with('4'), "{outcome}");
        }
        let put = || s3.put("/box/k", "x").region(region);
        assert_eq!(
            put().signed_ago(3600).outcome().await,
            "403 RequestTimeTooSkewed"
        );
        let altered = put().header("x-amz-content-sha256", &sha256_hex(b"y"));
        assert_eq!(altered.outcome().await, "400 XAmzContentSHA256Mismatch");
        let chunked = put().signed_chunks(b"x", |_| {});
        assert_eq!(chunked.outcome().await, "400 AuthorizationHeaderMalformed");
        let presigned = s3.get("/box/k").region(region).presigned(60);
        assert_eq!(presigned.ok().await.text(), region);
        for list in [s3.get("/"), s3.get("/").presigned(60)] {
            assert_eq!(list.region(region).ok().await.one("ID"), "ann");
        }
    }
}

#[tokio::test]
async fn headers_that_http_tolerates_are_stored_or_ignored() {
    let broker = OneBroker::start(&[]).await;
    let (s3, disposition) = (&broker.s3, "attachment; filename=\"résumé.pdf\"");
    let put = s3.put("/box/k", "text").header("expires", "0");
    let put = put.header("content-disposition", disposition);
    put.clone().signed_chunks(b"chunks", |_| {}).ok().await;
    put.ok().await;
    for (name, value) in [
        ("range", "bytes=0-0,2-3"),
        ("range", "bytes=3-1"),
        ("if-modified-since", "yesterday"),
        ("if-unmodified-since", "0"),
    ] {
        let got = s3.get("/box/k").header(name, value).send().await;
        assert_eq!((got.status, got.text().as_str()), (200, "text"), "{value}");
        assert_eq!(got.header("expires"), "0");
        assert_eq!(got.header("content-disposition"), disposition);
    }
    let link = s3
        .get("/box/k")
        .query("response-expires", "-1")
        .presigned(60);
    assert_eq!(link.ok().await.header("expires"), "-1");
}

#[tokio::test]
async fn content_headers_in_a_presigned_url_apply_unless_they_are_sent() {
    let broker = OneBroker::start(&[]).await;
    let s3 = &broker.s3;
    let link = s3
        .put("/box/k", "picture")
        .query("Content-Type", "image/png");
    let link = link.query("Cache-Control", "no-cache").presigned(60);
    link.clone()
        .unsigned_header("content-type", "image/gif")
        .ok()
        .await;
    let got = s3.get("/box/k").ok().await;
    assert_eq!(got.header("content-type"), "image/gif");
    assert_eq!(got.header("cache-control"), "no-cache");
    let of_other_body = link.query("Content-MD5", "JfnnlDI7RTiF9RgfG2JNCw==");
    assert_eq!(of_other_body.outcome().await, "400 BadDigest");
}

#[tokio::test]
async fn only_listed_origins_pass_cors() {
    const APP: &str = "https://app.test";
    for (listed, origin, is_allowed) in [
        ("", APP, false),
        (APP, APP, true),
        (APP, "https://app.test.other", false),
    ] {
        let broker = OneBroker::start(&[("LOGD_S3__CORS_ORIGINS", listed)]).await;
        let preflight = broker.s3.with_key(None).request("OPTIONS", "/box/k");
        let preflight = preflight
            .header("origin", origin)
            .header("access-control-request-method", "PUT");
        let preflight = preflight
            .header("access-control-request-headers", "content-type")
            .send()
            .await;
        assert_eq!(preflight.status, if is_allowed { 200 } else { 403 });
        let expected = |value| if is_allowed { value } else { "" };
        assert_eq!(
            preflight.header("access-control-allow-headers"),
            expected("content-type")
        );
        let put = broker.s3.put("/box/k", "x").presigned(60);
        let put = put.unsigned_header("origin", origin).ok().await;
        assert_eq!(put.header("access-control-expose-headers"), expected("*"));
        let missing = broker
            .s3
            .get("/box/none")
            .header("origin", origin)
            .send()
            .await;
        for reply in [preflight, put, missing] {
            assert_eq!(reply.header("access-control-allow-origin"), expected(APP));
        }
    }
}

#[tokio::test]
async fn the_location_of_a_completed_upload_is_its_url() {
    let broker = OneBroker::start(&[]).await;
    let (s3, path) = (&broker.s3, "/box/week #1.pdf");
    let created = s3.request("POST", path).query("uploads", "").ok().await;
    let id = created.one("UploadId");
    let part = s3
        .put(path, "text")
        .query("uploadId", &id)
        .query("partNumber", "1")
        .ok()
        .await;
    let part = format!(
        "<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>",
        part.header("etag")
    );
    let complete = s3.request("POST", path).query("uploadId", &id);
    let complete = complete.body(format!(
        "<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"
    ));
    let proxied = complete
        .clone()
        .unsigned_header("x-forwarded-proto", "https");
    for (request, scheme) in [(complete, "http"), (proxied, "https")] {
        let url = format!("{scheme}://{}/box/week%20%231.pdf", s3.address);
        assert_eq!(request.ok().await.one("Location"), url);
    }
}

#[tokio::test]
async fn a_bucket_answers_as_one_without_versions_and_configuration() {
    let broker = OneBroker::start(&[]).await;
    let s3 = &broker.s3;
    for path in ["/box/a", "/box/b/c"] {
        s3.put(path, "x").ok().await;
    }
    let page = s3.get("/box").query("versions", "").query("max-keys", "1");
    let first = page.clone().ok().await;
    let fields = ["Key", "VersionId", "IsLatest", "IsTruncated"];
    assert_eq!(
        fields.map(|name| first.one(name)),
        ["a", "null", "true", "true"]
    );
    let page = page.query("key-marker", &first.one("NextKeyMarker"));
    let second = page
        .query("version-id-marker", &first.one("NextVersionIdMarker"))
        .ok()
        .await;
    assert_eq!(
        fields.map(|name| second.one(name)),
        ["b/c", "null", "true", "false"]
    );

    for path in ["/box/", "/box/a"] {
        let acl = s3.get(path).query("acl", "").ok().await;
        assert_eq!(acl.all("Permission"), ["FULL_CONTROL"]);
    }
    for (path, subresource, code) in [
        ("/none", "acl", "NoSuchBucket"),
        ("/box/none", "acl", "NoSuchKey"),
        ("/none", "policy", "NoSuchBucket"),
        ("/box", "policy", "NoSuchBucketPolicy"),
        ("/box", "cors", "NoSuchCORSConfiguration"),
        ("/box", "lifecycle", "NoSuchLifecycleConfiguration"),
        ("/box", "tagging", "NoSuchTagSet"),
        (
            "/box",
            "object-lock",
            "ObjectLockConfigurationNotFoundError",
        ),
        (
            "/box",
            "encryption",
            "ServerSideEncryptionConfigurationNotFoundError",
        ),
    ] {
        let outcome = s3.get(path).query(subresource, "").outcome().await;
        assert_eq!(outcome, format!("404 {code}"));
    }
}
