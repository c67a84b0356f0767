//! Restarts, stops, key files and operators' calls.

use super::client::{Reply, write};
use super::{MASTER_SECRET, OneBroker, create_key, data, operator, try_create_key};
use crate::common::{until, until_seen};
use crate::secure_cluster::code;
use logd_proto::rpc::s3::*;
use tonic::Code;

#[tokio::test]
async fn keys_and_objects_outlast_a_restart_and_a_stop_lets_an_upload_finish() {
    let mut broker = OneBroker::start(&[("LOGD_NODE__SHUTDOWN_TIMEOUT_MS", "300000")]).await;
    let (s3, object) = (broker.s3.clone(), data(2_500_000));
    let put = s3.put("/box/k", &object).header("expect", "100-continue");
    let (mut socket, body) = put.begin().await;
    assert_eq!(Reply::read_head(&mut socket).await.status, 100);
    broker.member.signal("TERM");
    until("the port is closed", || {
        std::net::TcpStream::connect(s3.address).is_err()
    });
    write(&mut socket, &body).await;
    assert_eq!(Reply::read(&mut socket).await.outcome(), "200");
    drop(socket);
    until("the broker has stopped", || !broker.member.is_running());

    broker.member.restart();
    let status = async || s3.get("/box/k").send().await.status;
    until_seen("the object", status, |status| *status == 200).await;
    assert!(s3.get("/box/k").ok().await.body == object);
}

#[tokio::test]
async fn a_broker_with_another_key_file_serves_nothing_until_all_keys_are_deleted() {
    let mut broker = OneBroker::start(&[]).await;
    broker.member.kill();
    std::fs::write(broker.key_file.path(), MASTER_SECRET.to_uppercase()).unwrap();
    broker.member.restart();
    let refused = broker.s3.get("/").send().await;
    assert_eq!(refused.outcome(), "503 ServiceUnavailable");
    assert!(refused.one("Message").contains("s3.key_file"));
    let mut operator = operator(&broker.member).await;
    let mixed = try_create_key(&mut operator, "bob").await;
    assert_eq!(code(mixed), Code::FailedPrecondition);

    let listed = operator.list_access_keys(ListAccessKeysRequest::default());
    for key in listed.await.unwrap().into_inner().keys {
        let access_key_id = key.access_key_id;
        let deleted = operator.delete_access_key(DeleteAccessKeyRequest { access_key_id });
        assert_eq!(deleted.await.unwrap().into_inner().user, "ann");
    }
    let key = create_key(&mut operator, "bob").await;
    let s3 = broker.s3.with_key(Some(key));
    let list = async || s3.get("/").send().await.all("Name");
    until_seen("the bucket", list, |names| names == &["box"]).await;
}

#[tokio::test]
async fn an_operator_limits_describes_and_empties_a_bucket() {
    let broker = OneBroker::start(&[]).await;
    let (s3, mut operator) = (&broker.s3, operator(&broker.member).await);
    let create = |name: &str| CreateBucketRequest {
        name: name.into(),
        max_bytes: Some(10),
    };
    for (name, expected) in [
        ("small", Code::Ok),
        ("small", Code::AlreadyExists),
        ("a/b", Code::InvalidArgument),
    ] {
        assert_eq!(code(operator.create_bucket(create(name)).await), expected);
    }
    s3.put("/small/a", "123456").ok().await;
    let second = s3.put("/small/b", "123456");
    assert_eq!(second.clone().outcome().await, "403 QuotaExceeded");
    let unlimited = operator.set_bucket_limit(SetBucketLimitRequest {
        name: "small".into(),
        max_bytes: None,
    });
    let bucket = unlimited.await.unwrap().into_inner();
    assert_eq!(
        (bucket.objects, bucket.bytes, bucket.max_bytes),
        (1, 6, None)
    );
    second.ok().await;

    for (force, expected) in [(false, Code::FailedPrecondition), (true, Code::Ok)] {
        let name = "small".into();
        let deleted = operator.delete_bucket(DeleteBucketRequest { name, force });
        assert_eq!(code(deleted.await), expected);
    }
    let left = operator.list_buckets(ListBucketsRequest {}).await.unwrap();
    assert_eq!(left.into_inner().buckets.len(), 1);
    let anonymous = try_create_key(&mut operator, "ANONYMOUS").await;
    assert_eq!(code(anonymous), Code::InvalidArgument);
}
