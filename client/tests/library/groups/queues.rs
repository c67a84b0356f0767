//! The share consumer.

use futures_util::StreamExt;

use crate::groups::{Fixture, value, within_deadline};

#[tokio::test]
async fn short_runs_use_up_no_delivery_of_a_job_that_they_do_not_take() {
    let fixture = Fixture::new(1).await;
    let earliest = [(
        "share.auto.offset.reset".to_owned(),
        Some("earliest".to_owned()),
    )];
    fixture
        .client
        .admin()
        .alter_group_settings("q", &earliest.into())
        .await
        .unwrap();
    fixture.produce("t", 0, 0..10).await;
    let mut seen = Vec::new();
    for (limit, taken) in [(usize::MAX, 1), (4, usize::MAX), (5, usize::MAX)] {
        let queue = fixture.client.share_consumer("q").subscribe(["t"]);
        let mut queue = queue.limit(limit).build().unwrap();
        for job in within_deadline(queue.stream().take(taken).collect::<Vec<_>>()).await {
            let job = job.unwrap();
            seen.push((value(&job), job.delivery_count()));
            job.accept().await.unwrap();
        }
        queue.close().await.unwrap();
    }
    assert_eq!(seen, Vec::from_iter((0..10).map(|job| (job, 1))));
}
