//! Fake brokers: one that never responds, one that expects TLS, and one with more topics than a
//! test could create.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use logd_proto::api::served::split_request;
use logd_proto::api::served::{Request, Response, advertised_versions};
use logd_proto::message;
use logd_proto::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use logd_proto::messages::{ApiVersionsResponse, MetadataResponse};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Serves each connection on a thread of its own, for as long as the test's process lives.
fn listen(serve: impl Fn(TcpStream, u16) + Copy + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(stream, address.port()));
        }
    });
    address.to_string()
}

/// Accepts connections and never responds, like a broker that hangs.
pub fn silent() -> String {
    listen(|mut stream, _| {
        // Ends when the client does.
        drop(stream.read_to_end(&mut Vec::new()));
    })
}

/// Answers a TLS hello with an alert, and closes on anything else.
pub fn tls() -> String {
    listen(|mut stream, _| {
        let mut first = [0; 1];
        if stream.read_exact(&mut first).is_ok() && first == [0x16] {
            stream.write_all(&[0x15, 3, 3, 0, 2, 2, 40]).ok();
        }
    })
}

/// A broker with `count` topics, which serves only ApiVersions and Metadata.
pub fn with_topics(count: usize) -> String {
    listen(move |stream, port| serve_metadata(stream, count, port))
}

/// A TLS broker with one topic. It requires a client certificate if `config` does.
pub fn secure(config: Arc<ServerConfig>) -> String {
    // It lives as long as the test's process.
    let config: &'static Arc<ServerConfig> = Box::leak(Box::new(config));
    listen(move |stream, port| {
        let session = ServerConnection::new(Arc::clone(config)).expect("a session");
        serve_metadata(StreamOwned::new(session, stream), 1, port);
    })
}

fn serve_metadata(mut stream: impl Read + Write, count: usize, port: u16) {
    while let Some(frame) = read_frame(&mut stream) {
        let (header, body) = split_request(frame).expect("a request");
        let request = Request::decode(header.api, header.version, body);
        let response = match request.expect("a request") {
            Request::ApiVersions(_) => Response::from(message!(ApiVersionsResponse {
                api_keys: advertised_versions(),
            })),
            Request::Metadata(metadata_request) => {
                let all = metadata_request.topics.is_none();
                Response::from(metadata(if all { count } else { 0 }, port))
            }
            other => panic!("{other:?} was not expected"),
        };
        let encoded = response.encode(header.version, header.correlation_id);
        let encoded = encoded.expect("an answer").to_bytes();
        if stream
            .write_all(&encoded)
            .and_then(|()| stream.flush())
            .is_err()
        {
            return;
        }
    }
}

fn read_frame(stream: &mut impl Read) -> Option<Bytes> {
    let mut size = [0; 4];
    stream.read_exact(&mut size).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut frame).ok()?;
    Some(frame.into())
}

fn metadata(count: usize, port: u16) -> MetadataResponse {
    let topics = (0..count).map(|n| {
        let partition = message!(MetadataResponsePartition {
            leader_id: 1,
            replica_nodes: vec![1],
            isr_nodes: vec![1],
        });
        message!(MetadataResponseTopic {
            name: Some(format!("topic-{n:06}").into()),
            partitions: vec![partition],
        })
    });
    let broker = message!(MetadataResponseBroker {
        node_id: 1,
        host: "127.0.0.1".into(),
        port: i32::from(port),
    });
    message!(MetadataResponse {
        brokers: vec![broker],
        topics: topics.collect(),
    })
}
