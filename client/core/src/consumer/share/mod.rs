//! A member of a share group (KIP-932): one task sends the heartbeats, and one for each leader fetches and acknowledges.

mod member;
mod prefetch;
mod record;
mod session;
mod unpack;

use std::sync::Arc;

use futures_util::{Stream, stream};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::error::ConsumeError;
use prefetch::Prefetch;
pub use record::{Confirmation, ShareRecord};
use session::MemberContext;
use unpack::{Unpacked, unpack};

/// Options of a [`ShareConsumer`]. Everything else, such as the lock duration, is a setting of the group.
#[derive(Clone, Debug)]
#[must_use]
pub struct ShareConsumerBuilder {
    cluster: Arc<Cluster>,
    group: String,
    topics: Vec<String>,
    max_records: usize,
    max_buffered_bytes: usize,
    limit: usize,
}

impl ShareConsumerBuilder {
    pub(crate) fn new(cluster: Arc<Cluster>, group: String) -> Self {
        Self {
            cluster,
            group,
            topics: Vec::new(),
            max_records: 100,
            max_buffered_bytes: 64 << 20,
            limit: usize::MAX,
        }
    }

    /// The topics to consume.
    pub fn subscribe(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.topics = topics.into_iter().map(Into::into).collect();
        self
    }

    /// How many records are locked ahead of the application at most, on all leaders together; 100 by default. The
    /// consumer starts with one, and locks more while the application keeps up.
    pub fn max_records(mut self, records: usize) -> Self {
        self.max_records = records;
        self
    }

    /// Limits the memory of the records that are locked ahead of the application, after decompression; 64 MiB by default.
    /// Batches beyond it stay compressed until their turn. A batch is always received and decompressed whole.
    pub fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.max_buffered_bytes = bytes;
        self
    }

    /// How many records the application takes in all; unlimited by default. Set it in a program that exits after some
    /// jobs: a record that is still buffered then has used up one of its deliveries.
    pub fn limit(mut self, records: usize) -> Self {
        self.limit = records;
        self
    }

    /// Joins the group in the background. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if no topic is subscribed.
    pub fn build(self) -> Result<ShareConsumer, ConsumeError> {
        let invalid = |why: &str| ConsumeError::Configuration(why.into());
        if self.topics.is_empty() {
            return Err(invalid("a share consumer needs a topic"));
        }
        let member = crate::login::nonce();
        let mut member =
            member.ok_or_else(|| invalid("no random numbers are available for the member id"))?;
        // Brokers accept 36 characters.
        member.truncate(32);
        let max_records = self.max_records.clamp(1, i32::MAX as usize);
        let (errors, failures) = mpsc::channel(1);
        let context = Arc::new(MemberContext {
            cluster: self.cluster,
            group: self.group.into(),
            member,
            max_buffered_bytes: self.max_buffered_bytes,
            prefetch: watch::Sender::new(Prefetch::new(max_records, self.limit, Instant::now())),
            is_closing: watch::Sender::new(false),
            leaders_changed: Notify::new(),
            errors,
        });
        let mut task = JoinSet::new();
        task.spawn(member::run(context.clone(), self.topics));
        Ok(ShareConsumer {
            changes: context.prefetch.subscribe(),
            context,
            task,
            unpacking: JoinSet::new(),
            failures,
        })
    }
}

/// Consumes topics as a work queue. Members share partitions, and each record is acknowledged on its own, in any order.
///
/// It fetches only while the application waits for a record, and renews the locks of the records that it has not returned
/// yet. Dropping it releases its locks, but the group keeps the member until its session expires: call
/// [`close`](ShareConsumer::close).
///
/// ```no_run
/// # async fn example(client: logd_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut queue = client.share_consumer("workers").subscribe(["jobs"]).build()?;
/// let job = queue.next().await?;
/// println!("attempt {} of {:?}", job.delivery_count(), job.value);
/// job.accept().await?;
/// queue.close().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct ShareConsumer {
    context: Arc<MemberContext>,
    task: JoinSet<Result<(), ConsumeError>>,
    /// At most one deferred batch, whose result outlives a cancelled call.
    unpacking: JoinSet<Unpacked>,
    changes: watch::Receiver<Prefetch>,
    failures: mpsc::Receiver<ConsumeError>,
}

impl ShareConsumer {
    /// Waits for the next record.
    ///
    /// # Cancel safety
    /// Cancel safe.
    ///
    /// # Errors
    /// Fails if a broker rejects the member, a batch is corrupt, or the coordinator is unreachable for the whole retry policy.
    /// The consumer keeps trying, so a later call may succeed. Also fails beyond the [`limit`](ShareConsumerBuilder::limit).
    pub async fn next(&mut self) -> Result<ShareRecord, ConsumeError> {
        loop {
            if self.changes.borrow_and_update().remaining == 0 {
                let why = "the share consumer has returned as many records as its limit allows";
                return Err(ConsumeError::Configuration(why.into()));
            }
            self.finish_unpacking().await?;
            let mut next = None;
            self.context.prefetch.send_if_modified(|prefetch| {
                let had_demand = prefetch.has_demand;
                next = prefetch.take(Instant::now());
                prefetch.has_demand != had_demand
            });
            if let Some(record) = next {
                return Ok(record);
            }
            let deferred = self.changes.borrow().deferred();
            if let Some((data, topic)) = deferred {
                self.unpacking
                    .spawn_blocking(move || unpack(&data, &topic, usize::MAX));
                continue;
            }
            tokio::select! {
                _ = self.changes.changed() => {}
                Some(error) = self.failures.recv() => return Err(error),
            }
        }
    }

    async fn finish_unpacking(&mut self) -> Result<(), ConsumeError> {
        let mut unpacked = match self.unpacking.join_next().await {
            None => return Ok(()),
            Some(Ok(unpacked)) => unpacked,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is stopping.
            Some(Err(_)) => std::future::pending().await,
        };
        self.context
            .prefetch
            .send_modify(|prefetch| prefetch.on_unpacked(&mut unpacked, Instant::now()));
        unpacked.error.map_or(Ok(()), Err)
    }

    /// [`next`](ShareConsumer::next) as a stream, for combinators such as `for_each_concurrent`. It ends only at the
    /// [`limit`](ShareConsumerBuilder::limit).
    pub fn stream(
        &mut self,
    ) -> impl Stream<Item = Result<ShareRecord, ConsumeError>> + Send + Unpin {
        Box::pin(stream::unfold(self, async |this| {
            if this.changes.borrow().remaining == 0 {
                return None;
            }
            Some((this.next().await, this))
        }))
    }

    /// Sends the pending acknowledgements, releases all other records and leaves the group.
    ///
    /// # Errors
    /// Fails if the coordinator does not respond. Each [`Confirmation`] has the outcome of its acknowledgement.
    pub async fn close(mut self) -> Result<(), ConsumeError> {
        self.context.is_closing.send_replace(true);
        match self.task.join_next().await {
            Some(Ok(left)) => left,
            _ => Ok(()),
        }
    }
}
