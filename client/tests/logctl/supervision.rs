//! A panic in any background task leads to its restart, or to the broker's exit.

use std::time::Duration;

use logd::tasks::PanicPolicy;

use crate::broker::Broker;
use crate::objects::until;

#[test]
fn every_task_restarts_or_fails_the_broker() {
    let bucket = tempfile::tempdir().expect("a folder");
    let url = format!("file://{}", bucket.path().display());
    let mut broker = Broker::with(&[("remote.url", &url), ("zookeeper.listen", "127.0.0.1:0")]);
    let node = broker.node.take().expect("it runs");
    let tasks = |policy| {
        node.supervisor()
            .tasks()
            .iter()
            .filter(move |task| task.policy == policy)
    };
    let failure = || {
        let failed = async { tokio::time::timeout(Duration::ZERO, node.failed()).await };
        broker.runtime.block_on(failed).ok()
    };

    tasks(PanicPolicy::Restart)
        .chain(tasks(PanicPolicy::RunOnce))
        .for_each(|task| task.inject_panic());
    for task in tasks(PanicPolicy::Restart) {
        until(task.name, || task.restarts() == 1 || task.has_returned());
    }
    for name in ["retention", "replica-reconciler"] {
        assert!(tasks(PanicPolicy::Restart).any(|task| task.name == name && task.restarts() == 1));
    }
    broker
        .run(&["topic", "create", "orders", "-c", "logd.backup.enable=true"])
        .code(0);
    broker.run_with(&["produce", "orders"], "a\n").code(0);
    broker.run(&["backup", "now", "--timeout", "3m"]).code(0);
    assert_eq!(failure(), None);

    for task in tasks(PanicPolicy::StopBroker) {
        task.inject_panic();
        until(task.name, || {
            task.has_returned() || failure().is_some_and(|why| why.contains(task.name))
        });
    }
    assert!(failure().is_some());
    broker.runtime.block_on(node.stop(Duration::from_secs(5)));
}
