//! Lets a broker run this client inside its own process, without sockets.

use std::fmt;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::io::DuplexStream;

type Dial = dyn Fn(&str) -> BoxFuture<'static, io::Result<DuplexStream>> + Send + Sync;

/// Opens a stream to the server at an address, in place of TCP and TLS. Not part of the public interface.
#[doc(hidden)]
#[derive(Clone)]
pub struct Dialer(pub Arc<Dial>);

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}
