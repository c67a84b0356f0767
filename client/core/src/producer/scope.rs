//! The transaction state that a producer shares with its sender task.
//!
//! Once a record has failed, nothing more of its transaction is sent.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::lane::Identity;
use crate::error::DeliveryError;

/// The state of a producer's current transaction.
#[derive(Debug)]
pub(crate) struct Scope {
    pub id: Arc<str>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Each transaction has an epoch of its own.
    identity: Identity,
    /// Whether a broker may know of the transaction.
    open: bool,
    failed: Option<DeliveryError>,
}

impl Scope {
    pub fn new(id: Arc<str>, identity: Identity) -> Scope {
        let state = State {
            identity,
            open: false,
            failed: None,
        };
        Scope {
            id,
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn identity(&self) -> Identity {
        self.state().identity
    }

    pub fn open(&self) {
        self.state().open = true;
    }

    pub fn is_open(&self) -> bool {
        self.state().open
    }

    /// Makes the transaction impossible to commit. The first error is kept.
    pub fn fail(&self, why: &DeliveryError) {
        self.state().failed.get_or_insert_with(|| why.clone());
    }

    pub fn failed(&self) -> Option<DeliveryError> {
        self.state().failed.clone()
    }

    /// Resets the state for the next transaction, which uses this producer ID and epoch.
    pub fn renew(&self, identity: Identity) {
        *self.state() = State {
            identity,
            open: false,
            failed: None,
        };
    }
}
