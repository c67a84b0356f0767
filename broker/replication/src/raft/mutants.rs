//! Bugs that the simulation can inject, to check that it detects them. They exist only with the
//! feature `mutants`.

use std::cell::Cell;

thread_local! {
    static TIERED: Cell<Option<TieredMutant>> = const { Cell::new(None) };
}

/// A bug in tiered storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TieredMutant {
    /// Any manifest replaces the current one.
    NoRevisionCheck,
    /// Local retention removes records whose upload is not committed.
    DropBeforeCommit,
    /// Uploads omit the aborted transactions.
    MissingAborts,
}

impl TieredMutant {
    /// For the rest of this thread's life.
    pub fn inject(self) {
        TIERED.set(Some(self));
    }

    pub fn is_injected(self) -> bool {
        TIERED.get() == Some(self)
    }
}
