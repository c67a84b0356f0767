//! The client against brokers that authenticate it: TLS, mTLS, SCRAM and expiring sessions.

mod auth_broker;
mod pki;

use std::time::{Duration, Instant};

use auth_broker::{AuthBroker, PASSWORD, USER};
use logd_client::error::{LoginError, RequestError, TlsError};
use logd_client::{Client, ClientBuilder, Login, Mechanism, RetryPolicy};
use pki::Pki;

fn builder(broker: &AuthBroker) -> ClientBuilder {
    Client::builder([&broker.address])
        .connect_timeout(Duration::from_secs(10))
        .request_timeout(Duration::from_secs(10))
        .retry(RetryPolicy::until(Duration::ZERO))
}

fn login() -> Login {
    Login::new(USER, PASSWORD)
}

async fn tls_error(client: ClientBuilder) -> TlsError {
    match client.connect().await.expect_err("no connection") {
        RequestError::Tls { source, .. } => source,
        other => panic!("{other}"),
    }
}

async fn login_error(client: ClientBuilder) -> LoginError {
    match client.connect().await.expect_err("no login") {
        RequestError::Login { source, .. } => source,
        other => panic!("{other}"),
    }
}

#[tokio::test]
async fn a_broker_is_trusted_by_its_authority_and_its_name() {
    let pki = Pki::new();
    let broker = AuthBroker::new()
        .tls(pki.server(&["127.0.0.1"]))
        .start()
        .await;
    let trusting = builder(&broker).tls(pki.tls());
    trusting.connect().await.expect("a connection");

    let untrusting = builder(&broker).tls(Pki::new().tls());
    assert_eq!(tls_error(untrusting).await, TlsError::UnknownAuthority);

    let other = AuthBroker::new()
        .tls(pki.server(&["kafka-2"]))
        .start()
        .await;
    let expected = TlsError::HostnameMismatch {
        host: "127.0.0.1".to_owned(),
        names: vec!["kafka-2".to_owned()],
    };
    assert_eq!(tls_error(builder(&other).tls(pki.tls())).await, expected);

    let old = AuthBroker::new()
        .tls(pki.expired(&["127.0.0.1"]))
        .start()
        .await;
    let error = tls_error(builder(&old).tls(pki.tls())).await;
    assert!(matches!(error, TlsError::Expired { days: 1 }), "{error}");
}

#[tokio::test]
async fn tls_on_only_one_side_is_reported() {
    let pki = Pki::new();
    let secure = AuthBroker::new()
        .tls(pki.server(&["127.0.0.1"]))
        .start()
        .await;
    assert_eq!(tls_error(builder(&secure)).await, TlsError::Expected);
    let plain = AuthBroker::new().start().await;
    assert_eq!(
        tls_error(builder(&plain).tls(pki.tls())).await,
        TlsError::ConnectionClosed
    );
}

#[tokio::test]
async fn a_client_certificate_is_presented_on_request() {
    let pki = Pki::new();
    let server_config = pki.mtls_server(&["127.0.0.1"]);
    let broker = AuthBroker::new().tls(server_config).start().await;
    let (certificate, key) = pki.user("ann");
    let shown = pki
        .tls()
        .certificate(certificate.as_bytes(), key.as_bytes());
    let client = builder(&broker).tls(shown.expect("a pair"));
    client.connect().await.expect("a connection");

    let error = tls_error(builder(&broker).tls(pki.tls())).await;
    assert!(
        error.to_string().contains("requires a client certificate"),
        "{error}"
    );

    let (_, others) = pki.user("bob");
    let mixed = pki
        .tls()
        .certificate(certificate.as_bytes(), others.as_bytes());
    let error = mixed.expect_err("no pair").to_string();
    assert!(error.contains("does not belong"), "{error}");
}

#[tokio::test]
async fn a_user_logs_in_by_the_best_mechanism_that_the_broker_offers() {
    for offered in [
        &Mechanism::ALL[..],
        &[Mechanism::Sha512],
        &[Mechanism::Sha256],
    ] {
        let broker = AuthBroker::new().offers(offered).start().await;
        let client = builder(&broker).login(login()).connect().await;
        client.expect("a login");
        assert_eq!(broker.logins(), 1, "{offered:?}");
    }
}

#[tokio::test]
async fn a_rejected_login_reports_its_reason() {
    let broker = AuthBroker::new().offers(&[Mechanism::Sha256]).start().await;
    for wrong in [Login::new(USER, "other"), Login::new("bob", PASSWORD)] {
        let error = login_error(builder(&broker).login(wrong)).await;
        assert!(matches!(error, LoginError::Refused { .. }), "{error}");
        assert!(!error.to_string().contains("other"), "{error}");
    }
    let chosen = login().mechanism(Mechanism::Sha512);
    let error = login_error(builder(&broker).login(chosen)).await;
    let expected = "the broker does not offer SCRAM-SHA-512; it offers SCRAM-SHA-256";
    assert_eq!(error.to_string(), expected);

    let error = builder(&broker).connect().await.expect_err("no login");
    assert!(error.to_string().contains("may require SASL"), "{error}");

    let open = AuthBroker::new().start().await;
    let error = login_error(builder(&open).login(login())).await;
    assert_eq!(error, LoginError::SaslNotEnabled);
}

#[tokio::test]
async fn a_wrong_password_is_not_tried_for_ever() {
    let broker = AuthBroker::new().offers(&Mechanism::ALL).start().await;
    let client = Client::builder([&broker.address]).login(Login::new(USER, "other"));
    let listed = client.build().admin().list_topics().await;
    listed.expect_err("no login");
    assert_eq!(broker.connections(), 1);
}

#[tokio::test]
async fn a_session_is_renewed_on_its_connection_during_requests() {
    let pki = Pki::new();
    let broker = AuthBroker::new().offers(&Mechanism::ALL).session_ms(1500);
    let broker = broker.tls(pki.server(&["127.0.0.1"])).start().await;
    let client = builder(&broker).tls(pki.tls()).login(login());
    let client = client.connect().await.expect("a login");
    let until = Instant::now() + Duration::from_secs(4);
    let send_requests = async || {
        while Instant::now() < until {
            let admin = client.admin();
            admin.list_topics().await.expect("an answer");
        }
    };
    tokio::join!(send_requests(), send_requests(), send_requests());
    assert!(broker.logins() >= 3, "{}", broker.logins());
    assert_eq!(broker.connections(), 1);
}
