//! `logctl`: manages topics, records and groups from a terminal or a script.
//!
//! Data goes to stdout and everything else to stderr. Every command prints a table or JSON. An
//! error says what failed, where, and what to do, and the exit code gives its kind ([`Exit`]). A
//! closed pipe (`| head`) is not a failure.
//!
//! The Kafka protocol is implemented in the client library, of which this crate uses only the
//! public API. Administrative commands use the brokers' gRPC admin API through the `operator`
//! module.

mod cli;

mod catch_up;
mod completion;
mod expiry;
mod failover;
mod interrupt;
mod usage;

mod schema;
mod topic;

mod group;
mod txn;

mod lock;
mod tree;
mod zookeeper;

mod bucket;
mod object;

mod acl;
mod apply;
mod placement;
mod quota;
mod retry;
mod security;
mod user;

mod backup;
mod cluster;
mod connect_error;
mod discovery;
mod doctor;
mod helm;
mod load;
mod mirror;
mod node;
mod operator;
mod partition;
mod top;
mod watch;

mod ca;
mod dev;

use std::process::ExitCode;

use cli::{Cli, Command};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};

/// Runs the command line of this process. `--version` prints `commit`.
pub fn main(commit: &str) -> ExitCode {
    if let Some(exit) = lock::supervisor::run_if_requested() {
        return exit;
    }
    let Cli { global, command } = cli::parse(commit);
    let mut context = Context::new(global);
    let exit = match start(&mut context, command) {
        Ok(exit) => exit,
        Err(failure) => context.out.fail(&failure),
    };
    ExitCode::from(exit.code())
}

fn start(context: &mut Context, command: Command) -> Result<Exit, Failure> {
    if context.csv && !matches!(command, Command::Consume(_) | Command::Tail(_)) {
        let failure = Failure::usage("-o csv is for records: `logctl consume` and `logctl tail`");
        return Err(failure.hint("every command supports -o json"));
    }
    if contacts_cluster(&command) {
        context.prepare()?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot start threads: {error}")))?;
    runtime.block_on(run(context, command))
}

/// Commands that do not contact a cluster need neither certificates nor a password.
fn contacts_cluster(command: &Command) -> bool {
    match command {
        Command::Ca { action } => action.contacts_cluster(),
        Command::HelmHook(options) => options.contacts_cluster(),
        Command::Completion(_) | Command::Debug { .. } | Command::Dev { .. } => false,
        _ => true,
    }
}

/// Dispatches to a command group. The futures are boxed, because each is as large as its largest
/// subcommand.
async fn run(context: &Context, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::Topic { action } => Box::pin(topic::run(context, action)).await,
        Command::Produce(options) => logctl_records::produce(context, options).await,
        Command::Consume(options) => logctl_records::consume(context, options).await,
        Command::Tail(options) => logctl_records::tail(context, options).await,
        Command::Schema { registry, action } => {
            Box::pin(schema::run(context, registry, action)).await
        }
        Command::Group { action } => Box::pin(group::run(context, action)).await,
        Command::Txn { action } => Box::pin(txn::run(context, action)).await,
        Command::Lock { server, action } => Box::pin(lock::run(context, server, action)).await,
        Command::Tree { server, action } => Box::pin(tree::run(context, server, action)).await,
        Command::Bucket { rpc, action } => Box::pin(bucket::run(context, rpc, action)).await,
        Command::Object { server, action } => Box::pin(object::run(context, server, action)).await,
        Command::Acl { action } => Box::pin(acl::run(context, action)).await,
        Command::User { action } => Box::pin(user::run(context, action)).await,
        Command::Quota { action } => Box::pin(quota::run(context, action)).await,
        Command::Apply(options) => Box::pin(apply::run(context, options)).await,
        Command::Export(options) => Box::pin(apply::export(context, options)).await,
        Command::Security { rpc, action } => Box::pin(security::run(context, rpc, action)).await,
        Command::Cluster { rpc, action } => Box::pin(cluster::run(context, rpc, action)).await,
        Command::Backup { rpc, action } => Box::pin(backup::run(context, rpc, action)).await,
        Command::Mirror { rpc, action } => Box::pin(mirror::run(context, rpc, action)).await,
        Command::Node { rpc, action } => Box::pin(node::run(context, rpc, action)).await,
        Command::Top(options) => Box::pin(top::run(context, options)).await,
        Command::Partition { rpc, action } => Box::pin(partition::run(context, rpc, action)).await,
        Command::Doctor { rpc } => Box::pin(doctor::run(context, rpc)).await,
        Command::HelmHook(options) => Box::pin(helm::run(context, options)).await,
        Command::Bench { action } => logctl_records::bench(context, action).await,
        Command::Dev { action } => Box::pin(dev::run(context, action)).await,
        Command::Completion(options) => completion::run(context, options),
        Command::Ca { action } => Box::pin(ca::run(context, action)).await,
        // This blocks on disk I/O, which is harmless because no other task is running.
        Command::Debug { action } => logctl_records::debug(context, action),
    }
}
