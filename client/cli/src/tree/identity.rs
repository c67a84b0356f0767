//! The `digest` identity with which `logctl tree copy` keeps access to a node until its children are copied.
//!
//! It is random, and kept in a private file, because a repeated copy must open the nodes that a failed one has left.

use std::env;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use logctl_common::context::Context;
use logctl_common::failure::Failure;
use logd_client_core::coordination::SessionBuilder;

use crate::{ca, zookeeper};

/// Adds the identity to a session. One that has a `--digest-file` needs it only if an earlier copy has used it.
pub fn add(
    context: &Context,
    session: SessionBuilder,
    has_digest: bool,
) -> Result<SessionBuilder, Failure> {
    let file = directory().join("tree-copy.digest");
    // A tree without protected parents can be copied without any identity.
    if !has_digest
        && !file.exists()
        && let Err(Failure::Reported { message, .. }) = create(&file)
    {
        context.out.note(&format!(
            "protected nodes need --digest-file or a writable XDG_STATE_HOME: {message}"
        ));
    }
    zookeeper::with_digest(session, file.exists().then_some(&*file))
}

fn create(file: &Path) -> Result<(), Failure> {
    let created = fs::create_dir_all(directory());
    created.map_err(|error| Failure::io(&directory().display().to_string(), &error))?;
    let mut secret = [0; 24];
    let read = File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut secret));
    read.map_err(|error| Failure::io("/dev/urandom", &error))?;
    let line = format!("logctl-copy:{}\n", BASE64_STANDARD.encode(secret));
    ca::write_key(file, &line, false)
}

fn directory() -> PathBuf {
    let state = env::var_os("XDG_STATE_HOME").filter(|directory| !directory.is_empty());
    let usual = || PathBuf::from(env::var_os("HOME").unwrap_or_default()).join(".local/state");
    state.map_or_else(usual, PathBuf::from).join("logctl")
}
