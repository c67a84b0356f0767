//! `logctl consume --share-group`, and the group commands on a share group.

use serde_json::json;

use crate::broker::Broker;
use crate::command_output::CommandOutput;

#[test]
fn a_queue_is_consumed_described_reset_and_deleted() {
    let broker = Broker::start();
    let run = |line: &str| broker.run(&Vec::from_iter(line.split(' ')));
    run("topic create jobs").code(0);
    broker.run_with(&["produce", "jobs"], "a\nb\nc\n").code(0);
    run("group config g -c share.auto.offset.reset=oldest").says("latest, earliest");
    run("group config g -c share.auto.offset.reset=earliest").code(0);
    CommandOutput::poll_for("earliest", || run("group config g"));

    run("consume jobs --share-group g -n 2")
        .code(0)
        .out("a\nb\n");
    let group = &run("group describe g -o json").code(0).json()[0];
    assert_eq!(
        (&group["group_type"], &group["state"]),
        (&json!("share"), &json!("Empty"))
    );
    assert_eq!(run("group lag g -o json").json()[0]["lag"], 1);
    assert_eq!(
        run("group list --type share -o json").json()[0]["group"],
        "g"
    );

    assert_eq!(run("group lag -o json").code(0).json()[0]["lag"], 1);
    run("consume jobs -g g -n 1")
        .code(1)
        .says("use --share-group");
    run("group seek g --to 1 --execute").code(0);
    run("consume jobs --share-group g -n 2")
        .code(0)
        .out("b\nc\n");
    run("group delete-offsets g --topic jobs --yes").code(0);
    run("consume jobs --share-group g -n 1").code(0).out("a\n");
    run("group delete g --yes").code(0);
    assert_eq!(run("group list -o json").json(), json!([]));
    assert_eq!(run("group lag -o json").code(0).json(), json!([]));
}
