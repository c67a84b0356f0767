//! The console of one broker and the partitions of another.

use super::browser::{Browser, Page};
use crate::common::{Broker, free_addresses, until_seen};
use crate::secure_cluster::client;
use logd_client::Record;

const VALUE: &str = "/console/topics/orders/records/0/0/value";

/// Two brokers, of which the second alone has the topic `orders`, with `value` as its first record.
async fn two_brokers(settings: &[(&str, &str)], value: &str) -> [Broker; 2] {
    let first = Broker::spawn_with(free_addresses(), "", settings);
    first.wait();
    let second = Broker::join(free_addresses(), &[first.rpc]);
    first.create("orders", &[&[2]]).await;
    let producer = client(&[second.kafka], None).producer().build();
    let sent = producer
        .send("orders", Record::value(value.to_owned()))
        .await;
    sent.expect("queued").await.expect("stored");
    [first, second]
}

async fn until_readable(browser: &Browser) -> Page {
    let look = async || browser.get(VALUE).await;
    until_seen("the record is read", look, |page| page.status == 200).await
}

#[tokio::test]
async fn other_brokers_are_reached_without_their_listeners_and_across_a_restart() {
    // Larger than the tunnel's window.
    let value = "0123456789".repeat(60_000);
    let [first, mut second] = two_brokers(&[], &value).await;
    let browser = Browser::of(first.admin).await;
    assert!(until_readable(&browser).await.body == value);
    let stored = browser
        .submit("/console/topics/orders/produce", "value=x")
        .await;
    assert!(
        stored.header("location").contains("/records/0/1?"),
        "{stored:?}"
    );

    second.kill();
    let look = async || browser.get("/console/brokers/1").await;
    let port = format!(":{}", first.kafka.port());
    let shows_broker = |page: &Page| page.body.contains(&port);
    until_seen("a page without a metadata quorum", look, shows_broker).await;
    second.set_all(&[("LOGD_KAFKA__ADVERTISE", "127.0.0.1:1")]);
    second.restart();
    assert!(until_readable(&browser).await.body == value);
}

#[tokio::test]
async fn a_secured_broker_refuses_the_anonymous_viewers_of_an_unsecured_one() {
    let [first, mut second] = two_brokers(&[], "private").await;
    let browser = Browser::of(first.admin).await;
    until_readable(&browser).await;
    second.kill();
    second.set_all(&[("LOGD_AUTH__ACLS", "log")]);
    second.restart();
    assert_eq!(browser.get(VALUE).await.status, 503);
}
