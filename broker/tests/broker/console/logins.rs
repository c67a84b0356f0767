//! The console of a secured cluster.

use super::browser::Browser;
use crate::common::pki::{ADMIN, Pki, tls};
use crate::common::{Broker, until, until_seen};
use crate::secure_cluster::client;
use logd_client::coordination::{NewNode, Session};
use logd_client::{Acl, Admin, NewTopic, Operation, ResourceKind};
use std::collections::BTreeMap;

const ANN: &str = "user=ann&password=ann-password";

/// A broker with TLS, certificates and passwords, a super user's client of it, and the user ann.
async fn secured(pki: &Pki, more: &[(&'static str, String)]) -> (Broker, Admin) {
    let mut settings = pki.closed(&pki.broker("kafka-1"));
    let audit = pki.path("audit").display().to_string();
    settings.push(("LOGD_LOG__AUDIT_FILE", audit));
    settings.push(("LOGD_AUTH__MECHANISMS", "SCRAM-SHA-256".into()));
    settings.extend_from_slice(more);
    let broker = Broker::start_with(&settings);
    let admin = client(&[broker.kafka], Some(&pki.user(ADMIN))).admin();
    admin
        .upsert_user("ann", b"ann-password")
        .await
        .expect("a user");
    (broker, admin)
}

/// Waits for an audit line about the console that has all of these words.
fn until_audited(pki: &Pki, words: &[&str]) {
    until(&words.join(" "), || {
        let log = std::fs::read_to_string(pki.path("audit")).unwrap_or_default();
        let mut lines = log.lines().filter(|line| line.contains("logd:console"));
        lines.any(|line| words.iter().all(|word| line.contains(word)))
    });
}

#[tokio::test]
async fn a_session_begins_with_a_password_and_ends_with_it() {
    let pki = Pki::new();
    let hosts = [("LOGD_CONSOLE__ALLOWED_HOSTS", "logd.example".into())];
    let (broker, admin) = secured(&pki, &hosts).await;
    let browser = Browser::of(broker.admin).await;
    let redirect = browser.get("/console/topics?q=a").await;
    let login = "/console/login?next=%2Fconsole%2Ftopics%3Fq%3Da";
    assert_eq!(redirect.header("location"), login);

    let form = browser.get(login).await;
    let over_the_network = browser.with("Host", "logd.example");
    for (browser, fields) in [
        (&browser, "user=ann&password=wrong"),
        (&browser, "user=nobody&password=ann-password"),
        (&browser, "method=certificate"),
        (&over_the_network, ANN),
    ] {
        let form = format!("csrf={}&{fields}", form.csrf_token());
        let page = browser.post("/console/login", &form).await;
        assert_eq!(
            (page.status, page.header("set-cookie")),
            (403, ""),
            "{fields}"
        );
    }
    until_audited(&pki, &["not let in", "nobody"]);
    for (next, location) in [
        ("/console/topics", "/console/topics"),
        ("//other.example/console/", "/console/"),
    ] {
        let fields = format!("{ANN}&next={next}");
        let page = browser.submit("/console/login", &fields).await;
        assert_eq!(page.header("location"), location);
        assert!(
            page.header("set-cookie")
                .ends_with("HttpOnly; SameSite=Lax")
        );
    }
    until_audited(&pki, &["logged in", "User:ann"]);

    let (first, second) = (browser.log_in(ANN).await, browser.log_in(ANN).await);
    let logout = format!("csrf={}", first.get("/console/").await.csrf_token());
    assert_eq!(second.post("/console/logout", &logout).await.status, 403);
    assert_eq!(first.post("/console/logout", &logout).await.status, 303);
    assert!(!first.is_let_in().await && second.is_let_in().await);

    admin.upsert_user("ann", b"changed").await.expect("changed");
    second.until_locked_out().await;
    let third = browser.log_in("user=ann&password=changed").await;
    admin.delete_user("ann").await.expect("deleted");
    third.until_locked_out().await;
}

#[tokio::test]
async fn pages_obey_acls_and_the_audit_log_names_the_console() {
    let (pki, zookeeper) = (Pki::new(), crate::common::free_port().to_string());
    let (broker, admin) = secured(&pki, &[("LOGD_ZOOKEEPER__LISTEN", zookeeper.clone())]).await;
    let topic = NewTopic::new("orders").partitions(1);
    admin.create_topic(&topic).await.expect("a topic");
    let tree = Session::builder([zookeeper]).tls(tls(&pki.user(ADMIN)));
    let tree = tree.connect().await.expect("a session");
    let node = NewNode::new("/app").data("node-data");
    tree.create(node).await.expect("a node");
    let allow = async |operation, kind, name| {
        let acl = Acl::allow("User:ann", operation, kind, name);
        admin.create_acls(&[acl]).await.expect("an ACL");
    };
    allow(Operation::Read, ResourceKind::Topic, "orders").await;

    let ann = Browser::of(broker.admin).await.log_in(ANN).await;
    let produce = async || {
        ann.submit("/console/topics/orders/produce", "value=x")
            .await
    };
    let shows = async |path, words: &str| ann.get(path).await.body.contains(words);
    let (brokers, node) = ("/console/brokers", "/console/tree?path=/app");
    let port = format!(":{}", broker.kafka.port());
    assert_eq!(produce().await.status, 403);
    // A page that times out has not been denied.
    let is_denied = async || {
        assert!(!shows(brokers, &port).await && !shows(node, "node-data").await);
        shows(node, "permission").await
    };
    until_seen("the tree's denial", is_denied, |is| *is).await;
    ann.get("/console/security/keys").await;
    for denied in ["Write", "ListAccessKeys", "tree:/app"] {
        until_audited(&pki, &["not allowed", "User:ann", denied]);
    }

    allow(Operation::Write, ResourceKind::Topic, "orders").await;
    allow(Operation::Describe, ResourceKind::Cluster, "").await;
    allow(Operation::Read, ResourceKind::Topic, "tree:/app").await;
    assert_eq!(produce().await.status, 303);
    let both = async || shows(brokers, &port).await && shows(node, "node-data").await;
    until_seen("both pages", both, |are_shown| *are_shown).await;
}

#[tokio::test]
async fn a_certificate_logs_in_and_its_cookie_is_useless_without_it() {
    let pki = Pki::new();
    let (broker, _) = secured(&pki, &[("LOGD_ADMIN__TLS", "true".into())]).await;
    let mut browser = Browser::of(broker.admin).await;
    let certificate = tls(&pki.user(ADMIN));
    browser.tls = Some(certificate.clone());
    let page = browser.submit("/console/login", "method=certificate").await;
    assert!(page.header("set-cookie").ends_with("; Secure"), "{page:?}");
    let mut browser = browser.log_in("method=certificate").await;
    assert!(browser.get("/console/").await.body.contains("CN=admin"));
    browser.tls = Some(certificate.without_certificate().expect("TLS"));
    assert!(!browser.is_let_in().await);
    assert_eq!(browser.get("/metrics").await.status, 200);
    assert!(browser.log_in(ANN).await.is_let_in().await);
}

#[tokio::test]
async fn securing_a_running_cluster_locks_out_anonymous_viewers() {
    let broker = Broker::start_with(&[("LOGD_AUTH__SUPER_USERS", "User:ANONYMOUS")]);
    let browser = Browser::of(broker.admin).await;
    assert!(browser.is_let_in().await);
    let acls = BTreeMap::from([("logd.auth.acls".to_owned(), Some("on".to_owned()))]);
    let admin = client(&[broker.kafka], None).admin();
    let altered = admin.alter_broker_configs(None, &acls, false).await;
    altered.expect("secured");
    browser.until_locked_out().await;
}

#[tokio::test]
async fn adding_partitions_and_deleting_a_group_need_the_token_and_an_acl() {
    let pki = Pki::new();
    let (broker, admin) = secured(&pki, &[]).await;
    let topic = NewTopic::new("orders").partitions(1);
    admin.create_topic(&topic).await.expect("a topic");
    let ann = Browser::of(broker.admin).await.log_in(ANN).await;
    let add = "/console/topics/orders/add-partitions";
    let delete = "/console/groups/delete?id=absent";
    // Without DescribeConfigs, the topic may be compacted.
    let fields = "total=2&remap_keys=true";
    let form = format!("csrf={}&{fields}", ann.csrf_token(delete).await);
    for (path, operation, kind, name) in [
        (add, Operation::Alter, ResourceKind::Topic, "orders"),
        (delete, Operation::Delete, ResourceKind::Group, "absent"),
    ] {
        assert_eq!(ann.post(path, &form).await.status, 403, "{path}");
        let acl = Acl::allow("User:ann", operation, kind, name);
        admin.create_acls(&[acl]).await.expect("an ACL");
        assert_eq!(ann.post(path, "total=2").await.status, 403, "{path}");
        let page = until_seen("an answer", || ann.post(path, &form), |p| p.status != 503).await;
        // 400: the group does not exist, or an attempt that timed out has added the partition.
        assert!([303, 400].contains(&page.status), "{page:?}");
    }
    let topic = admin.describe_topic("orders").await.expect("the topic");
    assert_eq!(topic.partitions.len(), 2);
}
