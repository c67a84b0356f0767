//! The transaction state that a producer shares with its sender task.
//!
//! Once a record has failed, nothing more of its transaction is sent.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::in_flight::ProducerIdAndEpoch;
use crate::error::DeliveryError;

/// The state of a producer's current transaction.
#[derive(Debug)]
pub(crate) struct TransactionState {
    pub id: Arc<str>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Each transaction has an epoch of its own.
    producer: ProducerIdAndEpoch,
    /// Whether a broker may know of the transaction.
    open: bool,
    error: Option<DeliveryError>,
}

impl TransactionState {
    pub fn new(id: Arc<str>, producer: ProducerIdAndEpoch) -> TransactionState {
        let state = State {
            producer,
            open: false,
            error: None,
        };
        TransactionState {
            id,
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn producer(&self) -> ProducerIdAndEpoch {
        self.state().producer
    }

    pub fn open(&self) {
        self.state().open = true;
    }

    pub fn is_open(&self) -> bool {
        self.state().open
    }

    /// Makes the transaction impossible to commit. The first error is kept.
    pub fn fail(&self, why: &DeliveryError) {
        self.state().error.get_or_insert_with(|| why.clone());
    }

    pub fn error(&self) -> Option<DeliveryError> {
        self.state().error.clone()
    }

    /// Resets the state for the next transaction, which uses this producer ID and epoch.
    pub fn renew(&self, producer: ProducerIdAndEpoch) {
        *self.state() = State {
            producer,
            open: false,
            error: None,
        };
    }
}
