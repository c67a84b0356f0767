//! Moves the bytes of objects between clients and the store, with bounded memory.
//!
//! Invariant: a write is committed only after its whole body has arrived and matched everything that was announced.

use crate::access::Direction;
use crate::body::DataStream;
use crate::context::RequestContext;
use crate::integrity::Verifier;
use crate::store::{ByteStream, Digest, ObjectWriter, WRITE_SIZE_MAX, WriteTarget};
use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3Result, s3_error};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Hashing this much takes less time than handing it to another thread and back.
const INLINE_HASH_MAX: u64 = 32 * 1024;

/// Pieces between two stages of a transfer. Each is one read from a socket or from the store.
const QUEUE_LENGTH: usize = 4;

/// An object or part to write.
pub(crate) struct Destination<'a> {
    pub bucket: &'a str,
    pub key: &'a str,
    pub size: u64,
    pub target: WriteTarget,
}

pub(crate) struct CommittedWrite {
    pub digest: Digest,
    pub modified_ms: i64,
}

pub(crate) async fn upload(
    context: &RequestContext,
    source: DataStream,
    verifier: Verifier,
    destination: Destination<'_>,
) -> S3Result<CommittedWrite> {
    let Destination {
        bucket,
        key,
        size,
        target,
    } = destination;
    if size > WRITE_SIZE_MAX {
        return Err(s3_error!(
            EntityTooLarge,
            "one request can write {WRITE_SIZE_MAX} bytes; use a multipart upload"
        ));
    }
    let mut writer = context.store.begin_write(bucket, key, size, target).await?;
    let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
    // The source is polled there too, because that is when s3s hashes signed chunks.
    let hashing = Box::pin(hash(source, size, verifier, sender));
    let hashing = async {
        if size <= INLINE_HASH_MAX {
            return hashing.await;
        }
        // Dropping the set aborts the task.
        let mut task = JoinSet::new();
        task.spawn_on(hashing, &context.hashing);
        let joined = task.join_next().await.and_then(Result::ok);
        joined.ok_or_else(|| s3_error!(ServiceUnavailable, "the upload was interrupted"))?
    };
    let (verifier, ()) = try_join(hashing, write(context, receiver, &mut *writer)).await?;
    let digest = verifier.finish(|name| context.body.trailer(name))?;
    let modified_ms = writer.commit(digest.clone()).await?;
    Ok(CommittedWrite {
        digest,
        modified_ms,
    })
}

async fn hash(
    mut source: DataStream,
    size: u64,
    mut verifier: Verifier,
    hashed: mpsc::Sender<Bytes>,
) -> S3Result<Verifier> {
    let wrong_length = || s3_error!(IncompleteBody, "the body does not have {size} bytes");
    let mut remaining = size;
    while let Some(data) = source.try_next().await? {
        let left = remaining.checked_sub(data.len() as u64);
        remaining = left.ok_or_else(wrong_length)?;
        verifier.update(&data);
        hashed.send(data).await.map_err(S3Error::internal_error)?;
    }
    match remaining {
        0 => Ok(verifier),
        _ => Err(wrong_length()),
    }
}

async fn write(
    context: &RequestContext,
    mut hashed: mpsc::Receiver<Bytes>,
    writer: &mut dyn ObjectWriter,
) -> S3Result {
    while let Some(data) = hashed.recv().await {
        context.throttle(Direction::Upload, data.len()).await?;
        writer.write(data).await?;
    }
    Ok(())
}

pub(crate) async fn copy(
    context: &RequestContext,
    mut source: ByteStream,
    verifier: Verifier,
    destination: Destination<'_>,
) -> S3Result<CommittedWrite> {
    // The store's stream is polled here, so that the store never starts tasks on the hashing threads.
    let (sender, mut receiver) = mpsc::channel(1);
    let reading = async move {
        while let Some(data) = source.try_next().await? {
            if sender.send(Ok(data)).await.is_err() {
                break;
            }
        }
        Ok::<_, S3Error>(())
    };
    let read = stream::poll_fn(move |cx| receiver.poll_recv(cx)).boxed();
    let ((), committed) = try_join(reading, upload(context, read, verifier, destination)).await?;
    Ok(committed)
}

/// The body of a response. A later failure makes it yield an error, on which the HTTP server cuts the connection.
///
/// # Errors
/// If the first bytes cannot be read, so that the client gets an error code.
pub(crate) async fn download(
    context: Arc<RequestContext>,
    mut source: ByteStream,
) -> S3Result<StreamingBlob> {
    let first = source.try_next().await?;
    let all = stream::iter(first.map(Ok)).chain(source).then(move |data| {
        let context = context.clone();
        async move {
            let data = data.inspect_err(|error| context.requester.download_aborted(error))?;
            context.throttle(Direction::Download, data.len()).await?;
            Ok::<_, S3Error>(data)
        }
    });
    // s3s wants a stream that is `Sync`.
    let mut all = Mutex::new(all.boxed());
    let polled = stream::poll_fn(move |cx| all.get_mut().poll_next_unpin(cx));
    Ok(StreamingBlob::wrap(polled))
}
