//! Compiles `proto/proto/*.proto` into `proto/src/rpc/generated/`, or into the directory given as the argument.
//!
//! Run `cargo run -p logd-proto-codegen --features compiler` after changing a `.proto` file.

use std::path;

const FILES: [&str; 6] = [
    "proto/admin.proto",
    "proto/backup.proto",
    "proto/broker.proto",
    "proto/mirror.proto",
    "proto/s3.proto",
    "proto/tunnel.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let out_dir = std::env::args_os().nth(1).map(path::absolute).transpose()?;
    let out_dir = out_dir.unwrap_or_else(|| "src/rpc/generated".into());
    std::env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))?;
    std::fs::create_dir_all(&out_dir)?;
    tonic_prost_build::configure()
        .out_dir(out_dir)
        // Record batches and snapshots are passed on without being copied.
        .bytes(".")
        .type_attribute(".logd.rpc.v1.Envelope.body", "#[non_exhaustive]")
        .compile_fds(protox::compile(FILES, ["proto"])?)?;
    Ok(())
}
