//! The registry of a broker's services and of their handlers for peer messages.

use crate::error::RegistrationError;
use crate::host::Host;
use crate::routing::{PeerCodec, Route, RoutedRequest};
use crate::service::Service;
use crate::shard::{MessageOf, Shard, ShardFactory};
use crate::spec::ServiceSpec;
use futures_util::future::BoxFuture;
use logd_proto::rpc::peer::envelope::Body;
use logd_replication::partition::Clock;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

/// Returns `None` once its service is gone.
type PeerHandler = Box<dyn Fn(&Body) -> Option<BoxFuture<'static, Body>> + Send + Sync>;

pub struct Runtime {
    host: Arc<dyn Host>,
    clock: Clock,
    services: RwLock<HashMap<&'static str, ServiceSpec>>,
    handlers: RwLock<HashMap<Route, PeerHandler>>,
}

impl std::fmt::Debug for Runtime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.services.read().keys()).finish()
    }
}

impl Runtime {
    /// `clock` gives records their timestamps.
    pub fn new(host: Arc<dyn Host>, clock: Clock) -> Self {
        Self {
            host,
            clock,
            services: RwLock::default(),
            handlers: RwLock::default(),
        }
    }

    /// Starts a service whose clients connect to the coordinator themselves. `factory` is called
    /// with the partition of each local replica. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If another service has the same topic.
    pub fn register<F: ShardFactory>(
        &self,
        spec: ServiceSpec,
        factory: impl Fn(i32) -> F + Send + Sync + 'static,
    ) -> Result<Arc<Service<MessageOf<F>>>, RegistrationError> {
        self.reserve_topic(spec)?;
        Ok(Service::start(
            spec,
            self.host.clone(),
            self.clock.clone(),
            factory,
        ))
    }

    /// Registers an internal topic that has no shards, so that its `client_access` applies.
    ///
    /// # Errors
    /// If another service has the same topic.
    pub fn reserve_topic(&self, spec: ServiceSpec) -> Result<(), RegistrationError> {
        match self.services.write().entry(spec.topic) {
            Entry::Occupied(_) => Err(RegistrationError(format!("the topic {}", spec.topic))),
            Entry::Vacant(entry) => {
                entry.insert(spec);
                Ok(())
            }
        }
    }

    pub fn host(&self) -> &Arc<dyn Host> {
        &self.host
    }

    /// As [`Runtime::register`], and serves the requests `R` that other brokers send with
    /// [`Service::call`].
    ///
    /// # Errors
    /// If another service has the same topic or peer message.
    pub fn register_routed<R, F>(
        &self,
        spec: ServiceSpec,
        factory: impl Fn(i32) -> F + Send + Sync + 'static,
    ) -> Result<Arc<Service<R::Message>>, RegistrationError>
    where
        R: RoutedRequest,
        F: ShardFactory<Shard: Shard<Message = R::Message>>,
    {
        let service = self.register(spec, factory)?;
        self.add_peer_handler(R::Codec::route(spec.topic), &service, |service, body| {
            Box::pin(async move { service.serve_peer::<R>(body).await })
        })?;
        Ok(service)
    }

    /// Passes the peer messages of a route to `handler`, for as long as `owner` lives.
    ///
    /// # Errors
    /// If the route has a handler.
    pub fn add_peer_handler<T: Send + Sync + 'static>(
        &self,
        route: Route,
        owner: &Arc<T>,
        handler: fn(Arc<T>, Body) -> BoxFuture<'static, Body>,
    ) -> Result<(), RegistrationError> {
        let owner = Arc::downgrade(owner);
        match self.handlers.write().entry(route) {
            Entry::Occupied(entry) => {
                Err(RegistrationError(format!("the route {:?}", entry.key())))
            }
            Entry::Vacant(entry) => {
                entry.insert(Box::new(move |body| {
                    Some(handler(owner.upgrade()?, body.clone()))
                }));
                Ok(())
            }
        }
    }

    /// The response to a peer's message; `None` if no service handles it.
    pub fn handle_peer(&self, request: &Body) -> Option<BoxFuture<'static, Body>> {
        self.handlers.read().get(&Route::of(request))?(request)
    }

    /// The service that stores its state in `topic`.
    pub fn spec_of(&self, topic: &str) -> Option<ServiceSpec> {
        self.services.read().get(topic).copied()
    }
}
