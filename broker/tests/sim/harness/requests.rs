//! Clients' requests and their responses, without the wire format. Responses name brokers by their numbers.

use super::broker::broker_at;
use super::services::{AnyResponse, ServiceCall};
use futures_util::future::BoxFuture;
use logd::node::Member;
use logd::partition::{
    AppendError, Appended, Leadership, MarkerRequest, Partition, PartitionVerifier, PendingAppend,
    ProducerConnection, ReadError, ReadOutcome, ReadRequest, ValidBatch, VerificationError,
};
use logd_proto::Uuid;
use logd_storage::LogKey;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Who asked, so that the answer goes there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientId {
    Producer(usize),
    Reader(usize),

    Scenario(usize),
}

/// The coordinator of a producer's transactions.
#[derive(Debug, Clone, Default)]
pub struct Coordinator(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The epoch of the transaction that is open.
    open: Option<i16>,
    /// Partitions that have been told yes, with the epoch. It will tell these, and no others, how the transaction ends.
    joined: BTreeSet<(u32, i16)>,
}

impl Coordinator {
    pub fn opens(&self, epoch: i16) {
        self.0.lock().open = Some(epoch);
    }

    pub fn closes(&self) {
        self.0.lock().open = None;
    }

    pub fn knows(&self, partition: u32, epoch: i16) -> bool {
        self.0.lock().joined.contains(&(partition, epoch))
    }

    /// What lets a batch of this epoch in. Some answers are slow: the transaction may be over when they come.
    fn lets_in(&self, partition: u32, epoch: i16) -> PartitionVerifier {
        let known = self.0.clone();
        let ask = move || -> BoxFuture<'static, Result<u64, VerificationError>> {
            let mut known = known.lock();
            let is_open = known.open == Some(epoch);
            if is_open {
                known.joined.insert((partition, epoch));
            }
            let slow = Duration::from_millis(epoch as u64 % 4 * 50);
            Box::pin(async move {
                tokio::time::sleep(slow).await;
                is_open
                    .then_some(epoch as u64)
                    .ok_or(VerificationError::NotAdded)
            })
        };
        PartitionVerifier {
            verify: Arc::new(ask),
            bumps_epoch: true,
        }
    }
}

#[derive(Debug, Clone)]
pub enum Request {
    Produce {
        partition: u32,
        batch: ValidBatch,
    },
    /// In a transaction.
    Write {
        partition: u32,
        batch: ValidBatch,
        coordinator: Coordinator,
    },
    End {
        partition: u32,
        ending: MarkerRequest,
    },
    Service(ServiceCall),
    Read {
        partition: u32,
        request: ReadRequest,
    },
    Leadership {
        partition: u32,
    },
}

impl Request {
    pub fn partition(&self) -> u32 {
        match self {
            Request::Produce { partition, .. }
            | Request::Write { partition, .. }
            | Request::End { partition, .. }
            | Request::Read { partition, .. }
            | Request::Leadership { partition } => *partition,
            Request::Service(_) => u32::MAX,
        }
    }
}

/// A question in a few words, for the trace.
pub fn describe_request(ask: &Request) -> String {
    match ask {
        Request::End { partition, ending } => format!(
            "p{partition}: end {}/{}, commits: {}",
            ending.producer_id, ending.transaction_number, ending.commits
        ),
        Request::Write {
            partition, batch, ..
        }
        | Request::Produce { partition, batch } => {
            let (h, last) = (&batch.header, batch.header.last_sequence());
            format!(
                "p{partition}: take {}/{}..={last}",
                h.producer_id, h.base_sequence
            )
        }
        Request::Read { partition, request } => {
            format!(
                "p{partition}: read from {} in {}",
                request.offset, request.current_leader_epoch
            )
        }
        Request::Leadership { partition } => format!("p{partition}: who leads"),
        Request::Service(call) => call.name.into(),
    }
}

#[derive(Debug, Clone)]
pub enum Response {
    Appended(Result<Appended, AppendError>),
    Ended(Result<(), AppendError>),
    Service(AnyResponse),
    Read(Result<ReadOutcome, ReadError>),
    Leadership(Leadership),
    /// The broker has no open replica. It may know the leader.
    NotOpen(Option<i32>),
    /// There is nobody at the address.
    Down,
}

/// A broker reads a connection's next request only after it has queued a Produce request's batches, which can wait for the disk.
pub type AppendOrder = Arc<tokio::sync::Mutex<()>>;

pub async fn serve(
    member: &Member,
    key: LogKey,
    connection: AppendOrder,
    request: Request,
) -> Response {
    let (topic, index) = (Uuid::from_bytes(key.topic), key.partition as i32);
    let mut response = match member.registry.get(&topic, index) {
        Some(replica) => serve_replica(replica, connection, request).await,
        None => {
            if let Request::Produce { batch, .. } = &request {
                member
                    .registry
                    .note_early_batch(topic, index, &batch.header);
            }
            Response::NotOpen(
                member
                    .cluster
                    .leadership
                    .live_claim(&topic, index)
                    .map(|claim| claim.node),
            )
        }
    };
    if let Response::NotOpen(leader)
    | Response::Leadership(Leadership { leader, .. })
    | Response::Appended(Err(AppendError::NotLeader { leader, .. }))
    | Response::Ended(Err(AppendError::NotLeader { leader, .. })) = &mut response
    {
        *leader = leader.and_then(|node| {
            Some(broker_at(&member.cluster.view().brokers.get(&node)?.rpc) as i32)
        });
    }
    response
}

async fn append_in_order(
    connection: AppendOrder,
    queue: impl Future<Output = Result<PendingAppend, AppendError>>,
) -> Response {
    let turn = connection.lock().await;
    let queued = queue.await;
    drop(turn);
    Response::Appended(async { queued?.await }.await)
}

async fn serve_replica(
    partition: Arc<Partition>,
    connection: AppendOrder,
    ask: Request,
) -> Response {
    match ask {
        Request::Produce { batch, .. } => {
            append_in_order(connection, partition.writer().append(batch)).await
        }
        Request::Write {
            partition: index,
            batch,
            coordinator,
        } => {
            let transaction = coordinator.lets_in(index, batch.header.producer_epoch);
            let client = ProducerConnection {
                connection: ([127, 0, 0, 1], batch.header.producer_id as u16).into(),
                acks_all: false,
                retry_behavior: logd::partition::RetryBehavior::Standard,
            };
            let written = partition
                .writer()
                .append_from(batch, Some(client), Some(transaction));
            append_in_order(connection, written).await
        }
        Request::End { ending, .. } => Response::Ended(
            partition
                .writer()
                .end_transaction(ending, None, Default::default())
                .await,
        ),
        Request::Read { request, .. } => {
            Response::Read(partition.reader().read(request, &Default::default()).await)
        }
        Request::Leadership { .. } => Response::Leadership(partition.leadership()),
        Request::Service(_) => Response::Down,
    }
}

/// A reply in a few words, for the trace.
pub fn describe(reply: &Response) -> String {
    match reply {
        Response::Appended(Ok(a)) => {
            let again = if a.duplicate_of.is_some() {
                " again"
            } else {
                ""
            };
            format!("appended at {}{again}", a.base_offset)
        }
        Response::Appended(Err(e)) => format!("not appended: {e}"),
        Response::Ended(ended) => format!("ended: {ended:?}"),
        Response::Service(_) => "a response".into(),
        Response::Read(Ok(r)) => {
            let o = r.offsets;
            format!("{} bytes of {}..{}", r.bytes, o.log_start, o.high_watermark)
        }
        Response::Read(Err(e)) => format!("not read: {e}"),
        Response::Leadership(l) => format!("led by {:?} in {} ({})", l.leader, l.epoch, l.serving),
        Response::NotOpen(_) => "not open".into(),
        Response::Down => "down".into(),
    }
}
