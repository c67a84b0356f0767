//! Groups on a broker with TLS, SCRAM and ACLs.

use futures_util::StreamExt;
use logd_client::{
    Acl, BatchOutcome, Client, ErrorCode, GroupConsumerBuilder, GroupProtocol, Login, OffsetAt,
    Operation, Record, ResourceKind, Tls,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::groups::{Fixture, value, with_each_protocol};

/// The fixture's own client is a super user.
struct Secured {
    fixture: Fixture,
    /// Logs in with a password, and has no permissions at first.
    ann: Client,
    _certificates: tempfile::TempDir,
}

impl Secured {
    async fn new() -> Secured {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let issue = |name: &str| {
            let mut params = CertificateParams::new([name.to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            let key = KeyPair::generate().unwrap();
            (
                params.signed_by(&key, &ca).unwrap().pem(),
                key.serialize_pem(),
            )
        };
        let certificates = tempfile::tempdir().unwrap();
        let file = |name: &str, pem: &str| {
            let path = certificates.path().join(name);
            std::fs::write(&path, pem).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let (certificate, key) = issue("127.0.0.1");
        let broker = Fixture::broker(&[
            ("tls.cert_file", &file("tls.crt", &certificate)),
            ("tls.key_file", &file("tls.key", &key)),
            ("tls.ca_file", &file("ca.crt", &ca.pem())),
            ("auth.mechanisms", "SCRAM-SHA-512"),
            ("auth.super_users", "User:CN=admin"),
        ]);

        let client = Client::builder([broker.addr().to_string()]);
        let tls = Tls::new(ca.pem().as_bytes()).unwrap();
        let (certificate, key) = issue("admin");
        let admin = tls
            .clone()
            .certificate(certificate.as_bytes(), key.as_bytes());
        let fixture = Fixture::on(broker, client.clone().tls(admin.unwrap()), 1).await;
        fixture
            .client
            .admin()
            .upsert_user("ann", b"secret")
            .await
            .unwrap();
        fixture.produce("t", 0, 0..3).await;
        Secured {
            fixture,
            ann: client.tls(tls).login(Login::new("ann", "secret")).build(),
            _certificates: certificates,
        }
    }

    async fn allow(&self, operation: Operation, kind: ResourceKind, name: &str) {
        let acl = Acl::allow("User:ann", operation, kind, name);
        self.fixture
            .client
            .admin()
            .create_acls(&[acl])
            .await
            .unwrap();
    }

    fn member(&self, protocol: GroupProtocol) -> GroupConsumerBuilder {
        let member = self.ann.group_consumer("g").subscribe(["t"]);
        member.protocol(protocol).start_at(OffsetAt::Start)
    }

    /// The code of a new member's first error.
    async fn denial(&self, protocol: GroupProtocol) -> Option<ErrorCode> {
        let error = match self.member(protocol).build().await {
            Ok(mut member) => {
                let error = member.next_batch().await.unwrap_err();
                drop(member.close().await);
                error
            }
            Err(error) => error,
        };
        assert!(!error.is_retriable(), "{error}");
        error.kafka_code()
    }
}

#[tokio::test]
async fn a_member_needs_read_on_the_group_and_the_topic_and_no_more() {
    with_each_protocol(async |protocol| {
        let secured = Secured::new().await;
        secured
            .allow(Operation::Describe, ResourceKind::Topic, "t")
            .await;
        let denial = secured.denial(protocol).await;
        assert_eq!(denial, Some(ErrorCode::GroupAuthorizationFailed));
        secured
            .allow(Operation::Read, ResourceKind::Group, "g")
            .await;
        let denial = secured.denial(protocol).await;
        assert_eq!(denial, Some(ErrorCode::TopicAuthorizationFailed));
        secured
            .allow(Operation::Read, ResourceKind::Topic, "t")
            .await;

        let member = secured.member(protocol).acknowledged();
        let mut messages = member.build().await.unwrap();
        for expected in 0..3 {
            let message = messages.next().await.unwrap().unwrap();
            assert_eq!(value(&message), expected);
            message.ack();
        }
        messages.close().await.unwrap();
        assert_eq!(secured.fixture.committed().await[&0], 3);
    })
    .await;
}

#[tokio::test]
async fn a_pattern_matches_only_the_topics_that_the_member_may_describe() {
    with_each_protocol(async |protocol| {
        let secured = Secured::new().await;
        secured.fixture.create("top-secret", 1).await;
        secured
            .allow(Operation::Read, ResourceKind::Group, "g")
            .await;
        secured
            .allow(Operation::Read, ResourceKind::Topic, "t")
            .await;
        let member = secured.ann.group_consumer("g").subscribe_pattern("t.*");
        let member = member.protocol(protocol).start_at(OffsetAt::Start);
        let mut member = member.build().await.unwrap();
        assert_eq!(value(&member.next_batch().await.unwrap()[0]), 0);
        assert_eq!(member.assignment(), [("t".to_owned(), 0)]);
    })
    .await;
}

#[tokio::test]
async fn a_processor_also_needs_write_on_its_transactional_id_and_its_output() {
    with_each_protocol(async |protocol| {
        let secured = Secured::new().await;
        secured.fixture.create("out", 1).await;
        secured
            .allow(Operation::Read, ResourceKind::Group, "g")
            .await;
        secured
            .allow(Operation::Read, ResourceKind::Topic, "t")
            .await;
        secured
            .allow(Operation::Write, ResourceKind::Topic, "out")
            .await;
        let producer = secured.ann.producer().transactional("copier");
        let denied = secured.member(protocol).processor(producer.clone()).await;
        let code = ErrorCode::TransactionalIdAuthorizationFailed;
        assert_eq!(denied.unwrap_err().kafka_code(), Some(code));

        secured
            .allow(Operation::Write, ResourceKind::TransactionalId, "copier")
            .await;
        let mut processor = secured.member(protocol).processor(producer).await.unwrap();
        loop {
            let batch = processor.next_batch(1).await.unwrap();
            let record = Record::from(batch.records()[0].clone());
            batch.send("out", record).await.unwrap();
            if !matches!(batch.commit().await.unwrap(), BatchOutcome::Retrying(_)) {
                break;
            }
        }
        secured.fixture.until_committed(&[(0, 1)]).await;
    })
    .await;
}
