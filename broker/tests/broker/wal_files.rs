//! The size of write-ahead log files, which may change with each start.

use crate::common::Broker;
use crate::common::requests::{batch_of, create, now_ms, produce, produced};

#[tokio::test]
async fn records_survive_crashes_between_which_the_file_size_changes() {
    let mut broker = Broker::start_with(&[("LOGD_STORAGE__WRITE_ONCE", "false")]);
    create(&mut broker.connect().await, "t", 1, &[]).await;
    let mut next_offset = 0;
    for file_bytes in [1_u64 << 20, 4 << 20, 1 << 20, 8 << 20] {
        broker.set("LOGD_STORAGE__WAL_FILE_BYTES", &file_bytes.to_string());
        broker.kill_and_restart();
        let mut socket = broker.connect().await;
        for _ in 0..8 {
            let request = produce("t", -1, 30_000, vec![batch_of(now_ms(), 600_000)]);
            let response = produced(&mut socket, &request).await.remove(0);
            assert_eq!(
                (response.error_code, response.base_offset),
                (0, next_offset)
            );
            next_offset += 1;
        }
    }
    let files = std::fs::read_dir(broker.data.path().join("wal")).unwrap();
    let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    assert_eq!(sizes.max(), Some(8 << 20));
}
