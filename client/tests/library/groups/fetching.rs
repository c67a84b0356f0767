//! Consumers without a group, and the producer's partitioner.

use std::time::Duration;

use logd_client::error::ConsumeError;
use logd_client::{OffsetAt, Record, StartAt};

use crate::groups::{DEADLINE, Fixture, value, within_deadline};

#[tokio::test]
async fn a_consumer_does_not_wait_behind_anothers_long_poll() {
    let fixture = Fixture::new(2).await;
    let consumer = |partition| {
        let mut consumer = fixture.client.consumer().max_wait(DEADLINE * 2).build();
        consumer.assign("t", partition, StartAt::Offset(0));
        consumer
    };
    let (mut idle, mut busy) = (consumer(0), consumer(1));
    // Each returned batch leaves the next fetch in flight.
    for (consumer, partition) in [(&mut idle, 0), (&mut busy, 1)] {
        fixture.produce("t", partition, 0..1).await;
        within_deadline(consumer.next_batch()).await.unwrap();
    }
    fixture.produce("t", 1, 1..2).await;
    assert_eq!(
        within_deadline(busy.next_batch()).await.unwrap()[0].offset,
        1
    );
}

#[tokio::test]
async fn a_followed_topics_new_partitions_are_assigned() {
    let fixture = Fixture::new(1).await;
    let mut consumer = fixture
        .client
        .consumer()
        .max_wait(Duration::from_millis(50))
        .build();
    consumer.follow_topic("t", StartAt::End).await.unwrap();
    fixture
        .client
        .admin()
        .create_partitions("t", 3, false)
        .await
        .unwrap();
    fixture.produce("t", 2, 7..8).await;
    assert_eq!(
        value(&within_deadline(consumer.next_batch()).await.unwrap()[0]),
        7
    );
}

#[tokio::test]
async fn a_position_does_not_carry_over_to_a_recreated_topic() {
    let fixture = Fixture::new(1).await;
    fixture.produce("t", 0, 0..5).await;
    let mut strict = fixture.client.consumer().build();
    let mut resetting = fixture
        .client
        .consumer()
        .on_out_of_range(OffsetAt::End)
        .build();
    for consumer in [&mut strict, &mut resetting] {
        consumer.assign("t", 0, StartAt::Start);
        while consumer.position("t", 0) != Some(5) {
            consumer.next_batch().await.unwrap();
        }
    }
    fixture.client.admin().delete_topic("t").await.unwrap();
    fixture.create("t", 1).await;
    fixture.produce("t", 0, 100..110).await;
    let error = within_deadline(strict.next_batch()).await;
    assert!(
        matches!(error, Err(ConsumeError::OutOfRange { offset: 5, .. })),
        "{error:?}"
    );
    assert_eq!(
        value(&within_deadline(resetting.next_batch()).await.unwrap()[0]),
        100
    );
}

#[tokio::test]
async fn a_custom_partitioner_places_records_that_name_no_partition() {
    let fixture = Fixture::new(8).await;
    let by_length = fixture
        .client
        .producer()
        .partitioner(|record, _| record.value_bytes()?.len().try_into().ok());
    let producer = by_length.build();
    for (record, partition) in [
        (Record::value("abc"), 3),
        (Record::value("abc").partition(5), 5),
        (Record::tombstone("21"), 4),
    ] {
        assert_eq!(
            producer
                .send("t", record)
                .await
                .unwrap()
                .await
                .unwrap()
                .partition,
            partition
        );
    }
    let error = producer
        .send("t", Record::value("too long for it"))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("no partition 15"), "{error}");
}
