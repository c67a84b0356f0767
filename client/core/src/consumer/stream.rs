//! A consumer as a stream of records.

use futures_util::{FutureExt, Stream, stream};

use crate::error::ConsumeError;
use crate::record::ConsumedRecord;

/// `next` polls for exactly one record and gives the consumer back. The stream buffers nothing, so dropping it loses
/// nothing.
pub(super) fn record_stream<C: Send, F>(
    consumer: C,
    next: impl Fn(C) -> F + Send,
) -> impl Stream<Item = Result<ConsumedRecord, ConsumeError>> + Send + Unpin
where
    F: Future<Output = (Result<Vec<ConsumedRecord>, ConsumeError>, C)> + Send,
{
    Box::pin(stream::unfold(consumer, move |consumer| {
        next(consumer).map(|(batch, consumer)| {
            let record = batch.map(|mut one| one.pop());
            Some((record.transpose()?, consumer))
        })
    }))
}
