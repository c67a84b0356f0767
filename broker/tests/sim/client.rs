//! What clients ask of a broker, and what it answers: the partition's own door, without the wire format.

use crate::services::{AnyResponse, ServiceCall};
use futures_util::future::BoxFuture;
use logd::cluster::{Answer, Command};
use logd::partition::{
    AppendError, Appended, Leadership, MarkerRequest, Partition, PartitionVerifier,
    ProducerConnection, ReadError, ReadOutcome, ReadRequest, ValidBatch, VerificationError,
};
use logd::raft::ProposeError;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Who asked, so that the answer goes there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Asker {
    Producer(usize),
    Reader(usize),
    Operator,
    /// Who writes in transactions, and who reads what was committed.
    OfTheBank(usize),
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
pub enum Ask {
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
    Propose(Command),
    /// The feature level is to rise, if everybody understands the next one.
    Raise,
}

impl Ask {
    pub fn partition(&self) -> u32 {
        match self {
            Ask::Produce { partition, .. }
            | Ask::Write { partition, .. }
            | Ask::End { partition, .. }
            | Ask::Read { partition, .. }
            | Ask::Leadership { partition } => *partition,
            Ask::Propose(_) | Ask::Raise | Ask::Service(_) => u32::MAX,
        }
    }
}

/// A question in a few words, for the trace.
pub fn describe_ask(ask: &Ask) -> String {
    match ask {
        Ask::End { partition, ending } => format!(
            "p{partition}: end {}/{}, commits: {}",
            ending.producer_id, ending.transaction_number, ending.commits
        ),
        Ask::Write {
            partition, batch, ..
        }
        | Ask::Produce { partition, batch } => {
            let (h, last) = (&batch.header, batch.header.last_sequence());
            format!(
                "p{partition}: take {}/{}..={last}",
                h.producer_id, h.base_sequence
            )
        }
        Ask::Read { partition, request } => {
            format!(
                "p{partition}: read from {} in {}",
                request.offset, request.current_leader_epoch
            )
        }
        Ask::Leadership { partition } => format!("p{partition}: who leads"),
        Ask::Propose(command) => format!("{command:?}"),
        Ask::Raise => "raise".into(),
        Ask::Service(call) => call.name.into(),
    }
}

#[derive(Debug, Clone)]
pub enum Reply {
    Appended(Result<Appended, AppendError>),
    Ended(Result<(), AppendError>),
    Service(AnyResponse),
    Read(Result<ReadOutcome, ReadError>),
    Leadership(Leadership),
    Proposed(Result<Answer, ProposeError>),
    /// The broker is there and has no such group open yet.
    NotOpen,
    /// There is nobody at the address.
    Down,
}

/// Carries out what was asked of a partition.
pub async fn serve(partition: Arc<Partition>, ask: Ask) -> Reply {
    match ask {
        Ask::Produce { batch, .. } => {
            Reply::Appended(match partition.writer().append(batch).await {
                Ok(appending) => appending.await,
                Err(refused) => Err(refused),
            })
        }
        Ask::Write {
            partition: index,
            batch,
            coordinator,
        } => {
            let transaction = coordinator.lets_in(index, batch.header.producer_epoch);
            let client = ProducerConnection {
                connection: ([127, 0, 0, 1], batch.header.producer_id as u16).into(),
                waits_for_all: false,
            };
            let written = partition
                .writer()
                .append_from(batch, Some(client), Some(transaction));
            Reply::Appended(match written.await {
                Ok(appending) => appending.await,
                Err(refused) => Err(refused),
            })
        }
        Ask::End { ending, .. } => {
            Reply::Ended(partition.writer().end_transaction(ending, None).await)
        }
        Ask::Read { request, .. } => Reply::Read(partition.reader().read(request).await),
        Ask::Leadership { .. } => Reply::Leadership(partition.leadership()),
        Ask::Propose(_) | Ask::Raise | Ask::Service(_) => Reply::NotOpen,
    }
}

/// A reply in a few words, for the trace.
pub fn describe(reply: &Reply) -> String {
    match reply {
        Reply::Appended(Ok(a)) => {
            let again = if a.duplicate_of.is_some() {
                " again"
            } else {
                ""
            };
            format!("appended at {}{again}", a.base_offset)
        }
        Reply::Appended(Err(e)) => format!("not appended: {e}"),
        Reply::Ended(ended) => format!("ended: {ended:?}"),
        Reply::Service(_) => "a response".into(),
        Reply::Read(Ok(r)) => {
            let o = r.offsets;
            format!("{} bytes of {}..{}", r.bytes, o.log_start, o.high_watermark)
        }
        Reply::Read(Err(e)) => format!("not read: {e}"),
        Reply::Leadership(l) => format!("led by {:?} in {} ({})", l.leader, l.epoch, l.serving),
        Reply::Proposed(Ok(a)) => format!("proposed: {a:?}"),
        Reply::Proposed(Err(e)) => format!("not proposed: {e}"),
        Reply::NotOpen => "not open".into(),
        Reply::Down => "down".into(),
    }
}
