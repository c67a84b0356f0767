//! Clients that let their answers lie, as consumers do that work for long on what they have.

use crate::common::requests::*;
use crate::common::{Broker, PATIENCE, until_seen};
use logd_proto::api::{decode_response, encode_request};
use logd_proto::messages::FetchRequest;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TOPIC: &str = "long";
/// More than the kernel keeps between a broker and a client.
const BYTES: usize = 24 << 20;
const BATCH_BYTES: usize = 1_000_000;

/// A broker with a topic of so many bytes.
async fn filled(environment: &[(&str, &str)]) -> Broker {
    let broker = Broker::start_with(environment);
    let mut socket = broker.connect().await;
    create(&mut socket, TOPIC, 1, &[]).await;
    for n in 0..BYTES / BATCH_BYTES + 1 {
        let batch = batch_of(n as i64, BATCH_BYTES);
        let answers = produced(&mut socket, &produce(TOPIC, -1, 30_000, vec![batch])).await;
        assert_eq!(answers[0].error_code, 0);
    }
    broker
}

/// Asks for all of it.
async fn asked(broker: &Broker) -> TcpStream {
    let mut request = fetch(TOPIC, 0, 1, 0);
    request.max_bytes = BYTES as i32;
    request.topics[0].partitions[0].partition_max_bytes = BYTES as i32;
    let frame = encode_request(&request, FETCH_VERSION, 7, None).expect("it encodes");
    let mut socket = broker.connect().await;
    socket.write_all(&frame.to_bytes()).await.expect("sent");
    socket
}

/// The bytes of records that are there to be read, if the answer is whole.
async fn read(mut socket: TcpStream) -> Option<usize> {
    let whole = async {
        let size = socket.read_u32().await.ok()?;
        let mut answer = vec![0; size as usize];
        socket.read_exact(&mut answer).await.ok()?;
        decode_response::<FetchRequest>(answer.into(), FETCH_VERSION).ok()
    };
    let (_, answer) = tokio::time::timeout(PATIENCE, whole)
        .await
        .expect("an end")?;
    let records = answer.responses[0].partitions[0].records.as_ref();
    records.map(bytes::Bytes::len)
}

#[tokio::test]
async fn an_answer_is_whole_after_a_pause_longer_than_any_a_request_may_make() {
    let broker = filled(&[("LOGD_LIMITS__STALLED_TIMEOUT_MS", "500")]).await;
    let socket = asked(&broker).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(
        read(socket)
            .await
            .is_some_and(|bytes| bytes > BYTES - 2 * BATCH_BYTES)
    );
}

#[tokio::test]
async fn of_many_that_never_read_some_are_let_go_and_who_reads_is_served() {
    const MANY: usize = 12;
    let room = (3 * BYTES).to_string();
    let broker = filled(&[("LOGD_LIMITS__UNREAD_BYTES", &room)]).await;
    let mut silent = Vec::new();
    for _ in 0..MANY {
        silent.push(asked(&broker).await);
    }
    let closed = "logd_kafka_connections_closed_total{reason=\"unread\"}";
    until_seen(
        "there is room again",
        async || broker.metric(closed),
        |closed| *closed as usize >= MANY - 6,
    )
    .await;
    assert!(
        read(asked(&broker).await).await.is_some(),
        "a reader among them"
    );
    let mut whole = 0;
    for socket in silent {
        whole += usize::from(read(socket).await.is_some());
    }
    assert!((1..=6).contains(&whole), "{whole} had what they asked for");
}
