//! Kafka clients for the broker's own services, such as the console.
//!
//! Their connections end in the normal connection handler, already authenticated, so ACLs, quotas and the audit log apply.
//! They use no listener: a connection to this broker stays in the process, and one to another broker goes through a tunnel
//! on the rpc port.

mod caller;
mod relay;

pub use caller::InternalCaller;

use crate::cluster::Cluster;
use crate::peers::{Peers, TunnelAcceptor, TunnelDialer};
use crate::raft::DiskId;
use futures_util::FutureExt;
use logd_client_core::{Client, ClientBuilder, Dialer};
use logd_kafka::api::{internal_address, internal_listener, node_at_internal_address};
use logd_kafka::server::InternalListener;
use logd_service::ClientFactory;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::runtime::Handle;

/// In each direction of a connection.
const BUFFER_BYTES: usize = 128 << 10;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct InternalClients(Arc<Connector>);

#[derive(Debug)]
struct Connector {
    cluster: Arc<Cluster>,
    listener: Option<InternalListener>,
    peers: Peers,
    tunnels: Mutex<HashMap<DiskId, Arc<TunnelDialer>>>,
    /// The broker's, since a client may run on another.
    runtime: Handle,
}

impl InternalClients {
    pub fn new(cluster: Arc<Cluster>, listener: Option<InternalListener>, peers: Peers) -> Self {
        Self(Arc::new(Connector {
            cluster,
            listener,
            peers,
            tunnels: Mutex::default(),
            runtime: Handle::current(),
        }))
    }

    pub fn client(&self, caller: InternalCaller) -> ClientBuilder {
        let connector = self.0.clone();
        let bootstrap = internal_address(connector.cluster.node_id());
        Client::builder([bootstrap]).dialer(Dialer(Arc::new(move |address: &str| {
            let node = node_at_internal_address(address);
            let connecting = connector.clone().connect(node, caller.clone());
            let task = connector.runtime.spawn(connecting);
            async move { task.await.map_err(io::Error::other)? }.boxed()
        })))
    }

    pub fn factory(&self) -> ClientFactory {
        let clients = self.clone();
        Arc::new(move |service, principal, address| {
            clients.client(InternalCaller::on_behalf_of(service, principal, address))
        })
    }

    /// Serves the internal clients of other brokers.
    pub fn accept_relayed(&self, tunnels: &TunnelAcceptor) {
        let connector = self.0.clone();
        tunnels.set_service_handler(relay::SERVICE, move |sender, receiver| {
            let connector = connector.clone();
            let connect = move |caller| connector.connect_here(caller);
            tokio::spawn(relay::accept(sender, receiver, connect));
        });
    }
}

impl Connector {
    async fn connect(
        self: Arc<Self>,
        node: Option<i32>,
        caller: InternalCaller,
    ) -> io::Result<DuplexStream> {
        let cluster = &self.cluster;
        if node == Some(cluster.node_id()) {
            return self.connect_here(caller);
        }
        let view = cluster.view();
        let broker = node.and_then(|node| view.brokers.get(&node));
        let broker = broker.ok_or_else(|| io::Error::other("there is no such broker"))?;
        let dialer = {
            let mut tunnels = self.tunnels.lock();
            tunnels.retain(|disk, _| view.node_of(*disk).is_some());
            let new = || {
                Arc::new(TunnelDialer::for_service(
                    self.peers.clone(),
                    relay::SERVICE,
                ))
            };
            tunnels.entry(broker.replica).or_insert_with(new).clone()
        };
        let tunnel = dialer.open(broker.replica).await;
        let (sender, receiver) = tunnel.map_err(io::Error::other)?;
        let (client_end, relay_end) = tokio::io::duplex(BUFFER_BYTES);
        tokio::spawn(relay::forward(caller, relay_end, sender, receiver));
        Ok(client_end)
    }

    fn connect_here(&self, caller: InternalCaller) -> io::Result<DuplexStream> {
        let listener = self.listener.as_ref();
        let listener = listener.ok_or_else(|| io::Error::other("the broker serves no clients"))?;
        let (client_end, server_end) = tokio::io::duplex(BUFFER_BYTES);
        let name = internal_listener(&caller.service).into();
        listener.spawn(server_end, name, caller.principal, caller.address);
        Ok(client_end)
    }
}
