//! This broker's schema registry, as one viewer may use it.

use futures_util::future::BoxFuture;
use http::StatusCode;
use logd_base::access::Principal;
use logd_registry::LocalRegistry;
use logd_schemas::{Error, RegistryResponse, RegistrySource};
use std::net::SocketAddr;

pub(super) struct ViewerRegistry {
    pub registry: LocalRegistry,
    pub principal: Principal,
    pub address: SocketAddr,
}

impl RegistrySource for ViewerRegistry {
    fn url(&self) -> &str {
        self.registry.url()
    }

    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<RegistryResponse, Error>> {
        Box::pin(async move {
            let (status, body) = self
                .registry
                .get(self.principal.clone(), self.address, path)
                .await;
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            RegistryResponse {
                status,
                body: body.into(),
            }
            .check_available(self.url())
        })
    }
}
