//! What the broker's protocols share: listeners, TLS detection, limits and timeouts of connections, quotas, request pools, the
//! HTTP server and the authorizer. Internal to `logd`.

pub mod authorizer;
pub mod http;

mod accept_rate;
mod clients;
mod deadlines;
mod frame_reader;
mod handshake;
mod limits;
mod listener;
mod quotas;
mod request_pool;
mod tls_mismatch;
mod unread_responses;

pub use accept_rate::{AcceptRate, PAUSE_MAX};
pub use clients::{ClientIdentity, ClientRegistration, ClientRegistry};
pub use deadlines::{ConnectionDeadlines, ConnectionTimeouts, IoState, TimeoutKind};
pub use frame_reader::FrameReader;
pub use handshake::{ClientStream, HandshakeError, Handshaker};
pub use limits::{
    ConnectionLimitError, ConnectionPermit, MemoryPermit, SharedLimits, UNCOUNTED_FRAME_BYTES,
};
pub use listener::{
    BindError, ConnectionLimits, Listener, ListenerSettings, Protocol, SocketServer,
};
pub use logd_base::login::{log_closed, log_rejected};
pub use quotas::{ProtocolQuotas, QuotaMeters};
pub use request_pool::{RequestPanicked, RequestPool, RequestQueue};
pub use tls_mismatch::{record_tls_client, tls_client};
pub use unread_responses::ReadProgress;
