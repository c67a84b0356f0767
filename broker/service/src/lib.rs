//! The interface between a broker and its optional services. Internal to `logd`.
//!
//! A service is one crate that implements [`OptionalService`], and one entry in `logd`'s `node/services.rs`.

mod bound;
mod health;
mod lifecycle;
mod operator;

pub use bound::{Bound, BoundListener, certified_host};
pub use health::{HealthSource, HealthSources, ServiceHealth};
pub use lifecycle::{
    BindContext, BrokerContext, ClientFactory, OptionalService, ServiceError, StartContext,
    find_service,
};
pub use operator::{OperatorApi, OperatorAuthorizer, OperatorPermission};

/// The broker's wall clock, in milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}
