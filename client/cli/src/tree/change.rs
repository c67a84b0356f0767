//! `logctl tree set` and `delete`.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use futures_util::{StreamExt, stream};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::count;
use logctl_common::{args, confirm};
use logd_client_core::coordination::{Error, ErrorKind, NewNode, Session};
use serde_json::json;

use super::walk::{self, PIPELINE_DEPTH};
use crate::interrupt::Interruptible;
use crate::zookeeper::if_exists;

#[derive(Debug, Args)]
pub struct SetOptions {
    /// The node's absolute path
    #[arg(value_parser = args::node_path)]
    path: String,
    /// The new data
    #[arg(required_unless_present = "file")]
    data: Option<OsString>,
    /// Read the data from this file, byte for byte; - is stdin
    #[arg(short, long, value_name = "FILE", conflicts_with = "data")]
    file: Option<PathBuf>,
    /// Create missing parent nodes
    #[arg(short, long)]
    parents: bool,
    /// Fail unless the node exists and has this version
    #[arg(long, value_name = "N", conflicts_with_all = ["parents", "if_absent"])]
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    if_version: Option<i32>,
    /// Fail if the node exists
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    pub(super) limit: super::RequestLimit,
}

#[derive(Debug, Args)]
pub struct DeleteOptions {
    /// The node's absolute path
    #[arg(value_parser = args::node_path)]
    path: String,
    /// Also delete all descendants; this is not atomic
    #[arg(short, short_alias = 'R', long)]
    recursive: bool,
    /// Fail unless the node has this version
    #[arg(long, value_name = "N", conflicts_with = "recursive")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    if_version: Option<i32>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

fn read_data(file: &Path, request_bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let (mut data, too_many) = (Vec::new(), (request_bytes_max as u64).saturating_add(1));
    let read = match file == Path::new("-") {
        true => io::stdin().take(too_many).read_to_end(&mut data),
        false => File::open(file).and_then(|file| file.take(too_many).read_to_end(&mut data)),
    };
    let name = file.display().to_string();
    match read.map_err(|error| Failure::io(&name, &error))? > request_bytes_max {
        true => Err(Failure::new(
            Exit::Failed,
            format!("{name}: a node's data must be smaller than {} MiB", request_bytes_max.div_ceil(1 << 20)),
        )
        .hint("for more, raise zookeeper.max_request_bytes on the brokers, and pass --max-request-size")),
        false => Ok(data),
    }
}

/// Creates the missing ancestors of a node, with empty data and an open ACL.
pub async fn create_parents(session: &Session, path: &str) -> Result<(), Error> {
    let mut missing = Vec::new();
    for (end, _) in path.rmatch_indices('/').filter(|(end, _)| *end > 0) {
        match session.stat(&path[..end]).await? {
            Some(_) => break,
            None => missing.push(&path[..end]),
        }
    }
    for parent in missing.into_iter().rev() {
        match session.create(NewNode::new(parent)).await {
            Err(error) if error.kind() != ErrorKind::NodeExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

pub async fn set(
    context: &Context,
    session: &Session,
    options: SetOptions,
) -> Result<Exit, Failure> {
    let path = &options.path;
    let data = Bytes::from(match &options.file {
        Some(file) => read_data(file, options.limit.bytes())?,
        None => options.data.unwrap_or_default().into_vec(),
    });
    let (status, stat) = loop {
        if !options.if_absent {
            match if_exists(session.set(path, data.clone(), options.if_version).await)? {
                Some(stat) => break ("updated", stat),
                None if options.if_version.is_some() => return Err(walk::not_found(path)),
                None => {}
            }
        }
        if options.parents {
            create_parents(session, path).await?;
        }
        match session.create(NewNode::new(path).data(data.clone())).await {
            Err(error) if error.kind() == ErrorKind::NodeExists && !options.if_absent => {}
            Err(error) if error.kind() == ErrorKind::NoNode => {
                let failure = Failure::not_found(format!("the parent of {path} does not exist"));
                return Err(failure.hint("pass --parents to create it"));
            }
            created => break ("created", created?.stat),
        }
    };
    context
        .out
        .note(&format!("{status} {path}, version {}", stat.version));
    context
        .out
        .show_json(&json!({"path": path, "status": status, "version": stat.version}))?;
    Ok(Exit::Done)
}

impl DeleteOptions {
    pub fn validate(&self) -> Result<(), Failure> {
        if self.path == "/" || walk::is_reserved(&self.path) {
            return Err(Failure::usage(format!(
                "{} belongs to the server and cannot be deleted",
                self.path
            )));
        }
        confirm::require_terminal_or_yes(self.yes, "deleting")
    }
}

/// Deletes only the nodes that were counted for the confirmation. A child that is created later makes it fail.
pub async fn delete(
    context: &Context,
    session: &Session,
    options: DeleteOptions,
) -> Result<Exit, Failure> {
    let path = &options.path;
    let depth = if options.recursive { usize::MAX } else { 0 };
    let levels = walk::levels(session, path, depth).await?;
    let root = levels.iter().flatten().next().and_then(|root| root.stat);
    if !options.recursive && root.is_some_and(|stat| stat.num_children > 0) {
        let failure = Failure::new(Exit::Failed, format!("{path} has children"));
        return Err(failure.hint("pass --recursive to delete them too"));
    }
    let total = count(levels.iter().flatten().count() as u64, "node");
    if !options.yes && !confirm::prompt(&format!("{path:?}: {total}\n"), confirm::DELETE)? {
        context.out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    let change = async {
        let mut deleted = 0;
        for level in levels.iter().rev() {
            let deletes =
                stream::iter(level).map(|entry| session.delete(&entry.path, options.if_version));
            let mut deletes = deletes.buffer_unordered(PIPELINE_DEPTH);
            while let Some(result) = deletes.next().await {
                deleted += u64::from(if_exists(result)?.is_some());
            }
        }
        Ok(deleted)
    };
    let list_command = format!("logctl tree ls {path}");
    let deleted = Interruptible::new()
        .run(path, &list_command, change)
        .await?;
    context
        .out
        .note(&format!("deleted {}", count(deleted, "node")));
    context
        .out
        .show_json(&json!({"path": path, "deleted": deleted}))?;
    Ok(Exit::Done)
}
