//! Serves Kafka connections that have no socket, for clients that the broker has already authenticated.

use super::connection::{Connection, ConnectionLimits};
use super::limits::Limits;
use crate::access::Principal;
use crate::api::Handler;
use crate::config::start::Terms;
use crate::login::{Admission, Authenticator};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::sync::watch;

#[derive(Debug)]
pub struct InternalListener {
    limits: Limits,
    bounds: watch::Receiver<ConnectionLimits>,
    /// Never changes, and asks for no login.
    admission: watch::Sender<Arc<Admission>>,
    stopping: watch::Receiver<bool>,
}

impl InternalListener {
    pub fn new(
        limits: Limits,
        bounds: watch::Receiver<ConnectionLimits>,
        admission: &Admission,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        let admission = Admission {
            terms: Terms::OPEN,
            ..admission.clone()
        };
        Self {
            limits,
            bounds,
            admission: watch::Sender::new(Arc::new(admission)),
            stopping,
        }
    }

    /// The future ends when the stream does, or the broker stops.
    pub fn serve<H: Handler>(
        &self,
        stream: DuplexStream,
        listener: Arc<str>,
        principal: Principal,
        peer: SocketAddr,
        handler: Arc<H>,
    ) -> impl Future<Output = ()> + Send + use<H> {
        let connection = Connection {
            socket: stream,
            peer,
            listener,
            handler,
            limits: self.limits.clone(),
            admission: self.admission.subscribe(),
            // As encrypted, because no TLS setting of a listener would affect it.
            authenticator: Authenticator::new(
                self.admission.borrow().clone(),
                true,
                Some(principal),
            ),
            failures: Arc::default(),
            bounds: self.bounds.clone(),
            stopping: self.stopping.clone(),
        };
        connection.serve()
    }
}
