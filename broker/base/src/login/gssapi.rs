//! What the SASL state machine needs from Kerberos. `logd` implements it if it has the cargo feature `kerberos`.

use futures_util::future::BoxFuture;
use std::fmt::Debug;
use std::sync::Arc;

pub trait GssapiAcceptor: Debug + Send + Sync {
    /// Handles a client's first token. It may have to wait for the keytab to be reloaded.
    fn accept(self: Arc<Self>, token: &[u8]) -> BoxFuture<'_, GssapiStep>;
}

pub trait GssapiExchange: Debug + Send + Sync {
    fn advance(self: Box<Self>, message: &[u8]) -> GssapiStep;
}

#[derive(Debug)]
pub enum GssapiStep {
    Challenge(Vec<u8>, Box<dyn GssapiExchange>),
    Authenticated {
        user: String,
    },
    Rejected(String),
    /// The credentials cannot be checked now, and the client should retry.
    Unavailable(String),
}
