//! The coordination API against an embedded broker, through a proxy that loses responses and connections.
//!
//! `LOGD_TEST_ZOOKEEPER=HOST:PORT` runs the same tests against that server, such as Apache ZooKeeper.

mod locks;
mod nodes;
mod proxy;

use std::time::Duration;

use logd::embedded::Broker;
use logd_client::coordination::{CreateMode, NewNode, Session};

use proxy::Proxy;

/// Only keeps a broken test from hanging.
const DEADLINE: Duration = Duration::from_secs(180);

struct Fixture {
    address: String,
    /// Connected directly.
    session: Session,
    /// A node that only this test uses.
    root: String,
    _broker: Option<Broker>,
}

impl Fixture {
    async fn new() -> Fixture {
        let external = std::env::var("LOGD_TEST_ZOOKEEPER").ok();
        let settings = [
            ("zookeeper.listen", "127.0.0.1:0"),
            ("storage.wal_file_bytes", "2097152"),
        ];
        let start = || Broker::with_settings(&settings).unwrap();
        let broker = external.is_none().then(start);
        let embedded = broker
            .as_ref()
            .map(|broker| broker.zookeeper_addr().unwrap().to_string());
        let address = external.or(embedded).unwrap();
        let session = connect(&address, 40).await;
        let root = NewNode::new("/test-").mode(CreateMode::PersistentSequential);
        Fixture {
            root: session.create(root).await.unwrap().path,
            address,
            session,
            _broker: broker,
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    async fn create(&self, name: &str) -> String {
        self.session
            .create(NewNode::new(self.path(name)))
            .await
            .unwrap()
            .path
    }

    async fn connect(&self) -> Session {
        connect(&self.address, 40).await
    }

    async fn connect_through_proxy(&self, timeout_seconds: u64) -> (Session, Proxy) {
        let proxy = Proxy::start(&self.address).await;
        (connect(&proxy.address, timeout_seconds).await, proxy)
    }

    async fn wait_for_children(&self, path: &str, count: usize) -> Vec<String> {
        within(async {
            loop {
                let (children, watch) = self.session.children_and_watch(path).await.unwrap();
                if children.len() == count {
                    return children;
                }
                watch.changed().await.unwrap();
            }
        })
        .await
    }
}

async fn connect(address: &str, timeout_seconds: u64) -> Session {
    let builder = Session::builder([address]).request_timeout(DEADLINE);
    builder
        .session_timeout(Duration::from_secs(timeout_seconds))
        .connect()
        .await
        .unwrap()
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future)
        .await
        .expect("the deadline passed")
}
