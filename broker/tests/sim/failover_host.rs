//! The real two-replica failover on a simulated broker, with the parts of a broker's start that it relies on: register,
//! read the metadata, and only then open replicas.
//!
//! The simulation has no gossip, so that message carries the proposals which real brokers forward by an RPC.

use crate::FOUNDERS;
use crate::broker::{Up, propose, take};
use crate::link::Links;
use crate::net::{Answer as PeerAnswer, unreachable};
use futures_util::future::{BoxFuture, join_all};
use logd::cluster::{
    Answer, BUILD, BrokerInfo, ClusterState, Command, Failover, FailoverHost, Metadata, TopicId,
    TwoReplicaFailoverTask, View, monitor_controller, partition_step, replica_statuses,
};
use logd::partition::{Partition, PartitionSpec, Registry};
use logd::peers::{FailureDetector, PeerState, PeerStates};
use logd::raft::{DiskId, Group, ProposeError};
use logd_base::watch;
use logd_proto::rpc::peer::envelope::Body;
use logd_proto::rpc::v1 as rpc;
use logd_storage::{Disk, LogKey};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The disks that hold every partition. The third is a witness. A broker's node ID equals its disk.
pub const DATA_DISKS: [DiskId; 2] = [FOUNDERS[0], FOUNDERS[1]];

/// Waiters poll, because the watchers of one channel wake in an order that no seed decides.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// As in `cluster::reassignment::moves`.
const STEP_TIMEOUT: Duration = Duration::from_secs(8);

/// Who decides failovers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Controller {
    Replicated,
    /// A planted bug: each broker decides on its own copy of the metadata, so both replicas' requests are granted.
    GrantsBoth,
}

pub struct SimFailoverHost {
    links: Links,
    registry: Arc<Registry>,
    group: Arc<Group<Metadata>>,
    view: View,
    leader_changes: watch::Sender<()>,
    /// The copy of the metadata under [`Controller::GrantsBoth`].
    private_view: Option<watch::Sender<Arc<ClusterState>>>,
}

impl SimFailoverHost {
    /// Returns the answer, and an index at which it is applied.
    async fn propose_here(&self, command: &Command) -> Option<(Answer, u64)> {
        let answer = propose(&self.group, command).await.ok()?;
        Some((answer, self.view.borrow().applied))
    }

    async fn forward(&self, leader: DiskId, command: &Command) -> Option<(Answer, u64)> {
        let request = Body::Gossip(rpc::Gossip {
            message: serde_json::to_vec(command).expect("JSON").into(),
        });
        match self.call(leader, request, PROPOSAL_TIMEOUT).await.ok()? {
            Body::Gossip(response) => serde_json::from_slice(&response.message).expect("JSON"),
            _ => None,
        }
    }

    /// Returns once the command is applied on this broker.
    async fn commit(&self, command: &Command) -> Option<Answer> {
        let committed = async {
            let (answer, index) = match self.group.role().leader? {
                leader if leader == self.disk() => self.propose_here(command).await?,
                leader => self.forward(leader, command).await?,
            };
            while self.view.borrow().applied < index {
                sleep(POLL_INTERVAL).await;
            }
            Some(answer)
        };
        timeout(PROPOSAL_TIMEOUT, committed).await.ok()?
    }

    async fn commit_eventually(&self, command: Command) {
        loop {
            match self.commit(&command).await {
                Some(Answer::Refused(why)) => panic!("{command:?} was refused: {why:?}"),
                Some(_) => return,
                None => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn register(&self) {
        let disk = self.disk();
        let info = BrokerInfo {
            id: disk as i32,
            replica: disk,
            start: self.start(),
            rack: None,
            listeners: BTreeMap::new(),
            rpc: format!("broker-{disk}:1"),
            features: BUILD,
        };
        let command = match DATA_DISKS.contains(&disk) {
            true => Command::RegisterBroker(info),
            false => Command::RegisterWitness(info),
        };
        self.commit_eventually(command).await;
    }

    async fn create_topics(&self, specs: &[PartitionSpec]) {
        for topic in specs.chunk_by(|a, b| a.topic_id == b.topic_id) {
            let id = topic[0].topic_id;
            if self.view.borrow().topics.contains_key(&id) {
                continue;
            }
            let [a, b] = DATA_DISKS;
            let replicas = [[a, b], [b, a]].into_iter().cycle().take(topic.len());
            let record = serde_json::json!({
                "id": TopicId(id),
                "name": TopicId(id).to_string(),
                "partitions": replicas.collect::<Vec<_>>(),
                "disks": BTreeMap::from([(a, a), (b, b)]),
                "overrides": { "logd.single.copy.enable": "true" },
            });
            let record = serde_json::from_value(record).expect("a topic");
            self.commit_eventually(Command::CreateTopic(record)).await;
        }
    }

    /// Completes a replica's spec from the metadata, as the reconciler does.
    fn assign(&self, spec: PartitionSpec) -> (PartitionSpec, Option<Failover>) {
        let (state, changes) = (self.view.borrow(), self.leader_changes.clone());
        let topic = &state.topics[&spec.topic_id];
        let failover = state.failovers.get(&spec.topic_id, spec.index);
        let spec = PartitionSpec {
            initial_voters: topic.founders(&state, spec.index),
            bootstraps: topic.founder(&state, spec.index) == Some(self.disk()),
            on_role: Arc::new(move |_| changes.send_replace(())),
            ..spec
        };
        (spec, failover)
    }

    async fn promote_learners(&self) {
        loop {
            let peer_states = self.links.detector.states();
            let is_alive = |disk| peer_states.get(&disk).is_some_and(PeerState::is_alive);
            let mut steps = Vec::new();
            for partition in self.registry.all() {
                let step = partition_step(
                    &partition.raft().members(),
                    &DATA_DISKS,
                    self.disk(),
                    is_alive,
                );
                if let Some(step) = step.filter(|_| partition.leadership().serving) {
                    steps.push(timeout(STEP_TIMEOUT, take(partition, step)));
                }
            }
            join_all(steps).await;
            sleep(RETRY_INTERVAL).await;
        }
    }
}

impl FailoverHost for SimFailoverHost {
    fn disk(&self) -> DiskId {
        self.links.disk
    }

    fn start(&self) -> u64 {
        self.links.start
    }

    fn metadata(&self) -> View {
        let private = self.private_view.as_ref();
        private.map_or_else(|| self.view.clone(), watch::Sender::subscribe)
    }

    fn metadata_group(&self) -> &Group<Metadata> {
        &self.group
    }

    fn detector(&self) -> &FailureDetector {
        &self.links.detector
    }

    fn peer_states(&self) -> watch::Receiver<PeerStates> {
        logd::cluster::ElectionHost::peer_states(&self.links)
    }

    fn leader_changes(&self) -> watch::Receiver<()> {
        self.leader_changes.subscribe()
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Answer, ProposeError>> {
        Box::pin(async move {
            let Some(private) = &self.private_view else {
                return self.commit(&command).await.ok_or(ProposeError::Unknown);
            };
            private.send_modify(|state| drop(Arc::make_mut(state).apply(command)));
            Ok(Answer::Done)
        })
    }

    fn call(&self, peer: DiskId, request: Body, timeout: Duration) -> BoxFuture<'_, PeerAnswer> {
        Box::pin(async move {
            match self.links.call_body(peer, request, timeout).await? {
                Body::Done(_) => Err(unreachable(peer)),
                response => Ok(response),
            }
        })
    }

    /// Promotion is never delayed here, so that more failovers fit into a run.
    fn on_failover(&self, _: DiskId) {}
}

/// Answers a status request or a forwarded proposal. `Done` means that the broker has not started yet.
pub async fn respond(host: Option<Arc<SimFailoverHost>>, request: Body) -> Body {
    match (host, request) {
        (Some(host), Body::ReplicaStatusRequest(request)) => {
            Body::ReplicaStatusResponse(replica_statuses(&*host, &host.registry, &request))
        }
        (Some(host), Body::Gossip(request)) => {
            let command = serde_json::from_slice(&request.message).expect("a command");
            let response = host.propose_here(&command).await;
            let message = serde_json::to_vec(&response).expect("JSON").into();
            Body::Gossip(rpc::Gossip { message })
        }
        _ => Body::Done(Default::default()),
    }
}

/// Starts the broker's part in failovers, and runs until the broker ends.
pub fn run(
    up: &Up,
    controller: Controller,
    specs: Vec<PartitionSpec>,
) -> impl Future<Output = ()> + Send + use<> {
    let (links, registry) = (up.links.clone(), up.registry.clone());
    let (groups, disk) = (up.groups.clone(), up.disk.clone());
    async move {
        let (group, view) = loop {
            if let Some(opened) = groups.lock().metadata.clone() {
                break opened;
            }
            sleep(POLL_INTERVAL).await;
        };
        let host = Arc::new(SimFailoverHost {
            links,
            registry: registry.clone(),
            group,
            view,
            leader_changes: watch::Sender::default(),
            private_view: (controller == Controller::GrantsBoth).then(watch::Sender::default),
        });
        groups.lock().failover_host = Some(host.clone());
        host.register().await;
        if DATA_DISKS.contains(&host.disk()) {
            host.create_topics(&specs).await;
            for spec in specs {
                let (spec, failover) = host.assign(spec);
                tokio::spawn(open(disk.clone(), registry.clone(), spec, failover));
            }
        }
        if let Some(private) = &host.private_view {
            private.send_replace(host.view.borrow().clone());
        }
        tokio::spawn(TwoReplicaFailoverTask::new(host.clone(), registry).run());
        tokio::spawn(monitor_controller(host.clone()));
        host.promote_learners().await;
    }
}

/// Opens a replica that cannot fail over.
pub fn open_replica(up: &Up, spec: PartitionSpec) -> impl Future<Output = ()> + Send + use<> {
    open(up.disk.clone(), up.registry.clone(), spec, None)
}

async fn open(
    disk: Disk,
    registry: Arc<Registry>,
    mut spec: PartitionSpec,
    failover: Option<Failover>,
) {
    let key = LogKey {
        topic: spec.topic_id.to_bytes(),
        partition: spec.index.unsigned_abs(),
    };
    // Opening fails only when the disk does, which restarts the broker.
    let Ok(log) = disk.open_log(key, spec.config.log_options()) else {
        return;
    };
    if let Some(failover) = failover {
        failover.restrict(&mut spec, &log);
    }
    if let Ok(opened) = Partition::open(spec, disk, log).await {
        registry.insert(opened);
    }
}
