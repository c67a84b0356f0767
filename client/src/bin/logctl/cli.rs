//! The top of the command line: options that every command has, and the families of commands.
//!
//! Not here: a family's own options, which stand beside its code.

use std::time::Duration;

use clap::builder::Resettable;
use clap::{ArgAction, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

use crate::operator::Rpc;
use crate::{
    access, acl, args, bench, ca, cluster, consume, debug, dev, group, node, partition, produce,
    quota, security, topic, txn, user,
};
use crate::{completion, usage};

/// Topics, records and groups of a cluster that speaks Kafka's protocol.
///
/// Exit codes: 0 done, 1 failed or partly failed, 2 wrong usage, 3 not found, 5 unreachable or timed
/// out, 6 a check found damage or an unhealthy cluster, 130 interrupted.
#[derive(Debug, Parser)]
#[command(name = "logctl", version)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// What every command understands, before or behind its name.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Brokers to ask, separated by commas; one that answers is enough [default: 127.0.0.1:9092]
    #[arg(
        short = 'b',
        long,
        visible_alias = "bootstrap-server",
        alias = "bootstrap-servers",
        value_name = "HOST:PORT,..",
        env = "LOGCTL_BROKERS",
        global = true
    )]
    #[arg(value_delimiter = ',', value_parser = args::broker)]
    pub brokers: Vec<String>,
    #[command(flatten)]
    pub access: access::Options,
    /// How to print data; csv is for records
    #[arg(short, long, value_enum, default_value_t, global = true)]
    pub output: Output,
    /// How long to wait for brokers, such as 500ms, 10s or 2m [default: 10s; 2m for records to be stored]
    #[arg(long, value_name = "TIME", value_parser = args::duration, global = true)]
    pub timeout: Option<Duration>,
    /// Log what the client does; twice logs more
    #[arg(short, long, action = ArgAction::Count, global = true)]
    pub verbose: u8,
    /// Print nothing but data and errors
    #[arg(short, long, conflicts_with = "verbose", global = true)]
    pub quiet: bool,
}

/// What `--output` takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    #[default]
    Table,
    Json,
    Csv,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create, show, change and delete topics
    #[command(visible_alias = "t")]
    Topic {
        #[command(subcommand)]
        action: topic::Action,
    },
    /// Store lines as records
    #[command(visible_alias = "p")]
    Produce(produce::Options),
    /// Print records
    #[command(visible_alias = "c")]
    Consume(consume::Options),
    /// Print a topic's last records, and what comes then
    Tail(consume::tail::Options),
    /// List, describe, move and delete consumer groups
    #[command(visible_alias = "g")]
    Group {
        #[command(subcommand)]
        action: group::Action,
    },
    /// List transactions, and abort one whose program does not end it
    Txn {
        #[command(subcommand)]
        action: txn::Action,
    },
    /// Show the cluster's health, change its settings, balance its load
    Cluster {
        #[command(flatten)]
        rpc: Rpc,
        #[command(subcommand)]
        action: cluster::Action,
    },
    /// List, drain, resume and decommission brokers
    Node {
        #[command(flatten)]
        rpc: Rpc,
        #[command(subcommand)]
        action: node::Action,
    },
    /// List partitions, and say who leads them and where they are
    Partition {
        #[command(flatten)]
        rpc: Rpc,
        #[command(subcommand)]
        action: partition::Action,
    },
    /// Look for the usual mistakes, and say what to do; ends with 6 if there are any
    Doctor {
        #[command(flatten)]
        rpc: Rpc,
    },
    /// Measure what this cluster does for a program that uses logd's own client
    Bench {
        #[command(subcommand)]
        action: bench::Action,
    },
    /// Look into a data directory without a broker
    Debug {
        #[command(subcommand)]
        action: debug::DebugCommand,
    },
    /// Say who may do what
    Acl {
        #[command(subcommand)]
        action: acl::Action,
    },
    /// Make and delete users who log in with a password
    User {
        #[command(subcommand)]
        action: user::Action,
    },
    /// Limit how much users and programs may produce and consume
    Quota {
        #[command(subcommand)]
        action: quota::Action,
    },
    /// See how closed the cluster is, who has yet to move, and who lacks a permission
    Security {
        #[command(flatten)]
        rpc: Rpc,
        #[command(subcommand)]
        action: security::Action,
    },
    /// Make certificates for brokers and users
    Ca {
        #[command(subcommand)]
        action: ca::Action,
    },
    /// Run a cluster on this machine
    Dev {
        #[command(subcommand)]
        action: dev::Action,
    },
    /// Print a script with which a shell completes logctl's commands and options
    Completion(completion::Options),
}

/// Parses the command line of this process. Ends the process if the line is wrong or asks for help.
pub fn parse() -> Cli {
    let matches = usage::parsed(without_empty_variables(Cli::command()), std::env::args_os());
    let parsed = matches.and_then(|matches| Cli::from_arg_matches(&matches));
    parsed.unwrap_or_else(|error| error.exit())
}

/// An empty environment variable counts as not set: scripts and unit files cannot always leave one
/// out.
fn without_empty_variables(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| match arg.get_env().map(std::env::var_os) {
        Some(Some(value)) if value.is_empty() => arg.env(Resettable::Reset),
        _ => arg,
    });
    command.mut_subcommands(without_empty_variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn global_options_may_stand_on_either_side_of_the_command() {
        for line in [
            ["logctl", "-o", "json", "topic", "list"],
            ["logctl", "topic", "list", "-o", "json"],
        ] {
            let cli = Cli::try_parse_from(line).unwrap();
            assert_eq!(cli.global.output, Output::Json);
        }
    }

    #[test]
    fn a_misspelt_flag_is_answered_with_the_right_one() {
        let line = ["logctl", "topic", "create", "orders", "--partition", "3"];
        let error = Cli::try_parse_from(line).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("--partitions"), "{error}");
    }

    #[test]
    fn a_list_of_brokers_is_split_and_gets_its_ports() {
        let line = ["logctl", "--brokers", "a:1,b", "topic", "list"];
        let cli = Cli::try_parse_from(line).unwrap();
        assert_eq!(cli.global.brokers, ["a:1", "b:9092"]);
    }
}
