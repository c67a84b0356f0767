//! Snapshot transfers over a link with delay: how many chunks are in flight, and what happens if
//! they overtake each other.

use super::catch_up::{CatchUpSender, ReplicaLink};
use super::progress::ReplicationProgress;
use super::snapshot_files::{SendError, SnapshotReceiver, send};
use super::throttle::Throttle;
use super::transport::{CreditFuture, NoTransport, Transport};
use super::types::{CallError, DiskId};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use logd_proto::rpc::peer::credit_response::Status;
use logd_proto::rpc::peer::group_message::Kind;
use logd_proto::rpc::peer::{CreditRequest, CreditResponse, GroupMessage};
use logd_storage::vfs::SimFs;
use logd_storage::{Disk, DiskOptions, Entry, EntryId, Log, LogKey, LogOptions, Pump};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const ENTRIES: u64 = 12;
const LAST: EntryId = EntryId {
    term: 1,
    index: ENTRIES - 1,
};

/// The entries' megabytes, and one for the segment's index.
const CHUNKS: usize = ENTRIES as usize + 1;

struct GrantsCredit;

impl Transport for GrantsCredit {
    fn call(
        &self,
        message: GroupMessage,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Kind, CallError>> {
        NoTransport.call(message, timeout)
    }

    fn request_credit(&self, _: DiskId, _: CreditRequest, _: Duration) -> Option<CreditFuture> {
        let granted = CreditResponse {
            status: Status::Granted.into(),
            bytes: 64 << 20,
            ..CreditResponse::default()
        };
        Some(Box::pin(std::future::ready(Ok(granted))))
    }
}

fn log_with(entries: u64) -> (Disk, Log) {
    let options = DiskOptions {
        wal_file_bytes: 4 << 20,
        pump: Pump::Manual,
        ..DiskOptions::default()
    };
    let disk = Disk::open(Arc::new(SimFs::new(1)), "/data".as_ref(), options, &|_| {}).unwrap();
    let key = LogKey {
        topic: [7; 16],
        partition: 0,
    };
    let log = disk.open_log(key, LogOptions::default()).unwrap();
    for index in 0..entries {
        let entry = Entry {
            id: EntryId { term: 1, index },
            kind: logd_storage::LogEntryKind::Data,
            base_offset: index as i64,
            records: 1,
            max_timestamp: 1,
            head: Bytes::new(),
            body: vec![index as u8; 1 << 20].into(),
        };
        log.append(vec![entry], Box::new(|_| {})).unwrap();
        while disk.pump() {}
    }
    (disk, log)
}

/// Copies a log. `delay_ms` gives each chunk's time on the link by its number, or `None` if the
/// replica is to ignore it. Returns the number of chunks sent, and the most that were in flight.
async fn copy(
    uses_credit: bool,
    delay_ms: impl Fn(usize) -> Option<u64>,
) -> Result<(usize, usize), SendError> {
    let ((_source, log), (_target, empty)) = (log_with(ENTRIES + 1), log_with(0));
    let (receiver, transport): (_, Arc<dyn Transport>) =
        (SnapshotReceiver::new(empty), Arc::new(GrantsCredit));
    let link = ReplicaLink {
        group: Default::default(),
        to: 2,
        uses_credit,
        throttle: Throttle::new(0),
        flow: Arc::default(),
        progress: Arc::new(ReplicationProgress::new(
            Arc::downgrade(&transport),
            None,
            log.clone(),
        )),
        transport,
        log: log.clone(),
        unthrottled_bytes: 0.into(),
        ended_for_snapshot: 0.into(),
    };
    let [sent, answered, most] = &[0; 3].map(AtomicUsize::new);
    let call = |kind| match kind {
        Kind::Offer(offer) => receiver
            .clone()
            .receive_offer(offer)
            .map(|next| Ok(Kind::Wanted(next.unwrap())))
            .boxed(),
        Kind::Piece(mut chunk) => {
            let number = sent.fetch_add(1, Ordering::Relaxed);
            most.fetch_max(
                number + 1 - answered.load(Ordering::Relaxed),
                Ordering::Relaxed,
            );
            let (receiver, delay) = (receiver.clone(), delay_ms(number));
            chunk.bytes.truncate(delay.map_or(0, |_| usize::MAX));
            let response = tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(delay.unwrap_or(35))).await;
                receiver.receive(chunk).await.unwrap()
            });
            Box::pin(async move {
                let next = response.await.unwrap();
                answered.fetch_add(1, Ordering::Relaxed);
                Ok(Kind::Wanted(next))
            })
        }
        other => unreachable!("{other:?}"),
    };
    assert!(
        send(
            log,
            LAST,
            ENTRIES as i64,
            call,
            CatchUpSender::new(&link, 1)
        )
        .await?
    );
    assert!(
        receiver.has_files(LAST),
        "the files are complete, and match their checksums"
    );
    Ok((sent.load(Ordering::Relaxed), most.load(Ordering::Relaxed)))
}

#[tokio::test(start_paused = true)]
async fn eight_chunks_are_in_flight_with_credit_and_one_without() {
    let in_order = |number| Some(35 + number as u64);
    assert_eq!(copy(true, in_order).await.unwrap(), (CHUNKS, 8));
    assert_eq!(copy(false, in_order).await.unwrap(), (CHUNKS, 1));
}

#[tokio::test(start_paused = true)]
async fn a_chunk_that_is_overtaken_costs_at_most_one_window() {
    for late in [0, 3, CHUNKS - 2] {
        let delay = |number| {
            Some(if number == late {
                500
            } else {
                35 + number as u64
            })
        };
        let (sent, _) = copy(true, delay).await.unwrap();
        assert!(
            (CHUNKS + 1..=CHUNKS + 9).contains(&sent),
            "{sent} pieces if {late} is late"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_accepts_no_chunk_ends_the_copy() {
    assert!(matches!(
        copy(true, |_| None).await,
        Err(SendError::Stuck(_))
    ));
}
