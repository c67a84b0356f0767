//! Multipart uploads.

use super::client::{Request, S3};
use super::{OneBroker, data};

const PART_BYTES: usize = 5 << 20;

// Of `data(PART_BYTES + 9)` in two parts, computed with Python's hashlib and zlib.
const ETAG: &str = "\"ba75e476e9aebdfb4808c4fcd6fb958b-2\"";
const FULL_CRC32: &str = "96C/eg==";
const COMPOSITE_SHA256: &str = "Rr1dDq4+gvGkIQE/YnN5MQOPKPvttnmIGKY9xBBaUG4=-2";

struct Upload<'a> {
    s3: &'a S3,
    path: &'a str,
    id: String,
}

impl<'a> Upload<'a> {
    async fn create(s3: &'a S3, path: &'a str, headers: &[(&str, &str)]) -> Self {
        let request = s3.request("POST", path).query("uploads", "");
        let request = headers.iter().fold(request, |r, (n, v)| r.header(n, v));
        let id = request.ok().await.one("UploadId");
        Self { s3, path, id }
    }

    fn request(&self, method: &'static str) -> Request {
        let request = self.s3.request(method, self.path);
        request.query("uploadId", &self.id)
    }

    fn part(&self, number: u32) -> Request {
        self.request("PUT").query("partNumber", &number.to_string())
    }

    /// Returns the part's ETag.
    async fn put(&self, number: u32, data: &[u8]) -> String {
        let reply = self.part(number).body(data).ok().await;
        reply.header("etag").to_owned()
    }

    fn complete(&self, parts: &[(u32, &str)]) -> Request {
        let parts = parts.iter().map(|(number, etag)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        });
        let parts: String = parts.collect();
        let xml = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        self.request("POST").body(xml)
    }
}

#[tokio::test]
async fn uploaded_and_copied_parts_become_one_object_with_the_expected_etag_and_checksums() {
    let broker = OneBroker::start(&[]).await;
    let (s3, all) = (&broker.s3, data(PART_BYTES + 9));
    let headers = [
        ("x-amz-checksum-algorithm", "CRC32"),
        ("x-amz-checksum-type", "FULL_OBJECT"),
        ("content-type", "a/b"),
    ];
    let upload = Upload::create(s3, "/box/k", &headers).await;
    let last = upload.put(7, &all[PART_BYTES..]).await;
    let first = upload.put(1, &all[..PART_BYTES]).await;
    let page = upload.request("GET").query("max-parts", "1").ok().await;
    assert_eq!(page.all("PartNumber"), ["1"]);
    assert_eq!(page.one("IsTruncated"), "true");
    assert_eq!(s3.get("/box/k").outcome().await, "404 NoSuchKey");

    let complete = upload.complete(&[(1, &first), (7, &last)]);
    let wrong = complete.clone().header("x-amz-checksum-crc32", "AAAAAQ==");
    assert_eq!(wrong.outcome().await, "400 BadDigest");
    let complete = complete.header("x-amz-checksum-crc32", FULL_CRC32);
    for _ in ["first", "repeated"] {
        let completed = complete.clone().ok().await;
        assert_eq!(completed.one("ChecksumCRC32"), FULL_CRC32);
    }
    let object = s3.get("/box/k").ok().await;
    assert!(object.body == all);
    assert_eq!(object.header("etag"), ETAG);
    assert_eq!(object.header("content-type"), "a/b");
    let part = s3.request("HEAD", "/box/k").query("partNumber", "2");
    let part = part.send().await;
    assert_eq!((part.status, part.header("content-length")), (206, "9"));
    assert_eq!(part.header("x-amz-mp-parts-count"), "2");
    let beyond = s3.get("/box/k").query("partNumber", "3");
    assert_eq!(beyond.outcome().await, "416 InvalidPartNumber");

    let copy = Upload::create(s3, "/box/copy", &[("x-amz-checksum-algorithm", "SHA256")]).await;
    let copy_part = |number, first: usize, last: usize| {
        let request = copy.part(number).header("x-amz-copy-source", "box/k");
        request.header("x-amz-copy-source-range", &format!("bytes={first}-{last}"))
    };
    copy_part(1, 0, PART_BYTES - 1).ok().await;
    copy_part(2, PART_BYTES, all.len() - 1).ok().await;
    let outside = copy_part(3, 0, all.len());
    assert_eq!(outside.outcome().await, "416 InvalidRange");
    let completed = copy.complete(&[(1, &first), (2, &last)]).ok().await;
    assert_eq!(completed.one("ChecksumSHA256"), COMPOSITE_SHA256);
    assert!(s3.get("/box/copy").ok().await.body == all);
}

#[tokio::test]
async fn a_wrong_completion_leaves_the_upload_and_an_abort_ends_it() {
    let broker = OneBroker::start(&[]).await;
    let s3 = &broker.s3;
    let upload = Upload::create(s3, "/box/k", &[]).await;
    let other = Upload::create(s3, "/box/k", &[]).await;
    let (one, two) = (upload.put(1, b"1").await, upload.put(2, b"2").await);
    let cases: [(&[(u32, &str)], &str); 5] = [
        (&[], "400 MalformedXML"),
        (&[(1, &two)], "400 InvalidPart"),
        (&[(3, &two)], "400 InvalidPart"),
        (&[(2, &two), (1, &one)], "400 InvalidPartOrder"),
        (&[(1, &one), (2, &two)], "400 EntityTooSmall"),
    ];
    for (parts, expected) in cases {
        assert_eq!(upload.complete(parts).outcome().await, expected);
    }
    assert_eq!(upload.part(10_001).outcome().await, "400 InvalidArgument");
    s3.put("/box/k", "there").ok().await;
    let exclusive = upload.complete(&[(1, &one)]).header("if-none-match", "*");
    assert_eq!(exclusive.outcome().await, "412 PreconditionFailed");

    let list = s3
        .get("/box")
        .query("uploads", "")
        .query("max-uploads", "1");
    let first = list.clone().ok().await;
    let rest = list.query("key-marker", &first.one("NextKeyMarker"));
    let rest = rest.query("upload-id-marker", &first.one("NextUploadIdMarker"));
    let listed = [first.one("UploadId"), rest.ok().await.one("UploadId")];
    assert!(listed.contains(&upload.id) && listed.contains(&other.id));

    assert_eq!(upload.request("DELETE").outcome().await, "204");
    assert_eq!(upload.part(1).outcome().await, "404 NoSuchUpload");
    let late = upload.complete(&[(1, &one)]);
    assert_eq!(late.outcome().await, "404 NoSuchUpload");
    assert_eq!(s3.get("/box/k").ok().await.text(), "there");
}
