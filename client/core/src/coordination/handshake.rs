//! Opens a connection to one server, starts or resumes a session on it, and logs in.

use std::fmt;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use logd_proto::zookeeper::{
    ConnectRequest, ConnectResponse, ErrorCode, ReplyHeader, Request, split_frame, xid,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::error::{Error, ErrorKind};
use crate::dialer::Dialer;
use crate::error::{RequestError, TlsError};
use crate::tls::{self, Stream, Tls};

/// No frame before the end of the login is larger.
const HANDSHAKE_BYTES_MAX: usize = 4096;

/// The first byte of a TLS alert record.
const TLS_ALERT: u8 = 0x15;

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// `USER:PASSWORD`, for the scheme `digest`.
#[derive(Clone)]
pub(super) struct Credentials(Bytes);

impl Credentials {
    pub fn new(user: &str, password: &[u8]) -> Credentials {
        Credentials([user.as_bytes(), b":", password].concat().into())
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

#[derive(Clone, Debug)]
pub(super) struct Servers {
    pub addresses: Vec<String>,
    pub tls: Option<Tls>,
    pub dialer: Option<Dialer>,
    /// Sent in this order on every connection.
    pub credentials: Vec<Credentials>,
}

pub(super) struct Connection {
    pub address: String,
    pub socket: Box<dyn Socket>,
    /// Bytes that were received but not decoded yet.
    pub input: BytesMut,
}

pub(super) enum HandshakeError {
    /// Nothing listens at the address, or TLS is misconfigured.
    Unreachable(Error),
    /// The server hung up or did not answer, as it does while it has no leader.
    NotServing(Error),
    /// The session has expired or the password is wrong, which no other server would see differently.
    Rejected(Error),
}

impl Servers {
    pub async fn connect(
        &self,
        address: &str,
        request: &ConnectRequest,
        timeout: Duration,
    ) -> Result<(Connection, ConnectResponse), HandshakeError> {
        let opened = match &self.dialer {
            Some(dialer) => tls::open_in_process(address, dialer, timeout).await,
            None => tls::open(address, self.tls.as_ref(), timeout).await,
        };
        let socket: Box<dyn Socket> = match opened {
            Ok(Stream::InProcess(stream)) => Box::new(stream),
            Ok(Stream::Plain(stream)) => Box::new(stream),
            Ok(Stream::Tls(stream)) => stream,
            Err(error) => return Err(HandshakeError::Unreachable(error.into())),
        };
        let mut connection = Connection {
            address: address.to_owned(),
            socket,
            input: BytesMut::new(),
        };
        let handshake = connection.handshake(request, &self.credentials);
        match tokio::time::timeout(timeout, handshake).await {
            Ok(response) => Ok((connection, response?)),
            Err(_) => Err(connection.not_serving(format_args!("no answer within {timeout:?}"))),
        }
    }
}

impl Connection {
    async fn handshake(
        &mut self,
        request: &ConnectRequest,
        credentials: &[Credentials],
    ) -> Result<ConnectResponse, HandshakeError> {
        let mut frame = BytesMut::new();
        request.encode(&mut frame);
        let response = ConnectResponse::decode(self.exchange(&frame).await?);
        let response = response.map_err(|error| self.not_serving(error))?;
        if response.timeout_ms <= 0 {
            return Err(match request.session_id {
                0 => self.not_serving("the server refused a new session"),
                id => HandshakeError::Rejected(Error::new(
                    ErrorKind::SessionExpired,
                    format!("session {id:#x} has expired"),
                )),
            });
        }
        for Credentials(credentials) in credentials {
            frame.clear();
            let (scheme, credentials) = ("digest".to_owned(), credentials.clone());
            Request::Auth {
                scheme,
                credentials,
            }
            .encode(xid::AUTH, &mut frame);
            let reply = ReplyHeader::decode(self.exchange(&frame).await?);
            match reply.map_err(|error| self.not_serving(error))?.0.error {
                ErrorCode::OK => {}
                ErrorCode::AUTH_FAILED => {
                    let message = format!("{} rejected the user name or password", self.address);
                    return Err(HandshakeError::Rejected(Error::new(
                        ErrorKind::AuthenticationFailed,
                        message,
                    )));
                }
                code @ ErrorCode::SESSION_EXPIRED => {
                    return Err(HandshakeError::Rejected(Error::from_code(
                        code,
                        &self.address,
                    )));
                }
                code => {
                    return Err(self.not_serving(format_args!("the login failed with {code:?}")));
                }
            }
        }
        Ok(response)
    }

    async fn exchange(&mut self, frame: &[u8]) -> Result<Bytes, HandshakeError> {
        self.socket
            .write_all(frame)
            .await
            .map_err(|error| self.io_failed(&error))?;
        self.socket
            .flush()
            .await
            .map_err(|error| self.io_failed(&error))?;
        loop {
            if self.input.first() == Some(&TLS_ALERT) {
                return Err(self.tls_failed(TlsError::Expected));
            }
            match split_frame(&mut self.input, HANDSHAKE_BYTES_MAX) {
                Ok(Some(frame)) => return Ok(frame),
                Ok(None) => {}
                Err(_) => {
                    let message = format!("{} does not speak ZooKeeper's protocol", self.address);
                    return Err(HandshakeError::Unreachable(Error::new(
                        ErrorKind::Unavailable,
                        message,
                    )));
                }
            }
            let read = self.socket.read_buf(&mut self.input).await;
            if read.map_err(|error| self.io_failed(&error))? == 0 {
                return Err(self.not_serving("the server closed the connection"));
            }
        }
    }

    /// With TLS 1.3, the rejection of a client certificate arrives after the TLS handshake.
    fn io_failed(&self, error: &io::Error) -> HandshakeError {
        match tls::tls_error(error) {
            Some(source) => self.tls_failed(source),
            None if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.not_serving("the server closed the connection")
            }
            None => self.not_serving(error),
        }
    }

    fn tls_failed(&self, source: TlsError) -> HandshakeError {
        let addr = self.address.as_str().into();
        HandshakeError::Unreachable(RequestError::Tls { addr, source }.into())
    }

    fn not_serving(&self, reason: impl fmt::Display) -> HandshakeError {
        let message = format!("no session from {}: {reason}", self.address);
        HandshakeError::NotServing(Error::new(ErrorKind::Unavailable, message))
    }
}
