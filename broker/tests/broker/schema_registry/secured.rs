//! Logins, ACLs on subjects, and the audit log.

use super::client::*;
use crate::common::access::{ACLS_VERSION, ALLOW, DENY};
use crate::common::pki::{ADMIN, Pki, connect, tls};
use crate::common::requests::{FETCH_VERSION, ask, fetch};
use crate::common::{Broker, free_addresses, until_seen};
use crate::sasl::{provider, token};
use crate::secure_cluster::client;
use crate::zookeeper::secured::rule;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use logd::access::Operation::{All, Read, Write};
use logd_proto::messages::CreateAclsRequest;
use logd_proto::{ErrorCode, message};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn each_login_gets_only_the_subjects_of_its_acls() {
    let (pki, mut root) = (Pki::new(), Registry::on_free_port());
    let mut settings = pki.closed(&pki.broker("kafka-1"));
    settings.extend([
        (LISTEN, root.address.clone()),
        ("LOGD_AUTH__MECHANISMS", "SCRAM-SHA-512,OAUTHBEARER".into()),
        (
            "LOGD_OAUTH__JWKS",
            provider(tokio::sync::watch::channel(Some(1)).1).await,
        ),
        ("LOGD_OAUTH__ISSUER", "idp".into()),
        ("LOGD_OAUTH__AUDIENCE", "kafka".into()),
    ]);
    let broker = Broker::spawn_with(free_addresses(), "", &settings);
    broker.wait();
    let folder = pki.user(ADMIN);
    root.tls = Some(tls(&folder));
    let admin = client(&[broker.kafka], Some(&folder)).admin();
    let grant = async |creations| {
        let mut socket = connect(&folder, broker.kafka).await;
        let results = ask(
            &mut socket,
            &message!(CreateAclsRequest { creations }),
            ACLS_VERSION,
        )
        .await
        .results;
        assert!(results.iter().all(|result| result.error_code == 0));
    };
    let anonymous = Registry {
        tls: tls(&folder).without_certificate().ok(),
        ..root.clone()
    };
    let login = |header: String| Registry {
        headers: vec![("authorization", header)],
        ..anonymous.clone()
    };
    let basic = |text: &str| login(format!("Basic {}", BASE64.encode(text)));
    let bearer = |expires_in| login(format!("Bearer {}", token(1, expires_in)));
    admin.upsert_user("ann", b"her:password").await.unwrap();
    let ann = basic("ann:her:password");
    until_seen(
        "the user",
        || ann.call("GET /subjects"),
        |subjects| *subjects == json!([]),
    )
    .await;
    for stranger in [
        anonymous.clone(),
        basic("ann:wrong"),
        bearer(-3_600),
        login("Basic".into()),
    ] {
        stranger.expect(&[("GET /subjects", "401")]).await;
    }

    root.register("secret", &record(&["secret"])).await;
    assert_eq!(code_of(&root.call("GET /schemas/ids/1").await), 200);
    grant(vec![
        rule(ALLOW, "*", All, "*"),
        rule(ALLOW, "*", Read, "subject:shop*"),
        rule(ALLOW, "ann", Write, "subject:shop*"),
    ])
    .await;
    assert_eq!(ann.register("shop-value", &record(&[])).await, 2);
    for user in [&ann, &bearer(3_600)] {
        user.expect(&[
            ("GET /subjects", r#"["shop-value"]"#),
            ("GET /schemas?subjectPrefix=se", "[]"),
            ("GET /schemas/ids/2/subjects", r#"["shop-value"]"#),
            ("GET /associations/resources/-/shop", "404"),
        ])
        .await;
    }
    for line in [
        "GET /schemas/ids/1?subject=shop-value",
        "GET /schemas/ids/1/schema",
        "GET /schemas/ids/1/versions",
        "GET /subjects/secret/versions",
        "GET /subjects/secret/versions/1",
        "GET /subjects/secret/versions/1/referencedby",
        "GET /subjects/secret/metadata",
        "GET /config/secret",
        "POST /subjects/secret",
        "POST /subjects/secret/versions",
        "POST /compatibility/subjects/secret/versions",
        "DELETE /subjects/shop-value",
        "PUT /config/shop-value",
        "DELETE /mode",
        "GET /logd/status",
        "POST /logd/adopt",
    ] {
        ann.expect(&[(line, "40301")]).await;
    }
    assert!(
        !ann.call("GET /schemas/ids/1")
            .await
            .to_string()
            .contains("secret")
    );
    root.put("/mode/shop-import", json!({"mode": "IMPORT"}))
        .await;
    let prying = json!({"schema": "[\"R\"]", "references": [{"name": "R", "subject": "secret", "version": 1}]});
    assert_eq!(
        ann.code("POST /subjects/shop-key/versions", &prying).await,
        40301
    );
    assert_eq!(
        ann.code(
            "POST /subjects/shop-import/versions",
            &with(record(&["z"]), "id", json!(i32::MAX))
        )
        .await,
        40301
    );

    // A cached schema follows its new subjects, and a changed ACL.
    root.register("shop-copy", &record(&["secret"])).await;
    ann.expect(&[("GET /schemas/ids/1/subjects", r#"["shop-copy"]"#)])
        .await;
    let by_id = ann.call("GET /schemas/ids/1?subject=secret").await;
    assert!(
        by_id["schema"].is_string() && by_id["version"].is_null(),
        "{by_id}"
    );
    grant(vec![rule(DENY, "ann", Read, "subject:shop-copy")]).await;
    ann.expect(&[("GET /schemas/ids/1", "40301")]).await;

    let mut link = connect(&pki.user("link"), broker.kafka).await;
    let mut fetched = async || {
        ask(&mut link, &fetch(TOPIC, 0, 0, 0), FETCH_VERSION)
            .await
            .responses[0]
            .partitions[0]
            .error_code
    };
    assert_eq!(fetched().await, ErrorCode::TopicAuthorizationFailed.code());
    grant(vec![rule(ALLOW, "CN=link", Read, TOPIC)]).await;
    assert_eq!(fetched().await, 0);

    admin.delete_user("ann").await.unwrap();
    until_seen(
        "the deletion",
        || ann.call("GET /subjects"),
        |response| code_of(response) == 401,
    )
    .await;
    for audited in [
        "registered schema 2 as version 1",
        "subject:secret",
        "registry-token",
        "IMPORT",
    ] {
        pki.until_said(audited);
    }
    assert!(!pki.was_said("her:password"));
}
