//! Transactions: the library's against a real broker, and how `logctl txn` shows and ends them.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use logd_client::error::TransactionError;
use logd_client::{Client, OffsetAt, Record, Transaction, TransactionalProducer};
use logd_proto::api::served::Request;
use logd_proto::message;
use logd_proto::messages::DescribeTransactionsResponse;
use logd_proto::messages::describe_transactions_response::TransactionState;
use serde_json::Value;

use crate::broker::Broker;
use crate::command_output::{CommandOutput, DEADLINE};
use crate::stub::{Stub, StubAction};

fn wait_for<T>(task: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(task)
}

async fn client(broker: &Broker) -> Client {
    let client = Client::builder([&*broker.addr]).connect().await;
    client.expect("a client")
}

async fn producer(client: &Client, id: &str) -> TransactionalProducer {
    let producer = client.producer().transactional(id).build().await;
    producer.expect("a producer")
}

async fn send(transaction: &Transaction<'_>, topic: &str, value: &str) {
    let delivery = transaction.send(topic, Record::value(value.to_owned()));
    let delivery = delivery.await.expect("it is taken");
    delivery.await.expect("it is stored");
}

/// What readers of committed data get.
fn committed(broker: &Broker, topic: &str) -> Vec<String> {
    let read = broker.run(&["consume", topic, "-e", "--committed", "-q"]);
    read.code(0).out.lines().map(str::to_owned).collect()
}

/// Runs a command until it reports an open transaction. On a busy machine, a request can miss its timeout first.
fn with_short_timeout(broker: &Broker, line: &str) -> CommandOutput {
    let words = Vec::from_iter(line.split(' ').chain(["--timeout", "1s"]));
    let begun = Instant::now();
    loop {
        let ended = broker.run(&words);
        if ended.err.contains("a transaction is still open") {
            return ended;
        }
        assert!(
            ended.code != Some(0) && begun.elapsed() < DEADLINE,
            "{ended:?}"
        );
    }
}

#[test]
fn records_and_offsets_are_committed_together_or_not_at_all() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "in", "-p", "2"]).code(0);
    broker.run(&["topic", "create", "out", "-p", "3"]).code(0);
    let lines: String = (0..300).map(|n| format!("{n}\n")).collect();
    broker.run_with(&["produce", "in"], &lines).code(0);
    wait_for(async {
        let client = client(&broker).await;
        let consumer = client.group_consumer("copier").subscribe(["in"]);
        let consumer = consumer.start_at(OffsetAt::Start).read_committed();
        let mut consumer = consumer.build().await.expect("a member");
        let mut producer = producer(&client, "copier").await;
        let (mut copied, mut tries) = (0, 0);
        while copied < 300 {
            let records = consumer.next_batch_of(20).await.expect("records");
            let transaction = producer.begin().await.expect("a transaction");
            let mut copies = Vec::new();
            for record in &records {
                let copy = Record::value(record.value.clone().expect("a value"));
                copies.push(transaction.send("out", copy).await.expect("it is taken"));
            }
            let offsets = transaction.commit_offsets(&consumer).await;
            offsets.expect("they are taken");
            tries += 1;
            match tries % 4 {
                1 => {
                    // An abort drops unsent records, so the test waits until they are stored.
                    for copy in copies {
                        copy.await.expect("it is stored");
                    }
                    transaction.abort().await.expect("it ends");
                    consumer.rewind().await.expect("it goes back");
                }
                2 => {
                    drop(transaction);
                    let next = producer.begin().await.expect("the last one is aborted");
                    next.commit().await.expect("there is nothing to commit");
                    consumer.rewind().await.expect("it goes back");
                }
                _ => {
                    transaction.commit().await.expect("it is committed");
                    copied += records.len();
                }
            }
        }
        consumer.close().await.expect("it leaves");
    });
    let mut copies: Vec<u32> = committed(&broker, "out")
        .iter()
        .map(|n| n.parse().expect("a number"))
        .collect();
    copies.sort_unstable();
    assert!(copies.into_iter().eq(0..300), "each one once");
    let all = broker.run(&["consume", "out", "-e", "-q", "--uncommitted"]);
    assert!(
        all.code(0).out.lines().count() > 300,
        "the aborted ones too"
    );
}

#[test]
fn a_dump_has_only_committed_records_and_fails_at_an_open_transaction() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "pay"]).code(0);
    let run = |line: &str| broker.run(&Vec::from_iter(line.split(' ')));
    wait_for(async {
        let client = client(&broker).await;
        let producer = client.producer().transactional("till").timeout(DEADLINE);
        let mut producer = producer.build().await.expect("a producer");
        for value in ["first", "second"] {
            let transaction = producer.begin().await.expect("a transaction");
            send(&transaction, "pay", value).await;
            transaction.commit().await.expect("it is committed");
        }
        assert_eq!(committed(&broker, "pay"), ["first", "second"]);
        run("consume pay -e").code(0).err("read 2 records\n");
        run("tail pay -e -n1").code(0).out("second\n");

        let transaction = producer.begin().await.expect("a transaction");
        send(&transaction, "pay", "third").await;
        for line in [
            "consume pay -e",
            "consume pay --until 5",
            "consume pay -e -g blocked",
            "tail pay -e",
        ] {
            let blocked = with_short_timeout(&broker, line);
            blocked.code(1).says("pay/0");
            assert!(!blocked.out.contains("third"), "{blocked:?}");
        }
        run("consume pay -e --uncommitted")
            .code(0)
            .out("first\nsecond\nthird\n");
        run("consume pay --committed --offset -1 -n1")
            .code(0)
            .out("second\n");
        transaction.abort().await.expect("it is aborted");
    });
    run("consume pay -e --committed")
        .code(0)
        .err("read 2 records\n");
    for line in [
        "consume pay -e",
        "consume pay -e -g readers",
        "tail pay -e -n2",
    ] {
        run(line).code(0).out("first\nsecond\n");
    }
    run("tail pay -e -n1 --uncommitted").code(0).out("third\n");
    run("consume pay -n2").code(0).err("read 2 records\n");
}

#[test]
fn a_later_producer_with_the_same_id_fences_the_earlier_one() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "pay"]).code(0);
    wait_for(async {
        let client = client(&broker).await;
        let mut old = producer(&client, "till").await;
        let transaction = old.begin().await.expect("a transaction");
        send(&transaction, "pay", "by the old one").await;
        let mut new = producer(&client, "till").await;
        transaction
            .commit()
            .await
            .expect_err("somebody else has begun");
        let again = old.begin().await.expect_err("this lasts");
        assert!(matches!(again, TransactionError::Fenced { .. }), "{again}");
        let transaction = new.begin().await.expect("it is not refused");
        send(&transaction, "pay", "by the new one").await;
        transaction.commit().await.expect("it is committed");
    });
    assert_eq!(committed(&broker, "pay"), ["by the new one"]);
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted_and_its_producer_goes_on() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "pay"]).code(0);
    wait_for(async {
        let client = client(&broker).await;
        let producer = client.producer().transactional("slow");
        // Long enough to store a record and to commit it, also while the machine is busy.
        let producer = producer.timeout(Duration::from_secs(5)).build().await;
        let mut producer = producer.expect("a producer");
        let transaction = producer.begin().await.expect("a transaction");
        send(&transaction, "pay", "too late").await;
        let begun = Instant::now();
        let open = async || {
            let found = client.admin().describe_transaction("slow").await;
            found.expect("it is known").start_time_ms.is_some()
        };
        while open().await {
            assert!(begun.elapsed() < DEADLINE, "nobody aborts it");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        transaction.commit().await.expect_err("it is aborted");
        let transaction = producer.begin().await.expect("another one");
        send(&transaction, "pay", "in time").await;
        transaction.commit().await.expect("it is committed");
    });
    assert_eq!(committed(&broker, "pay"), ["in time"]);
}

#[test]
fn a_hanging_transaction_is_found_and_aborted() {
    let broker = Broker::start();
    broker
        .run(&["txn", "list"])
        .code(0)
        .says("no transactional ids");
    broker.run(&["topic", "create", "pay"]).code(0);
    wait_for(async {
        let client = client(&broker).await;
        let mut till = producer(&client, "till").await;
        let transaction = till.begin().await.expect("a transaction");
        send(&transaction, "pay", "7").await;

        let listed = broker.run(&["txn", "list", "-o", "json"]).code(0).json();
        assert_eq!(listed[0]["transactional_id"], "till");
        assert_eq!(listed[0]["state"], "Ongoing");
        assert!(listed[0]["open_since"].is_i64(), "{listed}");
        let long = ["txn", "list", "--open-for", "1h"];
        broker
            .run(&long)
            .code(0)
            .says("no transaction has been open that long");
        let described = broker.run(&["txn", "describe", "till", "-o", "json"]);
        let described: Value = described.code(0).json();
        let place = serde_json::json!([{"topic": "pay", "partition": 0}]);
        assert_eq!(described["partitions"], place);
        broker
            .run(&["txn", "describe", "til"])
            .code(3)
            .says("did you mean \"till\"?");

        let line = ["consume", "pay", "-e", "--committed"];
        let mut reader = broker.spawn(&line);
        let mut note = String::new();
        let stderr = reader.stderr.take().expect("it is read");
        let read = BufReader::new(stderr).read_line(&mut note);
        read.expect("it says what it waits for");
        assert!(note.contains("open transactions"), "{note}");

        let abort = broker.run(&["txn", "abort", "till"]);
        abort.code(2).says("aborting requires confirmation");
        let abort = broker.run(&["txn", "abort", "till", "-y", "-o", "json"]);
        assert_eq!(abort.code(0).json()["status"], "fenced");
        transaction.commit().await.expect_err("it is over");
        CommandOutput::wait(reader, &line).code(0).out("");
    });
    let again = broker.run(&["txn", "abort", "till", "-y", "-o", "json"]);
    assert_eq!(again.json()["status"], "not_open");
    again.code(0).says("it has no open transaction");
    assert!(committed(&broker, "pay").is_empty());
}

#[test]
fn reading_until_a_past_time_fails_at_an_open_transaction() {
    let broker = Broker::start();
    broker
        .run(&["topic", "create", "pay", "-c", "retention.ms=-1"])
        .code(0);
    let old = r#"{"value":"old","timestamp":"2020-01-01T00:00:00Z"}"#;
    broker
        .run_with(&["produce", "pay", "--input-format", "json"], old)
        .code(0);
    wait_for(async {
        let client = client(&broker).await;
        let mut till = producer(&client, "till").await;
        let transaction = till.begin().await.expect("a transaction");
        send(&transaction, "pay", "7").await;
        let read = with_short_timeout(&broker, "consume pay --committed --until -1h");
        read.code(1).out("old\n");
    });
}

#[test]
fn a_transaction_that_is_being_committed_is_not_aborted() {
    let broker = Stub::start(|request, _| match request {
        Request::DescribeTransactions(_) => {
            let state = message!(TransactionState {
                transactional_id: "till".into(),
                transaction_state: "PrepareCommit".into(),
                transaction_start_time_ms: 7,
            });
            let transaction_states = vec![state];
            StubAction::Respond(
                message!(DescribeTransactionsResponse { transaction_states }).into(),
            )
        }
        Request::InitProducerId(_) => panic!("its program is refused for nothing"),
        _ => StubAction::Default,
    });
    let line = ["txn", "abort", "till", "-y", "--brokers", &broker.address];
    let mut command = Command::new(env!("CARGO_BIN_EXE_logctl"));
    command.args(line).stderr(Stdio::piped());
    let ended = CommandOutput::wait(command.spawn().expect("logctl runs"), &line);
    ended.code(1).says("is being committed");
}

/// As a program that commits every second, whether there was something to read or not.
#[test]
fn a_transaction_without_records_and_offsets_is_committed() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "in"]).code(0);
    wait_for(async {
        let client = client(&broker).await;
        let consumer = client.group_consumer("copier").subscribe(["in"]);
        let mut consumer = consumer.build().await.expect("a member");
        consumer.join().await.expect("an assignment");
        let mut producer = producer(&client, "copier").await;
        let transaction = producer.begin().await.expect("a transaction");
        let offsets = transaction.commit_offsets(&consumer).await;
        offsets.expect("there are none");
        transaction.commit().await.expect("there is nothing to do");
    });
}
