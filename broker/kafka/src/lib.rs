//! The Kafka protocol: [`server`] runs the connections, and [`api`] handles their requests. Internal to `logd`.

pub mod api;
pub mod server;
