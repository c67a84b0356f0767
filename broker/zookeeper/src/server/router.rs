//! Finds the leader of the tree, and connects clients to it.

use super::commands::Query;
use super::credentials::Credentials;
use super::local::{ClientInput, LocalSender, LocalTree};
use super::relay;
use crate::tree::{ConnectionClosed, Leader, ResponseReceiver, TOPIC};
use bytes::Bytes;
use logd_base::backoff::Backoff;
use logd_base::config::start::Acls;
use logd_cluster::Cluster;
use logd_proto::zookeeper::ConnectRequest;
use logd_replication::peers::{Peers, TunnelDialer, TunnelReceiver, TunnelSender};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

/// How long a client waits for a leader. It covers the election after a hang. Disconnecting the client at once would cost
/// more, because clients pause for a second or longer after they have tried every server.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Pauses between attempts while the leader stays the same, for example because it is loading.
const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(10);
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(100);

/// For changes of the leader that no event announces.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

const CREATE_TOPIC_BACKOFF: Duration = Duration::from_millis(500);

/// How long after its start a broker waits for its seeds to join, before it creates the topic with fewer replicas.
const SEEDS_TIMEOUT: Duration = Duration::from_secs(30);

/// The default replication factor needs no more brokers than this.
const SEEDS_AWAITED_MAX: usize = 3;

/// Why a client was not connected to the tree.
#[derive(Debug, thiserror::Error)]
pub(super) enum RouteError {
    #[error("the tree is not available: {0}")]
    Unavailable(String),
    #[error("the client left while it waited for the leader of the tree")]
    Abandoned,
}

pub(super) enum Requests {
    Local(LocalSender),
    Relayed(TunnelSender),
}

impl Requests {
    /// Waits while the client is too far ahead of the tree.
    pub async fn send(&mut self, input: ClientInput) -> Result<(), ConnectionClosed> {
        match self {
            Self::Local(sender) => sender.send(input).await,
            Self::Relayed(tunnel) => relay::send(tunnel, input)
                .await
                .map_err(|_| ConnectionClosed),
        }
    }
}

pub(super) enum Responses {
    Local(ResponseReceiver),
    Relayed(TunnelReceiver),
}

impl Responses {
    /// Bytes for the client, which may end within a frame. After `None` the client must be disconnected.
    pub async fn recv(&mut self) -> Option<Bytes> {
        match self {
            Self::Local(receiver) => receiver.recv().await,
            Self::Relayed(tunnel) => tunnel.recv().await,
        }
    }
}

/// A client's connection to the leader.
pub(super) struct Route {
    pub leader: Leader,
    /// This broker's mode, as a remote leader was told it. After a change, the client must connect again.
    pub acls: Acls,
    pub requests: Requests,
    pub responses: Responses,
}

#[derive(Debug)]
pub struct Router {
    pub(super) local: LocalTree,
    pub(super) cluster: Arc<Cluster>,
    peers: Peers,
    dialer: TunnelDialer,
    leader: watch::Sender<Leader>,
    topic_wanted: Notify,
}

impl Router {
    /// It works while [`Router::run`] does.
    pub fn new(local: LocalTree, cluster: Arc<Cluster>, peers: Peers) -> Self {
        Self {
            leader: watch::Sender::new(local.tree.leader()),
            local,
            cluster,
            dialer: TunnelDialer::new(peers.clone()),
            peers,
            topic_wanted: Notify::new(),
        }
    }

    /// Follows the leader, and creates the topic for the first client. `seeds` is the length of `node.seeds`.
    pub async fn run(self: Arc<Self>, seeds: usize) {
        tokio::join!(self.follow_leader(), self.create_topic_on_demand(seeds));
    }

    async fn follow_leader(&self) {
        let (mut claims, mut standings) = (
            self.cluster.leaders.watch(),
            self.peers.detector().subscribe(),
        );
        loop {
            let now = self.local.tree.leader();
            self.leader
                .send_if_modified(|known| std::mem::replace(known, now) != now);
            tokio::select! {
                Ok(()) = claims.changed() => {}
                Ok(()) = standings.changed() => {}
                () = sleep(LEADER_CHECK_INTERVAL) => {}
            }
        }
    }

    /// Not at the start: the topic's replication factor depends on how many brokers have joined.
    async fn create_topic_on_demand(&self, seeds: usize) {
        let seeds_deadline = Instant::now() + SEEDS_TIMEOUT;
        let mut last_error = None;
        loop {
            self.topic_wanted.notified().await;
            let mut view = self.cluster.watch();
            let joined = view.wait_for(|state| {
                state.brokers.len() >= seeds || state.data_brokers().count() >= SEEDS_AWAITED_MAX
            });
            drop(timeout_at(seeds_deadline, joined).await);
            match self.local.tree.ensure_topic().await {
                Ok(_) if last_error.take().is_some() => {
                    info!("{TOPIC} exists now; ZooKeeper clients are served")
                }
                Ok(_) => {}
                Err(error) if last_error.as_ref() == Some(&error) => {}
                Err(error) => {
                    warn!("ZooKeeper clients cannot be served: {error}");
                    last_error = Some(error);
                }
            }
            sleep(CREATE_TOPIC_BACKOFF).await;
        }
    }

    /// Opens a client's connection to the leader. Stops retrying when `abandoned` resolves: a late attempt would take the
    /// session from the client's next connection.
    pub(super) async fn connect(
        &self,
        request: &ConnectRequest,
        credentials: &Credentials,
        abandoned: impl Future<Output = ()>,
    ) -> Result<Route, RouteError> {
        let broker = self.cluster.node_id();
        let attempt = |leader| async move {
            let acls = self.local.access.authorizer.mode();
            let (requests, responses) = if let Leader::Remote(remote) = leader {
                let credentials = &Credentials {
                    is_subject_to_acls: acls == Acls::On,
                    ..credentials.clone()
                };
                let mut tunnel = self
                    .dialer
                    .open(remote.disk)
                    .await
                    .map_err(|e| e.to_string())?;
                relay::connect(&mut tunnel, request, credentials, broker).await?;
                (Requests::Relayed(tunnel.0), Responses::Relayed(tunnel.1))
            } else {
                let connected = self
                    .local
                    .connect(request.clone(), credentials, broker)
                    .await;
                let (sender, receiver) = connected.map_err(|e| e.to_string())?;
                (Requests::Local(sender), Responses::Local(receiver))
            };
            Ok(Route {
                leader,
                acls,
                requests,
                responses,
            })
        };
        self.retry(attempt, abandoned).await
    }

    /// The leader's response to a four-letter command.
    pub(super) async fn query(&self, query: impl Fn(Leader) -> Query) -> Result<Bytes, RouteError> {
        let query = &query;
        let attempt = |leader| async move {
            let query = &query(leader);
            if let Leader::Remote(remote) = leader {
                let tunnel = self
                    .dialer
                    .open(remote.disk)
                    .await
                    .map_err(|e| e.to_string())?;
                return relay::query(tunnel, query).await;
            }
            let response = self.local.answer(query).await;
            response.map(Bytes::from).map_err(|e| e.to_string())
        };
        self.retry(attempt, std::future::pending()).await
    }

    /// Resolves when this broker no longer takes `leader` for the leader. A leader that hangs cannot disconnect its clients.
    pub(super) async fn leader_changed(&self, leader: Leader) {
        // `self` keeps the channel open.
        drop(self.leader.subscribe().wait_for(|now| *now != leader).await);
    }

    async fn retry<T, F>(
        &self,
        attempt: impl Fn(Leader) -> F,
        abandoned: impl Future<Output = ()>,
    ) -> Result<T, RouteError>
    where
        F: Future<Output = Result<T, String>>,
    {
        let mut abandoned = std::pin::pin!(abandoned);
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut backoff = Backoff::new(RETRY_BACKOFF_MIN, RETRY_BACKOFF_MAX);
        loop {
            let leader = *self.leader.borrow();
            let error = if leader != Leader::Unknown {
                tokio::select! {
                    biased;
                    result = attempt(leader) => match result {
                        Ok(value) => return Ok(value),
                        Err(error) => error,
                    },
                    () = self.leader_changed(leader) => "its leader has changed".to_owned(),
                    () = tokio::time::sleep_until(deadline) => "its leader does not respond".to_owned(),
                }
            } else if self.local.tree.topic().is_none() {
                self.topic_wanted.notify_one();
                format!("{TOPIC} has not been created")
            } else {
                format!("{TOPIC} has no leader")
            };
            let delay = backoff.advance();
            if Instant::now() + delay >= deadline {
                return Err(RouteError::Unavailable(error));
            }
            tokio::select! {
                biased;
                () = &mut abandoned => return Err(RouteError::Abandoned),
                () = self.leader_changed(leader) => backoff.reset(),
                () = sleep(delay) => {}
            }
        }
    }
}
