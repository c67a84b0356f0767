//! Sends a fetch that has to wait, and returns once the broker is known to hold it.

use super::requests::FETCH_VERSION;
use super::{Broker, exchange, until_seen};
use logd_proto::api::{decode_response, encode_request};
use logd_proto::message;
use logd_proto::messages::{FetchRequest, FetchResponse};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// Pipelines an empty fetch behind `request`. A connection starts its fetches in order, so `request` is waiting when the empty one
/// is counted. No other client may fetch from the broker meanwhile.
pub async fn send(broker: &Broker, socket: &mut TcpStream, request: &FetchRequest) {
    let completed = async || broker.metric(r#"logd_kafka_requests_total{api="Fetch"}"#);
    let before = completed().await;
    let empty = message!(FetchRequest { replica_id: -1 });
    for request in [request, &empty] {
        let frame = encode_request(request, FETCH_VERSION, 7, None).expect("a valid request");
        socket.write_all(&frame.to_bytes()).await.expect("sent");
    }
    until_seen("the fetch is waiting", completed, |now| *now > before).await;
}

/// Reads the response to the request given to [`send`].
pub async fn receive(socket: &mut TcpStream) -> FetchResponse {
    let frame = exchange(socket, &[]).await.expect("the delayed response");
    exchange(socket, &[]).await.expect("the empty response");
    let decoded = decode_response::<FetchRequest>(frame, FETCH_VERSION);
    decoded.expect("a valid response").1
}
