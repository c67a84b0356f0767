//! `logctl tree`: reads and changes the nodes that ZooKeeper clients see.

mod change;
mod copy;
mod identity;
mod read;
mod walk;

use clap::{Args, Subcommand};
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logd_proto::zookeeper::REQUEST_BYTES_MAX;

use crate::zookeeper;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// List a node's children
    #[command(visible_alias = "list")]
    Ls(read::ListOptions),
    /// Print a node's data
    Get(read::GetOptions),
    /// Set a node's data, creating the node if necessary
    Set(change::SetOptions),
    /// Delete a node
    #[command(visible_alias = "rm")]
    Delete(change::DeleteOptions),
    /// Print changes to a node and its descendants as they happen
    Watch(read::WatchOptions),
    /// Copy nodes from a ZooKeeper ensemble or another logd cluster
    ///
    /// Copies data and ACLs, and advances sequence counters, so that new sequential nodes continue the numbering.
    /// Ephemeral nodes and /zookeeper are skipped. Versions, zxids and times start anew. Containers and TTL nodes
    /// become persistent nodes, because ZooKeeper does not reveal their type to clients.
    ///
    /// The copy is not a snapshot: stop the applications first. It can be repeated, and then updates the nodes that
    /// differ. It deletes nothing.
    Copy(copy::Options),
}

#[derive(Debug, Args)]
struct RequestLimit {
    /// Write nodes up to this size, if the brokers' zookeeper.max_request_bytes allows it [default: 1MiB]
    #[arg(long, value_name = "SIZE", value_parser = args::size)]
    max_request_size: Option<usize>,
}

impl RequestLimit {
    fn bytes(&self) -> usize {
        self.max_request_size.unwrap_or(0).max(REQUEST_BYTES_MAX)
    }
}

pub async fn run(
    context: &Context,
    server: zookeeper::Options,
    action: Action,
) -> Result<Exit, Failure> {
    if let Action::Delete(options) = &action {
        options.validate()?;
    }
    let limit = match &action {
        Action::Set(options) => options.limit.bytes(),
        Action::Copy(options) => options.limit.bytes(),
        _ => REQUEST_BYTES_MAX,
    };
    let mut builder = server.session(context).await?.max_request_bytes(limit);
    if matches!(action, Action::Copy(_)) {
        builder = identity::add(context, builder, server.has_digest())?;
    }
    let session = builder.connect().await?;
    let result = match action {
        Action::Ls(options) => read::list(context, &session, options).await,
        Action::Get(options) => read::get(context, &session, options).await,
        Action::Set(options) => change::set(context, &session, options).await,
        Action::Delete(options) => change::delete(context, &session, options).await,
        Action::Watch(options) => read::watch(context, &session, options).await,
        Action::Copy(options) => copy::run(context, &session, options).await,
    };
    zookeeper::close(&session).await;
    result
}
