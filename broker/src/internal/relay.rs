//! Both ends of an internal connection to another broker.
//!
//! The tunnel's first message is the caller. All others, in both directions, are bytes of the Kafka connection.

use super::caller::InternalCaller;
use crate::peers::{TunnelReceiver, TunnelSender};
use bytes::Bytes;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tracing::warn;

pub(super) const SERVICE: &str = "kafka";

const CHUNK_BYTES: usize = 32 << 10;
const CALLER_TIMEOUT: Duration = Duration::from_secs(10);

/// The client's end.
pub(super) async fn forward(
    caller: InternalCaller,
    stream: DuplexStream,
    mut sender: TunnelSender,
    receiver: TunnelReceiver,
) {
    if sender.send(caller.encode()).await.is_ok() {
        splice(stream, sender, receiver).await;
    }
}

/// The serving broker's end.
pub(super) async fn accept(
    sender: TunnelSender,
    mut receiver: TunnelReceiver,
    connect: impl FnOnce(InternalCaller) -> io::Result<DuplexStream>,
) {
    let Ok(Some(first)) = tokio::time::timeout(CALLER_TIMEOUT, receiver.recv()).await else {
        return;
    };
    let malformed = || io::Error::other("its first message is malformed");
    let caller = InternalCaller::decode(&first).ok_or_else(malformed);
    match caller.and_then(connect) {
        Ok(stream) => splice(stream, sender, receiver).await,
        Err(error) => warn!(%error, "refusing a connection that another broker relays"),
    }
}

/// Copies bytes in both directions until either ends.
async fn splice(stream: DuplexStream, mut sender: TunnelSender, mut receiver: TunnelReceiver) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let outbound = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(read @ 1..) = reader.read(&mut buffer).await {
            let chunk = Bytes::copy_from_slice(&buffer[..read]);
            if sender.send(chunk).await.is_err() {
                return;
            }
        }
    };
    let inbound = async {
        while let Some(chunk) = receiver.recv().await {
            if writer.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = outbound => {}
        () = inbound => {}
    }
}
