//! Buckets and objects, as clients use them.

use super::client::{Reply, S3, escape, sha256_base64, write};
use super::{OneBroker, data};
use crate::common::metric;

const DIGITS: &str = "123456789";
const DIGITS_ETAG: &str = "\"25f9e794323b453885f5181f1b624d0b\"";

pub(super) async fn delete_many(s3: &S3, objects: &str) -> Reply {
    let xml = format!("<Delete>{objects}</Delete>");
    let request = s3.request("POST", "/box").query("delete", "");
    let request = request.header("x-amz-checksum-sha256", &sha256_base64(xml.as_bytes()));
    request.body(xml).send().await
}

#[tokio::test]
async fn an_object_is_read_with_its_headers_in_ranges_and_on_conditions() {
    let broker = OneBroker::start(&[]).await;
    let s3 = &broker.s3;
    let put = s3
        .put("/box/k", DIGITS)
        .header("content-type", "text/plain")
        .header("content-md5", "JfnnlDI7RTiF9RgfG2JNCw==")
        .header("x-amz-checksum-crc32c", "4waSgw==")
        .header("x-amz-meta-colour", "red");
    assert_eq!(put.ok().await.header("etag"), DIGITS_ETAG);

    let get = |name, value| s3.get("/box/k").header(name, value);
    let whole = get("x-amz-checksum-mode", "ENABLED").ok().await;
    assert_eq!(whole.text(), DIGITS);
    assert_eq!(whole.header("content-type"), "text/plain");
    assert_eq!(whole.header("x-amz-meta-colour"), "red");
    assert_eq!(whole.header("x-amz-checksum-crc32c"), "4waSgw==");
    let head = s3.request("HEAD", "/box/k").ok().await;
    assert_eq!((head.header("content-length"), head.body.len()), ("9", 0));

    for (range, text) in [
        ("bytes=1-2", "23"),
        ("bytes=-2", "89"),
        ("bytes=7-99", "89"),
    ] {
        let part = get("range", range).send().await;
        assert_eq!((part.status, part.text().as_str()), (206, text));
    }
    let modified = whole.header("last-modified");
    for (name, value, expected) in [
        ("range", "bytes=9-", "416 InvalidRange"),
        ("if-match", DIGITS_ETAG, "200"),
        ("if-match", "\"other\"", "412 PreconditionFailed"),
        ("if-none-match", DIGITS_ETAG, "304"),
        ("if-modified-since", modified, "304"),
        ("if-unmodified-since", modified, "200"),
    ] {
        assert_eq!(get(name, value).outcome().await, expected, "{name}");
    }
    let resumed = get("range", "bytes=5-").header("if-range", "\"other\"");
    assert_eq!(resumed.ok().await.text(), DIGITS);

    s3.put("/box/empty", "").ok().await;
    assert_eq!(s3.get("/box/empty").ok().await.text(), "");
    assert_eq!(s3.get("/box/none").outcome().await, "404 NoSuchKey");
    assert_eq!(s3.get("/none/k").outcome().await, "404 NoSuchBucket");
    let series = r#"logd_s3_requests_total{operation="GetObject",status="404"}"#;
    assert_eq!(metric(broker.member.admin, series), 2.0);
}

#[tokio::test]
async fn one_of_racing_conditional_writers_wins_and_copies_keep_or_replace_metadata() {
    let broker = OneBroker::start(&[]).await;
    let s3 = &broker.s3;
    let create = |n: usize| s3.put("/box/k", n.to_string()).header("if-none-match", "*");
    let outcomes = futures_util::future::join_all((0..8).map(|n| create(n).outcome())).await;
    let winner = outcomes.iter().position(|outcome| outcome == "200");
    let losers = outcomes.iter().filter(|o| *o == "412 PreconditionFailed");
    assert_eq!(losers.count(), 7, "{outcomes:?}");
    let stored = s3.get("/box/k").ok().await;
    assert_eq!(stored.text(), winner.unwrap().to_string());

    let large = data(3_000_000);
    let replace = s3.put("/box/k", &large).header("x-amz-meta-a", "1");
    let replace = replace.header("if-match", stored.header("etag"));
    assert_eq!(replace.clone().outcome().await, "200");
    assert_eq!(replace.outcome().await, "412 PreconditionFailed");

    let copy = |to| s3.put(to, "").header("x-amz-copy-source", "/box/k");
    copy("/box/kept").header("x-amz-meta-a", "2").ok().await;
    let kept = s3.get("/box/kept").ok().await;
    assert!(kept.body == large && kept.header("x-amz-meta-a") == "1");
    assert_eq!(copy("/box/k").outcome().await, "400 InvalidRequest");
    let onto_itself = copy("/box/k").header("x-amz-metadata-directive", "REPLACE");
    onto_itself.header("x-amz-meta-a", "2").ok().await;
    assert_eq!(s3.get("/box/k").ok().await.header("x-amz-meta-a"), "2");
    for (name, value) in [("x-amz-copy-source-if-match", "x"), ("if-none-match", "*")] {
        let refused = copy("/box/kept").header(name, value).outcome().await;
        assert_eq!(refused, "412 PreconditionFailed", "{name}");
    }
    let delete = s3.request("DELETE", "/box/k");
    let stale = delete.clone().header("if-match", stored.header("etag"));
    assert_eq!(stale.outcome().await, "412 PreconditionFailed");
    assert_eq!(delete.outcome().await, "204");
}

#[tokio::test]
async fn any_key_is_stored_listed_and_deleted_as_it_is() {
    let broker = OneBroker::start(&[]).await;
    let (s3, longest) = (&broker.s3, "é".repeat(512));
    let mut keys = [
        "../../etc/passwd",
        "/leading//double/",
        "<b>&amp;\"'</b>",
        "a",
        "a/",
        "a/b",
        "a/c +%41?#",
        "line\r\n\u{1}\0",
        "名前🦀",
        longest.as_str(),
    ];
    keys.sort_unstable();
    for key in keys {
        let path = format!("/box/{key}");
        s3.put(&path, key).ok().await;
        assert_eq!(s3.get(&path).ok().await.text(), key);
    }
    let too_long = s3.put(&format!("/box/{longest}x"), "").outcome().await;
    assert_eq!(too_long, "400 KeyTooLongError");

    let encoded = keys.map(|key| escape(key, "/"));
    let first_page = s3.get("/box").query("list-type", "2");
    let first_page = first_page
        .query("encoding-type", "url")
        .query("max-keys", "3");
    let (mut listed, mut next) = (Vec::new(), Some(first_page.clone()));
    while let Some(request) = next {
        let page = request.ok().await;
        listed.extend(page.all("Key"));
        let token = page.all("NextContinuationToken").pop();
        next = token.map(|token| first_page.clone().query("continuation-token", &token));
    }
    assert_eq!(listed, encoded);

    let plain = s3.get("/box").query("prefix", "line").ok().await;
    assert_eq!(
        plain.one("Key").to_lowercase().replace("&#13;", "&#xd;"),
        "line&#xd;&#xa;&#x1;&#x0;"
    );
    let folders = s3.get("/box").query("delimiter", "/").query("prefix", "a");
    let folders = folders.ok().await;
    assert_eq!(folders.all("Key"), ["a"]);
    assert_eq!(folders.all("CommonPrefixes"), ["<Prefix>a/</Prefix>"]);
    let after = s3.get("/box").query("marker", "a").query("max-keys", "1");
    assert_eq!(after.ok().await.one("NextMarker"), "a/");

    let delete_bucket = s3.request("DELETE", "/box");
    assert_eq!(delete_bucket.clone().outcome().await, "409 BucketNotEmpty");
    let objects = keys.map(|key| {
        let key = key.replace('&', "&amp;").replace('<', "&lt;");
        format!("<Object><Key>{key}</Key></Object>")
    });
    let versioned = "<Object><Key>a</Key><VersionId>7</VersionId></Object>";
    let deleted = delete_many(s3, &(objects.concat() + versioned)).await;
    assert_eq!(deleted.all("Deleted").len(), keys.len());
    assert_eq!(deleted.all("Code"), ["NotImplemented"]);
    assert_eq!(s3.get("/").ok().await.all("Name"), ["box"]);
    assert_eq!(delete_bucket.outcome().await, "204");
    assert_eq!(s3.request("HEAD", "/box").outcome().await, "404");
}

#[tokio::test]
async fn bodies_arrive_in_chunks_after_100_continue_and_by_presigned_urls() {
    let broker = OneBroker::start(&[]).await;
    let s3 = &broker.s3;
    // One unsigned chunk may be larger than a signed one.
    let (large, small) = (data(9 << 20), data(200_000));
    let trailer = format!("x-amz-checksum-sha256:{}\r\n", sha256_base64(&large));
    let put = s3.put("/box/k", "").unsigned_chunk(&large, &trailer);
    let (mut socket, body) = put.header("expect", "100-continue").begin().await;
    assert_eq!(Reply::read_head(&mut socket).await.status, 100);
    write(&mut socket, &body).await;
    assert_eq!(Reply::read(&mut socket).await.outcome(), "200");
    let stored = s3.get("/box/k").ok().await;
    assert!(stored.body == large && stored.header("content-encoding").is_empty());

    s3.put("/box/k", "")
        .signed_chunks(&small, |_| ())
        .ok()
        .await;
    assert!(s3.get("/box/k").ok().await.body == small);

    let put = s3.put("/box/k", DIGITS).query("x-amz-meta-a", "1");
    put.presigned(600).ok().await;
    let get = s3.get("/box/k").query("response-content-type", "a/b");
    let got = get.clone().presigned(600).ok().await;
    assert_eq!(got.text(), DIGITS);
    assert_eq!(got.header("content-type"), "a/b");
    assert_eq!(got.header("x-amz-meta-a"), "1");
    let expired = get.presigned(60).signed_ago(120);
    assert_eq!(expired.outcome().await, "403 AccessDenied");

    let anonymous = s3.with_key(None).get("/box/k");
    assert_eq!(anonymous.clone().ok().await.text(), DIGITS);
    let as_page = anonymous.query("response-content-type", "text/html");
    assert_eq!(as_page.outcome().await, "400 InvalidRequest");
}
