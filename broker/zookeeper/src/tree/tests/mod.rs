//! The shard without a runtime: the test decides when time passes and what becomes of each append.

mod harness;
mod histories;
mod isolation;
mod nodes;
mod pipeline;
mod sessions;
mod watches;
