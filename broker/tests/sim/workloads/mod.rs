//! The clients and the operator of a simulated cluster.

pub mod group_members;
pub mod keyed;
pub mod limits;
pub mod operator;
pub mod producer;
pub mod rack_consumers;
pub mod reader;
pub mod service_client;
pub mod settings;
pub mod steady_producer;
