//! The size of write-ahead log files, which may change with each start.

use crate::common::Broker;
use crate::common::requests::{
    FETCH_VERSION, ask, batch_of, create, fetch, now_ms, produce, produced,
};

#[tokio::test]
async fn records_survive_crashes_between_which_the_file_size_changes() {
    let mut broker = Broker::start_with(&[("LOGD_STORAGE__WRITE_ONCE", "false")]);
    create(&mut broker.connect().await, "t", 1, &[]).await;
    let (batch, mut next_offset) = (batch_of(now_ms(), 600_000), 0_i64);
    for file_bytes in [1_u64 << 20, 4 << 20, 1 << 20, 8_000_000] {
        broker.set("LOGD_STORAGE__WAL_FILE_BYTES", &file_bytes.to_string());
        broker.kill_and_restart();
        let mut socket = broker.connect().await;
        for _ in 0..8 {
            let request = produce("t", -1, 30_000, vec![batch.clone()]);
            let response = produced(&mut socket, &request).await.remove(0);
            assert_eq!(
                (response.error_code, response.base_offset),
                (0, next_offset)
            );
            next_offset += 1;
        }
    }
    broker.kill_and_restart();
    let mut socket = broker.connect().await;
    for offset in 0..next_offset {
        let response = ask(&mut socket, &fetch("t", offset, 1, 30_000), FETCH_VERSION).await;
        let records = response.responses[0].partitions[0]
            .records
            .as_ref()
            .unwrap();
        // The broker sets the offset and the leader epoch in the first 16 bytes.
        assert!(
            records.starts_with(&offset.to_be_bytes()) && records[16..].starts_with(&batch[16..]),
            "offset {offset}"
        );
    }
    let files = std::fs::read_dir(broker.data.path().join("wal")).unwrap();
    let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    assert_eq!(sizes.max(), Some(8 << 20));
}
