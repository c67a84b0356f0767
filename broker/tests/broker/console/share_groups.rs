//! A share group in the console and in the lag metrics.

use super::browser::Browser;
use crate::common::requests::{alter_or_try, create, fresh_batch, produce, produced};
use crate::common::{Broker, until_seen};
use logd_client::Client;

#[tokio::test]
async fn a_share_group_is_shown_with_its_lag_and_can_be_deleted() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, "jobs", 1, &[]).await;
    let earliest = [("share.auto.offset.reset", 0, Some("earliest"))];
    alter_or_try(&mut socket, (32, "workers"), &earliest, false).await;
    let request = produce("jobs", -1, 30_000, vec![fresh_batch()]);
    for _ in 0..3 {
        produced(&mut socket, &request).await;
    }
    let client = Client::builder([broker.bootstrap()]).build();
    let consumer = client.share_consumer("workers").subscribe(["jobs"]);
    let mut consumer = consumer.build().unwrap();
    consumer.next().await.unwrap().reject().await.unwrap();
    let held = consumer.next().await.unwrap();

    let browser = Browser::of(broker.admin).await;
    for (path, expected) in [
        ("/console/groups", [">workers<", ">share<"]),
        ("/console/groups?id=workers", [">jobs<", "Stable"]),
    ] {
        let shows =
            |page: &super::browser::Page| expected.iter().all(|text| page.body.contains(text));
        until_seen(path, || browser.get(path), shows).await;
    }
    let series = r#"logd_group_lag_records{group="workers",topic="jobs",partition="0"}"#;
    until_seen("the lag", async || broker.metric(series), |lag| *lag == 2.0).await;
    for series in [
        r#"logd_groups_by_type{type="share"}"#,
        r#"logd_groups{state="Stable"}"#,
        "logd_group_members",
    ] {
        until_seen(series, async || broker.metric(series), |n| *n == 1.0).await;
    }

    let stat = |name: &str, value: &str| format!(r#"<dt>{name}</dt><dd class="value">{value}<"#);
    let queue = || browser.get("/console/groups?id=workers");
    let page = queue().await;
    assert!(!page.body.contains(&stat("Locked", "0")), "{page:?}");
    assert!(
        page.body.contains(&stat("Dead-letter topic", "none")),
        "{page:?}"
    );
    drop(held);
    consumer.close().await.unwrap();
    until_seen(
        "the counts without consumers",
        queue,
        |page: &super::browser::Page| {
            let has = |name, value| page.body.contains(&stat(name, value));
            has("Locked", "0") && has("Discarded", "1") && !has("Retried", "0")
        },
    )
    .await;
    let deleted = browser
        .submit("/console/groups/delete?id=workers", "")
        .await;
    assert_eq!(deleted.status, 303, "{deleted:?}");
    assert_eq!(client.admin().list_groups().await.unwrap().len(), 0);
}
