//! A cluster in one thread: the real control plane, replicas and storage, on a simulated network, clock and disk.
//! A seed determines a run. See `docs/internals/simulation.md`.

#![allow(clippy::panic, reason = "a test's support code fails by panicking")]

mod harness;
mod invariants;
mod scenarios;
mod workloads;
