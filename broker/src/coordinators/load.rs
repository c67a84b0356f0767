//! Reading a partition's state back from its log.
//!
//! Not here: when to load (`worker`).

use super::{ReadError, State, StateLog};
use bytes::Bytes;
use logd_proto::record_batch::{BatchHeader, Marker, Records};
use std::sync::Arc;

/// How far one compressed batch may expand. Ours are not compressed; a batch that another tool
/// wrote may be.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Reads from the start of the log to its end.
pub(super) async fn load<S: State>(log: Arc<dyn StateLog>, mut state: S) -> Result<S, ReadError> {
    // An append that nobody waits for any more may still be committed: it must not appear after the
    // load.
    if !log.settled().await {
        // A leader that is cut off is told so here.
        log.read(log.start()).await?;
        let why = "earlier appends are not committed yet";
        return Err(ReadError::Storage(why.into()));
    }
    let (mut next, end) = (log.start(), log.high_watermark());
    while next < end {
        let chunk = log.read(next).await?;
        if chunk.next_offset <= next {
            let why = format!("replay stopped at offset {next}, below the high watermark {end}");
            return Err(ReadError::Storage(why));
        }
        replay(&mut state, chunk.batches)?;
        next = chunk.next_offset;
    }
    Ok(state)
}

fn replay(state: &mut impl State, batches: Vec<(BatchHeader, Bytes)>) -> Result<(), ReadError> {
    let broken = |why: String| ReadError::Storage(why);
    for (header, bytes) in batches {
        if header.attributes.is_control() {
            if let Some(marker) = Marker::read(&bytes) {
                state.restore_end(header.producer_id, marker.commits);
            }
            continue;
        }
        let producer = (header.producer_id, header.producer_epoch);
        let staged_by = header.attributes.is_transactional().then_some(producer);
        let records =
            Records::open(&bytes, BATCH_BYTES_MAX).map_err(|why| broken(why.to_string()))?;
        for record in &records {
            let record = record.map_err(|why| broken(why.to_string()))?;
            let Some(key) = record.key else { continue };
            let value = record.value.map(|value| records.share(value));
            if let Err(why) = state.restore((records.share(key), value), staged_by) {
                let offset = header.base_offset;
                tracing::warn!(offset, why, "skipped an unreadable record");
            }
        }
    }
    Ok(())
}
