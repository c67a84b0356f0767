//! What SDKs, tools and browsers send without being asked to.

use super::{OneBroker, create_bucket};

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
