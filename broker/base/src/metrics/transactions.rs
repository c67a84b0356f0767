//! Transactions.

use super::table::{TRANSACTION_OPEN_SECONDS, TRANSACTIONAL_IDS};
use super::{CORE, set};
use std::time::Duration;

/// Every partition of a transaction knows how it ended.
pub fn transaction_ended(committed: bool) {
    let handles = &CORE.handles;
    let counter = match committed {
        true => &handles.transactions_committed,
        false => &handles.transactions_aborted,
    };
    counter.increment(1);
}

/// A transaction was aborted because its producer had not ended it in time.
pub fn transaction_timed_out() {
    CORE.handles.transactions_timed_out.increment(1);
}

/// The transactional ids that are coordinated here.
pub fn set_transactional_ids(by_state: &[(&'static str, usize)]) {
    for (state, ids) in by_state {
        set(&TRANSACTIONAL_IDS, &[state], *ids as f64);
    }
}

/// How long a transaction has kept readers of committed data waiting in a partition that is led here: the longest.
pub fn set_transaction_open(longest: Duration) {
    set(&TRANSACTION_OPEN_SECONDS, &[], longest.as_secs_f64());
}
