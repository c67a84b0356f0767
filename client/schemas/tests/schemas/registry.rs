//! Tests the registry client's requests, its caching and its error messages.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use logd_schemas::{Credentials, Error, HttpTransport, Registry, RegistrySettings, SharedDecoders};
use serde_json::{Value, json};

use crate::stub_registry::StubRegistry;

fn settings(url: &str) -> RegistrySettings {
    RegistrySettings {
        urls: vec![url.to_owned()],
        credentials: None,
        tls: None,
        default_tls: None,
        allow_cleartext: false,
        timeout: Duration::from_secs(120),
    }
}

fn client(stub: &StubRegistry) -> Registry {
    Registry::new(settings(&stub.url())).unwrap()
}

/// A record with one field, whose type is the subject of the same name unless it is `int`.
fn record(name: &str, field_type: &str) -> Value {
    let schema =
        json!({"type": "record", "name": name, "fields": [{"name": "f", "type": field_type}]});
    let reference =
        json!({"name": field_type, "subject": format!("shop/{field_type}"), "version": 1});
    let references = (field_type != "int").then_some([reference]);
    json!({"schema": schema.to_string(), "references": references})
}

#[tokio::test]
async fn each_schema_and_reference_is_fetched_once() {
    let stub = StubRegistry::start();
    stub.register(1, "shop%2FInner", record("Inner", "int"));
    stub.register(2, "shop%2FMiddle", record("Middle", "Inner"));
    stub.register(3, "a", record("A", "Middle"));
    stub.register(4, "b", record("B", "Middle"));
    let registry = client(&stub);
    for decoder in join_all([3, 4, 3, 4].map(|id| registry.decoder(id, "t-value"))).await {
        let decoded = decoder.unwrap().decode(b"\0\0\0\0\x03\x02").unwrap();
        assert_eq!(decoded.json, br#"{"f":{"f":{"f":1}}}"#);
    }
    for _ in 0..2 {
        let missing = Error::NotFound("the registry has no schema 9".into());
        assert_eq!(registry.decoder(9, "t-value").await.err(), Some(missing));
    }
    let expected = [
        "/schemas/ids/3",
        "/subjects/shop%2FMiddle/versions/1",
        "/subjects/shop%2FInner/versions/1",
        "/schemas/ids/4",
        "/schemas/ids/9",
        "/schemas/ids/9",
    ];
    assert_eq!(stub.paths(), expected);
    let subject = registry.subject("a", None).await.unwrap();
    assert_eq!((subject.id, subject.references.len()), (Some(3), 2));
}

#[tokio::test]
async fn a_failing_server_is_replaced_by_the_next_one() {
    let (failing, working) = (StubRegistry::start(), StubRegistry::start());
    failing.respond("/schemas/ids/1", "503 Service Unavailable", "");
    let registry = Registry::new(RegistrySettings {
        urls: vec![failing.url(), working.url()],
        credentials: Some(Credentials::Login(logd_client_core::Login::token(
            "a.b.c\n",
        ))),
        ..settings("")
    });
    let registry = registry.unwrap();
    for id in [1, 2] {
        working.register(id, "a", record("A", "int"));
        assert!(registry.decoder(id, "t-value").await.is_ok());
    }
    assert_eq!(failing.paths(), ["/schemas/ids/1"]);
    assert!(working.requests()[0].contains("authorization: Bearer a.b.c"));
}

#[tokio::test]
async fn a_shared_decoder_needs_access_to_its_schema_and_references() {
    let (stub, shared) = (StubRegistry::start(), SharedDecoders::default());
    stub.register(1, "shop%2FInner", record("Inner", "int"));
    stub.register(2, "a", record("A", "Inner"));
    let settings = settings(&stub.url());
    let decoder = async || {
        let source = Box::new(HttpTransport::new(&settings).unwrap());
        let registry = Registry::with_source(source, settings.timeout, Some(shared.clone()));
        registry.decoder(2, "t-value").await
    };
    assert!(Arc::ptr_eq(
        &decoder().await.unwrap(),
        &decoder().await.unwrap()
    ));
    stub.respond("/subjects/shop%2FInner/versions/1", "403 Forbidden", "");
    assert!(matches!(decoder().await, Err(Error::Forbidden(_))));
}

#[tokio::test]
async fn the_cache_keeps_what_was_used_last() {
    let stub = StubRegistry::start();
    let large = json!({"schemaType": "JSON", "schema": "x".repeat(2 << 20)}).to_string();
    let registry = client(&stub);
    for id in 1..=9 {
        stub.respond(&format!("/schemas/ids/{id}"), "200 OK", &large);
        assert!(registry.decoder(id, "t-value").await.is_ok());
        assert!(registry.cached(1, "t-value").is_some());
    }
    assert!(registry.cached(2, "t-value").is_none() && registry.cached(3, "t-value").is_some());
}

#[tokio::test]
async fn references_are_bounded() {
    let stub = StubRegistry::start();
    stub.register(1, "shop%2FLoop", record("Loop", "Loop"));
    for n in 0..=101 {
        let (name, next) = (format!("R{n}"), format!("R{}", n + 1));
        stub.register(100 + n, &format!("shop%2F{name}"), record(&name, &next));
    }
    stub.register(2, "huge", json!({"schema": " ".repeat(5 << 20)}));
    stub.register(3, "dangling", record("Dangling", "Gone"));
    let registry = client(&stub);
    for (id, expected) in [
        (1, "always contains itself"),
        (2, "larger than 4 MiB"),
        (
            3,
            r#"a reference of schema 3: the registry has no version 1 of subject "shop/Gone""#,
        ),
        (100, "more than 100 references"),
    ] {
        let error = registry.decoder(id, "t-value").await.err().unwrap();
        assert!(
            error.concerns_one_schema() && error.to_string().contains(expected),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn a_refusal_says_what_to_check_and_is_not_cached() {
    let (stub, elsewhere) = (StubRegistry::start(), StubRegistry::start());
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "hunter2\n").unwrap();
    let registry = Registry::new(RegistrySettings {
        credentials: Credentials::select(Some(("ann".into(), password.path().into())), None),
        ..settings(&format!("{}/base/", stub.url()))
    });
    let registry = registry.unwrap();
    let redirect = format!("302 Found\r\nlocation: {}/schemas/ids/1", elsewhere.url());
    for (status, expected) in [
        ("401 Unauthorized", "check the user name and password"),
        ("404 Not Found", "check the URL"),
        ("200 OK", "its response is not a schema"),
        (&redirect, "redirects are not followed"),
    ] {
        stub.respond("/base/schemas/ids/1", status, r#"{"message":"hunter2"}"#);
        let Some(Error::Refused(message)) = registry.decoder(1, "t-value").await.err() else {
            panic!("{status} is not a refusal");
        };
        assert!(
            message.contains(expected) && !message.contains("hunter2"),
            "{message}"
        );
    }
    assert!(stub.requests()[0].contains("authorization: Basic YW5uOmh1bnRlcjI="));
    assert!(elsewhere.requests().is_empty());
}

#[tokio::test]
async fn a_failing_registry_is_asked_again_until_the_timeout() {
    let stub = StubRegistry::start();
    stub.respond("/schemas/ids/1", "503 Service Unavailable", "");
    let short_timeout = Registry::new(RegistrySettings {
        timeout: Duration::from_millis(50),
        ..settings(&stub.url())
    });
    let error = short_timeout
        .unwrap()
        .decoder(1, "t-value")
        .await
        .err()
        .unwrap();
    let expected = format!("cannot reach the schema registry at {}: ", stub.url());
    assert!(
        matches!(&error, Error::Unreachable(why) if why.starts_with(&expected)),
        "{error:?}"
    );

    let stub = StubRegistry::start();
    stub.respond("/schemas/ids/1", "503 Service Unavailable", "");
    let registry = client(&stub);
    let recovery = async {
        while stub.requests().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        stub.register(1, "s", record("R", "int"));
    };
    assert!(
        tokio::join!(registry.decoder(1, "t-value"), recovery)
            .0
            .is_ok()
    );
}

#[tokio::test]
async fn a_registry_that_explains_its_failure_is_not_called_unreachable() {
    let stub = StubRegistry::start();
    let body = r#"{"error_code": 50001, "message": "The disk is full."}"#;
    stub.respond("/schemas/ids/1", "500 Internal Server Error", body);
    let transport = HttpTransport::new(&settings(&stub.url())).unwrap();
    let error = transport
        .send("GET", "/schemas/ids/1", "", 1)
        .await
        .err()
        .unwrap();
    let expected = "responded with HTTP 500 Internal Server Error: The disk is full.";
    // The variant stays, because callers retry on it.
    assert!(
        matches!(&error, Error::Unreachable(why) if why.ends_with(expected)),
        "{error:?}"
    );
}

#[test]
fn settings_that_expose_a_password_are_refused() {
    for (url, expected) in [
        (
            "https://ann:hunter2@registry.example",
            "contains credentials",
        ),
        ("http://registry.example", "unencrypted"),
        ("registry.example:8081", "must start with https://"),
        ("https://a.example,https://b.example", "one URL"),
    ] {
        let login = Some(("ann".into(), "password".into()));
        for credentials in [
            Credentials::select(login, None),
            Credentials::select(None, Some("token".into())),
        ] {
            let refused = Registry::new(RegistrySettings {
                credentials,
                ..settings(url)
            });
            let message = refused.err().unwrap().to_string();
            assert!(
                message.contains(expected) && !message.contains("hunter2"),
                "{message}"
            );
        }
    }
}

#[tokio::test]
async fn a_reference_is_in_the_context_of_its_subject() {
    let stub = StubRegistry::start();
    let mut outer = record("Outer", "Middle");
    stub.register(1, "%3A.prod%3Ashop%2FInner", record("Inner", "int"));
    stub.register(2, "%3A.prod%3Ashop%2FMiddle", record("Middle", "Inner"));
    stub.register(3, "%3A.prod%3Aouter", outer.clone());
    outer["references"][0]["subject"] = ":.prod:shop/Middle".into();
    stub.register(4, "%3A.test%3Aouter", outer);
    for subject in [":.prod:outer", ":.test:outer"] {
        let schema = client(&stub).subject(subject, None).await.unwrap();
        assert_eq!(schema.references.len(), 2);
    }
}

#[tokio::test]
async fn an_id_is_looked_up_in_the_context_of_its_topic() {
    let stub = StubRegistry::start();
    stub.register(1, "refunds-value", record("Refund", "int"));
    stub.register(2, "%3A.prod%3Ashop%2FInner", record("Inner", "int"));
    let mut order = record("Order", "Inner");
    order["subject"] = ":.prod:orders-value".into();
    for (subject, status, body) in [
        ("orders-value", "200 OK", order),
        (
            "unknown-value",
            "404 Not Found",
            json!({"error_code": 40403}),
        ),
        ("forbidden-value", "403 Forbidden", json!({})),
    ] {
        stub.respond(
            &format!("/schemas/ids/1?subject={subject}"),
            status,
            &body.to_string(),
        );
    }
    let registry = client(&stub);
    for (subject, json) in [
        ("refunds-value", r#"{"f":1}"#),
        ("orders-value", r#"{"f":{"f":1}}"#),
        ("unknown-value", r#"{"f":1}"#),
        ("forbidden-value", r#"{"f":1}"#),
    ] {
        let decoder = registry.decoder(1, subject).await.unwrap();
        assert_eq!(
            decoder.decode(b"\0\0\0\0\x01\x02").unwrap().json,
            json.as_bytes()
        );
    }
}

#[tokio::test]
async fn each_request_has_the_current_token() {
    let (stub, file) = (
        StubRegistry::start(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let connect = || {
        Registry::new(RegistrySettings {
            credentials: Credentials::select(None, Some(file.path().into())),
            ..settings(&stub.url())
        })
    };
    for unusable in ["", "Bearer hunter2", "\"hunter2\"", "hunter2\rhost: a"] {
        std::fs::write(&file, unusable).unwrap();
        let message = connect().err().unwrap().to_string();
        assert!(
            message.contains("only the token") && !message.contains("hunter2"),
            "{message}"
        );
    }
    std::fs::write(&file, "first").unwrap();
    let registry = connect().unwrap();
    stub.respond("/schemas/ids/1", "401 Unauthorized", "");
    for token in ["first", "second"] {
        std::fs::write(&file, format!("\u{feff}{token} \r\n")).unwrap();
        let error = registry.decoder(1, "t-value").await.err().unwrap();
        assert!(error.to_string().contains("check the token"), "{error}");
        let head = stub.requests().pop().unwrap();
        assert!(
            head.lines()
                .any(|line| line == format!("authorization: Bearer {token}")),
            "{head}"
        );
    }
}
