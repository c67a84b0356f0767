//! One process of a broker: the real start and tasks, on a runtime whose time the world moves.
//!
//! Dropping it is a crash: its tasks end between two polls.

use super::net::{Answer, Message, NetError, OnAnswer, Outbox, OutgoingMessage};
use super::requests::{AppendOrder, Request, Response, serve};
use super::services::{Catalog, Services};
use futures_util::FutureExt;
use logd::cluster::SyncLatencies;
use logd::config::start::Config;
use logd::node::{
    BrokerEnvironment, JoiningBroker, Member, OperatorService, Vitals, follow_early,
    open_operator_service, open_partitions, spawn_storage_tasks,
};
use logd::peers::BrokerService;
use logd::tasks::TaskSupervisor;
use logd_proto::rpc::admin::{Search, admin_server::AdminServer};
use logd_proto::rpc::peer::broker_server::BrokerServer;
use logd_storage::{CapturedState, Disk, LogKey, StateSource};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, watch};
use tonic::service::Routes;

pub enum Inbound {
    Call {
        call: u64,
        from: usize,
        message: Message,
    },
    Answer(OnAnswer, Result<Answer, NetError>),
    Request {
        op: u64,
        key: Option<LogKey>,
        connection: AppendOrder,
        request: Request,
    },
}

pub struct Process {
    pub runtime: Runtime,
    pub disk: Disk,
    pub syncs: Arc<SyncLatencies>,
    pub state: Arc<ProcessState>,
    /// Why the process exits, once it does.
    pub exit: Arc<OnceLock<String>>,
}

/// What a process shares with its tasks.
pub struct ProcessState {
    pub pid: u64,
    pub rpc: BrokerService,
    /// The gRPC methods that peers call. They run without the request pool, which has threads.
    pub routes: Routes,
    pub operator: OperatorService,
    pub discovery: watch::Sender<Search>,
    pub sigterm: Notify,
    /// How long a stop waits for clients to disconnect, while the replicas still run.
    pub drain_ms: AtomicU64,
    outbox: Outbox,
    member: OnceLock<Arc<Member>>,
    /// Set last in the start.
    services: OnceLock<Option<Arc<Services>>>,
    is_closing: AtomicBool,
}

impl Process {
    pub fn start(
        pid: u64,
        config: Config,
        environment: BrokerEnvironment,
        catalog: Option<Arc<Catalog>>,
        outbox: Outbox,
    ) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        let (disk, syncs) = (environment.disk.clone(), environment.syncs.clone());
        let joining = runtime.block_on(async { JoiningBroker::new(config, environment) });
        let operator = OperatorService::default();
        let state = Arc::new(ProcessState {
            pid,
            routes: Routes::new(BrokerServer::new(BrokerService::new(
                joining.server.clone(),
            )))
            .add_service(AdminServer::new(operator.clone())),
            operator,
            rpc: BrokerService::new(joining.server.clone()),
            discovery: watch::Sender::default(),
            sigterm: Notify::new(),
            drain_ms: AtomicU64::new(0),
            outbox,
            member: OnceLock::new(),
            services: OnceLock::new(),
            is_closing: AtomicBool::new(false),
        });
        let exit = Arc::new(OnceLock::new());
        let (on_fatal, on_return) = (exit.clone(), exit.clone());
        disk.on_fatal(Box::new(move |why| drop(on_fatal.set(why.to_owned()))));
        runtime.spawn(
            Box::pin(state.clone().run(joining, catalog)).map(move |result| {
                on_return.set(result.map_or_else(|error| error.to_string(), |()| "stopped".into()))
            }),
        );
        Self {
            runtime,
            disk,
            syncs,
            state,
            exit,
        }
    }

    /// Must be called within the runtime.
    pub fn receive(&self, inbound: Inbound) {
        let state = self.state.clone();
        let mut output = match inbound {
            Inbound::Answer(on_answer, answer) => return on_answer(answer),
            Inbound::Call {
                call,
                message: Message::Unary(_, handler),
                ..
            } => handler(state)
                .map(move |answer| OutgoingMessage::Answer { call, answer })
                .boxed(),
            Inbound::Call {
                call,
                message: Message::Stream(stream, body),
                ..
            } => {
                let response = stream.lock().receiver.handle(body);
                Box::pin(async move {
                    OutgoingMessage::Answer {
                        call,
                        answer: Answer::Stream(response.await),
                    }
                })
            }
            Inbound::Request {
                op,
                key,
                connection,
                request,
            } => Box::pin(async move {
                let response = match (request, state.services.get(), state.member().zip(key)) {
                    (Request::Service(call), Some(Some(services)), _) => {
                        Response::Service((call.run)(services.clone()).await)
                    }
                    (request, _, Some((member, key))) => {
                        serve(member, key, connection, request).await
                    }
                    _ => Response::Down,
                };
                OutgoingMessage::Response { op, response }
            }),
        };
        let outbox = self.state.outbox.clone();
        match (&mut output).now_or_never() {
            Some(outgoing) => outbox.put(outgoing),
            None => drop(tokio::spawn(async move { outbox.put(output.await) })),
        }
    }
}

impl ProcessState {
    pub fn member(&self) -> Option<&Arc<Member>> {
        self.member
            .get()
            .filter(|_| !self.is_closing.load(Ordering::Relaxed))
    }

    pub fn is_ready(&self) -> bool {
        self.member().is_some() && self.services.get().is_some()
    }

    /// The steps of `Node::start` and `Node::stop` that need no socket.
    async fn run(
        self: Arc<Self>,
        joining: JoiningBroker,
        catalog: Option<Arc<Catalog>>,
    ) -> anyhow::Result<()> {
        let (member, publisher) = Box::pin(joining.join(&self.discovery)).await?;
        let (member, mut tasks) = (
            self.member.get_or_init(|| Arc::new(member)),
            TaskSupervisor::default(),
        );
        let (following, tls) = (member.clone(), watch::Sender::new(member.config.rpc.tls));
        tasks.spawn_critical("dynamic-config", async move {
            match follow_early(&following, &publisher, &tls).await {}
        });
        let vitals = Vitals(Arc::new(Default::default));
        open_operator_service(&self.operator, member, vitals);
        open_partitions(member, &mut tasks).await;
        self.operator.set_serving_clients();
        spawn_storage_tasks(member, &mut tasks);
        self.services
            .get_or_init(|| catalog.map(|catalog| Services::start(catalog, member)));
        let cluster = &member.cluster;
        tokio::select! {
            biased;
            () = self.sigterm.notified() => {}
            () = cluster.lifecycle.removed() => {}
        }
        cluster.leadership.announce_shutdown();
        cluster
            .leadership
            .transfer_all(member.config.node.shutdown_timeout / 3)
            .await;
        if let drain_ms @ 1.. = self.drain_ms.load(Ordering::Relaxed) {
            tokio::time::sleep(std::time::Duration::from_millis(drain_ms)).await;
        }
        self.is_closing.store(true, Ordering::Relaxed);
        tasks.shutdown().await;
        cluster.close().await;
        Ok(member.disk.clone().close()?)
    }
}

/// Breaks the reference cycles that a real process leaves to the kernel.
impl Drop for Process {
    fn drop(&mut self) {
        let _runtime = self.runtime.enter();
        for log in self
            .disk
            .logs()
            .into_iter()
            .filter_map(|key| self.disk.log(key))
        {
            log.set_state_source(Arc::new(NoState));
        }
        if let Some(member) = self.state.member.get() {
            for replica in member.registry.all() {
                member.registry.remove(&replica.topic_id(), replica.index());
            }
        }
    }
}

struct NoState;

impl StateSource for NoState {
    fn capture(&self) -> Option<CapturedState> {
        None
    }
}
