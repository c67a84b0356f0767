//! What failover needs from its broker, so that the simulation can supply it too.

use crate::cluster::handle::Cluster;
use crate::cluster::metadata::command::{Answer, Command};
use crate::cluster::metadata::machine::{Metadata, View};
use crate::peers::{Hearing, Standings};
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
    let hearing = host.hearing();
    let is_reachable =
        |disk| disk == host.disk() || hearing.hears(disk) && hearing.is_heard_by(disk);
    let group = host.metadata_group();
    group.outlook().leader.is_some_and(is_reachable) && group.has_majority(is_reachable)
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
