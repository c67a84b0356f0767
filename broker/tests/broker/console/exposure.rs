//! When the console is served, and what protects an anonymous console from other sites.

use super::browser::Browser;
use crate::common::requests::create;
use crate::common::{Broker, free_addresses};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

async fn overview_status(admin: SocketAddr) -> u16 {
    Browser::of(admin).await.get("/console/").await.status
}

#[tokio::test]
async fn a_new_cluster_has_the_console_on_every_broker_and_after_a_restart() {
    let mut first = Broker::join(free_addresses(), &[]);
    let second = Broker::join(free_addresses(), &[first.rpc]);
    assert_eq!(overview_status(second.admin).await, 200);
    first.kill();
    first.restart();
    assert_eq!(overview_status(first.admin).await, 200);
    first.kill();
    first.set_all(&[("LOGD_CONSOLE__ENABLE", "false")]);
    first.restart();
    assert_eq!(overview_status(first.admin).await, 404);
}

#[tokio::test]
async fn beyond_loopback_the_console_needs_its_setting_the_token_and_a_login() {
    let [kafka, admin, rpc] = free_addresses();
    let everywhere = SocketAddr::from(([0, 0, 0, 0], admin.port()));
    let mut broker = Broker::join([kafka, everywhere, rpc], &[]);
    let off = Browser::of(admin).await.get("/console/").await;
    assert_eq!(off.status, 404);
    assert!(off.body.contains("console.enable = true"), "{off:?}");
    let mut restart_with = |name, value: &str| {
        broker.kill();
        broker.set_all(&[(name, value)]);
        broker.restart();
    };
    restart_with("LOGD_CONSOLE__ENABLE", "true");
    assert_eq!(overview_status(admin).await, 403);

    let token = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&token, "s3cret\n").expect("written");
    restart_with(
        "LOGD_ADMIN__TOKEN_FILE",
        &token.path().display().to_string(),
    );
    let browser = Browser::of(admin).await;
    let with_password = |password: &str| {
        let basic = BASE64.encode(format!("anybody:{password}"));
        browser.with("Authorization", &format!("Basic {basic}"))
    };
    for path in ["/console/", "/console/login", "/console/assets/x/y"] {
        let page = with_password("wrong").get(path).await;
        assert_eq!(page.status, 401, "{path}");
        assert!(page.header("www-authenticate").starts_with("Basic"));
    }
    let login = with_password("s3cret").get("/console/login").await;
    assert!(login.body.contains("auth.mechanisms"), "{login:?}");
    assert!(
        !browser
            .with("Authorization", "Bearer s3cret")
            .is_let_in()
            .await
    );
}

#[tokio::test]
async fn other_sites_can_neither_read_nor_change_anything() {
    let broker = Broker::start_with(&[("LOGD_CONSOLE__ALLOWED_HOSTS", "logd.example")]);
    create(&mut broker.connect().await, "orders", 1, &[]).await;
    let browser = Browser::of(broker.admin).await;
    for (host, status) in [
        ("localhost:1", 200),
        ("LOGD.example", 200),
        ("other.example", 421),
    ] {
        let page = browser.with("Host", host).get("/console/").await;
        assert_eq!(page.status, status, "{host}");
        let policy = page.header("content-security-policy");
        assert!(policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"));
        assert_eq!(page.header("cache-control"), "no-store");
    }
    let cross_site = browser.with("Sec-Fetch-Site", "cross-site");
    let (link, image) = (
        cross_site.with("Sec-Fetch-Dest", "document"),
        cross_site.with("Sec-Fetch-Dest", "image"),
    );
    assert_eq!(link.get("/console/").await.status, 200);
    assert_eq!(image.get("/console/").await.status, 403);

    let path = "/console/topics/orders/produce";
    let form = format!("csrf={}&value=x", browser.csrf_token(path).await);
    let other_port = browser.with("Origin", "http://127.0.0.1:1");
    for (sender, form) in [
        (&browser, "value=x"),
        (&browser, "csrf=wrong&value=x"),
        (&link, &form),
        (&other_port, &form),
    ] {
        assert_eq!(sender.post(path, form).await.status, 403, "{form}");
    }
    assert_eq!(browser.request("PUT", path, "").await.status, 405);
    let too_large = "x".repeat((2 << 20) + 1);
    assert_eq!(browser.post(path, &too_large).await.status, 413);
    let same_origin = browser.with("Origin", &format!("http://{}", broker.admin));
    let stored = same_origin.post(path, &form).await;
    assert!(
        stored.header("location").contains("/records/0/0?"),
        "{stored:?}"
    );
}

#[tokio::test]
async fn a_proxy_may_keep_or_remove_the_prefix() {
    let broker = Broker::start_with(&[("LOGD_CONSOLE__PATH_PREFIX", "/logd/")]);
    let browser = Browser::of(broker.admin).await;
    for path in ["/logd/console/", "/console/"] {
        let page = browser.get(path).await;
        let page = page.body.replace("&#x2f;", "/");
        assert!(page.contains("href=\"/logd/console/topics\""), "{page}");
    }
    for path in ["/", "/logd", "/logd/", "/logd/console"] {
        let page = browser.with("Accept", "text/html").get(path).await;
        assert_eq!(page.header("location"), "/logd/console/", "{path}");
    }
    assert_eq!(browser.get("/").await.status, 404);
    assert_eq!(browser.get("/consoles").await.status, 404);
}

#[tokio::test]
async fn probes_and_scrapes_are_answered_however_many_pages_are_loading() {
    let broker = Broker::start();
    let browser = Browser::of(broker.admin).await;
    let mut scraper = TcpStream::connect(broker.admin)
        .await
        .expect("a connection");
    // A form that never arrives keeps its request in progress.
    let endless = b"POST /console/logout HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n";
    let (mut tabs, mut refused) = (Vec::new(), 0);
    for number in 0..300 {
        let mut tab = TcpStream::connect(broker.admin)
            .await
            .expect("a connection");
        tab.write_all(endless).await.expect("sent");
        let mut status = [0; 12];
        tab.read_exact(&mut status).await.expect("a status");
        refused += usize::from(&status == b"HTTP/1.1 503");
        tabs.push(tab);
        if number == 100 {
            let scrape = b"GET /metrics HTTP/1.0\r\n\r\n";
            scraper.write_all(scrape).await.expect("sent");
            let mut metrics = String::new();
            scraper.read_to_string(&mut metrics).await.expect("metrics");
            assert!(metrics.contains("logd_build_info"));
        }
    }
    assert!((1..300).contains(&refused), "{refused}");
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(browser.get(path).await.status, 200, "{path}");
    }
}
