//! Compiles `proto/proto/*.proto` into `proto/src/rpc/generated/`, or into the directory given as the argument.
//!
//! Run `cargo run -p logd-proto-codegen --features compiler` after changing a `.proto` file.

use std::collections::BTreeSet;
use std::path::{self, Path};

type Error = Box<dyn std::error::Error>;

/// Fields from this number on were added to released messages, and are generated only in `rpc::internal`.
const FIRST_INTERNAL_FIELD: i32 = 100;

/// The types of such fields. They come last in their files, as the fields do in their messages: comments are found by position.
const INTERNAL_TYPES: [&str; 12] = [
    "BrokerCertificates",
    "Certificate",
    "CertificateSet",
    "ClientCertificate",
    "ClosedPort",
    "ErrorKind",
    "FindingCause",
    "FindingKind",
    "RevocationList",
    "SecurityEnforcement",
    "StatusError",
    "UnreportedBroker",
];

fn main() -> Result<(), Error> {
    let out_dir = std::env::args_os().nth(1).map(path::absolute).transpose()?;
    let out_dir = out_dir.unwrap_or_else(|| "src/rpc/generated".into());
    std::env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))?;
    std::fs::create_dir_all(out_dir.join("peer"))?;
    generate_released_types(&out_dir)?;
    generate_admin_services(&out_dir)?;
    std::fs::create_dir_all(out_dir.join("internal"))?;
    for service in ["admin", "backup", "mirror"] {
        generate_internal_service(&out_dir.join("internal"), service)?;
    }
    generate_peer_envelope(&out_dir.join("peer"))
}

fn generate_released_types(out_dir: &Path) -> Result<(), Error> {
    /// The last field of `Envelope` in release 7423c59. `rpc::v1` stops there, because its enums are exhaustive.
    const LAST_RELEASED_BODY: i32 = 18;

    let mut descriptors = protox::compile(["proto/broker.proto", "proto/tunnel.proto"], ["proto"])?;
    let messages = descriptors
        .file
        .iter_mut()
        .flat_map(|file| &mut file.message_type);
    for envelope in messages.filter(|message| message.name() == "Envelope") {
        envelope
            .field
            .retain(|field| field.number() <= LAST_RELEASED_BODY);
    }
    // Record bytes and snapshots are passed on, not copied.
    let config = tonic_prost_build::configure().out_dir(out_dir).bytes(".");
    Ok(config.compile_fds(descriptors)?)
}

/// The server traits get default methods, so that a new call breaks no implementation. Services with streams cannot
/// have them: tonic would drop their associated types.
fn generate_admin_services(out_dir: &Path) -> Result<(), Error> {
    let files = [
        "proto/admin.proto",
        "proto/backup.proto",
        "proto/mirror.proto",
        "proto/s3.proto",
    ];
    let mut descriptors = protox::compile(files, ["proto"])?;
    for file in &mut descriptors.file {
        file.enum_type
            .retain(|values| !INTERNAL_TYPES.contains(&values.name()));
        file.message_type
            .retain(|message| !INTERNAL_TYPES.contains(&message.name()));
        for message in &mut file.message_type {
            message
                .field
                .retain(|field| field.number() < FIRST_INTERNAL_FIELD);
        }
    }
    let config = tonic_prost_build::configure().out_dir(out_dir).bytes(".");
    Ok(config
        .generate_default_stubs(true)
        .compile_fds(descriptors)?)
}

/// Generates a service again, with the messages that contain internal fields. All other types are the released ones.
fn generate_internal_service(out_dir: &Path, service: &str) -> Result<(), Error> {
    let descriptors = protox::compile([format!("proto/{service}.proto")], ["proto"])?;
    let file = descriptors.file.last().ok_or("no file was compiled")?;
    let full_name = |name: &str| format!(".{}.{name}", file.package());
    let mut internal = BTreeSet::from(INTERNAL_TYPES.map(full_name));
    while let Some(message) = file.message_type.iter().find(|message| {
        !internal.contains(&full_name(message.name()))
            && message.field.iter().any(|field| {
                field.number() >= FIRST_INTERNAL_FIELD || internal.contains(field.type_name())
            })
    }) {
        internal.insert(full_name(message.name()));
    }
    let mut config = tonic_prost_build::configure().out_dir(out_dir).bytes(".");
    let messages = file.message_type.iter().map(|message| message.name());
    for name in messages.chain(file.enum_type.iter().map(|values| values.name())) {
        if !internal.contains(&full_name(name)) {
            config = config.extern_path(full_name(name), format!("crate::rpc::{service}::{name}"));
        }
    }
    Ok(config.compile_fds(descriptors)?)
}

/// Generates the complete `Envelope` and the service that carries it. All other messages are those of `rpc::v1`.
fn generate_peer_envelope(out_dir: &Path) -> Result<(), Error> {
    let descriptors = protox::compile(["proto/broker.proto"], ["proto"])?;
    let mut config = tonic_prost_build::configure()
        .out_dir(out_dir)
        .type_attribute(".logd.rpc.v1.Envelope.body", "#[non_exhaustive]");
    for file in &descriptors.file {
        let messages = file.message_type.iter().map(|message| message.name());
        let enums = file.enum_type.iter().map(|values| values.name());
        for name in messages.chain(enums).filter(|name| *name != "Envelope") {
            config = config.extern_path(
                format!(".logd.rpc.v1.{name}"),
                format!("crate::rpc::v1::{name}"),
            );
        }
    }
    Ok(config.compile_fds(descriptors)?)
}
