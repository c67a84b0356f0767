//! Exactly-once processing: consumes, transforms and produces in one transaction, and recovers when that fails.

use logd_proto::ErrorCode;

use crate::consumer::group::{GroupConsumer, GroupConsumerBuilder, is_membership_error};
use crate::error::{SendError, TransactionError};
use crate::producer::{Transaction, TransactionalProducer, TransactionalProducerBuilder};
use crate::record::{ConsumedRecord, Record};

const LOG_TARGET: &str = "logd_client::processor";

impl GroupConsumerBuilder {
    /// Builds a [`Processor`] that reads with `read_committed` and writes through this producer. Each running instance
    /// needs its own transactional id.
    ///
    /// # Errors
    /// Fails if the consumer or the producer cannot be built, or if auto-commit is enabled.
    pub async fn processor(
        self,
        producer: TransactionalProducerBuilder,
    ) -> Result<Processor, TransactionError> {
        Ok(Processor {
            consumer: self.read_committed().build_for("a processor").await?,
            producer: producer.build().await?,
            has_open_batch: false,
        })
    }
}

/// Consumes records and produces their results exactly once, as `read_committed` consumers see it.
///
/// If a batch is not committed, because it was dropped, the member was evicted or the transaction timed out, its output
/// is aborted and its records come again. Side effects outside the transaction can therefore repeat.
///
/// ```no_run
/// # async fn bill(client: logd_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use logd_client::Record;
///
/// let producer = client.producer().transactional("billing-1");
/// let mut processor = client.group_consumer("billing").subscribe(["orders"]).processor(producer).await?;
/// loop {
///     let batch = processor.next_batch(1_000).await?;
///     for order in batch.records() {
///         batch.send("bills", Record::from(order.clone())).await?;
///     }
///     batch.commit().await?;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Processor {
    consumer: GroupConsumer,
    producer: TransactionalProducer,
    /// A batch was returned and is not known to be committed.
    has_open_batch: bool,
}

/// Consumed records and the transaction for their results. Dropping it aborts the transaction.
#[derive(Debug)]
#[must_use = "a batch that is not committed is processed again"]
pub struct Batch<'a> {
    records: Vec<ConsumedRecord>,
    transaction: Transaction<'a>,
    consumer: &'a GroupConsumer,
    is_open: &'a mut bool,
}

/// The result of [`Batch::commit`]. In both cases processing continues with the next batch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum BatchOutcome {
    /// The results and the offsets are committed.
    Committed,
    /// The commit failed or was not confirmed. The processor goes back to the group's committed offsets.
    Retrying(TransactionError),
}

impl Processor {
    /// Waits for at least one and at most `limit` records, of any assigned partitions, and begins their transaction.
    ///
    /// # Cancel safety
    /// Cancel safe: no records are lost.
    ///
    /// # Errors
    /// Returns [`TransactionError::Fenced`] if another instance has taken over the transactional id; this one must then
    /// stop. An [expired id](TransactionError::is_id_expired) needs a new processor. After other errors the call can be
    /// repeated.
    pub async fn next_batch(&mut self, limit: usize) -> Result<Batch<'_>, TransactionError> {
        // Aborts the previous transaction if it is still open.
        let transaction = self.producer.begin().await?;
        let mut records = loop {
            if self.has_open_batch {
                self.consumer.rewind().await?;
                self.has_open_batch = false;
            }
            let records = self.consumer.next_batch_of(limit).await?;
            self.has_open_batch = true;
            match self.consumer.commit_start_positions().await {
                Ok(()) => break records,
                Err(error) if !is_membership_error(error.kafka_code()) => return Err(error.into()),
                Err(_) => tokio::time::sleep(self.consumer.retry_policy().backoff_max).await,
            }
        };
        while records.len() < limit
            && let Some(more) = self.consumer.take_buffered(limit - records.len())
        {
            records.extend(more);
        }
        Ok(Batch {
            records,
            transaction,
            consumer: &self.consumer,
            is_open: &mut self.has_open_batch,
        })
    }

    /// Aborts an uncommitted batch and leaves the group.
    ///
    /// # Cancel safety
    /// If cancelled, the transaction and the session time out instead.
    ///
    /// # Errors
    /// Fails if the abort or the request to leave fails.
    pub async fn close(self) -> Result<(), TransactionError> {
        let aborted = self.producer.abort().await;
        self.consumer.leave().await?;
        aborted
    }
}

impl Batch<'_> {
    /// Returns the consumed records. Those of one partition are in order.
    pub fn records(&self) -> &[ConsumedRecord] {
        &self.records
    }

    /// Adds a result to the transaction.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future has not buffered the record.
    ///
    /// # Errors
    /// See [`Producer::send`](crate::Producer::send).
    pub async fn send(&self, topic: &str, record: Record) -> Result<(), SendError> {
        self.transaction.send(topic, record).await.map(drop)
    }

    /// Commits the results together with the offsets of the consumed records.
    ///
    /// # Cancel safety
    /// Cancel safe: the next batch starts at whatever was committed.
    ///
    /// # Errors
    /// Fails if repeating the batch cannot help, for example because a topic rejects a result.
    pub async fn commit(self) -> Result<BatchOutcome, TransactionError> {
        let committed = match self.transaction.commit_offsets(self.consumer).await {
            Ok(()) => self.transaction.commit().await,
            failed => failed,
        };
        match committed {
            Ok(()) => {
                *self.is_open = false;
                Ok(BatchOutcome::Committed)
            }
            Err(error) if is_recoverable(&error) => {
                tracing::warn!(target: LOG_TARGET, %error, "the batch will be processed again unless it was committed");
                Ok(BatchOutcome::Retrying(error))
            }
            Err(error) => Err(error),
        }
    }
}

/// A timed-out transaction looks like a fenced one. The next `begin` tells them apart.
fn is_recoverable(error: &TransactionError) -> bool {
    let is_transient = match error {
        TransactionError::Aborted(delivery) => delivery.is_retriable(),
        other => other.is_retriable() || other.is_uncertain(),
    };
    let is_transaction_over = matches!(
        error.kafka_code(),
        Some(
            ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable
        )
    );
    is_transient || is_transaction_over || is_membership_error(error.kafka_code())
}
