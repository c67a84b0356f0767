//! The lifecycle of the schema registry.
//!
//! The port opens only if `schema_registry.listen` is set. The coordinator is registered on every broker, because any of
//! them may lead `_schemas`.

use crate::adoption::{PEER_ROUTE, TopicAdopter};
use crate::api::{self, LISTENER, Query, RegistryApi, RequestContext, Route};
use crate::client::CoordinatorClient;
use crate::messages::Request;
use crate::server::RegistrySite;
use crate::shard::{RegistryFactory, SPEC};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use logd_base::access::Principal;
use logd_base::tasks::TaskSupervisor;
use logd_coordinator::RegistrationError;
use logd_network::http::{HttpListener, HttpServer};
use logd_service::{
    BindContext, BoundListener, BrokerContext, OptionalService, ServiceError, StartContext,
};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub struct RegistryService {
    listener: Option<HttpListener>,
    api: Option<Arc<RegistryApi>>,
    url: Option<String>,
    server: Option<HttpServer>,
}

impl RegistryService {
    /// `None` unless this broker has the port.
    pub fn local(&self) -> Option<LocalRegistry> {
        Some(LocalRegistry {
            api: self.api.clone()?,
            url: self.url.clone()?,
        })
    }
}

/// The registry's API for other services of this process, which authenticate their users themselves.
#[derive(Clone)]
pub struct LocalRegistry {
    api: Arc<RegistryApi>,
    url: String,
}

impl LocalRegistry {
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Whether a subject has a version that is not deleted. This is not authorized.
    pub async fn has_subject(&self, subject: &str) -> Result<bool, String> {
        self.api
            .has_subject(subject)
            .await
            .map_err(|error| error.message)
    }

    /// A GET, or with a body a POST. Returns the HTTP status and the body. The request is authorized for `principal`.
    pub fn request(
        &self,
        principal: Principal,
        peer: SocketAddr,
        path_and_query: &str,
        body: Option<Bytes>,
    ) -> BoxFuture<'static, (u16, Bytes)> {
        let (path, query) = path_and_query
            .split_once('?')
            .unwrap_or((path_and_query, ""));
        let (api, route, query) = (
            self.api.clone(),
            Route::parse(if body.is_some() { "POST" } else { "GET" }, path),
            Query(query.to_owned()),
        );
        Box::pin(async move {
            api::to_response(match route {
                Ok(route) => {
                    let context = RequestContext {
                        api,
                        principal,
                        peer,
                        operation: route.operation(),
                        query,
                    };
                    api::handle(context, route, body.unwrap_or_default()).await
                }
                Err(error) => Err(error),
            })
        })
    }
}

#[async_trait::async_trait]
impl OptionalService for RegistryService {
    fn binds_before_kafka(&self) -> bool {
        false
    }

    async fn bind(&mut self, context: &mut BindContext<'_>) -> Result<(), ServiceError> {
        let config = &context.config.schema_registry;
        let Some(wanted) = &config.listener else {
            return Ok(());
        };
        let listener = HttpListener::bind(wanted.addr).await;
        let listener = listener.map_err(|source| ServiceError::Port {
            port: LISTENER,
            address: wanted.addr,
            source,
        })?;
        let address = listener.address();
        let advertised = match config.advertise.clone() {
            Some((host, 0)) => (host, address.port()),
            Some(configured) => configured,
            None => (
                context.advertised_host(wanted.terms.tls, address.ip()),
                address.port(),
            ),
        };
        context.bound.schema_registry = Some(BoundListener {
            name: wanted.name.clone(),
            address,
            advertised,
            terms: wanted.terms.clone(),
        });
        self.listener = Some(listener);
        Ok(())
    }

    fn register(
        &mut self,
        broker: &BrokerContext<'_>,
        tasks: &mut TaskSupervisor,
    ) -> Result<(), RegistrationError> {
        let metadata = broker.cluster.watch();
        let factory = move |_| RegistryFactory(metadata.clone());
        let service = broker
            .coordinators
            .register_routed::<Request, _>(SPEC, factory)?;
        let client = CoordinatorClient {
            cluster: broker.cluster.clone(),
            service,
        };
        let adopter = Arc::new(TopicAdopter::new(client.clone()));
        let route = logd_coordinator::Route::Service(PEER_ROUTE.to_owned());
        broker
            .coordinators
            .add_peer_handler(route, &adopter, TopicAdopter::serve_peer)?;
        tasks.spawn("schema-adoption", &client, start_adopted_shard);
        self.api = Some(Arc::new(RegistryApi::new(
            client,
            adopter,
            broker.authorizer.clone(),
        )));
        Ok(())
    }

    fn start(
        &mut self,
        context: &mut StartContext<'_>,
        _: &[Box<dyn OptionalService>],
    ) -> Result<(), ServiceError> {
        let settings = context.listener_settings(|config| config.schema_registry.listener.as_ref());
        let (Some(listener), Some(settings), Some(api)) =
            (self.listener.take(), settings, self.api.clone())
        else {
            return Ok(());
        };
        let (certificates, connections) = (
            context.certificates.cloned(),
            context.server.limits().clone(),
        );
        let site = RegistrySite::new(
            api,
            settings,
            context.broker.settings.clone(),
            certificates,
            connections,
        );
        self.url = context.bound.schema_registry_url();
        let listener = listener.suspended_by(context.broker.cluster.freshness.watch_stale());
        self.server = Some(listener.serve(Arc::new(site)));
        Ok(())
    }

    async fn shutdown(&mut self, timeout: Duration) {
        if let Some(server) = self.server.take() {
            server.drain(timeout).await;
        }
    }
}

/// The runtime starts a shard when a replica opens, but the replica of an adopted topic is open already.
async fn start_adopted_shard(client: CoordinatorClient) {
    let mut metadata = client.cluster.watch();
    loop {
        client.service.start_workers();
        if metadata.changed().await.is_err() {
            return;
        }
    }
}
