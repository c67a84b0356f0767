//! `logctl mirror`, from one broker to another.

use std::fs;

use logd_client::Client;
use serde_json::Value;
use tempfile::TempDir;

use crate::broker::Broker;
use crate::command_output::CommandOutput;
use crate::objects::until;

fn run(broker: &Broker, line: &str) -> CommandOutput {
    broker.run(&line.split(' ').collect::<Vec<_>>())
}

/// A source with three records in `orders`, and a target that has the file for the link `old`.
fn brokers() -> (TempDir, Broker, Broker) {
    let (folder, source) = (tempfile::tempdir().expect("a folder"), Broker::start());
    let properties = format!("bootstrap.servers={}", source.addr);
    fs::write(folder.path().join("old.properties"), properties).expect("a file");
    let target = Broker::with(&[
        ("mirror.config_dir", folder.path().to_str().expect("UTF-8")),
        ("mirror.topic_sync_interval_ms", "200"),
        ("mirror.offset_sync_interval_ms", "200"),
    ]);
    run(&source, "topic create orders -p 1").code(0);
    source.run_with(&["produce", "orders"], "a\nb\nc\n").code(0);
    (folder, source, target)
}

fn link(target: &Broker) -> Value {
    run(target, "mirror status old -o json").code(0).json()["links"][0].take()
}

fn wait_for_end(target: &Broker, offset: i64) {
    until("the mirror has caught up", || {
        let link = link(target);
        link["topics"][0]["partitions"][0]["end_offset"] == offset && link["lag_records"] == 0
    });
}

#[test]
fn mistakes_are_refused_with_their_cause() {
    let (_folder, source, target) = brokers();
    run(&source, "mirror create old")
        .code(1)
        .says("mirror.config_dir");
    let checked = run(&target, "mirror check old -o json");
    assert!(
        checked.code(0).out.contains("settings of groups"),
        "{checked:?}"
    );
    run(&target, "topic create orders").code(0);
    for (line, code, message) in [
        ("mirror check old", 1, "blockers"),
        ("mirror check old --exclude-topics orders --from -1h", 0, ""),
        ("mirror create other", 1, "other.properties"),
        ("mirror create old --throttle fast", 2, "50MiB"),
        ("mirror alter old", 2, "--throttle"),
        ("mirror failover old", 2, "--yes"),
        ("mirror resync old", 2, "--yes"),
        ("mirror delete old", 2, "--yes"),
        (
            "mirror delete old orders --with-topics -y",
            2,
            "cannot be used",
        ),
        ("mirror promote old", 3, "logctl mirror status"),
        ("mirror status", 0, "no links"),
    ] {
        run(&target, line).code(code).says(message);
    }
    let health = run(&target, "cluster health --wait healthy -o json");
    assert!(!health.code(0).out.contains("mirror"), "{health:?}");
}

#[test]
fn a_group_continues_where_it_was_after_promotion() {
    let (_folder, source, target) = brokers();
    run(&source, "consume orders -g billing --from-beginning -e").out("a\nb\nc\n");
    source.run_with(&["produce", "orders"], "d\n").code(0);
    let check = run(&target, "mirror check old -o json").code(0).json();
    assert_eq!(check["partitions"], 1, "{check}");
    run(&target, "mirror create old --throttle 1MiB/s").code(0);
    wait_for_end(&target, 4);
    assert_eq!(link(&target)["bytes_per_second"], 1 << 20);
    run(&target, "mirror alter old --throttle 0").code(0);
    until("the throttle is off", || {
        link(&target)["bytes_per_second"] == 0
    });
    let status = CommandOutput::poll_for("billing", || run(&target, "mirror status --partitions"));
    assert!(status.out.contains("orders/0"), "{status:?}");
    let verified = run(&target, "mirror verify old -o json").code(0).json();
    assert_eq!(verified["topics"][0]["equal_records"], 4, "{verified}");
    run(&target, "mirror verify old absent").code(3);
    let is_marked = || {
        run(&target, "topic describe orders")
            .code(0)
            .out
            .contains("read-only mirror")
    };
    assert!(is_marked());

    for (command, state) in [
        ("pause", "paused"),
        ("resume", "mirroring"),
        ("promote --prepare", "prepared"),
    ] {
        let changed = run(&target, &format!("mirror {command} old -o json"));
        assert_eq!(changed.code(0).json()["topics"][0]["state"], state);
        until(state, || link(&target)["topics"][0]["state"] == state);
    }
    run(&target, "mirror promote old --quiet-period 1h --wait 1s")
        .code(5)
        .says("--wait");
    run(&target, "mirror delete old --yes").code(1);
    run(&target, "mirror promote old --quiet-period 100ms").code(0);
    assert!(!is_marked());
    source.run_with(&["produce", "orders"], "late\n").code(0);
    run(&target, "mirror verify old")
        .code(1)
        .says("1 record stranded");
    run(&target, "mirror verify old --accept-data-loss").code(0);
    run(&source, "topic delete orders --yes").code(0);
    run(&target, "mirror verify old")
        .code(0)
        .says("no longer on the source");
    run(&target, "mirror acknowledge old")
        .code(0)
        .says("no loss");
    target.run_with(&["produce", "orders"], "e\n").code(0);
    run(&target, "mirror delete old --yes").code(0);
    run(&target, "consume orders -g billing -e").out("d\ne\n");
}

#[test]
fn a_failed_topic_is_a_warning_until_resync_and_failover_needs_no_source() {
    let (_folder, source, target) = brokers();
    run(&target, "mirror create old").code(0);
    wait_for_end(&target, 3);
    run(&source, "topic delete orders --yes").code(0);
    run(&source, "topic create orders -p 1").code(0);
    source.run_with(&["produce", "orders"], "x\n").code(0);
    CommandOutput::poll_for("topic orders (failed)", || run(&target, "cluster health"));
    run(&target, "cluster health --wait healthy").code(0);
    let verified = run(&target, "mirror verify old");
    assert!(verified.code(1).out.contains("different"), "{verified:?}");
    assert!(verified.out.contains("failed: "), "{verified:?}");

    run(&target, "mirror resync old --yes").code(0);
    wait_for_end(&target, 1);
    drop(source);
    run(&target, "mirror failover old --yes")
        .code(0)
        .says("last known");
    target.run_with(&["produce", "orders"], "y\n").code(0);
    run(&target, "consume orders -e").out("x\ny\n");
}

#[test]
fn a_share_groups_backlog_is_a_loss_unless_it_is_drained_or_read_again() {
    let (_folder, source, target) = brokers();
    let from_start = "group config workers -c share.auto.offset.reset=earliest";
    run(&source, from_start).code(0);
    run(&source, "consume orders --share-group workers -n 3").code(0);
    run(&target, "mirror create old").code(0);
    wait_for_end(&target, 3);
    until("a drained group passes", || {
        run(&target, "mirror verify old").code == Some(0)
    });
    source.run_with(&["produce", "orders"], "d\n").code(0);
    wait_for_end(&target, 4);
    for line in ["mirror verify old", "mirror promote old --prepare"] {
        run(&target, line).code(1).says("would skip its backlog");
    }
    run(&target, from_start).code(0);
    run(&target, "mirror promote old --quiet-period 100ms").code(0);
    run(&target, "consume orders --share-group workers -n 4").out("a\nb\nc\nd\n");
}

#[test]
fn a_share_group_that_has_started_past_its_backlog_is_a_loss_despite_earliest() {
    let (_folder, source, target) = brokers();
    let from_start = "group config workers -c share.auto.offset.reset=earliest";
    run(&source, from_start).code(0);
    run(&source, "consume orders --share-group workers -n 3").code(0);
    source.run_with(&["produce", "orders"], "d\n").code(0);
    run(&target, "mirror create old").code(0);
    wait_for_end(&target, 4);
    let mut worker = target.spawn(&["consume", "orders", "--share-group", "workers", "-n", "1"]);
    // It starts at the end of the log, so it gets only a record that is written later.
    until("the group has started here", || {
        source.run_with(&["produce", "orders"], "e\n").code(0);
        worker.try_wait().expect("its status").is_some()
    });
    run(&target, from_start).code(0);
    until("the backlog is reported", || {
        let verified = run(&target, "mirror verify old");
        verified.code == Some(1) && verified.err.contains("may have skipped its backlog")
    });
}

#[test]
fn a_busy_share_group_delays_only_the_promotion() {
    let (_folder, source, target) = brokers();
    let from_start = "group config workers -c share.auto.offset.reset=earliest";
    run(&source, from_start).code(0);
    // The member never acknowledges its first record.
    let worker = source.runtime.block_on(async {
        let client = Client::builder([&*source.addr]).build();
        let builder = client.share_consumer("workers").subscribe(["orders"]);
        let mut worker = builder.max_records(1).build().expect("a member");
        let record = worker.next().await.expect("a record");
        (worker, record)
    });
    run(&target, "mirror create old").code(0);
    wait_for_end(&target, 3);
    run(&target, "mirror verify old").code(0).says("must drain");
    run(&target, "mirror promote old --prepare").code(0);
    until("the promotion waits for the backlog", || {
        let promoted = run(&target, "mirror promote old --quiet-period 100ms --wait 3s");
        promoted.code(5).err.contains("would skip its backlog")
    });
    source.runtime.block_on(async { drop(worker) });
}

#[test]
fn unread_records_before_the_links_start_are_a_loss_while_the_source_has_them() {
    let (_folder, source, target) = brokers();
    run(&source, "consume orders -g billing --from-beginning -n 1").code(0);
    run(&target, "mirror create old --from 2200-01-01").code(0);
    wait_for_end(&target, 3);
    for line in ["mirror verify old", "mirror promote old --prepare"] {
        run(&target, line).code(1).says("before the mirror's start");
    }
    run(&source, "topic trim orders --before 3 -p 0 --yes").code(0);
    run(&target, "mirror verify old").code(0);
}

#[test]
fn a_loss_survives_a_panic_of_the_mirroring_task() {
    let (folder, _source, _) = brokers();
    let mut target = Broker::with(&[("mirror.config_dir", folder.path().to_str().expect("UTF-8"))]);
    run(&target, "mirror create old").code(0);
    wait_for_end(&target, 3);
    target.run_with(&["produce", "orders"], "x\n").code(1);
    CommandOutput::poll_for("refused writes", || run(&target, "mirror status old"));
    // The fixture would fail the test for this panic.
    let node = target.node.take().expect("it runs");
    let tasks = node.supervisor().tasks();
    let task = tasks
        .iter()
        .find(|task| task.name == "mirroring")
        .expect("the task");
    task.inject_panic();
    until("the task has restarted", || task.restarts() == 1);
    until("the verification names the loss", || {
        run(&target, "mirror verify old")
            .code(1)
            .err
            .contains("refused")
    });
    target
        .runtime
        .block_on(node.stop(std::time::Duration::from_secs(5)));
}
