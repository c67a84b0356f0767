//! Partition leadership. Raft elects the leaders; this module decides when a replica campaigns or gives way.
//!
//! A failover takes four steps:
//!
//! 1. The failure detector (`peers`) reports the leader's broker as dead or silent.
//! 2. [`leaderless`] finds the replicas that it led, and [`election`] runs a pre-vote with all live peers.
//! 3. [`policy`] ranks the candidates, and the best one starts a Raft election.
//! 4. The winner makes a claim ([`claims`]). Every broker fetches it ([`exchange`]) into its [`table`], which answers clients.
//!    A client that asks earlier waits for that ([`election_wait`], [`first_election`]).
//!
//! A live leader gives way on request or by plan ([`requested`], [`preferred`], [`shutdown`]), or when its disk is slow or
//! hangs ([`disk_monitor`]). All of them use [`transfer`]. A leader that commits nothing resigns ([`stalled_writes`]).
//! The decisions are in [`policy`], and `replica_controller` runs every transfer of a partition, from its [`queue`].

mod claims;
pub(super) mod commit_index;
pub(super) mod disk_monitor;
mod election;
mod election_wait;
mod exchange;
mod first_election;
mod former_terms;
pub(super) mod group_id;
pub(super) mod leaderless;
pub(super) mod manager;
pub(super) mod policy;
pub(super) mod preferred;
mod probe;
pub(super) mod queue;
pub(super) mod requested;
mod shutdown;
pub(super) mod stalled_writes;
pub(super) mod table;
pub(super) mod transfer;
