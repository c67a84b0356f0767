//! The tree on the coordinator runtime, when its leader loses the quorum.

use crate::tree::{Client, Identity, Limits, Login, TreeService, TreeSettings};
use logd_coordinator::test_log::{LogFault, MemoryLog, runtime_over};
use logd_proto::zookeeper::ConnectRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_disconnects_idle_clients() {
    let log = MemoryLog::leading();
    let settings = TreeSettings {
        limits: Arc::new(Limits::default),
        clock: Arc::new(|| 0),
        wall_clock: Arc::new(|| 0),
    };
    let tree = TreeService::register(&runtime_over(log.clone()), settings).unwrap();
    let client = Client {
        address: ([127, 0, 0, 1], 1).into(),
        broker: 1,
        login: Login::Done(Identity::unrestricted()),
    };
    let request = ConnectRequest {
        timeout_ms: 30_000,
        ..ConnectRequest::default()
    };
    let (_requests, mut responses) = tree.connect(request, client).await.unwrap();
    assert!(responses.recv().await.is_some(), "the handshake");
    let limit = Duration::from_secs(2);
    assert!(
        timeout(limit, responses.recv()).await.is_err(),
        "it is open"
    );
    *log.fault.lock() = LogFault::Isolated;
    assert_eq!(timeout(limit, responses.recv()).await, Ok(None));
}
