//! Keeps this broker's metadata current when Raft cannot, or else has the broker stop serving.
//!
//! Raft sends the metadata log only over the controller's own connections. So heartbeats, and the responses to them, carry
//! the index of each broker's metadata. A broker that stays behind fetches the state from any peer that has it. That state
//! is committed, and is shown in the view until the local replica has caught up; it is never stored. If no peer can be
//! called, the metadata is *stale*, and the ports for clients close.
//!
//! A broker that learns of nothing newer keeps serving, so the loss of the metadata quorum alone stops no partition.

mod lag;

use crate::metadata_client::MetadataClient;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse, FusedFuture};
use lag::{CHECK_INTERVAL, Freshness, MetadataLag};
use logd_base::blocking::run_blocking;
use logd_base::metrics;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::peer::{MetadataFetchRequest, MetadataFetchResponse};
use logd_replication::peers::Peers;
use logd_replication::raft::DiskId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, info, warn};

/// Long enough for a large state. A peer that stops responding fails the request sooner.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

/// A larger response would end the connection.
const STATE_BYTES_MAX: usize = 90 << 20;

pub struct MetadataFreshness {
    metadata: Arc<MetadataClient>,
    peers: Peers,
    /// The index of the last state that was fetched.
    fetched: AtomicU64,
    is_stale: watch::Sender<bool>,
}

impl MetadataFreshness {
    pub(crate) fn new(metadata: Arc<MetadataClient>, peers: Peers) -> Self {
        Self {
            metadata,
            peers,
            fetched: AtomicU64::new(0),
            is_stale: watch::Sender::new(false),
        }
    }

    /// Whether this broker has known for seconds of newer metadata, and so must serve no client.
    pub fn is_stale(&self) -> bool {
        *self.is_stale.borrow()
    }

    pub fn watch_stale(&self) -> watch::Receiver<bool> {
        self.is_stale.subscribe()
    }

    /// Whether the view comes from a peer, because this broker's replica of the metadata lags.
    pub fn is_fetched(&self) -> bool {
        self.fetched.load(Ordering::Relaxed) > self.metadata.group.members().applied
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let (view, detector) = (self.metadata.watch(), self.peers.detector());
        let (mut lag, mut confirmed) = (MetadataLag::default(), Instant::now());
        let (mut announced, mut attempts) = (0, 0);
        let mut fetch: Fuse<BoxFuture<'_, ()>> = Fuse::terminated();
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = &mut fetch => continue,
                _ = checks.tick() => {}
            }
            let (members, shown) = (self.metadata.group.members(), view.borrow().applied);
            // A change is announced one check late, so that Raft delivers it first.
            detector.set_own_metadata_index(std::mem::replace(&mut announced, shown));
            // Entries without a command do not change the view, but a peer's snapshot can end with one.
            let applied = shown.max(members.applied);
            let reports = detector.metadata_indexes();
            let newest = reports.iter().map(|(_, index)| *index).max();
            let freshness = lag.check(applied, newest.unwrap_or(0));
            self.set_stale(freshness == Freshness::Stale, applied);

            let is_reachable = |disk: &&DiskId| {
                **disk == self.metadata.disk() || reports.iter().any(|(peer, _)| peer == *disk)
            };
            let has_majority =
                members.voters.iter().filter(is_reachable).count() * 2 > members.voters.len();
            if has_majority && freshness < Freshness::Stale {
                confirmed = Instant::now()
                    .checked_sub(lag.duration())
                    .unwrap_or(confirmed);
            }
            metrics::set_metadata_age(confirmed.elapsed());

            if freshness >= Freshness::Fetch && fetch.is_terminated() {
                let has_newer =
                    |(disk, index): &&(DiskId, u64)| *index > applied && detector.is_alive(*disk);
                let sources = Vec::from_iter(reports.iter().filter(has_newer));
                if let Some((disk, _)) = sources.get(attempts % sources.len().max(1)) {
                    attempts += 1;
                    fetch = self.fetch_from(*disk).boxed().fuse();
                }
            }
        }
    }

    fn set_stale(&self, is_stale: bool, applied: u64) {
        let has_changed = self
            .is_stale
            .send_if_modified(|was| std::mem::replace(was, is_stale) != is_stale);
        match (has_changed, is_stale) {
            (true, true) => warn!(
                applied,
                "other brokers have newer metadata, and this broker cannot get it; it serves no client until it has. \
                 Check the connections between the brokers, in both directions"
            ),
            (true, false) => info!(applied, "the metadata is current again; serving clients"),
            (false, _) => {}
        }
    }

    async fn fetch_from(&self, peer: DiskId) {
        let response = self
            .peers
            .call(peer, MetadataFetchRequest {}, FETCH_TIMEOUT);
        let MetadataFetchResponse { index, state } = match response.await {
            Ok(response) => response,
            Err(error) => return debug!(peer, %error, "cannot fetch the metadata"),
        };
        let Some(publisher) = self.metadata.publisher.upgrade() else {
            return;
        };
        let was_fetched = self.is_fetched();
        let published = run_blocking(move || publisher.publish_fetched(&state, index)).await;
        match published.flatten() {
            Ok(true) => {
                self.fetched.store(index, Ordering::Relaxed);
                if !was_fetched {
                    warn!(
                        index,
                        "the metadata log does not arrive from the controller in time; using the metadata of a peer"
                    );
                }
            }
            Ok(false) => {}
            Err(error) => debug!(peer, %error, "a peer's metadata cannot be used"),
        }
    }

    /// The response to a peer's fetch.
    pub(crate) fn serve_fetch(&self) -> BoxFuture<'static, Body> {
        let state = self.metadata.view();
        Box::pin(async move {
            let index = state.applied;
            match run_blocking(move || state.encode()).await {
                Ok(Ok(state)) if state.len() <= STATE_BYTES_MAX => {
                    let state = state.into();
                    Body::MetadataFetchResponse(MetadataFetchResponse { index, state })
                }
                _ => Body::Done(Default::default()),
            }
        })
    }
}
