//! Consumers without a group pick up partitions that are added while they run.

use std::io::{BufRead, BufReader};
use std::sync::mpsc;

use crate::broker::Broker;
use crate::command_output::DEADLINE;

#[test]
fn consume_and_tail_read_an_added_partition_from_its_start() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "t", "-p", "1"]).code(0);
    broker.run_with(&["produce", "t"], "old\n").code(0);
    let readers = ["consume", "tail"].map(|command| {
        let mut child = broker.spawn(&[command, "t"]);
        let stdout = BufReader::new(child.stdout.take().expect("stdout"));
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        assert_eq!(lines.recv_timeout(DEADLINE).as_deref(), Ok("old"));
        (child, lines)
    });
    broker
        .run(&["topic", "add-partitions", "t", "--to", "2"])
        .code(0);
    broker
        .run_with(&["produce", "t", "-p", "1"], "new\n")
        .code(0);
    let received = readers.map(|(mut child, lines)| {
        let line = lines.recv_timeout(DEADLINE);
        child.kill().expect("the reader is killed");
        child.wait().expect("the reader exits");
        line.unwrap_or_default()
    });
    assert_eq!(received, ["new", "new"]);
}
