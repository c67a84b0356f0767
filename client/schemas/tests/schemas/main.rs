//! Conversions in both directions, their limits, and the registry client. `.ci/schemas` compares with Confluent's
//! serializers.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test's support code fails by panicking"
)]

mod stub_registry;
mod support;

mod avro;
mod compatibility;
mod fuzz;
mod identity;
mod json_schema;
mod json_soundness;
mod limits;
mod parsing_limits;
mod protobuf;
mod registry;
