//! The live tail shows each new record, or a row that says what it has skipped.

use super::browser::{Browser, Page};
use crate::common::Broker;
use crate::secure_cluster::client;
use logd_client::{NewTopic, Record};
use std::collections::BTreeMap;

const RECORDS: &str = "/console/topics/orders/records";

fn next_poll(page: &Page) -> String {
    let query = page.after("data-query=\"").replace("&amp;", "&");
    format!("{RECORDS}/tail{query}")
}

#[tokio::test]
async fn the_live_tail_follows_new_partitions_and_reports_deleted_records() {
    let broker = Broker::start();
    let admin = client(&[broker.kafka], None).admin();
    let produce = async |partition| {
        // A new client knows the topic as it is now.
        let producer = client(&[broker.kafka], None).producer().build();
        let sent = producer.send("orders", Record::value("x").partition(partition));
        sent.await.unwrap().await.unwrap();
    };
    let topic = NewTopic::new("orders").partitions(1);
    admin.create_topic(&topic).await.unwrap();
    produce(0).await;
    let browser = Browser::of(broker.admin).await;
    let page = browser.until_shown(RECORDS, "id=\"r-0-0\"").await;

    admin.create_partitions("orders", 2, false).await.unwrap();
    produce(1).await;
    let page = browser.until_shown(&next_poll(&page), "id=\"r-1-0\"").await;
    assert!(!page.body.contains("id=\"r-0-0\""), "{page:?}");

    produce(0).await;
    let before = BTreeMap::from([(0, 2)]);
    admin.delete_records("orders", &before).await.unwrap();
    let note = "Skipped 1 offset that the topic no longer has";
    let page = browser.until_shown(&next_poll(&page), note).await;

    admin.delete_topic("orders").await.unwrap();
    admin.create_topic(&topic).await.unwrap();
    produce(0).await;
    let page = browser.until_shown(&next_poll(&page), "id=\"r-0-0\"").await;
    assert!(page.body.contains("deleted and created again"), "{page:?}");
}
