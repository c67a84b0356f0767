//! Damaged files of a broker that has others.

use crate::common::requests::{ask, batch_of, fetch, now_ms, produce, produced};
use crate::common::traffic::produce_all;
use crate::common::{Broker, until, until_seen};
use std::fs::File;
use std::os::unix::fs::FileExt;

const BATCH_BYTES: usize = 600_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_log_takes_nothing_any_more_gives_way_and_gets_its_replica_again() {
    let mut members = Broker::cluster(3).start().await;
    let small = [("segment.bytes", "1048576")];
    members[0].create_with("t", &[&[1, 2, 3]], &small).await;
    let mut socket = members[0].connect().await;
    let request = produce("t", -1, 30_000, vec![batch_of(now_ms(), BATCH_BYTES)]);
    for _ in 0..4 {
        assert_eq!(produced(&mut socket, &request).await[0].error_code, 0);
    }
    members[0].signal("TERM");
    until("it ends", || !members[0].is_running());
    let is_written = |file: &std::path::PathBuf| {
        let length = file.metadata().map_or(0, |m| m.len());
        length > BATCH_BYTES as u64
    };
    let oldest = members[0].segment_files("").into_iter().find(is_written);
    let oldest = oldest.expect("a segment with records");
    let file = File::options().write(true).open(oldest).expect("it opens");
    let written = file.write_all_at(b"y", BATCH_BYTES as u64 / 2);
    written.expect("written");
    // Nobody is to find it before the broker leads again.
    members[0].set_all(&[("LOGD_STORAGE__SCRUB_BYTES_PER_SECOND", "0")]);
    members[0].restart();
    let look = async || members[1].describe("t").await.remove(0);
    until_seen("it is back", look, |t| t.is_whole()).await;
    members[1].elect(Some(("t", 0))).await;
    until_seen("it leads", look, |t| t.leader == 1).await;

    // The damage is found by the first, and the group ends with the second, unless somebody has led on by then.
    let mut socket = members[0].connect().await;
    ask(&mut socket, &fetch("t", 0, 1, 0), 11).await;
    produced(&mut socket, &request).await;
    let all: Vec<_> = members.iter().map(|m| m.kafka).collect();
    produce_all(&all, "t", 0..10);
    until_seen("all replicas are there", look, |t| t.is_whole()).await;
}
