//! Tiered storage on the topic page.

use super::browser::{Browser, Page};
use crate::common::requests::{create, fresh_batch, produce, produced};
use crate::common::{Broker, until_seen};
use std::fs;

#[tokio::test]
async fn the_topic_page_shows_both_tiers_and_why_uploads_fail() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = folder.path().join("bucket");
    fs::create_dir(&bucket).unwrap();
    let url = format!("file://{}", bucket.display());
    let broker = Broker::start_with(&[
        ("LOGD_REMOTE__URL", url.as_str()),
        ("LOGD_REMOTE__UPLOAD_INTERVAL_MS", "100"),
    ]);
    let mut socket = broker.connect().await;
    create(&mut socket, "local", 1, &[("logd.backup.enable", "false")]).await;
    create(
        &mut socket,
        "tiered",
        1,
        &[("remote.storage.enable", "true")],
    )
    .await;
    let request = produce("tiered", -1, 30_000, vec![fresh_batch()]);
    produced(&mut socket, &request).await;

    let browser = Browser::of(broker.admin).await;
    let shows = async |texts: [&str; 2]| {
        let has_all = |page: &Page| texts.iter().all(|text| page.body.contains(text));
        until_seen(texts[0], || browser.get("/console/topics/tiered"), has_all).await;
    };
    shows([">current<", "Remote size"]).await;
    for tier in ["local", "remote"] {
        let series = format!(r#"logd_topic_size_bytes{{topic="tiered",tier="{tier}"}}"#);
        assert!(broker.metric(&series) > 0.0, "{series}");
    }
    let list = browser.get("/console/topics").await;
    assert!(list.body.contains("Remote size"), "{list:?}");
    let local = browser.get("/console/topics/local").await;
    assert!(
        local.status == 200 && !local.body.contains("Remote"),
        "{local:?}"
    );

    fs::rename(&bucket, folder.path().join("moved")).unwrap();
    fs::write(&bucket, "").unwrap();
    produced(&mut socket, &request).await;
    shows([">failing<", "Remote storage fails for partition 0: "]).await;
    let warns = |page: &Page| {
        page.body.contains("Remote storage needs attention")
            && page.body.contains("card health warn")
    };
    until_seen("the overview's warning", || browser.get("/console/"), warns).await;
}

#[tokio::test]
async fn the_overview_and_the_metrics_show_a_topic_that_is_not_backed_up() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let broker = Broker::start_with(&[("LOGD_REMOTE__URL", url.as_str())]);
    create(&mut broker.connect().await, "forgotten", 1, &[]).await;
    let browser = Browser::of(broker.admin).await;
    let warns = |page: &Page| page.body.contains("not backed up: forgotten");
    until_seen("the overview's warning", || browser.get("/console/"), warns).await;
    let problems = async || broker.metric("logd_remote_backup_problems");
    until_seen("the gauge", problems, |count| *count == 1.0).await;
}
