//! Lag in seconds. Records are days old and ages are compared in days, so the speed of the test does not matter.

use std::time::{SystemTime, UNIX_EPOCH};

use logd_client::{Client, Record};
use serde_json::json;

use crate::broker::Broker;

const DAY_SECONDS: u64 = 86_400;

#[test]
fn lag_in_seconds_is_the_age_of_the_first_uncommitted_record() {
    let broker = Broker::start();
    broker.run(&["topic", "create", "t", "-p", "3"]).code(0);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time");
    let mut lines = String::new();
    for partition in 0..3 {
        for days in [4, 3, 2, 1] {
            let timestamp_ms = (now.as_secs() - days * DAY_SECONDS) * 1000;
            // Larger than the first fetch allows.
            let value = "v".repeat(20_000);
            let line =
                json!({"partition": partition, "timestamp_ms": timestamp_ms, "value": value});
            lines += &format!("{line}\n");
        }
    }
    let produce = ["produce", "t", "--input-format=json", "--keep-partitions"];
    broker.run_with(&produce, &lines).code(0);
    let commit = |offsets| {
        let seek = ["group", "seek", "g", "--to-file", "-", "--execute"];
        broker.run_with(&seek, offsets).code(0);
    };
    let days = |command, pointer: &str| {
        let shown = broker.run(&["group", command, "g", "-o", "json"]);
        let seconds = shown.code(0).json().pointer(pointer)?.as_u64()?;
        Some(seconds / DAY_SECONDS)
    };
    let of_partitions =
        || [0, 1, 2].map(|n| days("describe", &format!("/0/partitions/{n}/lag_seconds")));

    commit("t,0,1\nt,1,2\nt,2,4\n");
    assert_eq!(of_partitions(), [Some(3), Some(2), Some(0)]);
    assert_eq!(days("describe", "/0/lag_seconds"), Some(3));
    assert_eq!(days("lag", "/0/lag_seconds"), Some(3));
    for command in ["describe", "lag"] {
        broker.run(&["group", command, "g"]).code(0).err("");
    }

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = Client::builder([&broker.addr]).build();
        let deleted = client.admin().delete_records("t", &[(0, 3)].into()).await;
        deleted.expect("records are deleted");

        // Offset 4 is the record, and offset 5 the transaction marker.
        let producer = client.producer().transactional("tx").build().await;
        let mut producer = producer.expect("a producer");
        let transaction = producer.begin().await.expect("a transaction");
        let record = Record::value("v").partition(2).timestamp(1234);
        let delivery = transaction.send("t", record).await.expect("queued");
        delivery.await.expect("acknowledged");
        transaction.commit().await.expect("committed");
        let positions = [("t", 2, 5), ("t", 2, 4), ("t", 9, 0), ("absent", 0, 0)];
        let positions = positions.map(|(topic, index, offset)| (topic.to_owned(), index, offset));
        let found = client.admin().record_timestamps(&positions).await;
        let found: Vec<_> = found.into_iter().map(Result::ok).collect();
        assert_eq!(found, [Some(None), Some(Some(1234)), None, None]);
    });
    commit("t,2,5\n");
    assert_eq!(of_partitions(), [Some(1), Some(2), Some(0)]);
    for (command, at) in [("describe", "/0/partitions/0"), ("lag", "/0")] {
        let shown = broker.run(&["group", command, "g", "-o", "json"]);
        let shown = shown.code(0).says("includes 2 records deleted").json();
        assert_eq!(shown.pointer(at).expect("a row")["deleted_unread"], 2);
    }
}
