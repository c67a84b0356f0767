//! Exactly-once processing.

use std::time::Duration;

use logd_client::error::TransactionError;
use logd_client::{
    Batch, BatchOutcome, GroupProtocol, NewTopic, OffsetAt, Processor, Record, StartAt,
};

use crate::groups::{DEADLINE, Fixture, until, value, with_each_protocol, within_deadline};

async fn fixture(partitions: i32) -> Fixture {
    let fixture = Fixture::new(partitions).await;
    fixture.create("out", 1).await;
    for partition in 0..partitions as u32 {
        fixture
            .produce("t", partition as i32, partition * 10..partition * 10 + 10)
            .await;
    }
    fixture
}

async fn processor(
    fixture: &Fixture,
    protocol: GroupProtocol,
    id: &str,
    timeout: Duration,
) -> Processor {
    let producer = fixture.client.producer().transactional(id).timeout(timeout);
    fixture
        .member(protocol)
        .rebalance_timeout(Duration::from_secs(5))
        .processor(producer)
        .await
        .unwrap()
}

/// The next batch, with its records copied.
async fn copied(processor: &mut Processor) -> Batch<'_> {
    let batch = within_deadline(processor.next_batch(4)).await.unwrap();
    for record in batch.records() {
        batch
            .send("out", Record::from(record.clone()))
            .await
            .unwrap();
    }
    batch
}

async fn copy_until(fixture: &Fixture, processor: &mut Processor, committed: &[(i32, i64)]) {
    let copy = async {
        loop {
            copied(processor).await.commit().await.unwrap();
        }
    };
    tokio::select! {
        () = copy => {}
        () = fixture.until_committed(committed) => {}
    }
}

/// The committed output, sorted.
async fn output(fixture: &Fixture) -> Vec<u32> {
    const LAST: u32 = 999;
    fixture.produce("out", 0, LAST..LAST + 1).await;
    let (mut consumer, mut values) = (
        fixture.client.consumer().read_committed().build(),
        Vec::new(),
    );
    consumer.assign("out", 0, StartAt::Start);
    while values.pop_if(|last| *last == LAST).is_none() {
        values.extend(
            within_deadline(consumer.next_batch())
                .await
                .unwrap()
                .iter()
                .map(value),
        );
    }
    values.sort_unstable();
    values
}

#[tokio::test]
async fn a_dropped_batch_is_aborted_and_comes_again() {
    with_each_protocol(async |protocol| {
        let fixture = fixture(1).await;
        let mut processor = processor(&fixture, protocol, "a", DEADLINE).await;
        assert!(matches!(
            copied(&mut processor).await.commit().await,
            Ok(BatchOutcome::Committed)
        ));
        drop(copied(&mut processor).await);
        copy_until(&fixture, &mut processor, &[(0, 10)]).await;
        assert_eq!(output(&fixture).await, Vec::from_iter(0..10));
    })
    .await;
}

#[tokio::test]
async fn an_evicted_processor_commits_nothing_and_continues() {
    with_each_protocol(async |protocol| {
        let fixture = fixture(2).await;
        let mut evicted = processor(&fixture, protocol, "a", DEADLINE).await;
        let late = copied(&mut evicted).await;
        let mut other = processor(&fixture, protocol, "b", DEADLINE).await;
        copy_until(&fixture, &mut other, &[(0, 10), (1, 10)]).await;
        other.close().await.unwrap();
        assert!(matches!(late.commit().await, Ok(BatchOutcome::Retrying(_))));

        fixture.produce("t", 0, 20..25).await;
        copy_until(&fixture, &mut evicted, &[(0, 15), (1, 10)]).await;
        assert_eq!(output(&fixture).await, Vec::from_iter(0..25));
    })
    .await;
}

#[tokio::test]
async fn a_processor_survives_a_transaction_timeout_but_not_a_successor() {
    let fixture = fixture(1).await;
    let mut first = processor(
        &fixture,
        GroupProtocol::Consumer,
        "a",
        Duration::from_secs(5),
    )
    .await;
    let late = copied(&mut first).await;
    let state = async || {
        fixture
            .client
            .admin()
            .describe_transaction("a")
            .await
            .unwrap()
            .state
    };
    until(async || state().await.contains("Abort")).await;
    assert!(matches!(late.commit().await, Ok(BatchOutcome::Retrying(_))));
    copy_until(&fixture, &mut first, &[(0, 10)]).await;
    assert_eq!(output(&fixture).await, Vec::from_iter(0..10));

    let _successor = fixture
        .client
        .producer()
        .transactional("a")
        .build()
        .await
        .unwrap();
    fixture.produce("t", 0, 10..11).await;
    let fenced = within_deadline(async {
        loop {
            match first.next_batch(4).await {
                Ok(batch) => assert!(matches!(
                    batch.commit().await,
                    Ok(BatchOutcome::Retrying(_))
                )),
                Err(error) => return error,
            }
        }
    });
    assert!(matches!(fenced.await, TransactionError::Fenced { .. }));
}

#[tokio::test]
async fn a_result_that_its_topic_rejects_is_an_error_and_not_a_retry() {
    let fixture = fixture(1).await;
    fixture
        .client
        .admin()
        .create_topic(&NewTopic::new("small").config("max.message.bytes", "100"))
        .await
        .unwrap();
    let mut processor = processor(&fixture, GroupProtocol::Consumer, "a", DEADLINE).await;
    let batch = processor.next_batch(1).await.unwrap();
    batch
        .send("small", Record::value(vec![0; 1_000]))
        .await
        .unwrap();
    assert!(matches!(
        batch.commit().await,
        Err(TransactionError::Aborted(_))
    ));
}

#[tokio::test]
async fn a_batch_of_a_deleted_topic_skips_nothing_of_its_successor() {
    with_each_protocol(async |protocol| {
        for commits in [true, false] {
            let fixture = fixture(1).await;
            let mut processor = processor(&fixture, protocol, "a", DEADLINE).await;
            copied(&mut processor).await.commit().await.unwrap();
            let batch = copied(&mut processor).await;
            fixture.client.admin().delete_topic("t").await.unwrap();
            fixture.create("t", 1).await;
            fixture.produce("t", 0, 100..120).await;
            match commits {
                true => drop(batch.commit().await.unwrap()),
                false => drop(batch),
            }
            assert_eq!(fixture.committed().await.get(&0), None);
            copy_until(&fixture, &mut processor, &[(0, 20)]).await;
            let output = output(&fixture).await;
            assert!(
                output
                    .iter()
                    .copied()
                    .filter(|value| *value >= 100)
                    .eq(100..120),
                "{output:?}"
            );
        }
    })
    .await;
}

#[tokio::test]
async fn a_processor_that_starts_at_the_end_has_an_offset_before_its_first_batch() {
    let fixture = fixture(1).await;
    let member = fixture
        .member(GroupProtocol::Consumer)
        .start_at(OffsetAt::End);
    let mut processor = member
        .processor(fixture.client.producer().transactional("a"))
        .await
        .unwrap();
    let produce = until(async || {
        fixture.produce("t", 0, 10..11).await;
        false
    });
    let first = tokio::select! {
        batch = processor.next_batch(1) => batch.unwrap().records()[0].offset,
        () = produce => unreachable!(),
    };
    assert_eq!(fixture.committed().await[&0], first);
}
