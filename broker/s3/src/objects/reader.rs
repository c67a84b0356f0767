//! One download: fetches the chunks of a range in order.
//!
//! Reading ahead takes from the broker's budget, but the chunk that the client waits for does not.
//! Slow clients can therefore cost others their read-ahead, and never block them.

use super::chunk_client::ChunkClient;
use super::chunk_format::chunk_key;
use crate::index::{CHUNK_BYTES, ChunkAddress, Extent};
use crate::store::{ByteStream, StoreError, StoreResult};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

/// The chunks that one download fetches ahead.
const READ_AHEAD: usize = 4;

/// What a range needs of one chunk.
#[derive(Debug, PartialEq)]
struct ChunkRead {
    address: ChunkAddress,
    key: Vec<u8>,
    length: usize,
    wanted: Range<usize>,
}

impl ChunkRead {
    async fn fetch(self, chunks: Arc<ChunkClient>) -> StoreResult<Bytes> {
        let read = chunks.read(self.address, &self.key, self.length);
        let read = chunks.local.host.unless_isolated(read).await;
        let data = read.map_err(|why| StoreError::Unavailable(why.to_string()))??;
        Ok(data.slice(self.wanted))
    }
}

/// `None` if the extents do not cover the range.
fn plan(extents: &[Extent], range: &Range<u64>) -> Option<VecDeque<ChunkRead>> {
    let (mut reads, mut start) = (VecDeque::new(), 0);
    for extent in extents {
        let extent_end = start + extent.size;
        for (number, address) in (0..).zip(&extent.chunks) {
            let end = extent_end.min(start + CHUNK_BYTES as u64);
            let (from, to) = (range.start.max(start), range.end.min(end));
            if from < to {
                reads.push_back(ChunkRead {
                    address: *address,
                    key: chunk_key(&extent.write_id, number),
                    length: (end - start) as usize,
                    wanted: (from - start) as usize..(to - start) as usize,
                });
            }
            start = end;
        }
        if start != extent_end {
            return None;
        }
    }
    (range.end <= start).then_some(reads)
}

struct Download {
    chunks: Arc<ChunkClient>,
    ahead: VecDeque<(JoinHandle<StoreResult<Bytes>>, OwnedSemaphorePermit)>,
    rest: VecDeque<ChunkRead>,
}

impl Download {
    async fn next(mut self) -> StoreResult<Option<(Bytes, Self)>> {
        let data = if let Some((task, _permit)) = self.ahead.pop_front() {
            self.read_ahead();
            let joined = task.await;
            joined.map_err(|error| StoreError::Unavailable(error.to_string()))??
        } else if let Some(read) = self.rest.pop_front() {
            self.read_ahead();
            read.fetch(self.chunks.clone()).await?
        } else {
            return Ok(None);
        };
        Ok(Some((data, self)))
    }

    fn read_ahead(&mut self) {
        while self.ahead.len() < READ_AHEAD
            && let Ok(permit) = self.chunks.read_ahead_budget.clone().try_acquire_owned()
            && let Some(read) = self.rest.pop_front()
        {
            let task = tokio::spawn(read.fetch(self.chunks.clone()));
            self.ahead.push_back((task, permit));
        }
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        for (task, _) in &self.ahead {
            task.abort();
        }
    }
}

pub fn read(chunks: Arc<ChunkClient>, extents: &[Extent], range: &Range<u64>) -> ByteStream {
    let Some(rest) = plan(extents, range) else {
        let error = StoreError::InvalidArgument("the range is outside the object".into());
        return stream::iter([Err(error)]).boxed();
    };
    let download = Download {
        chunks,
        ahead: VecDeque::new(),
        rest,
    };
    stream::try_unfold(download, Download::next).boxed()
}
