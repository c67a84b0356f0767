//! Retention on a real broker process: what a topic's own rules let go.
//!
//! Not here: which segments go (storage's `retention`), how old one without times is (storage's `age`).

use crate::common::{Broker, requests, until_seen};

const EARLIEST: i64 = -2;

#[tokio::test(flavor = "multi_thread")]
async fn records_without_a_time_go_when_their_segment_was_written_to_long_ago() {
    let mut broker = Broker::start_with(&[("LOGD_STORAGE__RETENTION_CHECK_INTERVAL_MS", "200")]);
    let mut socket = broker.connect().await;
    for (topic, retention_ms) in [("short", "1000"), ("long", "3600000")] {
        requests::create(&mut socket, topic, 1, &[("retention.ms", retention_ms)]).await;
        let request = requests::produce(topic, -1, 10_000, vec![requests::batch(-1)]);
        let answers = requests::produced(&mut socket, &request).await;
        assert_eq!(answers[0].error_code, 0);
    }
    broker.kill_and_restart();
    let mut socket = broker.connect().await;
    let start = async || {
        requests::listed(&mut socket, "short", EARLIEST, 4)
            .await
            .offset
    };
    until_seen("it expires", start, |start| *start == 1).await;
    let long = requests::listed(&mut socket, "long", EARLIEST, 4).await;
    assert_eq!((long.error_code, long.offset), (0, 0));
}
