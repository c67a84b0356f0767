//! Simulated machines and their network, the faults that they suffer, and the observation of their state.

mod bad_compaction;
pub mod broker;
mod clients;
pub mod convergence;
pub mod counts;
pub mod failovers;
mod fault_injection;
pub mod faults;
mod file_system;
pub mod injected_bugs;
mod load_reports;
mod logs;
pub mod net;
pub mod observer;
pub mod process;
pub mod progress;
pub mod requests;
pub mod rng;
mod routing;
pub mod scans;
pub mod seeds;
pub mod services;
pub mod topics;
pub mod trace;
mod transport;
pub mod world;

/// The size of the standard cluster.
pub const BROKERS: usize = 3;
/// The disk IDs of its brokers.
pub const DISKS: [u64; BROKERS] = [1, 2, 3];
/// The wall clocks at the start of a run.
pub const CLOCK_BEGINS_MS: i64 = 1_700_000_000_000;
/// When the faults of a standard run end.
pub const FAULTS_END_MS: u64 = 20_000;
/// Without faults, nothing takes longer.
pub const TIMEOUT_MS: u64 = 60_000;
