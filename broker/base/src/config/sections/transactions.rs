//! `[transactions]`: the transaction coordinator.

use crate::config::described::Kind;
use crate::config::setting::{INT_MAX, YEAR_MS, settings};

settings! {
    [transactions] TransactionsConfig;

    /// Maximum transaction timeout that a producer may request.
    max_timeout_ms: i64 = 900_000, range 1..=INT_MAX, alias "transaction.max.timeout.ms",
        kind Kind::Int, dynamic;

    /// A transactional id expires after this long without a transaction.
    id_expiration_ms: i64 = 604_800_000, range 1..=YEAR_MS, alias "transactional.id.expiration.ms",
        kind Kind::Int, dynamic;
}
