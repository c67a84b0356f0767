//! Batches that are small as they are sent and large inside: taken, stored, found by time, compacted and read, as
//! any other; and what a broker says of single records that it refuses.

use crate::common::requests::*;
use crate::common::{Broker, until_seen};
use bytes::Bytes;
use logd_proto::ErrorCode;
use logd_proto::record_batch::{
    BatchBuilder, BatchHeader, Compression, HEADER_BYTES, RecordStream, batches,
};

const TOPIC: &str = "squeezed";
const VALUE_BYTES: usize = 1 << 20;

/// Records of a megabyte each, under alternating keys, a second apart.
fn squeezed(codec: Compression, records: i64) -> Bytes {
    let (mut batch, value) = (
        BatchBuilder::new().compression(codec),
        vec![b'x'; VALUE_BYTES],
    );
    for n in 0..records {
        let key = if n % 2 == 0 { b"even" } else { b"odd " };
        batch
            .push(n * 1_000, Some(key), Some(&value), &[])
            .expect("it fits");
    }
    let batch = batch.build().expect("it builds");
    assert!(batch.len() < 100_000, "{}", batch.len());
    batch
}

/// What a reader from the start gets: the batches, and the offsets of their records.
async fn read(socket: &mut tokio::net::TcpStream, topic: &str) -> (Vec<Bytes>, Vec<i64>) {
    let mut answer = ask(socket, &fetch(topic, 0, 1, 500), FETCH_VERSION).await;
    let stored = answer.responses[0].partitions.remove(0).records;
    let stored: Vec<Bytes> = batches(stored.unwrap_or_default())
        .map(|batch| batch.expect("a batch").1)
        .collect();
    let mut offsets = Vec::new();
    for batch in &stored {
        let mut records = RecordStream::open(batch, &|_| true).expect("it opens");
        while let Some(record) = records.next(|_, _| {}) {
            offsets.push(record.expect("a record").offset);
        }
    }
    (stored, offsets)
}

#[tokio::test]
async fn a_batch_is_judged_by_its_size_as_it_was_sent() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, TOPIC, 1, &[]).await;
    // Looked through on the spot, in a short turn and in a long one.
    let (sizes, mut next) = ([1, 20, 80], 0);
    for records in sizes {
        let batch = squeezed(Compression::Zstd, records);
        let request = produce(TOPIC, -1, 30_000, vec![batch.clone()]);
        let answer = &produced(&mut socket, &request).await[0];
        assert_eq!(
            (answer.error_code, answer.base_offset),
            (0, next),
            "{:?}",
            answer.error_message
        );
        next += records;
        let (stored, offsets) = read(&mut socket, TOPIC).await;
        let last = stored.last().expect("a batch");
        assert!(
            last[HEADER_BYTES..] == batch[HEADER_BYTES..],
            "the bytes are the producer's"
        );
        assert_eq!(offsets, (0..next).collect::<Vec<_>>());
    }
    // The last batch alone has records that late: 21 of others come before it.
    let found = listed(&mut socket, TOPIC, 70_500, 7).await;
    assert_eq!((found.offset, found.timestamp), (21 + 71, 71_000));
    let latest = listed(&mut socket, TOPIC, -3, 7).await;
    assert_eq!((latest.offset, latest.timestamp), (next - 1, 79_000));
}

#[tokio::test]
async fn a_topic_that_stores_it_otherwise_takes_it_if_it_is_small_that_way_too() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    for (word, code) in [
        ("uncompressed", ErrorCode::MessageTooLarge),
        ("snappy", ErrorCode::MessageTooLarge),
        ("gzip", ErrorCode::None),
    ] {
        create(&mut socket, word, 1, &[("compression.type", word)]).await;
        let batch = squeezed(Compression::Zstd, 80);
        let answer = &produced(&mut socket, &produce(word, -1, 30_000, vec![batch])).await[0];
        assert_eq!(
            answer.error_code,
            code.code(),
            "{word}: {:?}",
            answer.error_message
        );
        let why = answer.error_message.as_deref().unwrap_or_default();
        assert_eq!(
            why.contains("max.message.bytes"),
            code != ErrorCode::None,
            "{why}"
        );
    }
    assert_eq!(read(&mut socket, "gzip").await.1.len(), 80);
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_keeps_the_last_record_of_each_key_of_batches_that_do_not_fit_into_memory() {
    let broker = Broker::start_with(&[
        ("LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS", "200"),
        ("LOGD_STORAGE__CHECKPOINT_INTERVAL_MS", "500"),
    ]);
    let mut socket = broker.connect().await;
    let config = [("cleanup.policy", "compact"), ("segment.bytes", "65536")];
    create(&mut socket, TOPIC, 1, &config).await;
    for codec in [Compression::Zstd, Compression::Gzip] {
        let request = produce(TOPIC, -1, 30_000, vec![squeezed(codec, 20)]);
        assert_eq!(produced(&mut socket, &request).await[0].error_code, 0);
    }
    // Others fill the segment behind them, under keys of their own.
    for _ in 0..8 {
        let request = produce(TOPIC, -1, 30_000, vec![batch_of(1, 20_000)]);
        assert_eq!(produced(&mut socket, &request).await[0].error_code, 0);
    }
    let look = async || {
        let mut socket = broker.connect().await;
        read(&mut socket, TOPIC).await.1
    };
    until_seen("two of forty are left", look, |offsets| {
        offsets.iter().filter(|offset| **offset < 40).eq(&[38, 39])
    })
    .await;
    assert!(broker.metric("logd_compaction_failures_total") == 0.0);
}

/// KIP-467: a producer gives up the records that are named, and can send the others again.
#[tokio::test]
async fn every_record_that_is_refused_is_named() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    create(&mut socket, "plain", 1, &[]).await;
    create(&mut socket, "table", 1, &[("cleanup.policy", "compact")]).await;
    let (soon, late) = (1_000, i64::MAX / 2);
    let of = |records: &[(Option<&[u8]>, i64)]| {
        let mut batch = BatchBuilder::new();
        for (key, timestamp) in records {
            batch
                .push(*timestamp, *key, Some(b"v"), &[])
                .expect("it fits");
        }
        batch.build().expect("it builds")
    };
    let key = Some(&b"k"[..]);
    let appended = {
        let mut batch = of(&[(key, soon), (key, soon)]).to_vec();
        batch[22] |= 8;
        logd_proto::record_batch::with_max_timestamp(&batch, soon)
    };
    let (time, record) = (ErrorCode::InvalidTimestamp, ErrorCode::InvalidRecord);
    for (topic, batch, code, named) in [
        (
            "plain",
            of(&[(None, soon), (None, late), (None, soon)]),
            time,
            &[1][..],
        ),
        (
            "plain",
            of(&[(None, late), (None, soon), (None, late)]),
            time,
            &[0, 2],
        ),
        ("plain", appended, time, &[0, 1]),
        (
            "table",
            of(&[(None, soon), (key, soon), (None, soon)]),
            record,
            &[0, 2],
        ),
        (
            "table",
            of(&[(None, soon), (key, late), (key, soon)]),
            time,
            &[0, 1],
        ),
    ] {
        let count = BatchHeader::parse(&batch).expect("a header").record_count;
        let answer = &produced(&mut socket, &produce(topic, -1, 30_000, vec![batch])).await[0];
        assert_eq!(answer.error_code, code.code(), "{:?}", answer.error_message);
        let mut indexes: Vec<i32> = answer.record_errors.iter().map(|e| e.batch_index).collect();
        indexes.sort_unstable();
        assert_eq!(indexes, named, "of {count}");
        let all_say_why = answer
            .record_errors
            .iter()
            .all(|e| e.batch_index_error_message.is_some());
        assert!(all_say_why);
    }
}
