//! Partition verification (KIP-890): before a partition's leader accepts the first batch of a
//! transaction, the coordinator confirms that the partition belongs to it.

use crate::metadata::{AddPartitions, Name, Partitions, TxnError};
use crate::shard::{Message, Request};
use logd_coordinator::{
    CoordinatorError, Host, PeerCodec, Producer, Responder, Route, RoutedRequest,
};
use logd_proto::rpc::peer as rpc;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::transaction::Refused;
use logd_replication::partition::VerificationError;

#[derive(Debug, Clone)]
pub struct VerifyPartition {
    pub id: Name,
    pub producer: Producer,
    pub topic: Name,
    pub partition: i32,
    /// Add the partition to the transaction if it is missing.
    pub adds: bool,
}

/// The transaction's round.
type Verified = Result<u64, TxnError>;

impl RoutedRequest for VerifyPartition {
    type Message = Message;
    type Response = Verified;
    type Codec = Self;

    fn is_idempotent(&self) -> bool {
        true
    }

    /// A topic that the coordinator does not know yet would look deleted when markers are written.
    fn is_ready(&self, coordinator: &dyn Host) -> bool {
        coordinator.topic(&self.topic).is_some()
    }

    fn into_message(self, _id: &str, responder: Responder<Verified>) -> Message {
        let partitions = AddPartitions {
            producer: self.producer,
            partitions: Partitions::from([(self.topic, [self.partition].into())]),
        };
        let request = match self.adds {
            true => Request::Add(partitions, responder),
            false => Request::Verify(partitions, responder),
        };
        Message::Request(self.id, request)
    }
}

/// The peer messages of transactions.
impl PeerCodec<Self, Verified> for VerifyPartition {
    fn route(_topic: &str) -> Route {
        Route::of(&Body::AskTransaction(rpc::AskTransaction::default()))
    }

    fn encode_request(_topic: &str, id: &str, request: &Self) -> Result<Body, CoordinatorError> {
        Ok(Body::AskTransaction(rpc::AskTransaction {
            transactional_id: id.to_owned(),
            producer_id: request.producer.0,
            producer_epoch: request.producer.1.into(),
            topic: request.topic.to_string(),
            partition: request.partition,
            add: request.adds,
        }))
    }

    fn decode_request(body: Body) -> Option<(String, Self)> {
        let Body::AskTransaction(message) = body else {
            return None;
        };
        let request = Self {
            id: message.transactional_id.as_str().into(),
            producer: (message.producer_id, message.producer_epoch.try_into().ok()?),
            topic: message.topic.into(),
            partition: message.partition,
            adds: message.add,
        };
        Some((message.transactional_id, request))
    }

    fn encode_response(response: Result<Verified, CoordinatorError>) -> Body {
        let mut message = rpc::Transaction::default();
        match verdict(response) {
            Ok(round) => message.round = round,
            Err(VerificationError::ProducerIdMismatch) => {
                message.set_refused(Refused::OtherProducer)
            }
            Err(VerificationError::Fenced) => message.set_refused(Refused::Fenced),
            Err(VerificationError::NotAdded) => message.set_refused(Refused::NotAdded),
            Err(VerificationError::ConcurrentTransaction) => {
                message.set_refused(Refused::StillEnds)
            }
            Err(VerificationError::CoordinatorUnavailable) => message.set_refused(Refused::Away),
        }
        Body::Transaction(message)
    }

    fn decode_response(body: Body) -> Result<Verified, CoordinatorError> {
        let Body::Transaction(message) = body else {
            return Err(CoordinatorError::NotCoordinator);
        };
        Ok(match Refused::try_from(message.refused) {
            Ok(Refused::No) => Ok(message.round),
            Ok(Refused::OtherProducer) => Err(TxnError::ProducerIdMismatch),
            Ok(Refused::Fenced) => Err(TxnError::Fenced),
            Ok(Refused::NotAdded) => Err(TxnError::NotAdded),
            Ok(Refused::StillEnds) => Err(TxnError::ConcurrentTransactions),
            Ok(Refused::Away) | Err(_) => return Err(CoordinatorError::OutcomeUnknown),
        })
    }
}

/// What the coordinator's response means for the partition.
pub(super) fn verdict(
    response: Result<Verified, CoordinatorError>,
) -> Result<u64, VerificationError> {
    response
        .map_err(|_| VerificationError::CoordinatorUnavailable)?
        .map_err(|error| match error {
            TxnError::ProducerIdMismatch | TxnError::NotFound => {
                VerificationError::ProducerIdMismatch
            }
            TxnError::Fenced => VerificationError::Fenced,
            TxnError::NotAdded
            | TxnError::InvalidState
            | TxnError::TooLarge
            | TxnError::InvalidTimeout => VerificationError::NotAdded,
            TxnError::ConcurrentTransactions => VerificationError::ConcurrentTransaction,
            TxnError::NotAvailable | TxnError::NotCoordinator | TxnError::Loading => {
                VerificationError::CoordinatorUnavailable
            }
        })
}
