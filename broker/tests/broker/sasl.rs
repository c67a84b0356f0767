//! First users, PLAIN and OAUTHBEARER, with broker processes and logd's client.

use crate::common::pki::Pki;
use crate::common::requests::{SET, alter_or_try};
use crate::common::{Broker, LOG, PATIENCE, free_addresses, until, until_seen};
use crate::secure_cluster::seeds;
use crate::secure_files::is_served;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use logd_client::error::{LoginError, RequestError};
use logd_client::{Client, ClientBuilder, Login, NewTopic, RetryPolicy, Tls};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;
use tokio::sync::watch;

const PASSWORD: &str = "correct: horse";

/// A SASL_PLAINTEXT broker whose first user is admin.
fn settings(pki: &Pki, mechanisms: &str) -> Vec<(&'static str, String)> {
    let first = pki.path("first").display().to_string();
    vec![
        ("LOGD_AUTH__MECHANISMS", mechanisms.into()),
        ("LOGD_AUTH__CLEARTEXT_WITHOUT_TLS", "true".into()),
        ("LOGD_AUTH__FIRST_USER_FILE", first),
        ("LOGD_AUTH__SUPER_USERS", "User:admin".into()),
        (LOG, pki.log().display().to_string()),
    ]
}

fn write_first_users(pki: &Pki, more: &str) {
    std::fs::write(pki.path("first"), format!("admin:{PASSWORD}\n{more}")).expect("written");
}

fn client(member: &Broker, login: Login) -> ClientBuilder {
    let client = Client::builder([member.kafka.to_string()]);
    let client = client.retry(RetryPolicy::until(PATIENCE));
    client.login(login.cleartext_without_tls(true))
}

async fn failure(client: ClientBuilder) -> LoginError {
    match client.connect().await {
        Err(RequestError::Login { source, .. }) => source,
        other => panic!("not a failed login: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_brokers_create_the_first_users_once_and_a_deleted_one_stays_deleted() {
    let (pki, places) = (
        Pki::new(),
        [free_addresses(), free_addresses(), free_addresses()],
    );
    write_first_users(&pki, "ann:hers");
    let settings = settings(&pki, "SCRAM-SHA-256,PLAIN");
    let mut members = places.map(|at| Broker::spawn_with(at, &seeds(&places), &settings));
    for member in &members {
        member.wait();
        for login in [Login::new("ann", "hers"), Login::plain("ann", "hers")] {
            client(member, login).connect().await.expect("logged in");
        }
    }
    let log = std::fs::read_to_string(pki.log()).expect("a log");
    assert!(log.matches("created the cluster's first users").count() <= 1);
    pki.until_said("ignoring auth.first_user_file");

    let admin = client(&members[0], Login::plain("admin", PASSWORD)).build();
    admin.admin().delete_user("ann").await.expect("deleted");
    members[0].kill();
    members[0].restart();
    let refused = failure(client(&members[0], Login::plain("ann", "hers"))).await;
    assert!(matches!(refused, LoginError::Refused { .. }), "{refused}");
    let users = admin.admin().list_users().await.expect("listed");
    assert_eq!(users.len(), 1);
    assert!(!pki.was_said(PASSWORD) && !pki.was_said("hers\""));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_that_ends_before_creating_the_first_users_does_so_at_its_next_start() {
    let pki = Pki::new();
    let mut member = Broker::spawn_with(free_addresses(), "", &settings(&pki, "PLAIN"));
    until("the start fails without the file", || !member.is_running());
    assert!(pki.was_said("cluster bootstrapped") && pki.was_said("auth.first_user_file"));
    write_first_users(&pki, "");
    member.restart();
    let admin = || Login::plain("admin", PASSWORD);
    client(&member, admin()).connect().await.expect("logged in");

    std::fs::remove_file(pki.path("first")).expect("removed");
    member.kill();
    member.restart();
    client(&member, admin()).connect().await.expect("logged in");
    let careful = Client::builder([member.kafka.to_string()]).login(admin());
    let mechanism = "PLAIN";
    assert_eq!(
        failure(careful).await,
        LoginError::TlsRequired { mechanism }
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_in_use_takes_no_first_users() {
    let pki = Pki::new();
    let mut settings = settings(&pki, "SCRAM-SHA-256");
    settings.extend([
        ("LOGD_AUTH__FIRST_USER_FILE", String::new()),
        ("LOGD_AUTH__REQUIRED", "false".into()),
        ("LOGD_AUTH__SUPER_USERS", "User:ANONYMOUS".into()),
    ]);
    let mut member = Broker::spawn_with(free_addresses(), "", &settings);
    member.wait();
    let admin = crate::secure_cluster::client(&[member.kafka], None).admin();
    let plain = BTreeMap::from([("auth.mechanisms".to_owned(), Some("PLAIN".to_owned()))]);
    let topic = NewTopic::new("orders");
    admin.create_topic(&topic).await.expect("created");

    write_first_users(&pki, "");
    let first = pki.path("first").display().to_string();
    member.set_all(&[("LOGD_AUTH__FIRST_USER_FILE", &first)]);
    member.kill();
    member.restart();
    assert!(pki.was_said("ignoring auth.first_user_file"));
    let enable = async || {
        admin
            .alter_broker_configs(None, &plain, false)
            .await
            .is_ok()
    };
    until_seen("PLAIN is enabled", enable, |done| *done).await;
    let refused = failure(client(&member, Login::plain("admin", PASSWORD))).await;
    assert!(matches!(refused, LoginError::Refused { .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_cannot_apply_the_clusters_security_serves_no_anonymous_client() {
    let pki = Pki::new();
    let files = pki.closed(&pki.broker("kafka-1"));
    let files = files
        .iter()
        .filter(|(name, _)| name.starts_with("LOGD_TLS__"));
    let tls: Vec<_> = files.map(|(name, file)| (*name, file.as_str())).collect();
    let jwks = provider(watch::channel(Some(1)).1).await;
    let oauth = [
        ("LOGD_OAUTH__JWKS", jwks.as_str()),
        ("LOGD_OAUTH__ISSUER", "idp"),
        ("LOGD_OAUTH__AUDIENCE", "kafka"),
    ];
    let always = [
        ("LOGD_AUTH__CLEARTEXT_WITHOUT_TLS", "true"),
        ("LOGD_AUTH__SUPER_USERS", "User:ANONYMOUS"),
        ("LOGD_RPC__TLS", "off"),
        ("LOGD_TLS__MODE", "off"),
    ];
    for (needed, name, value) in [
        (&oauth[..], "sasl.enabled.mechanisms", "OAUTHBEARER"),
        (&tls, "logd.tls.mode", "on"),
    ] {
        let mut broker = Broker::start_with(&[needed, &always].concat());
        let (change, mut socket) = ([(name, SET, Some(value))], broker.connect().await);
        let altered = alter_or_try(&mut socket, (4, ""), &change, false).await;
        assert_eq!(altered, (0, String::new()));

        broker.kill();
        needed.iter().for_each(|(name, _)| broker.set(name, ""));
        broker.restart();
        assert!(!is_served(&mut broker.connect().await).await, "{name}");
    }
}

fn signing_key(id: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[id; 32]).expect("a key")
}

pub fn token(key_id: u8, expires_in: i64) -> String {
    let now = UNIX_EPOCH.elapsed().expect("a clock").as_secs();
    let exp = now.saturating_add_signed(expires_in);
    let header = json!({"alg": "EdDSA", "kid": key_id.to_string()});
    let claims = json!({"iss": "idp", "aud": "kafka", "sub": "1", "name": "admin", "exp": exp});
    let message = [header, claims].map(|part| BASE64.encode(part.to_string()));
    let message = message.join(".");
    let signature = signing_key(key_id).sign(message.as_bytes());
    format!("{message}.{}", BASE64.encode(signature))
}

/// Serves the key with the id in `published`, or an error while there is none. Returns the URL.
pub async fn provider(published: watch::Receiver<Option<u8>>) -> String {
    let keys = move || {
        let id = (*published.borrow()).ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let x = BASE64.encode(signing_key(id).public_key());
        let key = json!({"kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": x});
        Ok::<_, StatusCode>(json!({"keys": [key]}).to_string())
    };
    let routes = axum::Router::new().fallback(move || std::future::ready(keys()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port");
    let url = format!("http://{}/keys", listener.local_addr().expect("bound"));
    tokio::spawn(axum::serve(listener, routes).into_future());
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_work_over_tls_across_an_outage_of_the_provider_and_are_renewed() {
    let (pki, (publish, published)) = (Pki::new(), watch::channel(None));
    let folder = pki.broker("kafka-1");
    let mut settings = pki.closed(&folder);
    settings.extend([
        ("LOGD_AUTH__MECHANISMS", "OAUTHBEARER".into()),
        ("LOGD_AUTH__SUPER_USERS", "User:admin".into()),
        ("LOGD_OAUTH__JWKS", provider(published).await),
        ("LOGD_OAUTH__ISSUER", "idp".into()),
        ("LOGD_OAUTH__AUDIENCE", "kafka".into()),
        ("LOGD_OAUTH__SUBJECT_CLAIM", "name".into()),
    ]);
    let member = Broker::spawn_with(free_addresses(), "", &settings);
    member.wait();
    pki.until_said("HTTP 503");
    publish.send_replace(Some(1));

    let tls = Tls::read(folder.join("ca.crt")).expect("the authority");
    let (calls, mut called) = watch::channel(0);
    let short_lived = Login::token_provider(move || {
        calls.send_modify(|calls| *calls += 1);
        std::future::ready(Ok::<_, LoginError>(token(1, 1)))
    });
    let admin = client(&member, short_lived)
        .tls(tls.clone())
        .build()
        .admin();
    let topic = NewTopic::new("orders");
    admin.create_topic(&topic).await.expect("created");

    // The idle client asks its provider again, and the broker needs no provider for a key that it has.
    publish.send_replace(None);
    called.mark_unchanged();
    let renewed = tokio::time::timeout(PATIENCE, called.changed());
    renewed.await.expect("in time").expect("asked again");
    admin.delete_topic("orders").await.expect("deleted");

    let expired = token(1, -3_600);
    let refused = failure(client(&member, Login::token(&expired)).tls(tls)).await;
    assert!(matches!(&refused, LoginError::TokenRejected(why) if why.contains("expired")));
    pki.until_said("the token expired");
    assert!(!pki.was_said(&expired[..20]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_applies_what_has_changed_in_the_jaas_entry() {
    const ENTRY: &str = "KAFKA_LISTENER_NAME_CLIENT_PLAIN_SASL_JAAS_CONFIG";
    let entry = |users: &str| {
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        format!(r#"{module} required user_admin="a" {users};"#)
    };
    let at = free_addresses();
    let listener = format!("CLIENT://{}", at[0]);
    let first = entry(r#"user_leaver="b" user_billing="leaked" user_deleted="c""#);
    let settings = [
        ("LOGD_COMPAT__KAFKA_ENVIRONMENT", "true"),
        ("LOGD_AUTH__CLEARTEXT_WITHOUT_TLS", "true"),
        ("KAFKA_LISTENERS", &listener),
        (
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
            "CLIENT:SASL_PLAINTEXT",
        ),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
        (ENTRY, &first),
    ];
    let mut member = Broker::spawn_with(at, "", &settings);
    member.wait();
    let admin = client(&member, Login::plain("admin", "a")).build().admin();
    admin.delete_user("deleted").await.expect("deleted");

    member.set(
        ENTRY,
        &entry(r#"user_billing="new" user_deleted="c" user_added="d""#),
    );
    let checked = member.config_check();
    let said = String::from_utf8_lossy(&checked.stdout);
    assert!(
        said.contains(r#"deletes the users ["leaver"]"#),
        "{checked:?}"
    );
    member.kill_and_restart();
    for (user, password) in [("admin", "a"), ("billing", "new"), ("added", "d")] {
        let client = client(&member, Login::plain(user, password));
        client.connect().await.expect("logged in");
    }
    for (user, password) in [("leaver", "b"), ("billing", "leaked"), ("deleted", "c")] {
        let refused = failure(client(&member, Login::plain(user, password))).await;
        assert!(matches!(refused, LoginError::Refused { .. }), "{refused}");
    }
}
