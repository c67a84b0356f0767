//! How often the events happened that a run is meant to test.

use super::seeds::EventCounts;
use super::world::World;
use logd_proto::rpc::peer::GroupMessage;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::group_message::Kind;
use std::collections::BTreeSet;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Counts {
    pub acked: u64,
    /// Records that the emptiest replica of the compacted partition lacked.
    pub removed: u64,
    /// Keys whose last record, a tombstone, was gone.
    pub buried: u64,
    /// How often a client has read the compacted partition from its start to its end.
    pub scans: u64,
    /// Snapshots with files that were installed.
    pub installed: u64,
    /// Damaged replicas that were written again.
    pub rebuilt: u64,
    /// How often the feature level rose.
    pub raised: u64,
    /// Failovers that were granted to each of two replicas.
    pub failovers: [u64; 2],
    /// Batches that were acknowledged by the only voter.
    pub acked_alone: u64,
    /// Requests to take over leadership that were dropped on purpose.
    pub lost_transfers: u64,
}

impl Counts {
    pub fn add(&mut self, other: &Counts) {
        self.acked += other.acked;
        self.removed += other.removed;
        self.buried += other.buried;
        self.scans += other.scans;
        self.installed += other.installed;
        self.rebuilt += other.rebuilt;
        self.raised += other.raised;
        self.failovers = [0, 1].map(|n| self.failovers[n] + other.failovers[n]);
        self.acked_alone += other.acked_alone;
        self.lost_transfers += other.lost_transfers;
    }

    /// The events that runs with three replicas must cover.
    pub fn events(&self) -> EventCounts {
        vec![
            ("acknowledged batches", self.acked),
            ("records removed by compaction", self.removed),
            ("expired tombstones", self.buried),
            ("scans of the compacted partition", self.scans),
            ("snapshots with files", self.installed),
        ]
    }
}

/// Snapshots whose files came before them.
#[derive(Default)]
pub struct Installs {
    /// Calls that bring one.
    under_way: BTreeSet<u64>,
    taken: u64,
}

impl Installs {
    pub fn heard(&mut self, call: u64, body: &Body) {
        if let Some(Kind::Snapshot(snapshot)) = kind(body)
            // As `raft/files.rs` says it.
            && snapshot.state.get(1) == Some(&1)
        {
            self.under_way.insert(call);
        }
    }

    pub fn answered(&mut self, call: u64, body: &Body) {
        let had = self.under_way.remove(&call);
        let taken = had && matches!(kind(body), Some(Kind::SnapshotTaken(_)));
        self.taken += u64::from(taken);
    }
}

fn kind(body: &Body) -> Option<&Kind> {
    match body {
        Body::Group(GroupMessage { kind, .. }) => kind.as_ref(),
        _ => None,
    }
}

impl World {
    /// How much has happened so far.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts {
            acked: self.producers.iter().map(|p| p.acked).sum(),
            installed: self.installs.taken,
            rebuilt: self.log.rebuilt_replicas,
            lost_transfers: self.lost_transfers,
            ..Counts::default()
        };
        self.invariants.count(&mut counts);
        if let Some(two_replicas) = &self.two_replicas {
            counts.add(&two_replicas.counts);
        }
        counts
    }
}
