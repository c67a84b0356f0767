//! gRPC endpoints whose calls fail when their connection closes.
//!
//! If one thread queues a request while another drops the connection, hyper neither sends the request nor fails it
//! (<https://github.com/hyperium/hyper/issues/4122>). Brokers and logctl rely on their deadlines. A test must tell
//! a refusal from a hang, so its channels run on one thread.

use std::fmt::Display;
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};
use tonic::transport::Endpoint;

pub fn endpoint(address: impl Display) -> Endpoint {
    Endpoint::from_shared(format!("http://{address}"))
        .expect("an address")
        .executor(SingleThreadExecutor)
}

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime")
});

struct SingleThreadExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for SingleThreadExecutor {
    fn execute(&self, task: F) {
        RUNTIME.spawn(task);
    }
}
