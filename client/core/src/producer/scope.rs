//! What a transactional producer and its sending task have in common.
//!
//! Promise: after the first record that was not stored, nothing more of the transaction is sent.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::lane::Identity;
use crate::error::DeliveryError;

/// The transactions of one producer, one after the other.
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

    /// The transaction cannot be committed any more. The first reason counts.
    pub fn fail(&self, why: &DeliveryError) {
        self.state().failed.get_or_insert_with(|| why.clone());
    }

    pub fn failed(&self) -> Option<DeliveryError> {
        self.state().failed.clone()
    }

    /// The transaction is over; the next one has this identity.
    pub fn renew(&self, identity: Identity) {
        *self.state() = State {
            identity,
            open: false,
            failed: None,
        };
    }
}
