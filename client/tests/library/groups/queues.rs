//! The share consumer.

use futures_util::StreamExt;
use logd_client::{Compression, Record};

use crate::groups::{Fixture, value, within_deadline};

async fn fixture() -> Fixture {
    let fixture = Fixture::new(1).await;
    let earliest = [(
        "share.auto.offset.reset".to_owned(),
        Some("earliest".to_owned()),
    )];
    fixture
        .client
        .admin()
        .alter_group_configs("q", &earliest.into())
        .await
        .unwrap();
    fixture
}

#[tokio::test]
async fn jobs_beyond_the_memory_limit_arrive_whole_on_their_first_delivery() {
    let fixture = fixture().await;
    let producer = fixture
        .client
        .producer()
        .compression(Compression::Lz4)
        .build();
    let contents = |job: u8| vec![job; 50_000];
    for limit in [0, 20_000] {
        for job in 0..20 {
            drop(
                producer
                    .send("t", Record::value(contents(job)))
                    .await
                    .unwrap(),
            );
        }
        producer.flush().await;
        let queue = fixture.client.share_consumer("q").subscribe(["t"]);
        let mut queue = queue.max_buffered_bytes(limit).build().unwrap();
        for expected in 0..20 {
            let job = within_deadline(queue.next()).await.unwrap();
            assert!(
                job.value == Some(contents(expected).into()),
                "job {expected}"
            );
            assert_eq!(job.delivery_count(), 1);
            job.accept().await.unwrap();
        }
        queue.close().await.unwrap();
    }
}

#[tokio::test]
async fn short_runs_use_up_no_delivery_of_a_job_that_they_do_not_take() {
    let fixture = fixture().await;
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
