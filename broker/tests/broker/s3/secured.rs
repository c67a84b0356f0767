//! A secured cluster of three brokers with the S3 endpoint.

use super::client::{Reply, S3, write};
use super::{MASTER_SECRET, create_bucket, create_key, data, key_file, settings, try_create_key};
use crate::common::access::{ACLS_VERSION, ALLOW, DENY};
use crate::common::pki::{ADMIN, Pki, connect, tls};
use crate::common::requests::ask;
use crate::common::{Broker, free_addresses, free_port, until, until_seen};
use crate::secure_cluster::{channel, client, code, operator, seeds};
use crate::zookeeper::secured::rule;
use logd::access::Operation;
use logd_client::{Admin, Quota};
use logd_proto::message;
use logd_proto::messages::CreateAclsRequest;
use logd_proto::messages::create_acls_request::AclCreation;
use logd_proto::rpc::admin::DescribeSecurityRequest;
use logd_proto::rpc::s3::DeleteAccessKeyRequest;
use logd_proto::rpc::s3::s3_admin_client::S3AdminClient;
use std::fs;
use std::net::SocketAddr;
use tempfile::NamedTempFile;
use tonic::Code;
use tonic::transport::Channel;

struct SecuredCluster {
    members: Vec<Broker>,
    ports: Vec<SocketAddr>,
    pki: Pki,
    _key_file: NamedTempFile,
}

impl SecuredCluster {
    /// With the buckets `box` and `other`. Returns a super user's client too.
    async fn start(brokers: usize, more: &[(&'static str, &str)]) -> (Self, S3) {
        let (pki, key_file) = (Pki::new(), key_file(MASTER_SECRET));
        let places: Vec<_> = (0..brokers).map(|_| free_addresses()).collect();
        let ports: Vec<_> = (0..brokers).map(|_| free_port()).collect();
        let begin = |index: usize| {
            let mut settings = settings(ports[index], &key_file);
            settings.extend(pki.closed(&pki.broker(&format!("kafka-{index}"))));
            let audit_file = pki.path(&format!("audit-{index}"));
            settings.push(("LOGD_LOG__AUDIT_FILE", audit_file.display().to_string()));
            settings.extend(more.iter().map(|(name, value)| (*name, (*value).into())));
            Broker::spawn_with(places[index], &seeds(&places), &settings)
        };
        let members: Vec<_> = (0..brokers).map(begin).collect();
        members.iter().for_each(Broker::wait);
        let cluster = Self {
            members,
            ports,
            pki,
            _key_file: key_file,
        };
        let root = cluster.user(&format!("CN={ADMIN}")).await;
        create_bucket(&root, "/box").await;
        create_bucket(&root, "/other").await;
        (cluster, root)
    }

    async fn operator(&self, user: &str) -> S3AdminClient<Channel> {
        S3AdminClient::new(channel(&self.pki.user(user), self.members[0].rpc).await)
    }

    fn admin(&self) -> Admin {
        client(&[self.members[0].kafka], Some(&self.pki.user(ADMIN))).admin()
    }

    /// A client of the first broker with a new key, and without a certificate.
    async fn user(&self, name: &str) -> S3 {
        let tls = tls(&self.pki.user(ADMIN)).without_certificate();
        S3 {
            address: self.ports[0],
            key: Some(create_key(&mut self.operator(ADMIN).await, name).await),
            tls: Some(tls.expect("a configuration")),
        }
    }

    async fn add_acls(&self, creations: Vec<AclCreation>) {
        let mut socket = connect(&self.pki.user(ADMIN), self.members[0].kafka).await;
        let request = message!(CreateAclsRequest { creations });
        let results = ask(&mut socket, &request, ACLS_VERSION).await.results;
        assert!(results.iter().all(|result| result.error_code == 0));
    }

    fn until_audited(&self, words: &[&str]) {
        until("a line in the audit log", || {
            let log = fs::read_to_string(self.pki.path("audit-0")).unwrap_or_default();
            log.lines()
                .any(|line| words.iter().all(|word| line.contains(word)))
        });
    }
}

#[tokio::test]
async fn only_bucket_acls_open_buckets_and_denials_are_reported() {
    let level = (
        "LOGD_LOG__LEVEL",
        "info,logd::s3=trace,logd_s3=trace,s3s::ops=trace,s3s::service=trace",
    );
    let (cluster, root) = SecuredCluster::start(1, &[level]).await;
    root.put("/other/secret", "text").ok().await;
    let ann = cluster.user("ann").await;
    let everything = rule(ALLOW, "*", Operation::All, "*");
    cluster.add_acls(vec![everything]).await;
    let denied = "403 AccessDenied";
    assert_eq!(ann.put("/box/k", "text").outcome().await, denied);
    assert!(ann.get("/").ok().await.all("Name").is_empty());
    assert_eq!(ann.with_key(None).get("/").outcome().await, denied);
    let plaintext = S3 {
        tls: None,
        ..root.clone()
    };
    assert_eq!(plaintext.get("/").send().await.status, 0);

    let write = rule(ALLOW, "ann", Operation::Write, "bucket:b*");
    cluster.add_acls(vec![write]).await;
    ann.put("/box/k", "text").ok().await;
    assert_eq!(ann.get("/").ok().await.all("Name"), ["box"]);
    let copy = ann
        .put("/box/k", "")
        .header("x-amz-copy-source", "other/secret");
    for request in [
        ann.get("/box/k"),
        ann.get("/box"),
        ann.put("/box2", ""),
        ann.request("DELETE", "/box"),
        ann.get("/missing/k"),
        copy.clone(),
    ] {
        assert_eq!(request.outcome().await, denied);
    }
    let read = rule(ALLOW, "ann", Operation::Read, "bucket:*");
    let but = rule(DENY, "ann", Operation::Read, "bucket:box");
    cluster.add_acls(vec![read, but]).await;
    copy.ok().await;
    assert_eq!(ann.get("/box/k").outcome().await, denied);

    let mut operator = operator(&cluster.pki.user(ADMIN), cluster.members[0].rpc).await;
    let report = operator.describe_security(DescribeSecurityRequest {
        here: true,
        ..Default::default()
    });
    let report = report.await.unwrap().into_inner().brokers.remove(0);
    let port = report.ports.iter().find(|port| port.kind == "s3").unwrap();
    assert!(port.closed && port.tls == "on");
    let mut visitors = report.visitors.iter();
    assert!(visitors.any(|v| v.principal == "User:ann" && v.listener == "s3" && v.encrypted));
    let resources: Vec<_> = report.denials.iter().map(|d| d.resource.as_str()).collect();
    assert!(resources.contains(&"bucket:box2") && !resources.contains(&"bucket:other"));

    let key = ann.key.clone().unwrap();
    let presigned = root.get("/other/secret").presigned(600);
    presigned.ok().await;
    cluster.until_audited(&["not allowed", "bucket:box2", &key.id]);
    cluster.until_audited(&["not let in", "no valid signature"]);
    cluster.until_audited(&["changed", "created bucket", "User:CN=admin"]);
    cluster.pki.until_said("answered an S3 request");
    for file in [cluster.pki.log(), cluster.pki.path("audit-0")] {
        let log = fs::read_to_string(file).unwrap();
        for secret in [key.secret.as_str(), MASTER_SECRET, "Signature="] {
            assert!(!log.contains(secret), "{secret}");
        }
    }
}

#[tokio::test]
async fn deleting_a_key_or_its_user_ends_its_requests_on_every_broker() {
    let (cluster, root) = SecuredCluster::start(3, &[]).await;
    cluster
        .admin()
        .upsert_user("bob", b"password")
        .await
        .unwrap();
    let (ann, bob) = (cluster.user("ann").await, cluster.user("bob").await);
    let all = rule(ALLOW, "*", Operation::All, "bucket:box");
    cluster.add_acls(vec![all]).await;
    let until_all_answer = async |user: &S3, expected: &str| {
        for address in cluster.ports.iter().copied() {
            let there = S3 {
                address,
                ..user.clone()
            };
            let get = async || there.get("/box/k").presigned(600).outcome().await;
            until_seen(expected, get, |outcome| outcome == expected).await;
        }
    };
    let put = async || ann.put("/box/k", "old").outcome().await;
    until_seen("an object", put, |outcome| outcome == "200").await;
    until_all_answer(&ann, "200").await;

    let running = ann.put("/box/k", "new").header("expect", "100-continue");
    let (mut socket, body) = running.begin().await;
    assert_eq!(Reply::read_head(&mut socket).await.status, 100);
    let access_key_id = ann.key.clone().unwrap().id;
    let mut operator = cluster.operator(ADMIN).await;
    let deleted = operator.delete_access_key(DeleteAccessKeyRequest { access_key_id });
    deleted.await.unwrap();
    write(&mut socket, &body).await;
    let unknown = "403 InvalidAccessKeyId";
    assert_eq!(Reply::read(&mut socket).await.outcome(), unknown);
    assert_eq!(root.get("/box/k").ok().await.text(), "old");
    until_all_answer(&ann, unknown).await;

    until_all_answer(&bob, "200").await;
    cluster.admin().delete_user("bob").await.unwrap();
    assert_eq!(bob.get("/box/k").outcome().await, unknown);
    until_all_answer(&bob, unknown).await;
}

#[tokio::test]
async fn keys_need_alter_on_the_cluster_and_those_of_super_users_a_super_user() {
    let (cluster, _) = SecuredCluster::start(1, &[]).await;
    let mut ops = cluster.operator("ops").await;
    let denied = try_create_key(&mut ops, "ann").await;
    assert_eq!(code(denied), Code::PermissionDenied);
    let mut alter = rule(ALLOW, "CN=ops", Operation::Alter, "kafka-cluster");
    alter.resource_type = logd::access::Kind::Cluster.code();
    cluster.add_acls(vec![alter]).await;
    assert_eq!(code(try_create_key(&mut ops, "ann").await), Code::Ok);
    let escalation = try_create_key(&mut ops, "CN=admin").await;
    assert_eq!(code(escalation), Code::PermissionDenied);
}

#[tokio::test]
async fn anonymous_clients_need_acls_and_a_download_beyond_its_quota_waits_and_can_be_cut() {
    let (cluster, root) = SecuredCluster::start(1, &[("LOGD_AUTH__REQUIRED", "false")]).await;
    let object = data(3 << 20);
    root.put("/box/k", &object).ok().await;
    let anonymous = root.with_key(None);
    assert_eq!(anonymous.get("/box/k").outcome().await, "403 AccessDenied");
    let public = rule(ALLOW, "*", Operation::Read, "bucket:box");
    cluster.add_acls(vec![public]).await;
    assert!(anonymous.get("/box/k").ok().await.body == object);

    // After its burst of ten seconds, the object would take twenty more.
    let mut quota = Quota::of(Some("ann"), None);
    quota.consume = Some(100 << 10);
    cluster.admin().set_quota(&quota).await.unwrap();
    let ann = cluster.user("ann").await;
    let (mut socket, _) = ann.get("/box/k").begin().await;
    let head = Reply::read_head(&mut socket).await;
    assert_eq!(head.header("content-length"), object.len().to_string());
    let access_key_id = ann.key.unwrap().id;
    let mut operator = cluster.operator(ADMIN).await;
    let deleted = operator.delete_access_key(DeleteAccessKeyRequest { access_key_id });
    deleted.await.unwrap();
    let received = head.read_body(&mut socket).await.body;
    assert!(received.len() < object.len() && object.starts_with(&received));
}
