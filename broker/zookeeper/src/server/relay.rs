//! Both ends of the relay: a broker that does not lead the tree passes each client on to the leader, in a tunnel.
//!
//! The client's broker sends an [`Upstream`] message per step, starting with `Connect` or `Query`. The leader first sends
//! one message that is empty if it accepts, and otherwise says why not. Its further messages are bytes for the client.
//! These are formats between brokers.

use super::commands::Query;
use super::credentials::Credentials;
use super::local::{ClientInput, LocalSender, LocalTree};
use crate::tree::ResponseReceiver;
use bytes::{Bytes, BytesMut};
use logd_proto::frame::SIZE_BYTES;
use logd_proto::zookeeper::ConnectRequest;
use logd_replication::peers::{
    TUNNEL_MESSAGE_BYTES_MAX, TunnelClosed, TunnelReceiver, TunnelSender,
};
use prost::Message as _;
use std::time::Duration;
use tracing::warn;

/// A larger response takes several messages, so that other clients' messages fit in between.
const CHUNK_BYTES: usize = 64 << 10;

/// Bounds a message that arrives in parts: the highest `zookeeper.max_request_bytes`, and its encoding.
const JOINED_BYTES_MAX: usize = 17 << 20;

const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// None of these has `Debug`, because they contain passwords.
#[derive(prost::Message)]
#[prost(skip_debug)]
struct Upstream {
    #[prost(oneof = "Step", tags = "1, 2, 3, 4, 5")]
    step: Option<Step>,
}

#[derive(prost::Oneof)]
#[prost(skip_debug)]
enum Step {
    #[prost(message, tag = "1")]
    Connect(Connect),
    #[prost(message, tag = "2")]
    Query(Query),
    #[prost(message, tag = "3")]
    Requests(Requests),
    #[prost(message, tag = "4")]
    Login(Login),
    #[prost(message, tag = "5")]
    Part(Part),
}

/// A piece of an [`Upstream`] message that is too large for the tunnel.
#[derive(prost::Message)]
#[prost(skip_debug)]
struct Part {
    #[prost(bytes = "bytes", tag = "1")]
    bytes: Bytes,
    #[prost(bool, tag = "2")]
    is_last: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
struct Connect {
    /// The client's first frame, without its length.
    #[prost(bytes = "bytes", tag = "1")]
    request: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    credentials: Bytes,
    #[prost(int32, tag = "3")]
    broker: i32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
struct Requests {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    frames: Vec<Bytes>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
struct Login {
    #[prost(sint32, tag = "1")]
    xid: i32,
    /// The client's new credentials. Absent if the login failed.
    #[prost(bytes = "bytes", optional, tag = "2")]
    credentials: Option<Bytes>,
}

impl Step {
    fn into_message(self) -> Bytes {
        Upstream { step: Some(self) }.encode_to_vec().into()
    }

    fn from_message(message: Bytes) -> Option<Self> {
        Upstream::decode(message).ok()?.step
    }

    fn into_input(self) -> Option<ClientInput> {
        match self {
            Self::Requests(requests) => Some(ClientInput::Requests(requests.frames)),
            Self::Login(Login { xid, credentials }) => Some(match credentials {
                Some(credentials) => ClientInput::LoggedIn(xid, Credentials::decode(&credentials)?),
                None => ClientInput::LoginFailed(xid),
            }),
            Self::Connect(_) | Self::Query(_) | Self::Part(_) => None,
        }
    }
}

type Tunnel = (TunnelSender, TunnelReceiver);

/// Starts a client's connection in a new tunnel. The error says why the peer does not serve it.
pub(super) async fn connect(
    tunnel: &mut Tunnel,
    request: &ConnectRequest,
    credentials: &Credentials,
    broker: i32,
) -> Result<(), String> {
    let mut frame = BytesMut::new();
    request.encode(&mut frame);
    let connect = Connect {
        request: frame.freeze().slice(SIZE_BYTES..),
        credentials: credentials.encode(),
        broker,
    };
    start(tunnel, Step::Connect(connect)).await
}

/// The leader's response to a four-letter command.
pub(super) async fn query(mut tunnel: Tunnel, query: &Query) -> Result<Bytes, String> {
    start(&mut tunnel, Step::Query(query.clone())).await?;
    let mut response = BytesMut::new();
    while let Some(chunk) = tunnel.1.recv().await {
        response.extend_from_slice(&chunk);
    }
    Ok(response.freeze())
}

async fn start((sender, receiver): &mut Tunnel, step: Step) -> Result<(), String> {
    sender
        .send(step.into_message())
        .await
        .map_err(|error| error.to_string())?;
    match receiver.recv().await {
        Some(refusal) if refusal.is_empty() => Ok(()),
        Some(refusal) => Err(String::from_utf8_lossy(&refusal).into_owned()),
        None => Err(TunnelClosed.to_string()),
    }
}

pub(super) async fn send(
    tunnel: &mut TunnelSender,
    input: ClientInput,
) -> Result<(), TunnelClosed> {
    let step = match input {
        ClientInput::Requests(frames) => Step::Requests(Requests { frames }),
        ClientInput::LoggedIn(xid, credentials) => Step::Login(Login {
            xid,
            credentials: Some(credentials.encode()),
        }),
        ClientInput::LoginFailed(xid) => Step::Login(Login {
            xid,
            credentials: None,
        }),
    };
    let mut message = step.into_message();
    if message.len() <= TUNNEL_MESSAGE_BYTES_MAX {
        return tunnel.send(message).await;
    }
    while !message.is_empty() {
        let bytes = message.split_to(message.len().min(CHUNK_BYTES));
        let is_last = message.is_empty();
        tunnel
            .send(Step::Part(Part { bytes, is_last }).into_message())
            .await?;
    }
    Ok(())
}

/// The leader's end: serves the client or the command that another broker relays in a tunnel.
pub async fn serve_relayed(
    local: LocalTree,
    mut to_client: TunnelSender,
    mut from_client: TunnelReceiver,
) {
    if let Err(refusal) = accept(&local, &mut to_client, &mut from_client).await {
        // The other broker may have given up.
        let _ = to_client.send(refusal.into()).await;
    }
}

async fn accept(
    local: &LocalTree,
    to_client: &mut TunnelSender,
    from_client: &mut TunnelReceiver,
) -> Result<(), String> {
    const MALFORMED: &str = "the first message of the relay is missing or malformed";
    let first = tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, from_client.recv()).await;
    // In both cases a closed tunnel leaves nothing to do.
    match first.ok().flatten().and_then(Step::from_message) {
        Some(Step::Connect(connect)) => {
            let request = ConnectRequest::decode(connect.request).map_err(|_| MALFORMED)?;
            let credentials = Credentials::decode(&connect.credentials).ok_or(MALFORMED)?;
            let connected = local.connect(request, &credentials, connect.broker).await;
            let (sender, receiver) = connected.map_err(|error| error.to_string())?;
            // The responses end after the requests, when the tree has closed the connection.
            let requests = async {
                forward_requests(from_client, sender).await;
                std::future::pending().await
            };
            let _: Result<(), TunnelClosed> = tokio::select! {
                ended = forward_responses(receiver, to_client) => ended,
                never = requests => never,
            };
        }
        Some(Step::Query(query)) => {
            let response = local
                .answer(&query)
                .await
                .map_err(|error| error.to_string())?;
            if to_client.send(Bytes::new()).await.is_ok() {
                let _ = send_chunks(to_client, response.into()).await;
            }
        }
        _ => return Err(MALFORMED.into()),
    }
    Ok(())
}

async fn forward_requests(from_client: &mut TunnelReceiver, mut sender: LocalSender) {
    let mut joined = BytesMut::new();
    while let Some(message) = from_client.recv().await {
        let step = match Step::from_message(message) {
            Some(Step::Part(part)) if joined.len() + part.bytes.len() <= JOINED_BYTES_MAX => {
                joined.extend_from_slice(&part.bytes);
                if !part.is_last {
                    continue;
                }
                Step::from_message(std::mem::take(&mut joined).freeze())
            }
            step => step,
        };
        let Some(input) = step.and_then(Step::into_input) else {
            return warn!(
                "disconnecting a ZooKeeper client: its broker relayed a malformed message"
            );
        };
        if sender.send(input).await.is_err() {
            return;
        }
    }
}

async fn forward_responses(
    mut receiver: ResponseReceiver,
    to_client: &mut TunnelSender,
) -> Result<(), TunnelClosed> {
    to_client.send(Bytes::new()).await?;
    while let Some(frames) = receiver.recv().await {
        send_chunks(to_client, frames).await?;
    }
    Ok(())
}

async fn send_chunks(tunnel: &mut TunnelSender, mut bytes: Bytes) -> Result<(), TunnelClosed> {
    while !bytes.is_empty() {
        tunnel
            .send(bytes.split_to(bytes.len().min(CHUNK_BYTES)))
            .await?;
    }
    Ok(())
}
