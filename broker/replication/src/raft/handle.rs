//! A handle to openraft whose type does not expose openraft's.

use super::state_machine::StateMachineAdapter;
use super::types::TypeConfig;
use openraft::Raft;
use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// A [`Raft`] behind a trait object, to save compile time.
///
/// To prove a future `Send`, rustc visits every type that it can reach, and in an `async_trait` method it caches little
/// of that. openraft's types cost seconds for each such method that reaches a partition. The search stops at `dyn`.
#[derive(Clone)]
pub(super) struct RaftHandle(Arc<dyn Borrow<Raft<TypeConfig, StateMachineAdapter>> + Send + Sync>);

impl RaftHandle {
    pub(super) fn new(raft: Raft<TypeConfig, StateMachineAdapter>) -> Self {
        Self(Arc::new(raft))
    }
}

impl Deref for RaftHandle {
    type Target = Raft<TypeConfig, StateMachineAdapter>;

    fn deref(&self) -> &Self::Target {
        (*self.0).borrow()
    }
}
