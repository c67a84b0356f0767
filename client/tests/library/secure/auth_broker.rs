//! A stub broker that enforces authentication as strictly as Kafka. It closes the connection at any
//! other request before or during a login, and at every request after the session has expired.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use logd_proto::api::served::split_request;
use logd_proto::api::served::{Request, Response, advertised_versions};
use logd_proto::message;
use logd_proto::messages::api_versions_response::ApiVersion;
use logd_proto::messages::metadata_response::MetadataResponseBroker;
use logd_proto::messages::{ApiVersionsResponse, MetadataResponse};
use logd_proto::scram::{Challenge, ClientFirst, Keys, Mechanism, SaltedPassword};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

pub const USER: &str = "ann";
pub const PASSWORD: &str = "pass=word,";

const HANDSHAKE: i16 = 17;
const AUTHENTICATE: i16 = 36;

#[derive(Clone, Default)]
pub struct AuthBroker {
    pub address: String,
    tls: Option<Arc<ServerConfig>>,
    /// If empty, the broker requires no login.
    offers: &'static [Mechanism],
    session_ms: u32,
    connections: Arc<AtomicUsize>,
    logins: Arc<AtomicUsize>,
}

/// The authentication state of a connection.
enum AuthState {
    Unauthenticated,
    Handshaken(Mechanism),
    Challenged(Challenge),
    Authenticated(Option<Instant>),
}

impl AuthBroker {
    pub fn new() -> AuthBroker {
        AuthBroker::default()
    }

    pub fn tls(mut self, config: Arc<ServerConfig>) -> AuthBroker {
        self.tls = Some(config);
        self
    }

    pub fn offers(mut self, mechanisms: &'static [Mechanism]) -> AuthBroker {
        self.offers = mechanisms;
        self
    }

    pub fn session_ms(mut self, lifetime: u32) -> AuthBroker {
        self.session_ms = lifetime;
        self
    }

    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    pub fn logins(&self) -> usize {
        self.logins.load(Ordering::SeqCst)
    }

    pub async fn start(mut self) -> AuthBroker {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        self.address = listener.local_addr().expect("an address").to_string();
        let broker = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                broker.connections.fetch_add(1, Ordering::SeqCst);
                let broker = broker.clone();
                tokio::spawn(async move {
                    match broker.tls.clone() {
                        Some(tls) => match TlsAcceptor::from(tls).accept(stream).await {
                            Ok(stream) => broker.serve(stream).await,
                            Err(_) => None,
                        },
                        None => broker.serve(stream).await,
                    }
                });
            }
        });
        self
    }

    /// Serves requests until either side closes the connection.
    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        let mut login = match self.offers {
            [] => AuthState::Authenticated(None),
            _ => AuthState::Unauthenticated,
        };
        loop {
            let size = stream
                .read_u32()
                .await
                .ok()
                .filter(|size| *size < 1 << 20)?;
            let mut frame = vec![0; size as usize];
            stream.read_exact(&mut frame).await.ok()?;
            let (response, next) = self.handle(frame.into(), login);
            stream.write_all(&response?).await.ok()?;
            stream.flush().await.ok()?;
            login = next?;
        }
    }

    /// Returns the response and the next state. If either is `None`, the connection is closed.
    fn handle(&self, frame: Bytes, login: AuthState) -> (Option<Bytes>, Option<AuthState>) {
        match (i16::from_be_bytes([frame[0], frame[1]]), login) {
            (HANDSHAKE, AuthState::Unauthenticated | AuthState::Authenticated(Some(_))) => {
                self.handshake(frame)
            }
            (AUTHENTICATE, login) => self.authenticate(frame, login),
            (HANDSHAKE, _) | (_, AuthState::Handshaken(_) | AuthState::Challenged(_)) => {
                (None, None)
            }
            (_, AuthState::Authenticated(Some(end))) if end < Instant::now() => (None, None),
            (_, login) => {
                let (header, body) = split_request(frame).expect("a request");
                let request = Request::decode(header.api, header.version, body);
                let response = match (request.expect("a request"), &login) {
                    (Request::ApiVersions(_), _) => self.versions(),
                    (Request::Metadata(_), AuthState::Authenticated(_)) => self.metadata(),
                    _ => return (None, None),
                };
                let encoded = response.encode(header.version, header.correlation_id);
                (Some(encoded.expect("an answer").to_bytes()), Some(login))
            }
        }
    }

    fn versions(&self) -> Response {
        let version = |api_key, max_version| {
            message!(ApiVersion {
                api_key,
                max_version
            })
        };
        let mut api_keys = advertised_versions();
        api_keys.retain(|api| ![HANDSHAKE, AUTHENTICATE].contains(&api.api_key));
        if !self.offers.is_empty() {
            api_keys.extend([version(HANDSHAKE, 1), version(AUTHENTICATE, 2)]);
        }
        message!(ApiVersionsResponse { api_keys }).into()
    }

    fn metadata(&self) -> Response {
        let (host, port) = self.address.rsplit_once(':').expect("an address");
        let broker = message!(MetadataResponseBroker {
            node_id: 1,
            host: host.into(),
            port: port.parse().expect("a port"),
        });
        message!(MetadataResponse {
            brokers: vec![broker]
        })
        .into()
    }

    fn handshake(&self, mut frame: Bytes) -> (Option<Bytes>, Option<AuthState>) {
        let mut response = start_response(&mut frame);
        let length = frame.get_u16().into();
        let requested = std::str::from_utf8(&frame[..length]).expect("a name");
        let known = self.offers.iter().find(|known| known.name() == requested);
        response.put_i16(if known.is_some() { 0 } else { 33 });
        response.put_i32(self.offers.len() as i32);
        for offered in self.offers {
            response.put_i16(offered.name().len() as i16);
            response.put_slice(offered.name().as_bytes());
        }
        (
            Some(finish_response(response)),
            known.copied().map(AuthState::Handshaken),
        )
    }

    fn authenticate(
        &self,
        mut frame: Bytes,
        login: AuthState,
    ) -> (Option<Bytes>, Option<AuthState>) {
        let mut response = start_response(&mut frame);
        let token = frame.split_off(4);
        let (auth_bytes, next) = match login {
            AuthState::Handshaken(mechanism) => {
                let first = ClientFirst::parse(&token).expect("a first message");
                let user = first.user.clone();
                let (challenge, server_first) =
                    Challenge::new(mechanism, &first, keys(mechanism, &user), "broker");
                (Some(server_first), Some(AuthState::Challenged(challenge)))
            }
            AuthState::Challenged(challenge) => match challenge.check(&token) {
                Ok(proof) => {
                    self.logins.fetch_add(1, Ordering::SeqCst);
                    let lifetime = Duration::from_millis(self.session_ms.into());
                    let end = (self.session_ms > 0).then(|| Instant::now() + lifetime);
                    (Some(proof), Some(AuthState::Authenticated(end)))
                }
                Err(_) => (None, None),
            },
            AuthState::Unauthenticated | AuthState::Authenticated(_) => return (None, None),
        };
        response.put_i16(if auth_bytes.is_some() { 0 } else { 58 });
        // No message.
        response.put_i16(-1);
        let auth_bytes = auth_bytes.unwrap_or_default();
        response.put_i32(auth_bytes.len() as i32);
        response.put_slice(auth_bytes.as_bytes());
        response.put_i64(self.session_ms.into());
        (Some(finish_response(response)), next)
    }
}

/// Consumes the header of a request in a non-flexible version, and starts its response.
fn start_response(frame: &mut Bytes) -> BytesMut {
    frame.advance(4);
    let correlation = frame.get_i32();
    let client_id = frame.get_u16().into();
    frame.advance(client_id);
    let mut response = BytesMut::new();
    response.put_i32(0);
    response.put_i32(correlation);
    response
}

fn finish_response(mut response: BytesMut) -> Bytes {
    let size = response.len() as u32 - 4;
    response[..4].copy_from_slice(&size.to_be_bytes());
    response.freeze()
}

/// Other users get keys that match no password.
fn keys(mechanism: Mechanism, user: &str) -> Keys {
    let rounds = NonZeroU32::new(4096).expect("more than none");
    let password = if user == USER { PASSWORD } else { "\0" };
    let salted = SaltedPassword::of(mechanism, password.as_bytes(), b"salt", rounds);
    Keys::new(mechanism, &salted, b"salt".to_vec(), rounds.get())
}
