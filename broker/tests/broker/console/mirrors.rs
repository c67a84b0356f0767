//! The page of mirror links.

use super::browser::{Browser, Page};
use crate::common::requests::create;
use crate::common::{Broker, free_addresses, grpc, until_seen};
use logd_proto::rpc::mirror::{LinkSpec, mirror_client::MirrorClient};
use std::fs;

#[tokio::test]
async fn the_page_shows_links_blockers_and_why_a_mirror_fails() {
    let (folder, source) = (tempfile::tempdir().unwrap(), Broker::start());
    let properties = format!("bootstrap.servers={}", source.kafka);
    fs::write(folder.path().join("old.properties"), properties).unwrap();
    let settings = [("LOGD_MIRROR__CONFIG_DIR", folder.path().to_str().unwrap())];
    let place = free_addresses();
    let target = Broker::spawn_with(place, &place[2].to_string(), &settings);
    target.wait();
    for topic in ["orders", "taken"] {
        create(&mut source.connect().await, topic, 1, &[]).await;
    }
    create(&mut target.connect().await, "taken", 1, &[]).await;

    let disabled = Browser::of(source.admin)
        .await
        .get("/console/mirrors")
        .await;
    assert!(
        disabled.status == 404 && !disabled.body.contains(">Mirrors<"),
        "{disabled:?}"
    );
    let browser = Browser::of(target.admin).await;
    let shows = async |tab: &str, texts: &[&str]| {
        let path = format!("/console/mirrors?tab={tab}");
        let has_all = |page: &Page| texts.iter().all(|text| page.body.contains(text));
        until_seen(texts[0], || browser.get(&path), has_all).await;
    };
    shows("", &["No links"]).await;

    let spec = LinkSpec {
        name: "old".to_owned(),
        topics: ".*".to_owned(),
        exclude_topics: "<b>".to_owned(),
        ..LinkSpec::default()
    };
    let client = MirrorClient::connect(grpc::endpoint(target.rpc)).await;
    client.unwrap().create(spec).await.unwrap();
    shows(
        "",
        &[">orders<", "ok\">mirroring<", "\"num\">0<", "&lt;b&gt;"],
    )
    .await;
    shows("findings", &["topic taken", ">blocker<"]).await;
    shows("groups", &["No groups", "No: topic taken"]).await;
    for (topic, is_mirror) in [("orders", true), ("taken", false)] {
        let page = browser.get(&format!("/console/topics/{topic}")).await;
        assert_eq!(
            page.body.contains("mirror topic of link old"),
            is_mirror,
            "{page:?}"
        );
        assert_eq!(page.body.contains("Add partitions"), !is_mirror);
    }
    let list = browser.get("/console/topics").await;
    assert_eq!(
        list.body.matches(">read-only mirror<").count(),
        1,
        "{list:?}"
    );

    let warns = |page: &Page| {
        page.body.contains("Mirroring is failing") && !page.body.contains("The cluster is healthy")
    };
    assert!(!warns(&browser.get("/console/").await));
    drop(source);
    shows("topics", &["Partition 0: ", "warn\">mirroring<"]).await;
    until_seen("the overview's warning", || browser.get("/console/"), warns).await;
}
