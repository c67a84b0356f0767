//! A ZooKeeper client for tests. It never pings or reconnects by itself.

use crate::common::{PATIENCE, until_seen};
use bytes::{Bytes, BytesMut};
use logd_proto::zookeeper::{
    Acl, ConnectRequest, ConnectResponse, Create, CreateMode, CreateVariant, ErrorCode, Reply,
    ReplyHeader, Request, WatchEvent, xid,
};
use std::collections::VecDeque;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// No session expires during a test, on brokers that allow this timeout.
pub const SESSION_TIMEOUT_MS: i32 = 3_600_000;

pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

pub struct Client {
    socket: Box<dyn Socket>,
    pub session: ConnectResponse,
    /// The last transaction that a reply has shown.
    pub zxid: i64,
    last_xid: i32,
    events: VecDeque<WatchEvent>,
}

pub fn new_session() -> ConnectRequest {
    ConnectRequest {
        timeout_ms: SESSION_TIMEOUT_MS,
        password: Bytes::from_static(&[0; 16]),
        read_only: Some(false),
        ..ConnectRequest::default()
    }
}

pub fn create(path: &str, data: &[u8], mode: CreateMode) -> Request {
    Request::Create(Create {
        path: path.into(),
        data: Some(Bytes::copy_from_slice(data)),
        acl: Acl::open(),
        mode,
        variant: CreateVariant::Plain,
    })
}

pub fn get(path: &str, watch: bool) -> Request {
    let path = path.into();
    Request::GetData { path, watch }
}

pub fn set(path: &str, data: &[u8]) -> Request {
    Request::SetData {
        path: path.into(),
        data: Some(Bytes::copy_from_slice(data)),
        version: -1,
    }
}

/// The response to a four-letter command.
pub async fn command(address: SocketAddr, word: &str) -> String {
    command_on(
        TcpStream::connect(address).await.expect("the port accepts"),
        word,
    )
    .await
}

pub async fn command_on(mut socket: impl Socket, word: &str) -> String {
    socket
        .write_all(format!("{word}\n").as_bytes())
        .await
        .expect("sent");
    let mut response = String::new();
    let read = tokio::time::timeout(PATIENCE, socket.read_to_string(&mut response));
    read.await.expect("the broker closes").expect("a response");
    response
}

/// A frame without its length; `None` if the broker has closed the connection.
pub async fn read_frame(socket: &mut (impl AsyncRead + Unpin)) -> Option<Bytes> {
    let frame = async {
        let mut frame = vec![0; socket.read_u32().await.ok()? as usize];
        socket.read_exact(&mut frame).await.ok()?;
        Some(frame.into())
    };
    let frame = tokio::time::timeout(PATIENCE, frame).await;
    frame.expect("a frame, or the end of the connection")
}

impl Client {
    /// Starts a session, as soon as the broker serves.
    pub async fn connect(address: SocketAddr) -> Self {
        Self::connect_with(address, &new_session()).await
    }

    /// Repeats the handshake until the broker answers it.
    pub async fn connect_with(address: SocketAddr, request: &ConnectRequest) -> Self {
        let attempt =
            async || Self::handshake(TcpStream::connect(address).await.ok()?, request).await;
        until_seen("a handshake", attempt, Option::is_some)
            .await
            .expect("a client")
    }

    /// One attempt, on any stream. `None` if the broker closes the connection.
    pub async fn handshake(
        mut socket: impl Socket + 'static,
        request: &ConnectRequest,
    ) -> Option<Self> {
        let mut frame = BytesMut::new();
        request.encode(&mut frame);
        socket.write_all(&frame).await.ok()?;
        socket.flush().await.ok()?;
        let response = read_frame(&mut socket).await?;
        Some(Self {
            socket: Box::new(socket),
            session: ConnectResponse::decode(response).expect("a connect response"),
            zxid: request.last_zxid_seen,
            last_xid: 0,
            events: VecDeque::new(),
        })
    }

    /// The handshake that resumes this session.
    pub fn resumption(&self) -> ConnectRequest {
        ConnectRequest {
            last_zxid_seen: self.zxid,
            session_id: self.session.session_id,
            password: self.session.password.clone(),
            ..new_session()
        }
    }

    /// Resumes this session on a new connection.
    pub async fn resume(&self, address: SocketAddr) -> Self {
        let resumed = Self::connect_with(address, &self.resumption()).await;
        assert_eq!(resumed.session, self.session, "the session has survived");
        resumed
    }

    /// Whether the connection has taken the bytes.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> bool {
        let sent = async {
            self.socket.write_all(bytes).await.is_ok() && self.socket.flush().await.is_ok()
        };
        tokio::time::timeout(PATIENCE, sent)
            .await
            .expect("the broker reads or closes")
    }

    /// Sends a request without waiting for its reply, and returns its xid. A closed connection shows when reading.
    pub async fn send(&mut self, request: &Request) -> i32 {
        let xid = match request {
            Request::Ping => xid::PING,
            Request::Auth { .. } => xid::AUTH,
            Request::SetWatches(_) => xid::SET_WATCHES,
            _ => {
                self.last_xid += 1;
                self.last_xid
            }
        };
        let mut frame = BytesMut::new();
        request.encode(xid, &mut frame);
        self.send_bytes(&frame).await;
        xid
    }

    /// The next reply's header and fields; `None` if the connection is closed. Notifications are kept for [`Client::event`].
    pub async fn reply(&mut self) -> Option<(ReplyHeader, Bytes)> {
        loop {
            let (header, fields) = self.receive().await?;
            if header.xid != xid::NOTIFICATION {
                self.zxid = self.zxid.max(header.zxid);
                return Some((header, fields));
            }
        }
    }

    async fn receive(&mut self) -> Option<(ReplyHeader, Bytes)> {
        let frame = read_frame(&mut self.socket).await?;
        let (header, fields) = ReplyHeader::decode(frame).expect("a reply header");
        if header.xid == xid::NOTIFICATION {
            self.events
                .push_back(WatchEvent::decode(fields.clone()).expect("an event"));
        }
        Some((header, fields))
    }

    /// The error is `CONNECTION_LOSS` if the broker closes the connection.
    pub async fn call(&mut self, request: &Request) -> Result<Reply, ErrorCode> {
        let xid = self.send(request).await;
        let (header, fields) = self.reply().await.ok_or(ErrorCode::CONNECTION_LOSS)?;
        assert_eq!(header.xid, xid, "replies are in order");
        match header.error {
            ErrorCode::OK => Ok(Reply::decode(request.opcode(), fields).expect("a reply")),
            error => Err(error),
        }
    }

    pub async fn create(&mut self, path: &str, data: &[u8], mode: CreateMode) {
        self.call(&create(path, data, mode))
            .await
            .expect("the node is created");
    }

    pub async fn data(&mut self, path: &str) -> Result<Bytes, ErrorCode> {
        match self.call(&get(path, false)).await? {
            Reply::Data { data, .. } => Ok(data.unwrap_or_default()),
            other => panic!("getData answered {other:?}"),
        }
    }

    /// The next notification.
    pub async fn event(&mut self) -> WatchEvent {
        if self.events.is_empty() {
            self.receive().await.expect("the connection is open");
        }
        self.events
            .pop_front()
            .expect("a notification, and no reply")
    }

    /// Reads until the broker closes the connection, and returns the number of replies.
    pub async fn replies_until_closed(&mut self) -> usize {
        let mut replies = 0;
        while self.reply().await.is_some() {
            replies += 1;
        }
        replies
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.session.fmt(f)
    }
}
