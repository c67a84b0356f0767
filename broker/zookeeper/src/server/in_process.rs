//! Connects the console's client to the tree without a socket. The console has authenticated its viewer.

use super::credentials::Credentials;
use super::local::ClientInput;
use super::port::Port;
use super::router::{Route, Router};
use bytes::{Bytes, BytesMut};
use logd_client_core::Dialer;
use logd_proto::zookeeper::{ConnectRequest, REQUEST_BYTES_MAX, split_frame};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::runtime::Handle;

const BUFFER_BYTES: usize = 64 << 10;

impl Port {
    /// The connections are served on `runtime`.
    pub fn dialer(&self, credentials: Credentials, runtime: Handle) -> Dialer {
        let router = self.parts.router.clone();
        Dialer(Arc::new(move |_: &str| {
            let (client_end, server_end) = tokio::io::duplex(BUFFER_BYTES);
            runtime.spawn(serve(router.clone(), credentials.clone(), server_end));
            Box::pin(async move { Ok(client_end) })
        }))
    }
}

/// Whatever ends the connection, the client resumes its session on another.
async fn serve(router: Arc<Router>, credentials: Credentials, stream: DuplexStream) -> Option<()> {
    let ((mut reader, mut writer), mut input) = (tokio::io::split(stream), BytesMut::new());
    let request = ConnectRequest::decode(next_frame(&mut reader, &mut input).await?).ok()?;
    // A client sends nothing more before the response, so the read ends only if it leaves.
    let abandoned = async { drop(reader.read_u8().await) };
    let Route {
        leader,
        acls,
        mut requests,
        mut responses,
    } = router
        .connect(&request, &credentials, abandoned)
        .await
        .ok()?;
    let upstream = async {
        loop {
            let frames = vec![next_frame(&mut reader, &mut input).await?];
            requests.send(ClientInput::Requests(frames)).await.ok()?;
        }
    };
    let downstream = async {
        loop {
            writer.write_all(&responses.recv().await?).await.ok()?;
        }
    };
    tokio::select! {
        ended = upstream => ended,
        ended = downstream => ended,
        () = router.leader_changed(leader) => None,
        () = router.local.access.authorizer.auto_mode_changed(acls) => None,
    }
}

async fn next_frame(reader: &mut (impl AsyncRead + Unpin), input: &mut BytesMut) -> Option<Bytes> {
    loop {
        if let Some(frame) = split_frame(input, REQUEST_BYTES_MAX).ok()? {
            return Some(frame);
        }
        reader.read_buf(input).await.ok().filter(|read| *read > 0)?;
    }
}
