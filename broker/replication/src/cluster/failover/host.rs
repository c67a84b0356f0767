//! What failover needs from its broker, so that the simulation can supply it too.

use crate::cluster::handle::Cluster;
use crate::cluster::metadata::command::{Answer, Command};
use crate::cluster::metadata::machine::{Metadata, View};
use crate::peers::{Hearing, Standing, Standings};
use crate::raft::{CallError, DiskId, Group, ProposeError};
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer::envelope::Body;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

pub trait FailoverHost: Send + Sync + 'static {
    fn disk(&self) -> DiskId;

    /// The start counter that this process has registered.
    fn start(&self) -> u64;

    fn metadata(&self) -> View;

    fn metadata_group(&self) -> &Group<Metadata>;

    fn hearing(&self) -> &Hearing;

    fn standings(&self) -> watch::Receiver<Standings>;

    /// Notifies when a partition's leader or members change.
    fn leader_changes(&self) -> watch::Receiver<()>;

    /// Returns once the command is committed, and applied to [`FailoverHost::metadata`].
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Answer, ProposeError>>;

    fn call(
        &self,
        peer: DiskId,
        request: Body,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Body, CallError>>;

    /// Reports that partitions have continued without `partner`.
    fn on_failover(&self, partner: DiskId);
}

/// Whether a controller and a majority of the metadata's voters are reachable.
pub(super) fn has_controller(host: &dyn FailoverHost) -> bool {
    let standings = host.standings();
    let is_reachable =
        |disk| disk == host.disk() || is_connected(disk, &standings.borrow(), host.hearing());
    let group = host.metadata_group();
    group.outlook().leader.is_some_and(is_reachable) && group.has_majority(is_reachable)
}

/// Recent heartbeats are not enough: they outlast a peer whose connections are reset instead of refused.
fn is_connected(peer: DiskId, standings: &Standings, hearing: &Hearing) -> bool {
    let is_alive = standings.get(&peer).is_some_and(Standing::is_alive);
    is_alive && hearing.hears(peer) && hearing.is_heard_by(peer)
}

impl FailoverHost for Cluster {
    fn disk(&self) -> DiskId {
        Cluster::disk(self)
    }

    fn start(&self) -> u64 {
        self.storage.identity().start
    }

    fn metadata(&self) -> View {
        self.watch()
    }

    fn metadata_group(&self) -> &Group<Metadata> {
        &self.group
    }

    fn hearing(&self) -> &Hearing {
        Cluster::hearing(self)
    }

    fn standings(&self) -> watch::Receiver<Standings> {
        self.peers.standings()
    }

    fn leader_changes(&self) -> watch::Receiver<()> {
        self.leaders().watch()
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Answer, ProposeError>> {
        Box::pin(Cluster::propose(self, command))
    }

    fn call(
        &self,
        peer: DiskId,
        request: Body,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Body, CallError>> {
        Box::pin(self.peers.ask(peer, request, timeout))
    }

    fn on_failover(&self, partner: DiskId) {
        self.flapping.lock().record(partner, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_dead_peer_is_no_part_of_a_quorum_although_its_heartbeats_are_recent() {
        let hearing = Hearing::default();
        hearing.heard(3, false, &[]);
        hearing.answered(3, Instant::now());
        let counts = |standing| is_connected(3, &[(3, standing)].into(), &hearing);
        assert!(counts(Standing::Alive {
            connection: 1,
            start: 1,
            features: 1,
            encrypted: false,
        }));
        let why = "connection reset".to_owned();
        assert!(!counts(Standing::Dead { why }));
    }
}
