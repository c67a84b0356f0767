//! What the broker's protocols share: listeners, TLS detection, limits and timeouts of connections, quotas, the HTTP server
//! and the authorizer. Internal to `logd`.

pub mod authorizer;
pub mod http;

mod accept_rate;
mod clients;
mod close_log;
mod deadlines;
mod handshake;
mod inbox;
mod limits;
mod listener;
mod quotas;
mod unread;

pub use accept_rate::{AcceptRate, PAUSE_MAX};
pub use clients::{ClientIdentity, ClientRegistration, ClientRegistry};
pub use close_log::{record_tls_client, tls_client};
pub use deadlines::{ConnectionTimeouts, Deadlines, IoState, TimeoutKind};
pub use handshake::{ClientStream, HandshakeError, Handshaker};
pub use inbox::Inbox;
pub use limits::{ConnectionLimitError, ConnectionPermit, FREE_BYTES, MemoryPermit, SharedLimits};
pub use listener::{
    BindError, ConnectionLimits, Listener, ListenerSettings, Protocol, SocketServer,
};
pub use logd_base::login::{log_closed, log_rejected};
pub use quotas::{ProtocolQuotas, Throttles};
pub use unread::ReadProgress;
